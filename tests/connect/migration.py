"""What earlier releases have stored for connectors with a database. `crates/connect/tests/it/migration.rs` has the other cases."""

import dataclasses
import json
import os
from collections.abc import Callable, Mapping
from pathlib import Path

from altered_values import lake, last_object
from capture import Pipeline
from copy_command import Copy
from copy_repairs import QUICK, STAGES, stages
from databases import PASSWORD, USER, Postgres
from formats import committed
from recorded_connectors import commit_start
from rig.servers import Site, stop, until
from sink_cases import produce, wait_for_rows
from sink_exactness import decimal
from table_readers import Reader


def store(pipeline: Pipeline, name: str, config: Mapping[str, object], record: Mapping[str, object] | None = None) -> None:
    """Writes a connector to the config topic, after the `record` of its output version."""
    properties = {option: str(value) for option, value in {"name": name, **config}.items()}
    lines = [f"output-version-{name}\t{json.dumps(record)}"] if record else []
    lines.append(f"connector-{name}\t{json.dumps({'properties': properties})}")
    pipeline.site.tool(pipeline.bootstrap, "produce --topic workers-config --reader-property parse.key=true", "\n".join(lines))


def commit_without_stamp(pipeline: Pipeline, name: str) -> None:
    """As Java does. The topic has the connector's name."""
    pipeline.site.tool(pipeline.bootstrap, f"consumer-groups --reset-offsets --group connect-{name} --topic {name} --to-earliest --execute")


def sql_sink(pipeline: Pipeline, topics: str) -> dict[str, object]:
    login = {"connection.url": pipeline.database.url(), "connection.username": USER, "connection.password": PASSWORD}
    modes = {"insert.mode": "upsert", "primary.key.mode": "record_key", "schema.evolution": "basic"}
    return {"connector.class": "JdbcSinkConnector", "topics": topics, **login, **modes}


def option(pipeline: Pipeline, name: str, wanted: str) -> object:
    return pipeline.rest.call("GET", f"/connectors/{name}/config")[1].get(wanted)


def keep_the_tables_of_a_legacy_sink(pipeline: Pipeline) -> None:
    """It finds a table of either spelling, and only a new one gets a lower-case name."""
    pipeline.database.sql('CREATE TABLE "Quoted" (id int PRIMARY KEY, n int); CREATE TABLE folded (id int PRIMARY KEY, n int)', "target")
    for topic in ("Quoted", "Folded", "Fresh"):
        produce(pipeline, topic, [{"id": 1, "n": 1}])
    store(pipeline, "cased", sql_sink(pipeline, "Quoted,Folded,Fresh"), {"version": 2, "legacy": True})
    wait_for_rows(pipeline, 'SELECT id FROM "Quoted" UNION ALL SELECT id FROM folded UNION ALL SELECT id FROM fresh', ["1"] * 3)
    tables = pipeline.database.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'", "target")
    assert sorted(tables) == ["Quoted", "folded", "fresh"] and option(pipeline, "cased", "quote.identifiers") is None, tables


def round_only_after_a_mark(pipeline: Pipeline) -> None:
    rounds = {"version": 2, "legacy": False, "rounds": True}
    for name in ("marked", "stamped", "strict", "from_java"):
        pipeline.database.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, price decimal(5,1))", "target")
        produce(pipeline, name, [{"id": 1, "price": decimal("0.26")}])
    commit_without_stamp(pipeline, "from_java")
    until("the stamp", lambda: commit_start(pipeline.bootstrap, "stamped", "stamped", "milena"))
    store(pipeline, "marked", sql_sink(pipeline, "marked") | {"errors.tolerance": "all"}, rounds)
    store(pipeline, "stamped", sql_sink(pipeline, "stamped") | {"errors.tolerance": "all"})
    store(pipeline, "strict", sql_sink(pipeline, "strict") | {"inexact.fields": "other"}, rounds)
    store(pipeline, "from_java", sql_sink(pipeline, "from_java"))
    for name in ("marked", "stamped"):
        wait_for_rows(pipeline, f"SELECT price FROM {name}", ["0.3"])
        assert option(pipeline, name, "inexact.fields") == "*"
    for name, fields in (("strict", "other"), ("from_java", None)):
        pipeline.wait_for_failure(name, "add price to inexact.fields")
        assert option(pipeline, name, "inexact.fields") == fields
    assert 'connector_option_added option="inexact.fields"' in pipeline.log()


def name_the_step_for_a_removed_value(pipeline: Pipeline) -> None:
    source = pipeline.database.source_options() | {"topic.prefix": "db"}
    store(pipeline, "first", source | {"milena.output.version": 1})
    store(pipeline, "legacy", source | {"record.format": "legacy"})
    pipeline.wait_for_failure("first", "set milena.output.version=2")
    pipeline.wait_for_failure("legacy", "set record.format=debezium")
    assert pipeline.database.sql("SELECT slot_name FROM pg_replication_slots") == []


def migration(site: Site) -> None:
    """The marks of stored SQL sinks become options, and a removed value names its upgrade step."""
    pipeline = Pipeline(site, Postgres(site))
    for case in (keep_the_tables_of_a_legacy_sink, round_only_after_a_mark, name_the_step_for_a_removed_value):
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


def abandoned_stages(site: Site) -> None:
    """A copy has run on release 0.6.0 in the middle of a repair. Its table gets all changes again, in SQL and in Iceberg."""
    database = Postgres(site)
    database.sql("CREATE TABLE stock (id int PRIMARY KEY, count int); INSERT INTO stock SELECT n, 0 FROM generate_series(1, 2000) n")
    bootstrap = site.broker()
    tables = site.directory / "lake"
    copies = {name: Copy(site, bootstrap, database, target, name, *QUICK) for name, target in (("sql", database), ("lake", tables))}
    has_stage = {"sql": lambda: database.sql(STAGES, "target"), "lake": lambda: stages(tables / "public/stock")}
    for copy in copies.values():
        copy.finish()
    database.sql("ALTER TABLE stock ALTER count TYPE int USING count + 1")
    for name, copy in copies.items():
        copy.start("--source-option", "incremental.snapshot.chunk.size=1")
        until("the stage", has_stage[name])
        stop(copy.process)
        forget_the_stage(site, bootstrap, name)
    database.sql("INSERT INTO stock VALUES (2001, 1)")
    for copy in copies.values():
        copy.finish()
    assert database.sql("SELECT sum(count) FROM stock", "target") == ["2001"]
    assert sum(row["count"] for row in Reader(site, "duckdb").rows(tables / "public/stock")) == 2001
    assert database.sql(STAGES, "target") == []


def forget_the_stage(site: Site, bootstrap: str, name: str) -> None:
    """Release 0.6.0 drops the member `staged` from capture's offset, and so sends no end marker."""
    records = [json.loads(line) for line in site.tool(bootstrap, f"consume {name}-offsets --to-end --output json")]
    last = [record for record in records if f"{name}-source" in record["key"]][-1]
    offset = json.loads(last["value"])
    copies = json.loads(offset["copies"])
    assert copies.pop("staged"), "the repair has ended"
    value = json.dumps(offset | {"copies": json.dumps(copies)})
    site.tool(bootstrap, f"produce {name}-offsets --input json", json.dumps({"key": last["key"], "value": value}))


def upgraded_workers(site: Site) -> None:
    """Two workers of the release in the variable RELEASE_BINARY are replaced one at a time, and then return to it."""
    released = dataclasses.replace(site, milena=Path(os.environ["RELEASE_BINARY"]))
    database = Postgres(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY, price numeric(4, 2), hidden int)")
    database.sql("CREATE TABLE t (id int PRIMARY KEY, price numeric(4, 2))", "target")
    pipeline = Pipeline(released, database)
    workers = [pipeline.worker]
    pipeline.start_worker()
    workers.append(pipeline.worker)
    repairs = {"faithful.copy": "true", "repair.delay.ms": 200, "column.exclude.list": "public.t.hidden"}
    pipeline.source(repairs)
    pipeline.sink("out", {"topics": pipeline.topic("t"), "faithful.copy": "true"})
    row = {"id": 1, "price": decimal("12.34")}
    objects = {"kept": '{"id":1,"price":12.34}', "usual": '{"id":1,"price":"BNI="}'}
    store(pipeline, "kept", lake(pipeline, "kept"), {"version": 2, "legacy": True})
    pipeline.put("usual", lake(pipeline, "usual"))
    counts = dict.fromkeys(objects, 0)
    for number, (index, version) in enumerate([(0, released), (0, site), (1, site), (0, released), (1, released)], 1):
        stop(workers[index])
        pipeline.site = version
        pipeline.start_worker()
        workers[index] = pipeline.worker
        if number == 3:
            # A connector that this tree has created must continue on the release, although its offsets have no stamp.
            produce(pipeline, "later", [row])
            commit_without_stamp(pipeline, "later")
            pipeline.put("later", lake(pipeline, "later"))
            objects["later"], counts["later"] = objects["usual"], 1
        database.sql(f"INSERT INTO t VALUES ({number}, 12.34, 0)")
        pipeline.wait_for_copy("SELECT id, price FROM t ORDER BY id")
        for name, expected in objects.items():
            produce(pipeline, name, [row])
            counts[name] += 1
            assert last_object(pipeline, name, counts[name]) == expected, f"{name} in step {number}"
            until("the commit", lambda name=name: committed(pipeline.rest, name) == counts[name])  # type: ignore[misc]
    assert option(pipeline, "kept", "store.dialect") == "original"
    assert [event["after"]["id"] for event in pipeline.events("t") if event["op"] == "c"][-4:] == [2, 3, 4, 5]
    for worker in workers:
        stop(worker)


CHECKS: dict[str, Callable[[Site], None]] = {check.__name__: check for check in (migration, abandoned_stages, upgraded_workers)}
