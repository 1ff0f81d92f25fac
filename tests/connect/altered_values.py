"""Converters and transforms stop at a value that they would change, and the logger `milena_connect` covers the connectors' crates."""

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


def accept_one_by_one(pipeline: Pipeline, name: str, options: dict[str, object]) -> set[str]:
    """Follows the remedy in the sink's status until its record is written. Returns the fields that it has named."""
    accepted = list[str]()
    directory = pipeline.site.directory / "lake" / "topics" / name

    def next_field() -> str | bool:
        named = re.findall(r"accept that by adding (\S+) to inexact.fields", str(pipeline.rest.jobs(name)))
        return next((field for field in named if field not in accepted), any(directory.rglob("*.json")))

    while True:
        pipeline.put(name, lake(pipeline, name) | options | {"inexact.fields": ",".join(accepted)})
        field = until(f"{name} to stop or to write", next_field)
        if not isinstance(field, str):
            return set(accepted)
        accepted.append(field)


def stop_at_each_change(pipeline: Pipeline) -> None:
    """Each field that starts with `kept` is converted as its options ask. An accepted change has Java's result."""
    micros = {"type": "int64", "name": "io.debezium.time.MicroTimestamp"}
    row = {"kept": ({"type": "double"}, 5.5), "wrapped": ({"type": "int64"}, 2**32 + 5), "word": "yes", "unit": (micros, 1000)}
    row |= {"kept_time": (micros, 1001), "fraction": "00.5", "kept_fraction": "00.500", "body": "__debezium_unavailable_value"}
    record = json.loads(struct(row))
    record["payload"]["extra"] = 1
    pipeline.site.tool(pipeline.bootstrap, "produce --topic changed", json.dumps(record))
    times = {"unit": "milliseconds", "kept_time": "microseconds", "fraction": "seconds", "kept_fraction": "seconds"}
    options: dict[str, object] = {"transforms": ",".join(["cast", *times]), "transforms.cast.type": "Cast$Value"}
    options["transforms.cast.spec"] = "kept:int8,wrapped:int32,word:boolean"
    for field, unit in times.items():
        own = {"type": "TimestampConverter$Value", "field": field, "target.type": "Timestamp", "unix.precision": unit, "format": "ss.SSS"}
        options |= {f"transforms.{field}.{name}": value for name, value in own.items()}
    assert accept_one_by_one(pipeline, "changed", options) == {"wrapped", "word", "unit", "fraction", "extra", "body"}
    assert json.loads(last_object(pipeline, "changed", 1))["wrapped"] == 5


def keep_numbers_and_stop_at_ignored_digits(pipeline: Pipeline) -> None:
    numbers = '"long":[1,12345678901234567.89,0.30000000000000004,18446744073709551615]'
    record = f'{{{numbers}, "zoned": "2020-01-01T10:00:00+02:00", "kept_time": "2020-01-01T10:00:01+00:00"}}'
    options: dict[str, object] = {"value.converter": "JsonConverter", "value.converter.schemas.enable": "false"}
    options["transforms"] = "zoned,kept_time"
    for field in ("zoned", "kept_time"):
        own = {"type": "TimestampConverter$Value", "field": field, "target.type": "unix", "format": "yyyy-MM-dd'T'HH:mm:ss"}
        options |= {f"transforms.{field}.{name}": value for name, value in own.items()}
    pipeline.site.tool(pipeline.bootstrap, "produce --topic plain", record)
    assert accept_one_by_one(pipeline, "plain", options) == {"zoned"}
    assert numbers in last_object(pipeline, "plain", 1)


def log_the_connectors_under_one_logger(pipeline: Pipeline) -> None:
    for logger, level in (("root", "OFF"), ("milena_connect_database", "OFF"), ("milena_connect", "INFO")):
        assert pipeline.rest.call("PUT", f"/admin/loggers/{logger}", {"level": level})[0] == 200
    pipeline.database.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
    pipeline.source({})
    until("capture's event", lambda: "snapshot_table_copied" in pipeline.log())
    pipeline.site.tool(pipeline.bootstrap, "produce --topic logged", "no JSON")
    pipeline.put("logged", lake(pipeline, "logged"))
    until("the worker's event", lambda: re.search("name=logged-0.*job_failed", pipeline.log()))
    assert 'partitions_assigned group="connect-logged"' not in pipeline.log(), "the client's events are not turned off"


def altered_values(site: Site) -> None:
    pipeline = Pipeline(site, Postgres(site))
    for case in (stop_at_each_change, keep_numbers_and_stop_at_ignored_digits, log_the_connectors_under_one_logger):
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {"altered_values": altered_values}
