"""Converters and transforms report the values that they change, and the logger `milena_connect` covers the connectors' crates."""

import json
import re
from collections.abc import Callable
from pathlib import Path

from capture import Pipeline
from databases import Postgres
from rig.servers import Site, stop, until
from sink_cases import struct


def lake(pipeline: Pipeline, name: str) -> dict[str, object]:
    (pipeline.site.directory / "lake").mkdir(exist_ok=True)
    return {"connector.class": "S3SinkConnector", "topics": name, "store.url": f"file://{pipeline.site.directory}/lake", "flush.size": 1}


def last_object(pipeline: Pipeline, name: str, count: int) -> str:
    def objects() -> list[Path]:
        return sorted((pipeline.site.directory / "lake" / "topics" / name).rglob("*.json"))

    until(f"{count} objects of {name}", lambda: len(objects()) == count)
    return objects()[-1].read_text().strip()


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


def log_the_connectors_under_one_logger(pipeline: Pipeline) -> None:
    for logger, level in (("root", "OFF"), ("milena_connect_database", "OFF"), ("milena_connect", "INFO")):
        assert pipeline.rest.call("PUT", f"/admin/loggers/{logger}", {"level": level})[0] == 200
    pipeline.database.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
    pipeline.source({})
    until("capture's event", lambda: "snapshot_table_copied" in pipeline.log())
    pipeline.site.tool(pipeline.bootstrap, "produce --topic logged", struct({"logged": ({"type": "float"}, 2**24 + 1)}))
    pipeline.put("logged", lake(pipeline, "logged"))
    until("the converter's event", lambda: re.search(r'value_altered.*field="logged"', pipeline.log()))
    assert 'partitions_assigned group="connect-logged"' not in pipeline.log(), "the client's events are not turned off"


def altered_values(site: Site) -> None:
    pipeline = Pipeline(site, Postgres(site))
    for case in (report_what_conversions_change, report_rounded_numbers_and_ignored_digits, log_the_connectors_under_one_logger):
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {"altered_values": altered_values}
