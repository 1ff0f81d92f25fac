"""The input with which the connectors in `recorded/*.json` were recorded."""

import base64
import json

HEADER = 'drop=["id","name"]'

COLUMNS = """id int PRIMARY KEY, name text DEFAULT 'anon', amount numeric(10,2), at timestamp(3), day date, flag boolean, n bigint,
    ratio float8, written text, aggregatetype text, aggregateid text, payload text"""
# `{table}` is the name of a case.
CHANGES = """
    INSERT INTO {table} VALUES
        (1, 'true', -12.34, '2024-02-29 13:02:03.456', '1969-12-31', true, 4294967301, 1.9, '2024-02-29 10:00', '{table}', 'é',
            '{{"a b": 1.5, "none": null, "empty": [], "items": [{{"n": 1}}]}}'),
        (2, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '1500-03-01', '{table}', '', NULL);
    UPDATE {table} SET n = -1500 WHERE id = 1; DELETE FROM {table} WHERE id = 2;
"""



def change_event() -> tuple[str, str]:
    key = {"field": "id", "type": "int32"}
    row = {
        "type": "struct",
        "optional": True,
        "fields": [key, *({"field": name, "type": "string", "optional": True} for name in ("name", "kept"))],
    }
    source = {"field": "source", "type": "struct", "fields": [{"field": "table", "type": "string"}]}
    fields = [row | {"field": "before"}, row | {"field": "after"}, source, {"field": "op", "type": "string"}]
    payload = {"after": {"id": 1, "name": "a", "kept": "b"}, "source": {"table": "t"}, "op": "c"}
    value = {"schema": {"type": "struct", "name": "db.t.Envelope", "fields": fields}, "payload": payload}
    return json.dumps({"schema": {"type": "struct", "fields": [key]}, "payload": {"id": 1}}), json.dumps(value)


def typed_rows() -> list[tuple[str, str | None]]:
    """The keys and values for the sinks. The last one is a tombstone."""
    kafka, debezium = "org.apache.kafka.connect.data", "io.debezium"
    point = [{"field": "x", "type": "double"}, {"field": "y", "type": "double"}]
    point += [{"field": "wkb", "type": "bytes", "optional": True}, {"field": "srid", "type": "int32", "optional": True}]
    columns: dict[str, tuple[dict[str, object], object]] = {
        "Country": ({"type": "string"}, "G/B é"),
        "price": ({"type": "bytes", "name": f"{kafka}.Decimal", "parameters": {"scale": "2"}}, "BNI="),
        "paid": ({"type": "boolean"}, True),
        "at": ({"type": "int64", "name": f"{kafka}.Timestamp"}, 1709247723456),
        "day": ({"type": "int32", "name": f"{kafka}.Date"}, -1),
        "since": ({"type": "int64", "name": f"{debezium}.time.MicroTime"}, 1_000_001),
        "ratio": ({"type": "float"}, 0.1),
        "raw": ({"type": "bytes"}, base64.b64encode(b"\0\xff").decode()),
        "doc": ({"type": "string", "name": f"{debezium}.data.Json"}, '{"b":1,  "a":2}'),
        "bits": ({"type": "bytes", "name": f"{debezium}.data.Bits", "parameters": {"length": "2147483647"}}, "BQ=="),
        "place": ({"type": "struct", "name": f"{debezium}.data.geometry.Point", "fields": point}, {"x": 1.5, "y": 2}),
        "tags": ({"type": "array", "items": {"type": "string", "optional": True}}, ["a", None]),
        "counts": ({"type": "map", "keys": {"type": "string"}, "values": {"type": "int32"}}, {"a": 1}),
        "note": ({"type": "string", "default": "none"}, "x"),
    }
    key = [{"field": "id", "type": "int32"}]
    fields = key + [schema | {"field": name, "optional": True} for name, (schema, _) in columns.items()]

    def envelope(fields: list[dict[str, object]] | list[dict[str, str]], payload: object) -> str:
        return json.dumps({"schema": {"type": "struct", "name": "shop.Row", "fields": fields}, "payload": payload})

    values = [{name: value for name, (_, value) in columns.items()}, dict.fromkeys(columns), {"price": "+y4=", "paid": False}]
    rows = [(envelope(key, {"id": id}), envelope(fields, {"id": id} | value)) for id, value in enumerate(values)]
    return [*rows, (rows[-1][0], None)]
