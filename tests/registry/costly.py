"""Large and pathological schemas are refused or served within a memory cap, while a producer continues."""

import json
import os
import re
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from nodes import Node, Site, call, until

# "Limits" in docs/manual/schemas.md: stored schemas, parsing, the two caches, patterns, request bodies and responses.
GROWTH_MIB = 64 + (48 + 3 * 4) + (16 + 64) + 32 + 8 + 32
CLIENTS = 100
# It includes starting the tool, on a machine that the clients keep busy.
MAX_PRODUCE_SECONDS = 10


def avro_record(count: int, seed: int) -> object:
    return {"type": "record", "name": f"R{seed}", "fields": [{"name": f"f{at}", "type": "int"} for at in range(count)]}


def nested_defaults(depth: int, seed: int) -> object:
    """Each level doubles the size of the default."""
    schema: object = {"type": "record", "name": "L0", "doc": str(seed), "fields": [{"name": "a", "type": "null", "default": None}]}
    for at in range(1, depth + 1):
        fields = [{"name": "a", "type": schema, "default": {}}, {"name": "b", "type": f"L{at - 1}", "default": {}}]
        schema = {"type": "record", "name": f"L{at}", "fields": fields}
    return schema


def message(count: int, seed: int) -> str:
    return f'syntax = "proto3"; message M{seed} {{' + "".join(f"int32 f{at}={at + 20_000};" for at in range(count)) + "}"


def patterns(count: int, seed: int) -> dict[str, object]:
    return {f"^[\\p{{L}} ]{{1,100}}({seed}-{at})?$": {"type": "string"} for at in range(count)}


def branching(count: int, seed: int) -> object:
    """Each level doubles the number of paths."""
    level = [{"anyOf": [{"properties": {name: {"$ref": f"#/definitions/d{at + 1}"}}} for name in "ab"]} for at in range(count)]
    return {"$ref": "#/definitions/d0", "definitions": {f"d{at}": it for at, it in enumerate([*level, {"minimum": seed}])}}


# The format, the size of the largest that a request can hold, and a generator for a size and a seed.
SHAPES: dict[str, tuple[str, int, Callable[[int, int], object]]] = {
    "fields": ("AVRO", 25_000, avro_record),
    "text": ("AVRO", 990_000, lambda count, seed: {"type": "int", "note": str(seed) + "x" * count}),
    "default": ("AVRO", 300_000, lambda count, seed: {"type": "int", "note": [seed] + [0] * count}),
    "nested_defaults": ("AVRO", 24, nested_defaults),
    "symbols": ("AVRO", 80_000, lambda count, seed: {"type": "enum", "name": f"E{seed}", "symbols": [f"s{at}" for at in range(count)]}),
    "protobuf_fields": ("PROTOBUF", 45_000, message),
    "messages": ("PROTOBUF", 50_000, lambda count, seed: "".join(f"message M{seed}_{at}{{}}" for at in range(count))),
    "patterns": ("JSON", 9000, lambda count, seed: {"anyOf": [{"pattern": it} for it in patterns(count, seed)]}),
    "pattern_properties": ("JSON", 9000, lambda count, seed: {"patternProperties": patterns(count, seed)}),
    "subschemas": ("JSON", 90_000, lambda count, seed: {"title": str(seed), "anyOf": [{} for _ in range(count)]}),
    "properties": ("JSON", 30_000, lambda count, seed: {"properties": {f"p{at}": {"minimum": seed} for at in range(count)}}),
    "branching": ("JSON", 6000, branching),
}


def read_slowly(node: Node) -> None:
    """Clients ask for the largest responses and read none of them. Others get theirs whole once those have been given up."""
    address = ("127.0.0.1", int(node.rest.url.rsplit(":", 1)[1]))
    stalled = [socket.socket() for _ in range(200)]
    for connection, path in zip(stalled, ["/schemas", "/subjects/text1-value/versions/1"] * 100, strict=True):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(address)
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    assert call(node.rest, "GET", "/subjects/orders-value/versions") == (200, [1])
    until("a large response", lambda: node.rest.call("GET", "/subjects/text1-value/versions/2")[0] == 200)
    time.sleep(15)
    for connection in stalled:
        connection.close()
    listed = call(node.rest, "GET", "/schemas")[1]
    assert {it["subject"] for it in listed} == set(call(node.rest, "GET", "/subjects")[1])


def costly(site: Site) -> None:
    together = int(os.environ.get("SCHEMAS", 1000))
    node, stopping, produce_seconds = Node(site), threading.Event(), list[float]()
    node.rest.call("POST", "/subjects/orders-value/versions", {"schema": '"string"'})
    node.tool("topics create orders -p 1 --config milena.value.payload.validation=true")

    def produce() -> None:
        while not stopping.wait(0.5):
            started = time.monotonic()
            node.tool("produce orders", "\0\0\0\0\1\2a\n")
            produce_seconds.append(time.monotonic() - started)

    def register(subject: str, shape: str, divisor: int, seed: int) -> int:
        kind, size, generate = SHAPES[shape]
        schema = generate(size // divisor, seed)
        body = {"schemaType": kind, "schema": schema if isinstance(schema, str) else json.dumps(schema, separators=(",", ":"))}
        status, response = node.rest.call("POST", f"/subjects/{subject}/versions", body)
        return int(response["error_code"]) if status == 500 else status

    def peak() -> int:
        status = Path(f"/proc/{node.process.pid}/status").read_text()
        sizes = {name: int(re.findall(rf"{name}:\s+(\d+)", status)[0]) for name in ("VmHWM", "RssFile")}
        # The binary's own pages can be evicted.
        return (sizes["VmHWM"] - sizes["RssFile"]) >> 10

    cap = peak() + GROWTH_MIB
    with ThreadPoolExecutor(CLIENTS + 1) as pool:
        producing = pool.submit(produce)
        try:
            for shape in SHAPES:
                # The second version of a subject is compared with the first.
                statuses = [register(f"{shape}{divisor}-value", shape, divisor, seed) for divisor in (1, 3, 15) for seed in (0, 1)]
                print(f"  {shape}: {statuses}, {peak()} MiB", flush=True)
                assert set(statuses) <= {200, 409, 422} and 200 in statuses and peak() <= cap
            node.tool("topics create patterns15 -p 1 --config milena.value.payload.validation=true")
            prefix = call(node.rest, "GET", "/subjects/patterns15-value/versions/1")[1]["id"].to_bytes(5, "big").decode()
            node.tool("produce patterns15 --input json", json.dumps({"value": f'{prefix}"a"'}), "compiling the schema's patterns")
            read_slowly(node)
            print(f"  with stalled readers: {peak()} MiB", flush=True)
            shapes = list(SHAPES)
            outcomes = Counter(pool.map(lambda at: register(f"s{at}", shapes[at % len(shapes)], 1 + at % 3, 2 + at), range(together)))
        finally:
            stopping.set()
        producing.result()
    print(f"  {together} together: {dict(outcomes)}, {peak()} MiB")
    print(f"  the slowest of {len(produce_seconds)} records took {max(produce_seconds):.1f} s")
    # A request that waits too long for its turn gets 429 or 50002, or its connection is closed while it still sends.
    assert outcomes.keys() <= {200, 422, 429, 50002, 0} and outcomes[200]
    assert peak() <= cap and max(produce_seconds) <= MAX_PRODUCE_SECONDS
