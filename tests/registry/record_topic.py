#!/usr/bin/env python3
"""record_topic.py MILENA: prints a sample of `_schemas` for crates/registry/tests/golden, as the given release writes and serves it."""
import contextlib
import json
import subprocess
import sys
import tempfile
from pathlib import Path

from rig import broker
from rig.servers import Rest, Site, until


def avro(*fields: str) -> dict[str, object]:
    return {"schema": json.dumps({"type": "record", "name": "R", "fields": [{"name": it, "type": "int", "default": 0} for it in fields]})}


MONEY = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Money { int64 cents = 1; }'}
BILL = {
    "schemaType": "PROTOBUF",
    "schema": 'syntax = "proto3"; import "money.proto"; message Bill { Money total = 1; }',
    "references": [{"name": "money.proto", "subject": "money", "version": 1}],
}
CHANGES: list[tuple[str, str, object]] = [
    ("POST", "/subjects/orders-value/versions", avro("a")),
    ("POST", "/subjects/orders-value/versions", avro("a", "b") | {"metadata": {"properties": {"owner": "billing"}}}),
    ("POST", "/subjects/money/versions", MONEY),
    ("POST", "/subjects/bills-value/versions", BILL),
    ("POST", "/subjects/orders-key/versions", {"schemaType": "JSON", "schema": '{"type": "string", "title": "größe"}'}),
    ("POST", "/subjects/:.eu:orders-value/versions", avro("eu")),
    ("PUT", "/config", {"compatibility": "FULL"}),
    ("PUT", "/config/orders-value", {"compatibility": "NONE", "normalize": True}),
    ("PUT", "/config/orders-alias", {"alias": "orders-value"}),
    ("PUT", "/config/money", {"compatibility": "FORWARD"}),
    ("DELETE", "/config/money", None),
    ("PUT", "/mode/money", {"mode": "READONLY"}),
    ("PUT", "/mode/imported", {"mode": "IMPORT"}),
    ("POST", "/subjects/imported/versions", avro("imported") | {"id": 50, "version": 7}),
    ("POST", "/subjects/hidden/versions", avro("hidden")),
    ("DELETE", "/subjects/hidden", None),
    ("POST", "/subjects/:.gone:orders-value/versions", avro("gone")),
    ("DELETE", "/subjects/:.gone:orders-value", None),
    ("DELETE", "/subjects/:.gone:orders-value?permanent=true", None),
    ("DELETE", "/contexts/.gone", None),
    # The erased schema has the highest ID, which must not be given out again.
    ("POST", "/subjects/erased/versions", avro("erased")),
    ("DELETE", "/subjects/erased", None),
    ("DELETE", "/subjects/erased?permanent=true", None),
]
QUESTIONS = [
    *("/subjects", "/subjects?deleted=true", "/contexts", "/config", "/config/orders-value", "/config/money", "/mode/money"),
    *(f"/subjects/{subject}/versions/latest" for subject in ("orders-value", "orders-alias", "orders-key", "bills-value", "imported")),
    *("/subjects/:.eu:orders-value/versions/1", "/subjects/hidden/versions/1", "/subjects/hidden/versions/1?deleted=true"),
    "/subjects/money/versions/1/referencedby",
    *(f"/schemas/ids/{number}" for number in (1, 2, 3, 4, 5, 50, 51, 52)),
]


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="milena-registry-") as directory, contextlib.ExitStack() as stack:
        site = Site(Path(sys.argv[1]).resolve(), Path(directory), stack)
        bootstrap, listen = site.broker(), f"127.0.0.1:{broker.free_port()}"
        site.start([str(site.milena), "registry", "-b", bootstrap, "--listen", listen])
        rest = Rest(f"http://{listen}")
        until("the registry", lambda: call(rest, "GET", "/subjects") == [])
        for method, path, body in CHANGES:
            answer = call(rest, method, path, body)
            assert not (isinstance(answer, dict) and "error_code" in answer), f"{path}: {answer}"
        for line in site.tool(bootstrap, r"consume _schemas --to-end --isolation-level read_committed -f %k\t%V\t%v\n"):
            key, length, value = line.split("\t")
            print(json.dumps({"key": key, "value": None if length == "-1" else value}))
        for path in QUESTIONS:
            answer = call(rest, "GET", path)
            if isinstance(answer, dict):
                answer = {name: value for name, value in answer.items() if name not in ("ts", "message")}
            print(json.dumps({"get": path, "answer": answer}))


def call(rest: Rest, method: str, path: str, body: object = None) -> object:
    command = ["curl", "-s", "--noproxy", "*", "-X", method, rest.url + path, *(["--json", json.dumps(body)] if body else [])]
    return json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout or "null")


if __name__ == "__main__":
    main()
