"""An emulation of Redpanda, which is not Redpanda: a Milena node behind a proxy, and the read routes of a schema registry.

The proxy changes the responses to what Redpanda's source code of release 24.3 sends, plus three requests of release 25.2. It caps the API
versions, changes the cluster ID, hides `__transaction_state`, lists Redpanda's topic options, and leaves out marked batches.
"""
import contextlib
import json
import re
import socket
import struct
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import BinaryIO
from urllib.parse import unquote

from clusters import Cluster, Site
from sources import AUTHORIZER

FETCH, METADATA, API_VERSIONS, DESCRIBE_CONFIGS, DESCRIBE_CLUSTER = 1, 3, 18, 32, 60
VERSIONS = {
    0: 7, 1: 11, 2: 4, 3: 8, 8: 8, 9: 7, 10: 3, 11: 6, 12: 4, 13: 4, 14: 4, 15: 5, 16: 4, 17: 1, 18: 3, 19: 6, 20: 5, 21: 2, 22: 3, 23: 4,
    24: 3, 25: 1, 26: 3, 28: 3, 29: 2, 30: 2, 31: 2, 32: 4, 33: 2, 35: 2, 36: 2, 37: 3, 42: 2, 44: 1, 45: 0, 46: 0, 47: 0, 48: 1, 49: 1,
    61: 0, 65: 0, 66: 0,
}
# SCRAM users and DescribeCluster
ADDED_IN_25_2 = {50: 0, 51: 0, 60: 0}
DEFAULTS = {
    "compression.type": "producer", "cleanup.policy": "delete", "segment.bytes": "134217728", "retention.ms": "604800000",
    "retention.bytes": "-1", "message.timestamp.type": "CreateTime", "max.message.bytes": "1048576", "write.caching": "false",
    "flush.bytes": "262144", "flush.ms": "100", "redpanda.remote.read": "false", "redpanda.remote.write": "false",
    "retention.local.target.bytes": "-1", "retention.local.target.ms": "86400000", "redpanda.remote.delete": "true",
    "segment.ms": "1209600000", "redpanda.iceberg.mode": "disabled", "delete.retention.ms": "-1",
    "initial.retention.local.target.bytes": "-1", "initial.retention.local.target.ms": "-1", "redpanda.leaders.preference": "none",
    "redpanda.iceberg.delete": "true",
}
SCHEMAS_OPTIONS = {"cleanup.policy": "compact", "compression.type": "none"} | {
    f"{prefix}.{unit}": "-1"
    for prefix in ("retention", "retention.local.target", "initial.retention.local.target")
    for unit in ("bytes", "ms")
}
CLUSTER_ID = "redpanda.5f0c1d52-7b3e-4a86-9c41-2e8d6b7a9f10"
# A batch with this key has an offset, but no fetch returns it.
HIDDEN = "not-sent-by-redpanda"


class Wire:
    """Reads a message from `at`, and encodes values in the same form."""

    def __init__(self, data: bytes, at: int, flexible: bool = False) -> None:
        self.data, self.at, self.flexible = data, at, flexible

    def take(self, count: int) -> bytes:
        self.at += count
        return self.data[self.at - count:self.at]

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big", signed=True)

    def length(self, size: int) -> int:
        if not self.flexible:
            return self.number(size)
        value = shift = 0
        while (byte := self.take(1)[0]) & 128:
            value, shift = value | (byte & 127) << shift, shift + 7
        return (value | byte << shift) - 1

    def text(self) -> str | None:
        return None if (count := self.length(2)) < 0 else self.take(count).decode()

    def each(self) -> range:
        return range(self.length(4))

    def tags(self) -> None:
        assert not self.flexible or self.take(1) == b"\0"

    def put_length(self, count: int, size: int = 4) -> bytes:
        if not self.flexible:
            return count.to_bytes(size, "big", signed=True)
        count, out = count + 1, b""
        while count > 127:
            count, out = count >> 7, out + bytes([count & 127 | 128])
        return out + bytes([count])

    def put_text(self, text: str | None) -> bytes:
        return self.put_length(-1, 2) if text is None else self.put_length(len(text.encode()), 2) + text.encode()

    def put_list(self, items: list[bytes]) -> bytes:
        return self.put_length(len(items)) + b"".join(items)


def without_extension(request: bytes) -> bytes:
    """Removes Milena's own tagged field from the end of a request, because Redpanda would ignore it."""
    for found in re.finditer(rb"\x01[\x90-\x9f]\x4e", request):
        wire = Wire(request + b"\0", found.end(), True)
        if wire.length(4) + 1 == len(request) - wire.at:
            return request[:found.start()] + b"\0"
    return request


def frames(stream: BinaryIO) -> Iterator[bytes]:
    while len(size := stream.read(4)) == 4:
        yield stream.read(int.from_bytes(size, "big"))


def framed(message: bytes) -> bytes:
    return len(message).to_bytes(4, "big") + message


class Redpanda:
    """The set-up uses `at`, and the program under test `address`. As in Redpanda by default, ACLs are stored and stop nobody."""

    def __init__(self, site: Site, options: dict[str, str] | None = None) -> None:
        self.site = site
        self.versions = VERSIONS | ADDED_IN_25_2
        self.overrides: dict[str, dict[str, str]] = {}
        listener = site.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        port = listener.getsockname()[1]
        self.address = f"127.0.0.1:{port}"
        own = {"log.retention.ms": -1, "milena.journal.bytes": 16 << 20}
        self.cluster = Cluster(site, "milena", [port], AUTHORIZER | own | (options or {}), "redpanda")
        self.at = ["-b", self.cluster.bootstrap]
        threading.Thread(target=self.accept, args=(listener,), daemon=True).start()

    def create(self, topic: str, options: dict[str, str] | None = None) -> None:
        """The options are only reported, so the node neither compacts nor deletes."""
        self.overrides[topic] = options or {}
        self.site.tool("topics", "create", topic, *self.at)

    def write(self, topic: str, *records: dict[str, object]) -> None:
        """Each record gets a batch of its own."""
        for record in records:
            self.site.tool("produce", topic, "--input", "json", *self.at, text=json.dumps(record) + "\n")

    def write_schemas(self, *records: tuple[dict[str, object], dict[str, object]]) -> None:
        self.create("_schemas", SCHEMAS_OPTIONS)
        for offset, (key, value) in enumerate(records):
            self.write("_schemas", {"key": json.dumps(key | {"seq": offset, "node": 0}), "value": json.dumps(value)})

    def accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        changes = {
            FETCH: self.fetch,
            METADATA: self.metadata,
            API_VERSIONS: self.api_versions,
            DESCRIBE_CONFIGS: self.configs,
            DESCRIBE_CLUSTER: self.describe_cluster,
        }
        with contextlib.suppress(OSError, StopIteration), client, socket.create_connection(("127.0.0.1", self.cluster.behind[0])) as node:
            responses = frames(node.makefile("rb"))
            for request in map(without_extension, frames(client.makefile("rb"))):
                key, version = struct.unpack(">hh", request[:4])
                if key == API_VERSIONS and version > 3:
                    response = request[4:8] + struct.pack(">hihhh", 35, 1, API_VERSIONS, 0, 3)
                elif version > self.versions.get(key, -1):
                    return
                else:
                    node.sendall(framed(request))
                    response = changes.get(key, lambda data, _: data)(next(responses), version)
                client.sendall(framed(response))

    def api_versions(self, data: bytes, version: int) -> bytes:
        wire, keys = Wire(data, 6, version >= 3), []
        for _ in wire.each():
            key, low, high = wire.number(2), wire.number(2), wire.number(2)
            wire.tags()
            if key in self.versions:
                keys.append(struct.pack(">hhh", key, low, min(high, self.versions[key])) + b"\0" * wire.flexible)
        return data[:6] + wire.put_list(keys) + bytes(4) * (version > 0) + b"\0" * wire.flexible

    def metadata(self, data: bytes, version: int) -> bytes:
        if version < 5:
            return data
        wire, topics = Wire(data, 8), []
        for _ in wire.each():
            _broker = wire.take(4), wire.text(), wire.take(4), wire.text()
        head = data[:wire.at] + wire.put_text(CLUSTER_ID)
        wire.text()
        head += wire.take(4)
        for _ in wire.each():
            start, _error, name, _is_internal = wire.at, wire.take(2), wire.text(), wire.take(1)
            for _ in wire.each():
                wire.take(10 + 4 * (version >= 7))
                for _ in range(3):
                    wire.take(4 * wire.number(4))
            wire.take(4 * (version >= 8))
            if name != "__transaction_state":
                topics.append(data[start:wire.at])
        return head + wire.put_list(topics) + data[wire.at:]

    def describe_cluster(self, data: bytes, _version: int) -> bytes:
        wire = Wire(data, 11, True)
        wire.text()
        head = data[:wire.at]
        wire.text()
        return head + wire.put_text(CLUSTER_ID) + data[wire.at:]

    def configs(self, data: bytes, version: int) -> bytes:
        wire, results = Wire(data, 8 + (version >= 4), version >= 4), []
        head, end = data[:wire.at], b"\0" * wire.flexible
        for _ in wire.each():
            start, error, _message, kind, name = wire.at, wire.number(2), wire.text(), wire.number(1), wire.text()
            result = data[start:wire.at]
            for _ in wire.each():
                _entry = wire.text(), wire.text(), wire.take(3)
                for _ in wire.each():
                    _synonym = wire.text(), wire.text(), wire.take(1)
                    wire.tags()
                if version >= 3:
                    _type_and_documentation = wire.take(1), wire.text()
                wire.tags()
            wire.tags()
            own = self.overrides.get(name or "", {})
            rest = wire.put_list([]) + (b"\2" + wire.put_text(None)) * (version >= 3) + end
            entries = [
                wire.put_text(option) + wire.put_text(value) + bytes([0, 1 if option in own else 5, 0]) + rest
                for option, value in (DEFAULTS | own).items()
            ]
            results.append(result + wire.put_list(entries if kind == 2 and not error else []) + end)
        return head + wire.put_list(results) + end

    def fetch(self, data: bytes, version: int) -> bytes:
        wire, out, copied = Wire(data, 14), b"", 0
        for _ in wire.each():
            wire.text()
            for _ in wire.each():
                _header = wire.take(30), wire.take(16 * max(wire.number(4), 0)), wire.take(4 * (version >= 11))
                out += data[copied:wire.at]
                records, kept = wire.take(max(wire.number(4), 0)), b""
                while len(records) >= 12 and len(records) >= (size := 12 + int.from_bytes(records[8:12], "big")):
                    batch, records = records[:size], records[size:]
                    kept += b"" if HIDDEN.encode() in batch else batch
                out, copied = out + wire.put_length(len(kept)) + kept, wire.at
        # It stands for the wait of a fetch that finds nothing.
        time.sleep(0.3 * (HIDDEN.encode() in data))
        return out + data[copied:]


def schema_record(subject: str, version: int, schema_id: int, text: str) -> tuple[dict[str, object], dict[str, object]]:
    key = {"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1}
    return key, {"subject": subject, "version": version, "id": schema_id, "schema": text, "deleted": False}


def deletion_record(subject: str) -> tuple[dict[str, object], dict[str, object]]:
    """Unlike Confluent's record, it names no version."""
    return {"keytype": "DELETE_SUBJECT", "subject": subject, "magic": 0}, {"subject": subject}


def start_registry(site: Site, subject: str, texts: list[str]) -> str:
    """Serves one subject, whose IDs are its version numbers. Returns the URL."""
    def respond(path: list[str]) -> tuple[int, object]:
        match path:
            case ["subjects"]:
                return 200, [subject]
            case ["subjects", _, "versions"]:
                return 200, list(range(1, len(texts) + 1))
            case ["subjects", _, "versions", number]:
                return 200, {"subject": subject, "version": int(number), "id": int(number), "schema": texts[int(number) - 1]}
            case ["schemas", "ids", number] if int(number) <= len(texts):
                return 200, {"schema": texts[int(number) - 1]}
            case ["schemas", "ids", _]:
                return 404, {"error_code": 40403, "message": "not found"}
            case ["config"]:
                return 200, {"compatibilityLevel": "FORWARD"}
            case ["config", _]:
                return 404, {"error_code": 40408, "message": "not found"}
        return 404, {"message": "Not found", "code": 404}

    class Handler(BaseHTTPRequestHandler):
        def log_message(self, *_: object) -> None:
            pass

        def do_GET(self) -> None:
            status, response = respond([unquote(part) for part in self.path.partition("?")[0].strip("/").split("/")])
            body = json.dumps(response).encode()
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    server = site.stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    site.stack.callback(server.shutdown)
    return f"http://127.0.0.1:{server.server_port}"
