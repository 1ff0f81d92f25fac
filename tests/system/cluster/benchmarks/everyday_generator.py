"""The workloads of `everyday` that the generator `milena-bench application` sends."""
import math
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from benchmarks.everyday_report import Run
from benchmarks.measurements import LONG_SECONDS, cpu_seconds
from rig.cluster.nodes import Node
from rig.cluster.support import check
from rig.cluster.volume import device_counters
from rig.cluster.workload import Clients


@dataclass(frozen=True)
class Shape:
    connections: int
    partitions: int
    batch_bytes: int
    record_bytes: int = 1024
    # Records per second, or 0 for full speed.
    rate: int = 0
    # See `Reading` in bench/src/application/consumers.rs.
    consumers: str = "none"


MEMORY = Path("/dev/shm")
# A long run must fit there.
IN_MEMORY = {"segment.bytes": str(4 << 20), "retention.bytes": str(4 << 20), "file.delete.delay.ms": "0"}
# 50 MB/s in records of 1 KiB.
FLOW_RATE = 48_000
SHAPES = {
    "many-small": Shape(100, 288, 0),
    "many-busy": Shape(48, 6, 16384),
    "many-tiny": Shape(64, 8, 16384, record_bytes=100),
    "many-wide": Shape(50, 288, 16384),
    "many-steady": Shape(100, 100, 0, rate=5000, consumers="committing"),
    "many-flow": Shape(50, 288, 16384, rate=FLOW_RATE, consumers="sessionless"),
    "many-flow-12": Shape(50, 12, 16384, rate=FLOW_RATE, consumers="sessionless"),
    "many-flow-20mb": Shape(50, 288, 16384, rate=FLOW_RATE * 2 // 5, consumers="sessionless"),
    "many-flow-sessions": Shape(50, 288, 16384, rate=FLOW_RATE, consumers="sessions"),
}


def shape_of(workload: str) -> Shape | None:
    return SHAPES.get(workload.removesuffix("-random"))


def counters(nodes: list[Node]) -> list[float]:
    """The time, the CPU time of all nodes, and the writes and megabytes of the first node's disk. Memory has no disk."""
    device = device_counters(nodes[0].data)
    disk = [int(word) for word in device.read_text().split()] if device.exists() else [math.nan] * 7
    return [time.monotonic(), sum(cpu_seconds(node.process.pid) for node in nodes), disk[4], disk[6] * 512 / 1e6]


def run(generator: Path, clients: Clients, workload: str, seconds: int, topic_options: dict[str, str]) -> Run:
    shape = shape_of(workload)
    cluster = clients.cluster
    nodes = cluster.running()
    is_in_memory = nodes[0].data.is_relative_to(MEMORY)
    topic = f"everyday{time.monotonic_ns()}"
    clients.create_topic(topic, shape.partitions, len(nodes), topic_options | (IN_MEMORY if is_in_memory else {}))
    cluster.wait_until_healthy(LONG_SECONDS)
    partitions = cluster.metadata().partitions
    leaders = ",".join(cluster.nodes[partitions[topic, index].leader].endpoint for index in range(shape.partitions))
    payload = "random" if workload.endswith("-random") else "json"
    words = [leaders, topic, shape.connections, shape.batch_bytes, shape.record_bytes, payload, seconds, shape.rate, shape.consumers]
    with subprocess.Popen([generator, "application", *map(str, words)], stdout=subprocess.PIPE, text=True) as process:
        check(process.stdout.readline(), f"{workload} did not start; its error is above")
        before = counters(nodes)
        client_before = cpu_seconds(process.pid)
        line = process.stdout.readline()
        took, cpu, writes, megabytes = (end - start for start, end in zip(before, counters(nodes), strict=True))
        check(line, f"{workload} failed; its error is above")
        # Until it is reaped, an ended process still has its counters.
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        client_cpu = cpu_seconds(process.pid) - client_before
    # A follower that has left the ISR would have made the writes cheaper.
    if problem := cluster.problem():
        print(f"After a run of `{workload}` on {cluster.program.name}, {problem}.", file=sys.stderr)
    clients.admin.delete_topics([topic])[topic].result()
    rate, p50, p99, p999, longest, *by_second = map(float, line.split())
    if shape.rate:
        print(f"Each second's p99 in `{workload}` on {cluster.program.name}, ms:", *(f"{ms:.0f}" for ms in by_second), file=sys.stderr)
    each = 1e6 / (rate * took)
    return Run(rate, p50, p99, cpu * each, writes / took, megabytes / took, client_cpu * each, p999, longest)
