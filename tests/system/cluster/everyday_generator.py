"""The workloads of `everyday` that the generator `milena-bench application` sends."""
import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from everyday_report import Run
from measurements import cpu_seconds
from nodes import Node
from support import check
from volume import device_counters
from workload import Clients


@dataclass(frozen=True)
class Shape:
    connections: int
    partitions: int
    batch_bytes: int
    record_bytes: int = 1024
    # Records per second, or 0 for full speed.
    rate: int = 0


SHAPES = {
    "many-small": Shape(100, 288, 0),
    "many-busy": Shape(48, 6, 16384),
    "many-tiny": Shape(64, 8, 16384, record_bytes=100),
    "many-wide": Shape(50, 288, 16384),
    "many-steady": Shape(100, 100, 0, rate=5000),
}


def shape_of(workload: str) -> Shape | None:
    return SHAPES.get(workload.removesuffix("-random"))


def counters(node: Node) -> list[float]:
    """The time, the broker's CPU time, and the writes and megabytes of its disk."""
    disk = device_counters(node.data).read_text().split()
    return [time.monotonic(), cpu_seconds(node.process.pid), int(disk[4]), int(disk[6]) * 512 / 1e6]


def run(generator: Path, clients: Clients, workload: str, seconds: int, topic_options: dict[str, str]) -> Run:
    shape = shape_of(workload)
    node = clients.cluster.nodes[1]
    topic = f"everyday{time.monotonic_ns()}"
    clients.create_topic(topic, shape.partitions, 1, topic_options)
    payload = "random" if workload.endswith("-random") else "json"
    words = [node.endpoint, topic, shape.connections, shape.partitions, shape.batch_bytes, shape.record_bytes, payload, seconds, shape.rate]
    with subprocess.Popen([generator, "application", *map(str, words)], stdout=subprocess.PIPE, text=True) as process:
        check(process.stdout.readline(), f"{workload} did not start; its error is above")
        before = counters(node)
        client_before = cpu_seconds(process.pid)
        line = process.stdout.readline()
        took, cpu, writes, megabytes = (end - start for start, end in zip(before, counters(node), strict=True))
        check(line, f"{workload} failed; its error is above")
        # Until it is reaped, an ended process still has its counters.
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        client_cpu = cpu_seconds(process.pid) - client_before
    clients.admin.delete_topics([topic])[topic].result()
    rate, p50, p99, *by_second = map(float, line.split())
    each = 1e6 / (rate * took)
    return Run(rate, p50, p99, cpu * each, writes / took, megabytes / took, client_cpu * each, tuple(by_second))
