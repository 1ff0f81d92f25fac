"""The bad minutes of production. Each function causes one and returns its figures, which `overload` checks or prints."""
import asyncio
import contextlib
import os
import re
import resource
import ssl
import time
from dataclasses import dataclass
from pathlib import Path

from benchmarks import perf_tools
from benchmarks.measurements import LONG_SECONDS, PARTITIONS_PER_TOPIC
from clients import crowd
from confluent_kafka import Consumer
from rig.cluster import cgroups, wire
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Node
from rig.cluster.secured import SecuredCluster
from rig.cluster.support import Context, check, wait_for
from rig.cluster.workload import Clients

# Java's defaults.
REQUEST_TIMEOUT_SECONDS, DELIVERY_TIMEOUT_SECONDS = 30, 120
# The producers share the broker's kernel, which drops packets once all TCP sockets together exceed `net.ipv4.tcp_mem`.
SEND_BUFFERS_BYTES = 320 << 20
CONNECTION_ERRORS = (OSError, asyncio.IncompleteReadError, TimeoutError)


def new_cluster(context: Context, nodes: int, options: dict[str, str] | None = None) -> Cluster:
    """With default options. It is not started yet."""
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    cluster = context.enter_context(Cluster(context.program, context.directory, Loopback(), options or {}))
    cluster.create_voters(nodes)
    return cluster


def figure(file: str, pattern: str) -> int:
    return int(re.search(pattern, Path(file).read_text())[1])


@dataclass
class Storm:
    acknowledged: int = 0
    retries: int = 0
    seconds: float = 0
    # Peaks. The first excludes the page cache, and the second includes the sockets of the clients.
    own_mib: int = 0
    socket_mib: int = 0

    async def watch(self, node: Node) -> None:
        while not node.has_exited():
            with contextlib.suppress(TypeError, OSError):
                self.own_mib = max(self.own_mib, figure(f"/proc/{node.process.pid}/status", r"RssAnon:\s*(\d+)") >> 10)
            self.socket_mib = max(self.socket_mib, figure("/proc/net/sockstat", r"TCP:.* mem (\d+)") * os.sysconf("SC_PAGE_SIZE") >> 20)
            await asyncio.sleep(0.02)


def flush_at_once(context: Context, producers: int, memory_mib: int | None, uses_tls: bool = False) -> Storm:
    """Each producer sends one request of 500 KiB, and retries as Java's does.

    With TLS, the broker has the workers that it would start under that limit on a large host.
    """
    cluster = new_cluster(context, 1, {"num.io.threads": str(min(32, memory_mib // 64))} if uses_tls and memory_mib else {})
    node = cluster.nodes[1]
    endpoint = perf_tools.add_tls_listeners(cluster) if uses_tls else node.endpoint
    tls = ssl.create_default_context(cafile=cluster.directory / "certificate.pem") if uses_tls else None
    if memory_mib:
        cgroups.limit_memory(context, node, memory_mib)
    cluster.format_and_start(LONG_SECONDS)
    context.enter_context(Clients(cluster, {})).create_topic("events", 32, 1)
    request = crowd.produce("events", 32, crowd.batch(16_000))
    storm = Storm()
    send_buffer = min(crowd.SEND_BUFFER, SEND_BUFFERS_BYTES // producers)

    async def flush(connection: crowd.Connection | None, deadline: float) -> None:
        while time.monotonic() < deadline and not node.has_exited():
            with contextlib.suppress(*CONNECTION_ERRORS):
                async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
                    connection = connection or await crowd.Connection.open(endpoint, tls, send_buffer)
                    if crowd.is_acknowledged(await connection.call(request)):
                        storm.acknowledged += 1
                        return connection.close()
            if connection:
                connection.close()
            connection = None
            storm.retries += 1
            await asyncio.sleep(0.1 + context.random.random())

    async def main() -> None:
        connections = await crowd.connect_all(endpoint, producers, tls, send_buffer)
        watcher = asyncio.create_task(storm.watch(node))
        began = time.monotonic()
        await asyncio.gather(*(flush(connection, began + DELIVERY_TIMEOUT_SECONDS) for connection in connections))
        storm.seconds = time.monotonic() - began
        watcher.cancel()

    asyncio.run(main())
    node.check_running()
    return storm


@dataclass
class Reconnection:
    returned: int = 0
    seconds: float = 0
    # How often a member of the group lost its partitions.
    revocations: int = 0


def reconnect_after_restart(context: Context, count: int) -> Reconnection:
    """Clients with TLS and SCRAM return to a node that has restarted, beside a group of four librdkafka consumers."""
    options = {"offsets.topic.replication.factor": "1", "offsets.topic.num.partitions": "1"}
    # Kafka does not start a SCRAM listener without a JAAS entry.
    options["listener.name.client.scram-sha-512.sasl.jaas.config"] = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    cluster = context.enter_context(SecuredCluster(context.program, context.directory, options, []))
    cluster.create_voters(1)
    cluster.format_and_start(LONG_SECONDS)
    node = cluster.nodes[1]
    clients = context.enter_context(Clients(cluster, cluster.librdkafka_options("admin")))
    clients.create_topic("events", 4, 1)
    result = Reconnection()
    assigned: dict[int, int] = {}

    def consume(number: int) -> None:
        def on_revoke(*_: object) -> None:
            result.revocations += not clients.stopping.is_set()

        consumer = Consumer(clients.options | {"group.id": "readers"})
        consumer.subscribe(["events"], on_revoke=on_revoke, on_lost=on_revoke)
        while not clients.stopping.is_set():
            consumer.poll(0.2)
            assigned[number] = len(consumer.assignment())
        consumer.close()

    for number in range(4):
        clients.spawn(lambda number=number: consume(number))
    clients.wait_for(lambda: f"a balanced group, not {assigned}", lambda: list(assigned.values()) == [1] * 4)
    result.revocations = 0
    node.stop()
    node.start()
    cluster.wait_until_healthy(LONG_SECONDS)
    tls = ssl.create_default_context(cafile=cluster.authority)

    async def log_in(deadline: float) -> crowd.Connection | None:
        while time.monotonic() < deadline:
            with contextlib.suppress(*CONNECTION_ERRORS):
                async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
                    connection = await crowd.Connection.open(node.endpoint, tls)
                    await connection.log_in("admin", cluster.passwords["admin"])
                    await connection.greet()
                    return connection
            await asyncio.sleep(0.1 + context.random.random())
        return None

    async def main() -> None:
        began = time.monotonic()
        connections = await asyncio.gather(*(log_in(began + DELIVERY_TIMEOUT_SECONDS) for _ in range(count)))
        result.seconds = time.monotonic() - began
        for connection in filter(None, connections):
            result.returned += 1
            connection.close()

    asyncio.run(main())
    # A member that the group has lost learns of it with its next heartbeat.
    time.sleep(4)
    groups = clients.admin.describe_consumer_groups(["readers"], request_timeout=60)
    result.revocations += 4 - len(groups["readers"].result().members)
    return result


def start_after_kill(context: Context, partitions: int, producers: int, runs: int) -> list[float]:
    """The seconds until a killed node serves again. Ten of its partitions have `producers` each, and together 320 MB."""
    cluster = new_cluster(context, 1, {"milena.journal.bytes": str(64 << 20)})
    cluster.format_and_start(LONG_SECONDS)
    node = cluster.nodes[1]
    clients = context.enter_context(Clients(cluster, {}))
    clients.create_topic("busy", 10, 1)
    for first in range(10, partitions, PARTITIONS_PER_TOPIC):
        clients.create_topic(f"quiet-{first}", min(PARTITIONS_PER_TOPIC, partitions - first), 1)
    names = list(cluster.metadata().partitions)
    wait_for("a write to every partition", lambda: wire.produce(node.address, names) == set(names), LONG_SECONDS)

    async def fill() -> None:
        connection = await crowd.Connection.open(node.endpoint)
        for number in range(2000):
            request = crowd.produce("busy", 10, crowd.batch(16_000, number if number < producers else -1))
            check(crowd.is_acknowledged(await connection.call(request)), "a batch was refused")
        connection.close()

    asyncio.run(fill())
    times = []
    for _ in range(runs):
        node.kill()
        began = time.monotonic()
        node.start()
        wait_for("a write", lambda: wire.produce(node.address, [("busy", 0)]), LONG_SECONDS)
        times.append(time.monotonic() - began)
    return times


def read_backlog(context: Context, consumers: int, memory_mib: int) -> float:
    """The bytes that a node reads from its disk for each byte that it delivers to consumers of an uncached backlog."""
    cluster = new_cluster(context, 1, {"milena.journal.bytes": str(32 << 20), "milena.scrub.interval.ms": "0"})
    node = cluster.nodes[1]
    cgroups.limit_memory(context, node, memory_mib)
    cluster.format_and_start(LONG_SECONDS)
    clients = context.enter_context(Clients(cluster, {}))
    topics = [f"backlog-{number}" for number in range(consumers)]
    for topic in topics:
        clients.create_topic(topic, 32, 1)
    records, batches = crowd.batch(250_000), 8

    async def fill(topic: str) -> None:
        connection = await crowd.Connection.open(node.endpoint)
        for _ in range(batches):
            check(crowd.is_acknowledged(await connection.call(crowd.produce(topic, 32, records))), "a batch was refused")
        connection.close()

    async def drain(topic: str) -> int:
        connection = await crowd.Connection.open(node.endpoint)
        offsets = dict.fromkeys(range(32), 0)
        total = 0
        while min(offsets.values()) < batches:
            total += await connection.fetch(topic, offsets, len(records))
        connection.close()
        return total

    async def main() -> float:
        for topic in topics:
            await fill(topic)
        for path in node.data.glob("backlog-*/*.log"):
            with path.open("rb") as segment:
                os.fsync(segment.fileno())
                os.posix_fadvise(segment.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        before = figure(f"/proc/{node.process.pid}/io", r"read_bytes: (\d+)")
        delivered = sum(await asyncio.gather(*map(drain, topics)))
        return (figure(f"/proc/{node.process.pid}/io", r"read_bytes: (\d+)") - before) / delivered

    return asyncio.run(main())
