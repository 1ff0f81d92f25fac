"""Starts the cluster of `busy-disk`, and runs its rows."""
import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from benchmarks import perf_tools
from benchmarks.everyday_runs import DISCARD_SECONDS
from clients import SOURCES
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from rig.cluster import launch
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Milena, Program
from rig.cluster.resources import take_sample
from rig.cluster.support import check, wait_for
from rig.cluster.volume import Model, Volume, device_counters
from rig.cluster.workload import Clients, committed_offset

HEADER = """\
| Broker | Row | Median, ms | p99, ms | Longest, ms | Other work | Node 1 reads and writes, MB/s | ISR shrinks | The brokers' CPU time, s |
| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |"""
PARTITIONS = 12
FLOODS = ("bulk", "small", "java")
WORKS = ("quiet", "backlog", *FLOODS, "replica", "compaction", "retention", "full", "coordinator", "pauses")
# The client of each light producer.
PRODUCERS = {"librdkafka": "librdkafka", "new": "librdkafka", "java": "java", "heartbeat": "librdkafka", "none": None}
RECORDS_PER_MB = 100
OPTIONS = {
    **perf_tools.OPTIONS,
    "log.retention.check.interval.ms": "1000",
    "log.cleaner.backoff.ms": "1000",
    "offsets.topic.num.partitions": "1",
}
OFFSETS = "__consumer_offsets"
# They take about 90 MB, which fits one segment, so compaction does not shorten the coordinator's load.
COMMITS = 1800
UNLIMITED = 10**9
PAUSE_SECONDS, PAUSE_PERIOD_SECONDS = 0.2, 3


@dataclass(frozen=True)
class Row:
    text: str
    works: list[str]
    producer: str

    @staticmethod
    def parse(text: str, nodes: int) -> "Row":
        works, _, producer = text.partition(":")
        row = Row(text, works.split("+"), producer or "librdkafka")
        if not set(row.works) <= set(WORKS) or row.producer not in PRODUCERS:
            raise ValueError(f"unknown work or producer in the row {text}")
        if {"replica", "coordinator"} & set(row.works) and nodes != 3:
            raise ValueError(f"the row {text} needs --nodes 3")
        return row


@dataclass(frozen=True)
class Result:
    # The light producer's median, p99 and longest wait in ms, if the row has that producer.
    waits: list[float]
    other_work: str
    disk_megabytes: list[float]
    isr_shrinks: int
    cpu_seconds: float

    def __str__(self) -> str:
        waits = [f"{wait:.{int(wait < 10)}f}" for wait in self.waits] or [""] * 3
        disk = " + ".join(f"{rate:.0f}" for rate in self.disk_megabytes)
        return " | ".join([*waits, self.other_work, disk, str(self.isr_shrinks), f"{self.cpu_seconds:.1f}"])


class Client:
    """A process of busy_disk_clients.py or BusyDisk.java."""

    def __init__(self, stack: contextlib.ExitStack, kind: str, bootstrap: str) -> None:
        command = [sys.executable, "-B", SOURCES / "busy_disk_clients.py"]
        if kind == "java":
            command = [*perf_tools.JAVA, "-cp", launch.java_class_path("kafka-clients"), SOURCES / "BusyDisk.java"]
        self.process = subprocess.Popen([*command, bootstrap], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)
        check(self.process.stdout.readline(), "a client did not start; its error is above")

    def run(self, *words: object) -> list[float]:
        print(*words, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        check(line, f"the client failed in {words}; its error is above")
        return [float(word) for word in line.split()]


class Site:
    def __init__(self, stack: contextlib.ExitStack, program: Program, arguments: argparse.Namespace) -> None:
        self.stack = stack
        self.arguments = arguments
        self.light_rate = arguments.light_mb * RECORDS_PER_MB
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="milena-busy-disk-")))
        options = OPTIONS | {"min.insync.replicas": str(min(arguments.nodes, 2))} | dict(option.split("=", 1) for option in arguments.set)
        self.cluster = Cluster(program, directory, Loopback(), options)
        self.cluster.create_voters(arguments.nodes)
        model = Model(arguments.gib, mib_per_second=arguments.mib_per_second, file_system=arguments.disk, is_populated=True)
        self.volumes: list[Volume] = []
        for node in self.cluster.nodes.values() if arguments.disk != "local" else []:
            latency_us = arguments.last_latency_us if node.id == arguments.nodes else model.latency_us
            self.volumes.append(Volume(stack, directory / f"volume-{node.id}", replace(model, latency_us=latency_us)))
            node.data = self.volumes[-1].path / "data"
            self.cluster.configure(node, voter=True)
        stack.enter_context(self.cluster).format_and_start()
        self.clients = stack.enter_context(Clients(self.cluster, {}))
        self.processes: dict[tuple[str, object], Client] = {}
        self.topics = 0
        self.data = self.cluster.nodes[1].data

    def client(self, kind: str, role: object) -> Client:
        """Starts and warms up the process at its first use."""
        if (kind, role) not in self.processes:
            client = self.processes[kind, role] = Client(self.stack, kind, self.cluster.bootstrap)
            if kind == "java" or role == "light":
                client.run("steady", "live", 8 if kind == "java" else 3, self.light_rate)
            elif role == "new":
                # These few records open the producer's connections.
                client.run("steady", "live", 1, 20)
        return self.processes[kind, role]

    def create_history(self) -> None:
        options = {"segment.bytes": str(96 << 20), "min.insync.replicas": "1"}
        topic = NewTopic("history", PARTITIONS, replica_assignment=[[1]] * PARTITIONS, config=options)
        self.clients.admin.create_topics([topic])["history"].result()
        self.client("librdkafka", 0).run("flood", "history", 600, self.arguments.history_mb * RECORDS_PER_MB)

    def create_offsets(self) -> None:
        with contextlib.closing(Consumer({"bootstrap.servers": self.cluster.bootstrap, "group.id": "loaded"})) as consumer:
            for number in range(1, COMMITS + 1):
                offsets = [TopicPartition("live", index, number, metadata="m" * 4000) for index in range(PARTITIONS)]
                consumer.commit(offsets=offsets, asynchronous=False)

    def history(self) -> list[Path]:
        return [file for node in self.cluster.running() for topic in ("history", OFFSETS) for file in node.data.glob(f"{topic}-*/*.log")]

    def rest(self) -> None:
        """Deletes the floods' topics, and takes the history out of the page cache."""
        if floods := [name for name in self.clients.admin.list_topics().topics if name.startswith("flood")]:
            for deleted in self.clients.admin.delete_topics(floods).values():
                deleted.result()
            wait_for("the deletion of the floods", lambda: not any(any(node.data.glob("flood*")) for node in self.cluster.running()), 180)
        os.sync()
        for file in self.history():
            with contextlib.suppress(FileNotFoundError), file.open() as opened:
                os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        time.sleep(DISCARD_SECONDS if floods and self.arguments.disk == "local" else 0)

    def configure_history(self, options: dict[str, str]) -> None:
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in options.items()]
        resource = ConfigResource("topic", "history", incremental_configs=entries)
        self.clients.admin.incremental_alter_configs([resource])[resource].result()

    def reassign(self, topic: str, partitions: int, replicas: list[int]) -> None:
        plan = self.cluster.directory / f"{topic}.json"
        moves = [{"topic": topic, "partition": index, "replicas": replicas} for index in range(partitions)]
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        command = [self.arguments.milena[0], "reassign", "--execute", "--reassignment-json-file", plan, "-b", self.cluster.bootstrap]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def move_coordinator(self) -> str:
        old = self.cluster.leader(OFFSETS, 0)
        others = [node.id for node in self.cluster.others(old)]

        def is_loaded() -> bool:
            return self.cluster.leader(OFFSETS, 0) is not old and committed_offset(self.cluster, "loaded", "live")[0] == COMMITS

        return timed(lambda: self.reassign(OFFSETS, 1, others), is_loaded)

    def pause_last_volume(self) -> str:
        pauses = self.arguments.seconds // PAUSE_PERIOD_SECONDS
        for _ in range(pauses):
            time.sleep(PAUSE_PERIOD_SECONDS - 2 * PAUSE_SECONDS)
            self.volumes[-1].server.send_signal(signal.SIGSTOP)
            time.sleep(PAUSE_SECONDS)
            self.volumes[-1].server.send_signal(signal.SIGCONT)
            time.sleep(PAUSE_SECONDS)
        return f"{pauses} pauses"

    def once_full(self, work: Callable[[], str]) -> str:
        wait_for("a full disk; lower --gib", lambda: "log_directory_full" in self.cluster.nodes[1].output(), self.arguments.seconds)
        return work()

    def has_replicas(self) -> bool:
        return all(len(partition.isr) == 3 for (topic, _), partition in self.cluster.metadata().partitions.items() if topic == "history")

    def prepare(self, work: str, number: int) -> Callable[[], str]:
        """Returns the function that does the work and describes its result."""
        seconds = self.arguments.seconds
        if work == "quiet":
            return lambda: ""
        if work in ("backlog", *FLOODS):
            client = self.client("java" if work == "java" else "librdkafka", number)
            words: list[object] = ["read", "history", seconds]
            if work in FLOODS:
                self.topics += 1
                self.clients.create_topic(f"flood{self.topics}", PARTITIONS, self.arguments.nodes)
                words = ["flood", f"flood{self.topics}", seconds, UNLIMITED, *([16384] if work == "small" else [])]
            return lambda: f"{client.run(*words)[0]:.0f} MB/s"
        if work == "replica":
            return lambda: timed(lambda: self.reassign("history", PARTITIONS, [1, 2, 3]), self.has_replicas)
        if work == "pauses":
            check(self.volumes, "only a simulated volume can pause")
            return self.pause_last_volume
        if work == "coordinator":
            return self.move_coordinator
        if work == "full":
            retention = self.prepare("retention", number)
            return lambda: self.once_full(retention)
        # Both cleanup policies replace or delete a partition's oldest segment if that segment is closed.
        has_closed_segments = len(list(self.data.glob("history-*/*.log"))) >= 2 * PARTITIONS
        check(has_closed_segments or work == "retention", "compaction needs a closed segment in each partition; raise --history-mb to 1300")
        oldest = {min(folder.glob("*.log")) for folder in self.data.glob("history-*")}
        inodes = {file: file.stat().st_ino for file in oldest}
        options = {"cleanup.policy": "compact"} if work == "compaction" else {"cleanup.policy": "delete", "retention.ms": "1000"}
        return lambda: timed(lambda: self.configure_history(options), lambda: not any(has_inode(*entry) for entry in inodes.items()))

    def disk_megabytes(self) -> list[float]:
        fields = device_counters(self.data).read_text().split()
        return [int(fields[index]) * 512 / 1e6 for index in (2, 6)]

    def isr_shrinks(self) -> int:
        return sum(node.output().count(text) for node in self.cluster.running() for text in ("isr_shrunk", "Shrinking ISR"))

    def cpu_seconds(self) -> float:
        return sum(take_sample(node.process.pid).cpu_seconds for node in self.cluster.running())

    def run(self, row: Row) -> Result:
        light = PRODUCERS[row.producer]
        producer = light and self.client(light, "new" if row.producer == "new" else "light")
        rate = 1 if row.producer == "heartbeat" else self.light_rate
        self.rest()
        works = [self.prepare(work, number) for number, work in enumerate(row.works)]
        shrinks = self.isr_shrinks()
        cpu_seconds = self.cpu_seconds()
        before = self.disk_megabytes()
        began = time.monotonic()
        with ThreadPoolExecutor() as pool:
            results = [pool.submit(work) for work in works]
            waits = producer.run("steady", "live", self.arguments.seconds, rate) if light else []
            time.sleep(max(0, began + self.arguments.seconds - time.monotonic()))
            disk = [(new - old) / (time.monotonic() - began) for new, old in zip(self.disk_megabytes(), before, strict=True)]
            other_work = ", ".join(result.result() for result in results)
        return Result(waits, other_work, disk, self.isr_shrinks() - shrinks, self.cpu_seconds() - cpu_seconds)


def has_inode(file: Path, inode: int) -> bool:
    try:
        return file.stat().st_ino == inode
    except FileNotFoundError:
        return False


def timed(start: Callable[[], None], is_done: Callable[[], bool]) -> str:
    began = time.monotonic()
    start()
    wait_for("the end of the work", lambda: time.sleep(0.2) or is_done(), 600)
    return f"{time.monotonic() - began:.0f} s"


def measure(name: str, program: Program, rows: list[Row], arguments: argparse.Namespace) -> dict[str, Result]:
    return dict(zip((row.text for row in rows), run_rows(name, program, rows, arguments), strict=True))


def run_rows(name: str, program: Program, rows: list[Row], arguments: argparse.Namespace) -> list[Result]:
    results = []
    with contextlib.ExitStack() as stack:
        site = Site(stack, program, arguments)
        site.clients.create_topic("live", PARTITIONS, arguments.nodes)
        works = {work for row in rows for work in row.works}
        if works - {"quiet", "coordinator", "pauses", *FLOODS}:
            site.create_history()
        if "coordinator" in works:
            site.create_offsets()
        if not isinstance(program, Milena):
            site.client("librdkafka", "light").run("steady", "live", arguments.warm_up, site.light_rate)
        for row in rows:
            results.append(site.run(row))
            print(f"| {name} | `{row.text}` | {results[-1]} |")
    return results
