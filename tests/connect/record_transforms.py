#!/usr/bin/env python3
"""Records what Debezium's transforms return, for the tests of `milena-connect-database`. It fetches Debezium with Maven."""

import json
import subprocess
from pathlib import Path
from typing import Any

from rig import packages

HERE = Path(__file__).resolve().parent
GOLDEN = HERE.parent.parent / "crates/connect-database/src/transform/debezium.jsonl"
VERSION = "3.7.1.Final"
Json = dict[str, Any]


def field(name: str, kind: str, optional: bool = True, **more: object) -> Json:
    return {"type": kind, "optional": optional, **more, "field": name}


def logical(name: str, kind: str, logical_type: str) -> Json:
    return field(name, kind) | {"name": f"io.debezium.{logical_type}", "version": 1}


def struct(name: str, fields: list[Json], optional: bool = False) -> Json:
    return {"type": "struct", "fields": fields, "optional": optional, "name": name}


def record(topic: str, key: Json | None, value: Json | None, headers: list[Any] | None = None) -> Json:
    return {"topic": topic, "partition": None, "timestamp": None, "key": key, "value": value, "headers": headers or []}


def event(topic: str, columns: list[Json], op: str, before: Json | None, after: Json | None) -> Json:
    row = struct(f"{topic}.Value", columns, optional=True)
    source = struct("io.debezium.connector.mysql.Source", [field("ts_ms", "int64", False), field("db", "string", False)])
    source["fields"] += [field("table", "string"), field("snapshot", "string", default="false")]
    block = struct("event.block", [field("id", "string", False), field("total_order", "int64", False)], optional=True)
    fields = [row | {"field": "before"}, row | {"field": "after"}, source | {"field": "source"}, block | {"field": "transaction"}]
    schema = struct(f"{topic}.Envelope", [*fields, field("op", "string", False), field("ts_ms", "int64")]) | {"version": 2}
    origin = {"ts_ms": 1000, "db": "shop", "table": topic.rsplit(".", 1)[1], "snapshot": None}
    payload = {"before": before, "after": after, "source": origin, "transaction": None, "op": op, "ts_ms": 2000}
    key = {"schema": struct(f"{topic}.Key", columns[:1]), "payload": {"id": (after or before or {}).get("id")}}
    return record(topic, None if op == "t" else key, {"schema": schema, "payload": payload})


def change(op: str, before: Json | None, after: Json | None) -> Json:
    columns = [field("id", "int32", False), field("note", "string", default="none"), field("region", "string", False)]
    return event("db.shop.orders_1", columns, op, before, after)


def outbox(op: str = "c", **values: object) -> Json:
    columns = [field(name, "string", False) for name in ("id", "aggregatetype", "aggregateid")] + [field("type", "string")]
    columns += [logical("payload", "string", "data.Json"), logical("at", "int64", "time.MicroTimestamp"), field("n", "int32")]
    columns += [logical("zoned", "string", "time.ZonedTimestamp"), field("blob", "bytes")]
    row = {"id": "e1", "aggregatetype": "Order", "aggregateid": "7", "type": "Created", "payload": '{"a":1}', "at": 5000999, "n": 2}
    row |= {"zoned": "2024-01-01T00:00:00.5Z", "blob": "AP8=", **values}
    return event("db.shop.outbox", columns, op, row if op in "ud" else None, None if op in "dt" else row)


ROW = {"id": 1, "note": None, "region": "north"}
PAYLOADS = {
    "nested": '{"z":"x","big":5000000000,"f":1.5,"t":true,"no":null,"none":[],"o":{"my-key":[1,null,2],"e":{}},"ll":[[1],[2]]}',
    "objects": '{"items":[{"a":1,"n":null},{"a":2,"n":"x"}]}',
    "nested objects": '{"items":[{"l":[{"a":1}]},{"l":[{"a":2,"b":true}]}]}',
    "matrix": '{"m":[[{"a":1}]]}',
    "null first": '{"n":[null,1]}',
    "numbers": '{"n":[1,2.5]}',
    "widths": '{"n":[1,5000000000]}',
    "unlike objects": '{"items":[{"a":1},{"a":2.5}]}',
    "mixed": '{"n":[1,"a"]}',
    "nulls": '{"n":[null]}',
    "huge": '{"n":123456789012345678901234567890}',
    "array": '[{"a":1}]',
    "text": "plain",
    "indented": ' {"a":1}',
    "broken": '{"a":',
    "repeated": '{"a":1,"b":2,"a":"x"}',
    "blank": " ",
    "null": None,
}
HEARTBEAT_KEY = struct("io.debezium.connector.common.ServerNameKey", [field("serverName", "string", False)])
HEARTBEAT = struct("io.debezium.connector.common.Heartbeat", [field("ts_ms", "int64", False)])
DROPPED = {"schema": {"type": "array", "items": {"type": "string", "optional": False}, "optional": False}, "payload": ["id", "note"]}
CHANGES = {
    "insert": change("c", None, ROW),
    "update": change("u", ROW, ROW | {"note": "b"}),
    "delete": change("d", ROW, None),
    "tombstone": change("d", ROW, None) | {"value": None},
    "truncate": change("t", None, None),
    "heartbeat": record(
        "db.shop.beat", {"schema": HEARTBEAT_KEY, "payload": {"serverName": "db"}}, {"schema": HEARTBEAT, "payload": {"ts_ms": 1}}
    ),
}
MORE = {
    "keyless": change("c", None, ROW) | {"key": None},
    "marked": change("c", None, ROW) | {"headers": [["unchanged", DROPPED]]},
    "text key": change("c", None, ROW) | {"key": {"schema": {"type": "string", "optional": False}, "payload": "k"}},
}
EVENTS = {"event": outbox(), "empty event": outbox(payload=None, at=None, n=None, type=None), "blank event": outbox(payload=" ")}
OTHER_EVENTS = {f"event {op}": outbox(op) for op in "rudt"}
EXPANDED = {f"payload {name}": outbox(payload=payload) for name, payload in PAYLOADS.items()}
INPUTS = CHANGES | MORE | EVENTS | OTHER_EVENTS | EXPANDED

UNWRAP, OUTBOX, ROUTER = "ExtractNewRecordState", "outbox.EventRouter", "ByLogicalTableRouter"
MODE, PLACEMENT, EXPAND = "delete.tombstone.handling.mode", "table.fields.additional.placement", "table.expand.json.payload"
ADDED = {"add.fields": "op,table,source.ts_ms,ts_ms:at,transaction.id,snapshot", "add.headers": "op,db:from,source.table"}
DROP = {"drop.fields.header.name": "unchanged"}
SHARDS = {"topic.regex": r"(.*)\.(orders|beat).*", "topic.replacement": "$1.all-$2"}
CASES: list[tuple[str, dict[str, str], list[str]]] = [
    (UNWRAP, {}, [*CHANGES]),
    *((UNWRAP, {MODE: mode}, [*CHANGES]) for mode in ("drop", "tombstone", "delete-to-tombstone", "rewrite", "rewrite-with-tombstone")),
    *((UNWRAP, {MODE: mode, **ADDED}, [*CHANGES]) for mode in ("tombstone", "rewrite-with-tombstone")),
    (UNWRAP, {"add.fields": "before.note,after.note,source.db:my.db", "add.fields.prefix": ""}, ["insert", "update"]),
    (UNWRAP, {"add.fields": "missing"}, ["insert"]),
    (UNWRAP, {"add.headers": "missing"}, ["insert"]),
    *((UNWRAP, {MODE: mode, "route.by.field": "region"}, [*CHANGES]) for mode in ("tombstone", "rewrite")),
    (UNWRAP, {"route.by.field": "note"}, ["insert"]),
    (UNWRAP, {"replace.null.with.default": "false", "add.fields": "snapshot", MODE: "rewrite"}, ["insert", "delete"]),
    (UNWRAP, {"replace.null.with.default": "false"}, ["insert"]),
    (UNWRAP, DROP, ["insert", "marked"]),
    (UNWRAP, DROP | {"drop.fields.keep.schema.compatible": "false"}, ["marked"]),
    (UNWRAP, DROP | {"drop.fields.keep.schema.compatible": "false", "drop.fields.from.key": "true"}, ["marked"]),
    (OUTBOX, {}, [*EVENTS, *OTHER_EVENTS, "tombstone", "heartbeat", "insert"]),
    (OUTBOX, {"table.op.invalid.behavior": "fatal"}, ["event u"]),
    (OUTBOX, {"route.tombstone.on.empty.payload": "true"}, [*EVENTS]),
    (OUTBOX, {PLACEMENT: "type:header:eventType,n:partition,aggregateid:header"}, [*EVENTS]),
    (OUTBOX, {PLACEMENT: "type:envelope:eventType,at:envelope"}, [*EVENTS]),
    (OUTBOX, {PLACEMENT: "type:envelope", "table.field.event.schema.version": "n", EXPAND: "true"}, [*EVENTS]),
    (OUTBOX, {PLACEMENT: "missing:header"}, ["event"]),
    *(
        (OUTBOX, {PLACEMENT: "missing:header,no:envelope", "table.field.additional.missing": mode}, ["event"])
        for mode in ("error", "ignore")
    ),
    *((OUTBOX, {"table.field.event.timestamp": name}, ["event", "empty event"]) for name in ("at", "n", "zoned", "missing")),
    (OUTBOX, {"table.field.event.id": "n", "table.field.event.key": "id", "table.field.event.payload": "blob"}, ["event"]),
    (OUTBOX, {"table.field.event.key": "missing"}, ["event"]),
    (OUTBOX, {"table.field.event.key": "type"}, ["empty event"]),
    (OUTBOX, {"route.by.field": "type", "route.topic.replacement": "${routedByValue}.events"}, ["event", "empty event"]),
    *((OUTBOX, {"route.topic.regex": regex, "route.topic.replacement": "x.$1_y"}, ["event"]) for regex in ("(O)rder", "(other)")),
    (OUTBOX, {EXPAND: "true"}, [*EXPANDED]),
    (
        OUTBOX,
        {EXPAND: "true", "table.json.payload.null.behavior": "optional_bytes"},
        ["payload nested", "payload objects", "payload nulls"],
    ),
    (OUTBOX, {EXPAND: "true", "table.json.payload.empty.array.behavior": "optional_string"}, ["payload nested"]),
    (ROUTER, SHARDS, [*CHANGES, "keyless", "text key", "event"]),
    (ROUTER, SHARDS | {"key.enforce.uniqueness": "false"}, ["insert"]),
    (ROUTER, SHARDS | {"schema.name.adjustment.mode": "avro"}, ["insert"]),
    (ROUTER, SHARDS | {"schema.name.adjustment.mode": "avro_unicode"}, ["insert"]),
    (ROUTER, SHARDS | {"key.field.name": "shard", "key.field.regex": r".*_(\d+)", "key.field.replacement": "s$1"}, ["insert", "heartbeat"]),
    *(
        (ROUTER, SHARDS | {"topic.replacement": "1a.2_b", "schema.name.adjustment.mode": mode}, ["tombstone"])
        for mode in ("avro", "avro_unicode")
    ),
    (ROUTER, SHARDS | {"key.field.name": "id"}, ["insert"]),
]


def main() -> None:
    requests = [(name, options, label) for name, options, labels in CASES for label in labels]
    lines = [
        json.dumps({"class": f"io.debezium.transforms.{name}", "options": options, "record": INPUTS[label]})
        for name, options, label in requests
    ]
    jars = packages.class_path("debezium-connector-mysql", VERSION, "io.debezium")
    command = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp", jars, str(HERE / "Transforms.java")]
    results = subprocess.run(command, input="\n".join(lines), stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    schemas: list[Json] = []

    def shorten(value: object) -> object:
        """Replaces each schema with its index, because few of them differ."""
        if isinstance(value, dict) and value.keys() == {"schema", "payload"}:
            schemas.extend([value["schema"]] * (value["schema"] not in schemas))
            return {"schema": schemas.index(value["schema"]), "payload": value["payload"]}
        if isinstance(value, dict):
            return {name: shorten(member) for name, member in value.items()}
        return [shorten(item) for item in value] if isinstance(value, list) else value

    rows = [shorten({"input": label, "record": value}) for label, value in INPUTS.items()]
    for (name, options, label), result in zip(requests, results, strict=True):
        rows.append(shorten({"class": name, "options": options, "given": label, "result": json.loads(result)}))
    GOLDEN.write_text("".join(json.dumps(row, separators=(",", ":")) + "\n" for row in [*schemas, *rows]))


if __name__ == "__main__":
    main()
