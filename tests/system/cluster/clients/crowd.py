"""A client that is cheap enough for thousands of connections in one process."""
import asyncio
import base64
import functools
import hashlib
import hmac
import os
import socket
import ssl
import struct
import time

from crc32c import crc32c
from rig.cluster import wire
from rig.cluster.support import check

# Java's default, which leaves most of a large request in the client.
SEND_BUFFER = 128 << 10


def varint(number: int) -> bytes:
    rest, encoded = 2 * number, b""
    while rest > 127:
        encoded += bytes([rest & 127 | 128])
        rest >>= 7
    return encoded + bytes([rest])


def batch(size: int, producer_id: int = -1) -> bytes:
    """One record of `size` random bytes. With a producer ID, it is that producer's first batch."""
    record = b"\0\0\0\1" + varint(size) + os.urandom(size) + b"\0"
    now = int(time.time() * 1000)
    first = min(producer_id, 0)
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, producer_id, first, first, 1) + varint(len(record)) + record
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def sized(content: bytes) -> bytes:
    return struct.pack(">i", len(content)) + content


def frame(key: int, version: int, body: bytes) -> bytes:
    return sized(struct.pack(">hhih", key, version, 0, -1) + body)


def produce(topic: str, partitions: int, records: bytes) -> bytes:
    """Produce v3 with acks=all, and `records` for each partition."""
    entries = b"".join(struct.pack(">i", index) + sized(records) for index in range(partitions))
    return frame(0, 3, struct.pack(">hhii", -1, -1, 120_000, 1) + wire.encode(topic) + struct.pack(">i", partitions) + entries)


def is_acknowledged(response: wire.Reader) -> bool:
    response.int32()
    response.string()
    return not any(response.take("4xh16x")[0] for _ in range(response.int32()))


@functools.cache
def salted(password: str, salt: bytes, iterations: int) -> bytes:
    return hashlib.pbkdf2_hmac("sha512", password.encode(), salt, iterations)


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def open(cls, endpoint: str, tls: ssl.SSLContext | None = None, send_buffer: int = SEND_BUFFER) -> "Connection":
        host, port = endpoint.split(":")
        reader, writer = await asyncio.open_connection(host, int(port), ssl=tls, limit=1 << 20)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, send_buffer)
        return cls(reader, writer)

    def close(self) -> None:
        self.writer.transport.abort()

    async def call(self, request: bytes) -> wire.Reader:
        # In pieces, so that this process does not hold a copy for each connection.
        for start in range(0, len(request), SEND_BUFFER // 2):
            self.writer.write(request[start : start + SEND_BUFFER // 2])
            await self.writer.drain()
        size, _correlation_id = struct.unpack(">ii", await self.reader.readexactly(8))
        return wire.Reader(await self.reader.readexactly(size - 4))

    async def greet(self) -> None:
        await self.call(frame(18, 0, b""))

    async def log_in(self, user: str, password: str) -> None:
        """SCRAM-SHA-512."""

        async def exchange(message: str) -> str:
            response = await self.call(frame(36, 0, sized(message.encode())))
            (error,), text = response.take("h"), response.string()
            check(error == 0, f"the login failed: {text}")
            return response.read(response.int32()).decode()

        await self.call(frame(17, 1, wire.encode("SCRAM-SHA-512")))
        first = f"n={user},r={os.urandom(12).hex()}"
        challenge = await exchange(f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        final = f"c=biws,r={fields['r']}"
        key = hmac.digest(salted(password, base64.b64decode(fields["s"]), int(fields["i"])), b"Client Key", "sha512")
        signature = hmac.digest(hashlib.sha512(key).digest(), f"{first},{challenge},{final}".encode(), "sha512")
        proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))
        await exchange(f"{final},p={base64.b64encode(proof).decode()}")

    async def fetch(self, topic: str, offsets: dict[int, int], batch_bytes: int) -> int:
        """Fetch v4 with a default consumer's limits, of batches with one record. Served partitions move to the end."""
        wanted = b"".join(struct.pack(">iqi", index, offset, 1 << 20) for index, offset in offsets.items())
        head = struct.pack(">iiiibi", -1, 100, 1, 50 << 20, 0, 1) + wire.encode(topic) + struct.pack(">i", len(offsets))
        response = await self.call(frame(1, 4, head + wanted))
        total = 0
        for _ in range(response.take(f"10x{len(topic)}xi")[0]):
            index, error, length = response.take("ih20xi")
            check(error == 0, f"a fetch failed with error code {error}")
            if batches := max(length, 0) // batch_bytes:
                offsets[index] = offsets.pop(index) + batches
            response.seek(max(length, 0), os.SEEK_CUR)
            total += batches * batch_bytes
        return total


async def connect_all(endpoint: str, count: int, tls: ssl.SSLContext | None = None, send_buffer: int = SEND_BUFFER) -> list[Connection]:
    connections = []
    for _ in range(count):
        connections.append(await Connection.open(endpoint, tls, send_buffer))
        # A round trip keeps the listen backlog short.
        if len(connections) % 40 == 0:
            await connections[-1].greet()
    return connections
