"""Starts the clusters of `everyday`, and runs its workloads against them."""
import argparse
import contextlib
import os
import subprocess
import tempfile
import time
from dataclasses import dataclass, field, replace
from pathlib import Path

from benchmarks import everyday_generator, perf_tools
from benchmarks.comparison import peak_resident_mib
from benchmarks.everyday_report import HEADER, WITH_FSYNC, WITHOUT_FSYNC, Row, Run, ratios
from clients import SOURCES
from rig.cluster import launch
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Kafka, Program
from rig.cluster.support import check, wait_for
from rig.cluster.volume import Model, Volume, device_counters
from rig.cluster.workload import Clients

# The workloads whose producers run at full speed.
FULL_SPEED = ("many-small", "many-busy", "many-tiny", "many-wide", "fleet", "full", "tls", "batch", "lz4", "zstd")
WARM_UP_RUN_SECONDS = 8
# A JVM on two cores needs this long to compile the code that all workloads share.
FIRST_WARM_UP_SECONDS = 90
# A virtual disk can stall for some seconds after it has confirmed a discard.
DISCARD_SECONDS = 5
VOLUMES = ("xfs", "ext4")
# The volumes are kept in memory, and all brokers have theirs at the same time.
ONE_CLUSTER_GIB = 12
ALL_CLUSTERS_GIB = 16


class Site:
    def __init__(self, stack: contextlib.ExitStack, program: Program, disk: str, volume_gib: int, arguments: argparse.Namespace) -> None:
        parent = everyday_generator.MEMORY if disk == "memory" else None
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="milena-everyday-", dir=parent)))
        topics = ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
        options = {f"{topic}.replication.factor": str(arguments.nodes) for topic in topics}
        options |= {f"{topic}.min.isr": "1" for topic in topics[1:]} | perf_tools.OPTIONS | {"log.segment.delete.delay.ms": "200"}
        if disk == "memory":
            options |= {"log.retention.check.interval.ms": "1000", "log.initial.task.delay.ms": "0"}
        self.cluster = Cluster(program, directory, Loopback(), options | dict(option.split("=", 1) for option in arguments.set))
        self.cluster.create_voters(arguments.nodes)
        model = Model(volume_gib, arguments.latency_us, arguments.iops, arguments.mib_per_second, disk, is_populated=True)
        for node in self.cluster.nodes.values() if disk in VOLUMES else []:
            node.data = Volume(stack, directory / f"volume-{node.id}", model).path / "data"
            self.cluster.configure(node, voter=True)
        self.tls_endpoint = perf_tools.add_tls_listeners(self.cluster).split(",")[0]
        for node in self.cluster.nodes.values():
            del node.options["inter.broker.listener.name"]
        stack.enter_context(self.cluster).format_and_start()
        self.clients = stack.enter_context(Clients(self.cluster, {}))
        self.generator = arguments.generator
        self.warm_up_left = FIRST_WARM_UP_SECONDS if isinstance(program, Kafka) else 0

    def run(self, java: subprocess.Popen[str], workload: str, seconds: int, topic_options: dict[str, str]) -> Run:
        if everyday_generator.shape_of(workload):
            result = everyday_generator.run(self.generator, self.clients, workload, seconds, topic_options)
        else:
            result = self.run_java(java, workload, seconds, topic_options)
        nodes = self.cluster.running()
        wait_for("the deletion of the topic", lambda: not any(any(node.data.glob("everyday*")) for node in nodes), 180)
        subprocess.run(["sync", "--file-system", *(node.data for node in nodes)], check=True)
        return replace(result, peak_mib=max(peak_resident_mib(node) for node in nodes))

    def run_java(self, java: subprocess.Popen[str], workload: str, seconds: int, topic_options: dict[str, str]) -> Run:
        nodes = self.cluster.running()
        options = [f"bootstrap.servers={nodes[0].endpoint}"]
        if workload.startswith("tls"):
            options = [f"bootstrap.servers={self.tls_endpoint}", *(self.cluster.directory / "client.properties").read_text().split()]
        pids = ",".join(str(node.process.pid) for node in nodes)
        words = [workload, seconds, len(nodes), pids, device_counters(nodes[0].data), ",".join(options)]
        print(*words, *map("=".join, topic_options.items()), file=java.stdin, flush=True)
        line = java.stdout.readline()
        check(line, f"{workload} failed; its error is above")
        return Run(*map(float, line.split()))

    def warm_up(self, java: subprocess.Popen[str], workload: str, arguments: argparse.Namespace) -> None:
        """Runs the workload until neither its rate nor its CPU time has improved by 5% in two runs, and the first warm-up has passed."""
        runs: list[Run] = []
        stagnant = 0
        seconds = min(arguments.seconds, WARM_UP_RUN_SECONDS)
        while (stagnant < 2 or self.warm_up_left > 0) and len(runs) * seconds < arguments.warm_up:
            run = self.run(java, workload, seconds, {})
            is_faster = all(run.rate > 1.05 * earlier.rate for earlier in runs)
            is_cheaper = all(run.cpu_us < 0.95 * earlier.cpu_us for earlier in runs)
            stagnant = 0 if is_faster or is_cheaper else stagnant + 1
            runs.append(run)
            self.warm_up_left -= seconds

    def disk_rate(self) -> float:
        """The megabytes per second that one writer stores with an fsync after every 4 MiB."""
        block = os.urandom(4 << 20)
        with tempfile.TemporaryFile(dir=self.cluster.nodes[1].data.parent, buffering=0) as file:
            began = time.monotonic()
            while time.monotonic() - began < 3:
                file.write(block)
                os.fdatasync(file.fileno())
            rate = file.tell() / 1e6 / (time.monotonic() - began)
        # The file system discards the file's blocks with its next commit, which would stall the first run.
        subprocess.run(["sync", "--file-system", self.cluster.nodes[1].data], check=True)
        return rate


@dataclass(frozen=True)
class Contender:
    site: Site
    row: Row
    topic_options: dict[str, str] = field(default_factory=dict)


def measure_workload(
    disk: str, workload: str, java: subprocess.Popen[str], sites: dict[str, Site], arguments: argparse.Namespace
) -> list[Row]:
    # The last site is Kafka's, if it runs. Milena needs no warm-up, but Java's clients do.
    if "Kafka" in sites or not everyday_generator.shape_of(workload):
        list(sites.values())[-1].warm_up(java, workload, arguments)
    is_compared = "Kafka" in sites and workload.startswith(FULL_SPEED)
    shipped = [Contender(site, Row(disk, workload, name, [])) for name, site in sites.items()]
    others = []
    if is_compared and "Milena" in sites and not arguments.as_shipped:
        others.append(Contender(sites["Milena"], Row(disk, workload, WITHOUT_FSYNC, []), {"durability": "page-cache"}))
        others.append(Contender(sites["Kafka"], Row(disk, workload, WITH_FSYNC, []), {"flush.messages": "1"}))
    # In a short run, the page cache takes all that a broker acknowledges without an fsync.
    is_long = is_compared and disk in VOLUMES
    for contender in (shipped if is_long else shipped * arguments.rounds) + others:
        seconds = arguments.volume_seconds if is_long and contender.row.broker != WITH_FSYNC else arguments.seconds
        time.sleep(DISCARD_SECONDS if disk == "local" else 0)
        contender.row.runs.append(contender.site.run(java, workload, seconds, contender.topic_options))
    return [contender.row for contender in shipped + others]


def volume_size_gib(clusters: int, nodes: int) -> int:
    cluster_gib = min(ONE_CLUSTER_GIB, ALL_CLUSTERS_GIB // clusters)
    return max(1, cluster_gib // nodes)


def measure_on(disk: str, java: subprocess.Popen[str], programs: dict[str, Program], arguments: argparse.Namespace) -> list[Row]:
    rows = []
    volume_gib = volume_size_gib(len(programs), arguments.nodes)
    with contextlib.ExitStack() as stack:
        sites = {name: Site(stack, program, disk, volume_gib, arguments) for name, program in programs.items()}
        if disk == "memory":
            print(f"\nData in memory, where an fsync is free, so this compares CPU time. Nodes: {arguments.nodes}.\n")
        else:
            print(f"\nDisk: {disk}, which stores {next(iter(sites.values())).disk_rate():.0f} MB/s. Nodes: {arguments.nodes}.\n")
        print(HEADER)
        for workload in arguments.workloads:
            new = measure_workload(disk, workload, java, sites, arguments)
            print(*new, sep="\n")
            rows += new
        if {"Milena", "Kafka"} <= set(sites):
            print(f"\n{ratios(rows)}")
        for name, site in sites.items():
            print(f"\nPeak memory of {name}: {max(peak_resident_mib(node) for node in site.cluster.running()):,.0f} MiB.")
    return rows


def measure(programs: dict[str, Program], arguments: argparse.Namespace) -> list[Row]:
    command = [*perf_tools.JAVA, "-cp", launch.java_class_path("kafka-clients"), SOURCES / "Everyday.java"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as java:
        # Java compiles the program first, which would take both cores from the first run.
        check(java.stdout.readline(), "Java's clients did not start; their error is above")
        return [row for disk in arguments.disk or ["local", "xfs"] for row in measure_on(disk, java, programs, arguments)]
