"""What `consume --decode --output json` prints, `produce --keep-schemas` sends back with the same bytes."""

import base64
import json
import random
import uuid
from typing import Any

from nodes import Node, Site, call

PROTOBUF = """syntax = "proto3"; import "google/protobuf/any.proto";
    message First { string other = 1; } message Envelope { sint64 id = 1; bytes data = 2; google.protobuf.Any body = 3; }"""


def avro(unit: str) -> str:
    fields = {"due": {"type": "long", "logicalType": f"timestamp-{unit}"}, "data": "bytes"}
    return json.dumps({"type": "record", "name": "Invoice", "fields": [{"name": name, "type": it} for name, it in fields.items()]})


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, content: bytes) -> bytes:
    return bytes([number << 3 | 2]) + varint(len(content)) + content


def payload(chance: random.Random, kind: str) -> tuple[bytes, bytes]:
    """The message indexes and the payload."""
    data = chance.randbytes(chance.randint(1, 9))
    if kind == "AVRO":
        return b"", varint(2 * chance.randrange(1 << 42)) + varint(2 * len(data)) + data
    if kind == "JSON":
        return b"", json.dumps({"n": chance.getrandbits(70), "text": "\u00e9"}, separators=(",", ":"), ensure_ascii=False).encode()
    packed = field(1, b"type.googleapis.com/shop.Paid") + field(2, data)
    return b"\x02\x02", b"\x08" + varint(chance.getrandbits(64) | 1) + field(2, data) + field(3, packed)


def binary(data: bytes | None) -> dict[str, str] | None:
    return None if data is None else {"base64": base64.b64encode(data).decode()}


def record(chance: random.Random, schemas: dict[str, dict[str, Any]]) -> dict[str, Any]:
    line: dict[str, Any] = {"headers": [{"name": "trace", "value": binary(chance.choice([None, b"", b"\xff\x00"]))}] * chance.randint(0, 2)}
    for part in ("key", "value"):
        kind = chance.choice([*schemas, None])
        line[part] = None
        if kind:
            indexes, content = payload(chance, kind)
            line[part] = binary(b"\0" + schemas[kind]["id"].to_bytes(4, "big") + indexes + content)
            if chance.random() < 0.3:
                line[part] = binary(content)
                guid = b"\1" + uuid.UUID(schemas[kind]["guid"]).bytes + indexes
                line["headers"] = [*line["headers"], {"name": f"__{part}_schema_id", "value": binary(guid)}]
    return line


def register(node: Node, subject: str, kind: str, text: str) -> dict[str, Any]:
    assert call(node.rest, "POST", f"/subjects/{subject}/versions", {"schemaType": kind, "schema": text})[0] == 200
    return dict(call(node.rest, "GET", f"/subjects/{subject}/versions/latest")[1])


def stored(node: Node, topic: str) -> list[list[object]]:
    lines = map(json.loads, node.tool(f"consume {topic} --to-end --output json").split("\n"))
    return [[line[name] for name in ("key", "value", "headers", "timestamp")] for line in lines]


def resending(site: Site) -> None:
    node = Node(site)
    texts = {"AVRO": avro("millis"), "PROTOBUF": PROTOBUF, "JSON": '{"type": "object"}'}
    schemas = {kind: register(node, f"{kind}-value", kind, text) for kind, text in texts.items()}
    changed = {"schema": avro("micros")}
    assert "TIME_UNIT_CHANGED" in str(call(node.rest, "POST", "/subjects/AVRO-value/versions", changed)[1])
    call(node.rest, "PUT", "/config/AVRO-value", {"compatibility": "NONE"})
    register(node, "AVRO-value", "AVRO", avro("micros"))
    chance = random.Random(1)
    node.tool("produce original --input json", "".join(json.dumps(record(chance, schemas)) + "\n" for _ in range(200)))
    for topic, flags in {"AVRO": "--decode=key,value --iso-times", "values": "--decode", "keys": "--decode=key"}.items():
        printed = node.tool(f"consume original --to-end --output json {flags}")
        node.tool(f"produce {topic} --input json --keep-schemas", printed)
        assert node.stderr == "", node.stderr
        for sent, original in zip(stored(node, topic), stored(node, "original"), strict=True):
            for headers in (sent[2], original[2]):
                assert isinstance(headers, list)
                headers.sort(key=lambda header: header["name"])
            assert sent == original, (flags, sent, original)

    line = next(it for it in printed.split("\n") if (json.loads(it)["key_schema"] or {}).get("id") == schemas["AVRO"]["id"])
    other = Node(site)
    assert register(other, "t-key", "AVRO", avro("micros"))["id"] == schemas["AVRO"]["id"]
    other.tool("produce t --input json --keep-schemas", line, refusal="is another schema in this registry")
    node.tool("produce t --input json --keep-schemas", '{"value": "{}"}', refusal="it names no schema")
    node.tool("produce plain --input json", line)
    assert "add --keep-schemas" in node.stderr, node.stderr
    assert stored(node, "plain")[0][0] == json.loads(line)["key"]

    node.tool("produce AVRO --input json", node.tool("consume original --to-end --output json"))
    assert node.stderr == "", "an exact copy has schema IDs, and needs no warning"
    node.tool("produce plain --input json", '{"value": "a", "timestamp": 1767225600}\n' * 2)
    assert node.stderr.count("is read as milliseconds") == 1, node.stderr

    (site.directory / "events.jsonl").write_text('{"id": 1}\n{"id": 2}\n')
    node.tool("produce events events.jsonl --input json", refusal="< FILE")
    node.tool("produce events -H kind.name=paid", "a\n")
    node.tool("produce events -H kind.name=lost", "b\n")
    assert node.tool("consume events --to-end --where headers.kind.name==lost --fields value,headers.kind.name") == "b\tlost"
