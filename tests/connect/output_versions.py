"""Connectors that an earlier release has stored keep its output. The check writes their records and offsets as that release did."""
import json
import re
from collections.abc import Callable, Mapping
from pathlib import Path

from capture import Pipeline
from databases import PASSWORD, USER, Postgres
from formats import committed
from rig import broker
from rig.servers import Rest, Site, stop, until
from sink_cases import produce, struct, wait_for_rows
from sink_exactness import decimal

OPTION = "milena.output.version"
PRODUCE = "produce --topic workers-{} --reader-property parse.key=true"
ROW = {"id": 1, "price": decimal("12.34")}
FIRST, SECOND = '{"id":1,"price":12.34}', '{"id":1,"price":"BNI="}'


def store(pipeline: Pipeline, name: str, config: Mapping[str, object]) -> None:
    """An earlier release wrote only this record."""
    properties = {option: str(value) for option, value in {"name": name, **config}.items()}
    line = f"connector-{name}\t{json.dumps({'properties': properties})}"
    pipeline.site.tool(pipeline.bootstrap, "produce --topic workers-config --reader-property parse.key=true", line)


def commit_without_stamp(pipeline: Pipeline, name: str) -> None:
    """Release 0.2.0 committed offsets without metadata. The topic has the connector's name."""
    pipeline.site.tool(pipeline.bootstrap, f"consumer-groups --reset-offsets --group connect-{name} --topic {name} --to-earliest --execute")


def version(rest: Rest, name: str) -> int | None:
    status, body = rest.call("GET", f"/connectors/{name}/output")
    assert status == 200, body
    return body["version"]


def lake(pipeline: Pipeline, name: str) -> dict[str, object]:
    (pipeline.site.directory / "lake").mkdir(exist_ok=True)
    return {"connector.class": "S3SinkConnector", "topics": name, "store.url": f"file://{pipeline.site.directory}/lake", "flush.size": 1}


def last_object(pipeline: Pipeline, name: str, count: int) -> str:
    def objects() -> list[Path]:
        return sorted((pipeline.site.directory / "lake" / "topics" / name).rglob("*.json"))

    until(f"{count} objects of {name}", lambda: len(objects()) == count)
    return objects()[-1].read_text().strip()


def continue_a_sink_that_never_had_a_record(pipeline: Pipeline) -> None:
    """Release 0.4.0 has stored an unknown version for the second."""
    pipeline.site.tool(pipeline.bootstrap, PRODUCE.format("config"), 'output-version-asked\t{"version":null,"legacy":false}')
    for name in ("unused", "asked"):
        produce(pipeline, name, [ROW])
        store(pipeline, name, lake(pipeline, name))
        assert last_object(pipeline, name, 1) == SECOND and version(pipeline.rest, name) == 2
        assert re.search(f"WARN.*name={name}-0.*output_version_assumed.*set {OPTION}=1", pipeline.log())


def stop_a_sink_without_offsets_until_the_option_decides(pipeline: Pipeline) -> None:
    """It has read its topic, so its offsets have expired or were reset."""
    used = {"topic": {"name": "idle", "connector": "idle", "task": 0, "discoverTimestamp": 1}}
    pipeline.site.tool(pipeline.bootstrap, PRODUCE.format("status"), f"status-topic-idle:connector-idle\t{json.dumps(used)}")
    produce(pipeline, "idle", [ROW])
    store(pipeline, "idle", lake(pipeline, "idle") | {"errors.tolerance": "all"})
    pipeline.wait_for_failure("idle", f"set {OPTION} to 1")
    assert version(pipeline.rest, "idle") is None
    pipeline.put("idle", lake(pipeline, "idle") | {OPTION: 1})
    assert last_object(pipeline, "idle", 1) == FIRST
    pipeline.put("idle", lake(pipeline, "idle"))
    until("the task without the option", lambda: OPTION not in pipeline.rest.call("GET", "/connectors/idle/tasks")[1][0]["config"])
    produce(pipeline, "idle", [ROW])
    assert last_object(pipeline, "idle", 2) == FIRST and version(pipeline.rest, "idle") == 1


def keep_the_version_without_offsets(pipeline: Pipeline) -> None:
    """The offsets show the version once. It outlasts their reset, the connector's deletion and the worker."""
    rest = pipeline.rest
    produce(pipeline, "busy", [ROW])
    commit_without_stamp(pipeline, "busy")
    store(pipeline, "busy", lake(pipeline, "busy"))
    assert last_object(pipeline, "busy", 1) == FIRST
    rest.call("PUT", "/connectors/busy/stop")
    until("the offsets to be reset", lambda: rest.call("DELETE", "/connectors/busy/offsets")[0] == 200)
    assert rest.call("DELETE", "/connectors/busy")[0] == 204
    stop(pipeline.worker)
    pipeline.start_worker()
    produce(pipeline, "again", [ROW])
    pipeline.put("busy", lake(pipeline, "again"))
    assert last_object(pipeline, "again", 1) == FIRST and version(pipeline.rest, "busy") == 1


def give_new_and_stamped_sinks_the_second_version(pipeline: Pipeline) -> None:
    produce(pipeline, "fresh", [ROW])
    pipeline.put("fresh", lake(pipeline, "fresh"))
    assert version(pipeline.rest, "fresh") == 2 and last_object(pipeline, "fresh", 1) == SECOND
    assert not re.search("WARN.*name=fresh", pipeline.log())
    until("the commit", lambda: committed(pipeline.rest, "fresh") == 1)
    # What remains is what the release after 0.2.0 left: offsets with a stamp, and no version.
    assert pipeline.rest.call("DELETE", "/connectors/fresh")[0] == 204
    store(pipeline, "fresh", lake(pipeline, "fresh"))
    until("the version", lambda: pipeline.rest.call("GET", "/connectors/fresh/output")[1] == {"version": 2, "rounds": True})
    produce(pipeline, "fresh", [ROW])
    assert last_object(pipeline, "fresh", 2) == SECOND


def keep_the_dialect_when_the_stamps_are_lost(pipeline: Pipeline) -> None:
    """A rollback or the tool leaves offsets like those of 0.2.0. The second sink began on that release, and has switched its version."""
    produce(pipeline, "switched", [ROW])
    commit_without_stamp(pipeline, "switched")
    store(pipeline, "switched", lake(pipeline, "switched") | {OPTION: 2})
    assert last_object(pipeline, "switched", 1) == FIRST
    for name, expected, count in (("fresh", SECOND, 3), ("switched", FIRST, 2)):
        pipeline.rest.call("PUT", f"/connectors/{name}/stop")
        reset = f"consumer-groups --reset-offsets --group connect-{name} --topic {name} --to-latest --execute"
        until("the reset", lambda reset=reset, name=name: name in str(pipeline.site.tool(pipeline.bootstrap, reset, check=False)[-1:]))
        pipeline.rest.call("PUT", f"/connectors/{name}/resume")
        produce(pipeline, name, [ROW])
        assert last_object(pipeline, name, count) == expected
        output = pipeline.rest.call("GET", f"/connectors/{name}/output")[1]
        assert output["version"] == 2 and output.get("legacy", False) == (expected == FIRST), output


def report_what_conversions_change(pipeline: Pipeline) -> None:
    """They keep their output, which is Java's. Each field that starts with `kept` is converted exactly."""
    micros = {"type": "int64", "name": "io.debezium.time.MicroTimestamp"}
    row = {"kept": ({"type": "int64"}, 5), "wrapped": ({"type": "int64"}, 2**32 + 5), "word": "yes", "unit": (micros, 1000)}
    row |= {"kept_time": (micros, 1000), "cut": (micros, 1001), "fraction": "00.5", "kept_fraction": "00.500"}
    record = json.loads(struct(row))
    record["payload"]["extra"] = 1
    pipeline.site.tool(pipeline.bootstrap, "produce --topic changed", json.dumps(record))
    times = {"unit": "milliseconds", "kept_time": "microseconds", "cut": "microseconds", "fraction": "seconds", "kept_fraction": "seconds"}
    options = {"transforms": ",".join(["cast", *times]), "transforms.cast.type": "Cast$Value"}
    options["transforms.cast.spec"] = "kept:int8,wrapped:int32,word:boolean"
    for field, unit in times.items():
        own = {"type": "TimestampConverter$Value", "field": field, "target.type": "Timestamp", "unix.precision": unit, "format": "ss.SSS"}
        options |= {f"transforms.{field}.{name}": value for name, value in own.items()}
    pipeline.put("changed", lake(pipeline, "changed") | options)
    assert json.loads(last_object(pipeline, "changed", 1))["wrapped"] == 5
    reported = set(re.findall(r'name=changed-0.*value_altered.* field="(\w+)"', pipeline.log()))
    assert reported == {"wrapped", "word", "unit", "cut", "fraction", "extra"}, reported


def keep_a_boolean_key(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("CREATE TABLE totals (paid varchar(5) PRIMARY KEY, amount int); INSERT INTO totals VALUES ('1', 100)", "target")
    produce(pipeline, "totals", [{"paid": ({"type": "boolean"}, True), "amount": 250}])
    commit_without_stamp(pipeline, "totals")
    sink = {"connector.class": "JdbcSinkConnector", "topics": "totals", "insert.mode": "upsert", "primary.key.mode": "record_key"}
    store(pipeline, "totals", sink | {"connection.url": database.url(), "connection.username": USER, "connection.password": PASSWORD})
    wait_for_rows(pipeline, "SELECT * FROM totals", ["1|250"])


def keep_dropping_deletes(pipeline: Pipeline) -> None:
    """With only `drop.tombstones`, version 1 drops deletes. The second run starts from an offset that this release has written."""
    database = pipeline.database
    database.sql("CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION dbz_publication FOR TABLE t")
    lsn = int(database.sql("SELECT lsn - '0/0' FROM pg_create_logical_replication_slot('debezium', 'pgoutput')")[0])
    system = database.sql("SELECT system_identifier FROM pg_control_system()")[0]
    offset = f"{json.dumps(['in', {'server': 'db'}], separators=(',', ':'))}\t{json.dumps({'lsn': lsn, 'changes': 0, 'system': system})}"
    pipeline.site.tool(pipeline.bootstrap, "produce --topic workers-offset --reader-property parse.key=true", offset)
    unwrap = {"transforms": "row", "transforms.row.type": "ExtractNewRecordState", "transforms.row.drop.tombstones": "true"}
    source = database.source_options() | unwrap | {"topic.prefix": "db"}
    store(pipeline, "in", source)
    for count in (1, 2):
        database.sql(f"DELETE FROM t; INSERT INTO t VALUES ({count})")
        until("the row", lambda count=count: len(pipeline.records("db.public.t")) >= count)  # type: ignore[misc]
        until("the offset's format", lambda: pipeline.offset().get("format") == "legacy")
        stop(pipeline.worker)
        pipeline.start_worker()
    assert [record and record["payload"] for record in pipeline.records("db.public.t")] == [{"id": 1}, {"id": 2}]
    assert version(pipeline.rest, "in") == 1
    store(pipeline, "unstarted", database.source_options() | {"topic.prefix": "other", "slot.name": "other"})
    pipeline.wait_for_failure("unstarted", f"set {OPTION} to 1")


def ask_a_standalone_worker_for_the_version(pipeline: Pipeline) -> None:
    """Java's offsets look like those of 0.2.0. The doubt must outlast the first commit, which the first record does not depend on."""
    site = pipeline.site
    site.tool(pipeline.bootstrap, "produce --topic days", "2026-01-01")
    commit_without_stamp(pipeline, "days")
    rest = Rest(f"http://127.0.0.1:{broker.free_port()}")
    worker = {"bootstrap.servers": pipeline.bootstrap, "key.converter": "String", "value.converter": "String", "listeners": rest.url}
    worker |= {"offset.storage.file.filename": "offsets", "offset.flush.interval.ms": 100}
    sink = {"name": "days", "connector.class": "FileStreamSink", "topics": "days", "file": "days.txt", "errors.tolerance": "all"}
    sink |= {"transforms": "t", "transforms.t.type": "TimestampConverter$Value", "transforms.t.format": "yyyy-MM-dd"}
    files = [site.properties("standalone", worker), site.properties("days", sink | {"transforms.t.target.type": "unix"})]
    process = site.start(site.command("milena", "connect-standalone", *files))
    until("the commit", lambda: committed(rest, "days") == 1)
    stop(process)
    site.tool(pipeline.bootstrap, "produce --topic days", "2026-01-02 12:00")
    process = site.start(site.command("milena", "connect-standalone", *files))
    until("the failure", lambda: any(f"set {OPTION} to 1" in job.get("trace", "") for job in rest.jobs("days")))
    stop(process)
    assert (site.directory / "days.txt").read_text().split() == ["1767225600000"]


def report_rounded_numbers_and_ignored_digits(pipeline: Pipeline) -> None:
    typed = struct({"single": ({"type": "float"}, 2**24 + 1), "double": ({"type": "double"}, 2**53 + 1), "kept": ({"type": "float"}, 0.1)})
    plain = """{"text": "\\" 1e-400", "kept": [0.30000000000000004, 18446744073709551615], "long": [1, 12345678901234567.89],
        "zoned": "2020-01-01T10:00:00+02:00", "kept_time": "2020-01-01T10:00:01+00:00"}"""
    options = {"value.converter": "JsonConverter", "value.converter.schemas.enable": "false", "transforms": "zoned,kept_time"}
    for field in ("zoned", "kept_time"):
        own = {"type": "TimestampConverter$Value", "field": field, "target.type": "unix", "format": "yyyy-MM-dd'T'HH:mm:ss"}
        options |= {f"transforms.{field}.{name}": value for name, value in own.items()}
    for name, record, more, expected in (("typed", typed, {}, {"single", "double"}), ("plain", plain, options, {"long", "zoned"})):
        pipeline.site.tool(pipeline.bootstrap, f"produce --topic {name}", record.replace("\n", ""))
        pipeline.put(name, lake(pipeline, name) | more)
        last_object(pipeline, name, 1)
        assert set(re.findall(rf'name={name}-0.*value_altered.*field="(\w+)"', pipeline.log())) == expected


def keep_the_doubt_about_a_standalone_source(pipeline: Pipeline) -> None:
    database, site = pipeline.database, pipeline.site
    database.sql("CREATE TABLE alone (id int PRIMARY KEY); CREATE PUBLICATION alone FOR TABLE alone")
    lsn = int(database.sql("SELECT lsn - '0/0' FROM pg_create_logical_replication_slot('alone', 'pgoutput')")[0])
    offset = {"lsn": lsn, "changes": 0, "system": database.sql("SELECT system_identifier FROM pg_control_system()")[0]}
    rest = Rest(f"http://127.0.0.1:{broker.free_port()}")
    worker = {"bootstrap.servers": pipeline.bootstrap, "key.converter": "Json", "value.converter": "Json", "listeners": rest.url}
    file = site.properties("alone-worker", worker | {"offset.storage.file.filename": "alone-offsets", "offset.flush.interval.ms": 100})
    source = database.source_options() | {"topic.prefix": "alone", "slot.name": "alone", "publication.name": "alone"}
    source |= {"table.include.list": "public.alone"}
    for count in (1, 2):
        process = site.start(site.command("milena", "connect-standalone", file))
        rest.wait_until_healthy()
        assert rest.call("POST", "/connectors", {"name": "alone", "config": source, "initial_state": "STOPPED"})[0] == 201
        if count == 1:
            first = {"offsets": [{"partition": {"server": "alone"}, "offset": offset}]}
            until("the offset", lambda first=first: rest.call("PATCH", "/connectors/alone/offsets", first)[0] == 200)  # type: ignore[misc]
        rest.call("PUT", "/connectors/alone/resume")
        database.sql(f"INSERT INTO alone VALUES ({count})")
        until("the row", lambda count=count: site.end_offset(pipeline.bootstrap, "alone.public.alone") >= count)  # type: ignore[misc]
        until("a commit", lambda: "format" in json.dumps(rest.call("GET", "/connectors/alone/offsets")[1]))
        assert version(rest, "alone") is None
        stop(process)


def output_versions(site: Site) -> None:
    """Sinks, sources and transforms that an earlier release has stored keep its output, or name the option."""
    pipeline = Pipeline(site, Postgres(site))
    cases = [continue_a_sink_that_never_had_a_record, stop_a_sink_without_offsets_until_the_option_decides]
    cases += [keep_the_version_without_offsets]
    cases += [give_new_and_stamped_sinks_the_second_version, keep_the_dialect_when_the_stamps_are_lost]
    cases += [report_what_conversions_change, keep_a_boolean_key, keep_dropping_deletes]
    cases += [report_rounded_numbers_and_ignored_digits, keep_the_doubt_about_a_standalone_source]
    for case in [*cases, ask_a_standalone_worker_for_the_version]:
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {"output_versions": output_versions}
