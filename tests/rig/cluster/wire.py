"""Requests to one particular node, which a client library does not allow."""
import io
import socket
import ssl
import struct
import time
from dataclasses import dataclass

from crc32c import crc32c

Address = tuple[str, int]


class TlsAddress(Address):
    """The address of a listener that `call` connects to with TLS."""

    context: ssl.SSLContext


@dataclass(frozen=True)
class Partition:
    leader: int
    replicas: tuple[int, ...]
    isr: frozenset[int]


@dataclass(frozen=True)
class Metadata:
    cluster_id: str
    brokers: dict[int, Address]
    partitions: dict[tuple[str, int], Partition]


@dataclass(frozen=True)
class Quorum:
    leader: int
    high_watermark: int
    # The log end offset of each voter.
    voters: dict[int, int]


class Reader(io.BytesIO):
    def take(self, layout: str) -> tuple[int, ...]:
        return struct.unpack(f">{layout}", self.read(struct.calcsize(f">{layout}")))

    def int32(self) -> int:
        return self.take("i")[0]

    def int32s(self) -> tuple[int, ...]:
        return self.take(f"{self.int32()}i")

    def string(self) -> str:
        return self.read(max(self.take("h")[0], 0)).decode()


def call(address: Address, key: int, version: int, body: bytes, seconds: float = 3) -> Reader | None:
    """Returns None if the node does not respond."""
    request = struct.pack(">hhih", key, version, 0, -1) + body
    try:
        with connect(address, seconds) as connection, connection.makefile("rb") as stream:
            connection.sendall(struct.pack(">i", len(request)) + request)
            size, _correlation_id = struct.unpack(">ii", stream.read(8))
            response = stream.read(size - 4)
            return Reader(response) if len(response) == size - 4 else None
    except (OSError, struct.error):
        return None


def connect(address: Address, seconds: float) -> socket.socket:
    connection = socket.create_connection(address, timeout=seconds)
    return address.context.wrap_socket(connection, server_hostname=address[0]) if isinstance(address, TlsAddress) else connection


def metadata(address: Address) -> Metadata | None:
    """Metadata v4 for all topics."""
    if not (response := call(address, 3, 4, struct.pack(">i?", -1, False))):
        return None
    brokers, partitions = {}, {}
    _throttle = response.int32()
    for _ in range(response.int32()):
        node_id, host, port, _rack = response.int32(), response.string(), response.int32(), response.string()
        brokers[node_id] = (host, port)
    cluster_id, _controller = response.string(), response.int32()
    for _ in range(response.int32()):
        _error, topic, _internal = response.take("h"), response.string(), response.take("?")
        for _ in range(response.int32()):
            _error, index, leader = response.take("hii")
            partitions[topic, index] = Partition(leader, response.int32s(), frozenset(response.int32s()))
    return Metadata(cluster_id, brokers, partitions)


def quorum(address: Address) -> Quorum | None:
    """DescribeQuorum v0. Every compact length here fits in one byte, and no field is tagged."""
    topic = b"__cluster_metadata"
    response = call(address, 55, 0, bytes([0, 2, len(topic) + 1]) + topic + bytes([2, 0, 0, 0, 0, 0, 0, 0]))
    if not response or response.take("xh") != (0,):
        return None
    error, leader, _epoch, high_watermark, count = response.take(f"xx{len(topic)}xx4xhiiqB")
    return None if error else Quorum(leader, high_watermark, dict(response.take("iqx") for _ in range(count - 1)))


def elect_preferred_leaders(address: Address) -> None:
    """ElectLeaders v0 for all partitions. The result shows in the metadata."""
    call(address, 43, 0, struct.pack(">ii", -1, 3000))


def produce(address: Address, partitions: list[tuple[str, int]]) -> set[tuple[str, int]]:
    """Produce v3 with acks=all and one empty record for each partition. Returns the partitions that acknowledged it."""
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + bytes([12, 0, 0, 0, 1, 0, 0])
    batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
    topics: dict[str, list[bytes]] = {}
    for topic, index in partitions:
        topics.setdefault(topic, []).append(struct.pack(">ii", index, len(batch)) + batch)
    body = struct.pack(">hhii", -1, -1, 30_000, len(topics))
    for topic, entries in topics.items():
        body += encode(topic) + struct.pack(">i", len(entries)) + b"".join(entries)
    acknowledged = set()
    if response := call(address, 0, 3, body, seconds=35):
        for _ in range(response.int32()):
            topic = response.string()
            results = [response.take("ih16x") for _ in range(response.int32())]
            acknowledged |= {(topic, index) for index, error in results if error == 0}
    return acknowledged


def encode(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def coordinator(address: Address, group: str) -> Address | None:
    """FindCoordinator v0."""
    response = call(address, 10, 0, encode(group), seconds=1)
    return (response.string(), response.int32()) if response and response.take("h4x") == (0,) else None


def commit(address: Address, group: str, topic: str, offset: int) -> bool:
    """OffsetCommit v2 for partition 0 of a group without members. Returns whether it was acknowledged."""
    body = encode(group) + struct.pack(">ihqi", -1, 0, -1, 1) + encode(topic) + struct.pack(">iiqh", 1, 0, offset, 0)
    response = call(address, 8, 2, body, seconds=1)
    return response is not None and response.take(f"6x{len(topic)}x8xh") == (0,)


def committed(address: Address, group: str, topic: str) -> tuple[int, str] | None:
    """OffsetFetch v1 for partition 0. Returns the offset and its metadata."""
    if not (response := call(address, 9, 1, encode(group) + struct.pack(">i", 1) + encode(topic) + struct.pack(">ii", 1, 0))):
        return None
    (offset,), metadata, (error,) = response.take(f"6x{len(topic)}x8xq"), response.string(), response.take("h")
    return None if error else (offset, metadata)
