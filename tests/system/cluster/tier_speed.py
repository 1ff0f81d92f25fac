"""The measurement `tier` of `bench`: what uploads cost a producer, and how fast one node reads from SeaweedFS."""
import argparse
import os
import re
import tempfile
import time
from pathlib import Path

import tiering
from measurements import LONG_SECONDS, report
from network import Loopback
from nodes import Cluster, Milena, Program
from replication import STEADY_BYTES_PER_SECOND, generate
from support import Context, check, wait_for
from workload import Clients

SEGMENTS = {"segment.bytes": str(64 << 20)}
TOPICS = {"plain": SEGMENTS, "tiered": SEGMENTS | {"remote.storage.enable": "true"}}


def tier(program: Program, arguments: argparse.Namespace) -> None:
    if not isinstance(program, Milena):
        return
    with tempfile.TemporaryDirectory(prefix="milena-bench-") as path, Context(program, Path(path), argparse.Namespace(seed=0)) as context:
        network = Loopback()
        bucket = tiering.Bucket(context, network)
        options = {name: value for name, value in bucket.options.items() if name.startswith(("remote.", "rsm.", "log."))}
        cluster = context.enter_context(Cluster(program, Path(path), network, options))
        cluster.create_voters(1)
        cluster.format_and_start(LONG_SECONDS)
        clients, node = context.enter_context(Clients(cluster, {})), cluster.nodes[1]
        p99s: dict[str, list[float]] = {topic: [] for topic in TOPICS}
        for topic, config in TOPICS.items():
            clients.create_topic(topic, 1, 1, config)
        for topic in list(TOPICS) * arguments.repeat:
            os.sync()
            p99s[topic].append(generate(arguments, "steady", topic, arguments.seconds, STEADY_BYTES_PER_SECOND, node.endpoint)[3])
            time.sleep(2)
        for topic, values in p99s.items():
            report(program.name, f"produce p99 at 20 MB/s, {topic} topic, ms", values)
        tiering.milena(cluster, "configs", "--alter", "--topic", "tiered", "--add-config", "local.retention.ms=1")
        wait_for("the eviction", lambda: len(list(node.data.glob("tiered-0/*.log"))) == 1, LONG_SECONDS)
        measure_reads(cluster, bucket, arguments.repeat)


def measure_reads(cluster: Cluster, bucket: tiering.Bucket, repeat: int) -> None:
    node = cluster.nodes[1]
    records = int(next(node.data.glob("tiered-0/*.log")).stem)
    names = [name for name in bucket.names("") if name.endswith(".log")]
    downloads, reads = [], []
    for _ in range(repeat):
        began = time.monotonic()
        size = sum(len(tiering.fetch(f"{bucket.url}/{tiering.BUCKET}/{name}") or b"") for name in names)
        downloads.append(size / 1e6 / (time.monotonic() - began))
        check(size >= records * 100, f"the bucket has {size} bytes for {records} records")
        header, values = tiering.milena(cluster, "consumer-perf", "--topic", "tiered", "--num-records", str(records)).splitlines()[:2]
        fetch_ms = dict(zip(header.split(", "), values.split(", "), strict=True))["fetch.time.ms"]
        reads.append(size / 1e3 / float(fetch_ms))
    report("Milena", f"plain download of {size >> 20} MiB, MB/s", downloads)
    report("Milena", "a consumer of the same records, MB/s", reads)
    peak = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[0]
    report("Milena", "peak memory, MiB", [int(peak) / 1024])
