"""The measurements of `bench`. Each prints the median and range of its runs."""
import argparse
import contextlib
import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from rig.cluster import wire
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Node, Program
from rig.cluster.support import wait_for
from rig.cluster.workload import PARTITIONS, Clients, NumberProducer

TOPIC = "bench"
PARTITIONS_PER_TOPIC = 250
# For three JVMs to start on a busy machine, or thousands of partitions to settle.
LONG_SECONDS = 600


@contextlib.contextmanager
def running(program: Program, options: dict[str, str]) -> Iterator[tuple[Cluster, Clients]]:
    with tempfile.TemporaryDirectory(prefix="milena-bench-") as path, Cluster(program, Path(path), Loopback(), options) as cluster:
        cluster.create_voters()
        cluster.format_and_start(LONG_SECONDS)
        with Clients(cluster, {}) as clients:
            yield cluster, clients


def report(subject: str, figure: str, values: list[float]) -> None:
    print(f"{subject:<20} {figure:<58} {statistics.median(values):8.3f} ({min(values):.3f}-{max(values):.3f})")


def cpu_seconds(pid: int | str) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def kernel_thread_seconds() -> float:
    """Writeback and I/O completion are not charged to the process that causes them."""
    total = 0.0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            is_kernel_thread = int((process / "stat").read_text().rpartition(")")[2].split()[6]) & 0x0020_0000
            total += cpu_seconds(process.name) if is_kernel_thread else 0
    return total


def resident_mib(node: Node) -> float:
    return int(Path(f"/proc/{node.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / (1 << 20)


def stall(program: Program, arguments: argparse.Namespace) -> None:
    with running(program, {}) as (cluster, clients):
        clients.create_topic(TOPIC, PARTITIONS, 3, {"min.insync.replicas": "2"})
        producer = NumberProducer(clients, TOPIC, PARTITIONS, {})

        def settle() -> None:
            cluster.wait_until_healthy(LONG_SECONDS)
            cluster.restore_preferred_leaders(LONG_SECONDS)
            time.sleep(1)

        def kill(node: Node) -> float:
            producer.take_longest_stall()
            node.kill()
            seconds = producer.take_longest_stall()
            node.start()
            settle()
            return seconds

        def roll() -> float:
            producer.take_longest_stall()
            for node in cluster.nodes.values():
                node.stop()
                node.start()
                cluster.wait_until_healthy(LONG_SECONDS)
            seconds = producer.take_longest_stall()
            settle()
            return seconds

        settle()
        runs = range(arguments.repeat)
        report(program.name, "stall after kill -9 of a leader, s", [kill(cluster.broker_other_than_controller()) for _ in runs])
        report(program.name, "stall after kill -9 of a leader that is the controller, s", [kill(cluster.controller()) for _ in runs])
        report(program.name, "stall in a rolling restart, s", [roll() for _ in runs])
        producer.finish()


def failover(program: Program, arguments: argparse.Namespace) -> None:
    for count in arguments.partitions or (1000, 10_000):
        with running(program, {}) as (cluster, clients):
            for first in range(0, count, PARTITIONS_PER_TOPIC):
                clients.create_topic(f"{TOPIC}-{first}", min(PARTITIONS_PER_TOPIC, count - first), 3, {"min.insync.replicas": "2"})
            times = [measure_failover(cluster) for _ in range(arguments.repeat)]
            report(program.name, f"failover with {count} partitions, s", times)


def measure_failover(cluster: Cluster) -> float:
    for node in cluster.nodes.values():
        if not node.process:
            node.start()
    cluster.wait_until_healthy(LONG_SECONDS)
    cluster.restore_preferred_leaders(LONG_SECONDS)
    write_to_all(cluster, set(cluster.metadata().partitions))
    victim = cluster.broker_other_than_controller()
    led = {name for name, partition in cluster.metadata().partitions.items() if partition.leader == victim.id}
    began = time.monotonic()
    victim.kill()
    write_to_all(cluster, led)
    return time.monotonic() - began


def write_to_all(cluster: Cluster, pending: set[tuple[str, int]]) -> None:
    def attempt() -> bool:
        partitions = cluster.metadata().partitions
        for node in cluster.running():
            if led := [name for name in pending if partitions[name].leader == node.id]:
                pending.difference_update(wire.produce(node.address, led))
        return not pending

    wait_for(lambda: f"a write to {len(pending)} partitions", attempt, LONG_SECONDS)
