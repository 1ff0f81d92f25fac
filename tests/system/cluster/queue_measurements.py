"""The measurements of `queue_bench`. Each prints its figures, and returns whether they meet the target."""
import argparse
import contextlib
import itertools
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import launch
from confluent_kafka import Producer
from measurements import LONG_SECONDS, cpu_seconds, report, resident_mib
from network import Loopback
from nodes import Cluster, Kafka, Milena, Node, Program
from share_workers import ShareWorkers, Tools
from support import check, wait_for

TOPIC = "jobs"
OPTIONS = {
    "offsets.topic.replication.factor": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
}
CONSUMERS = 4
# The properties of the consumers, and the share of --records that a run reads.
POLLS = {
    "500 records a poll": ("", 1),
    "10 records a poll": ("--command-property share.acquire.mode=record_limit --command-property max.poll.records=10", 20),
}
WAITING_RECORDS = 1_000_000
WORK_MS = 10
KEYS = 1000


@contextlib.contextmanager
def running(program: Program, arguments: argparse.Namespace, partitions: int) -> Iterator[tuple[Node, Tools]]:
    with tempfile.TemporaryDirectory(prefix="milena-bench-") as path, Cluster(program, Path(path), Loopback(), OPTIONS) as cluster:
        cluster.create_voters(1)
        cluster.format_and_start(LONG_SECONDS)
        tools = Tools(arguments.milena, cluster.bootstrap)
        tools.run(f"topics --create --topic {TOPIC} --partitions {partitions}")
        yield cluster.nodes[1], tools


def verdict(figure: str, value: float, target: str, met: bool) -> bool:
    print(f"{'ok' if met else 'MISSED'} {figure}: {value:.2f}, target {target}")
    return met


def produce(tools: Tools, records: Iterator[dict[str, object]]) -> None:
    errors: list[object] = []
    options = {"queue.buffering.max.messages": 0, "batch.size": 16384, "delivery.report.only.error": True}
    producer = Producer({"bootstrap.servers": tools.bootstrap, "on_delivery": lambda error, _: errors.append(error), **options})
    for record in records:
        producer.produce(TOPIC, **record)
    check(producer.flush(LONG_SECONDS) == 0 and not errors, f"cannot produce: {errors[:1]}")


def cpu(arguments: argparse.Namespace) -> bool:
    ours = cpu_per_record(Milena(arguments.milena), arguments, 0)
    theirs = cpu_per_record(Kafka(launch.kafka_class_path()), arguments, arguments.warm_up)
    ratios = {polls: ours[polls] / theirs[polls] for polls in POLLS}
    return all([verdict(f"CPU relative to Kafka, {polls}", ratio, "0.33", ratio <= 1 / 3) for polls, ratio in ratios.items()])


def cpu_per_record(program: Program, arguments: argparse.Namespace, warm_up: int) -> dict[str, float]:
    """Each run is a new group that reads existing 100-byte records from two partitions."""
    medians, groups = {}, (f"group{number}" for number in itertools.count())
    with running(program, arguments, 2) as (node, tools):
        tools.run(f"producer-perf --topic {TOPIC} --num-records {arguments.records} --record-size 100 --throughput -1", LONG_SECONDS)

        def run(properties: str, divisor: int) -> float:
            tools.configure(group := next(groups), {})
            before = cpu_seconds(node.process.pid)
            line = f"share-consumer-perf --topic {TOPIC} --group {group} --threads {CONSUMERS} --timeout 60000 --hide-header {properties}"
            accepted = int(tools.run(f"{line} --num-records {arguments.records // divisor}", LONG_SECONDS).split(", ")[5])
            return (cpu_seconds(node.process.pid) - before) / accepted * 1e6

        for polls, shape in POLLS.items():
            warm_at = time.monotonic() + warm_up
            run(*shape)
            while time.monotonic() < warm_at:
                run(*shape)
            figures = [run(*shape) for _ in range(arguments.repeat)]
            report(program.name, f"broker CPU microseconds per record, {polls}", figures)
            medians[polls] = statistics.median(figures)
    return medians


def memory(arguments: argparse.Namespace) -> bool:
    """The last record is due at once. When it arrives, the broker has read all the others."""
    met = []
    for ordering in ("none", "key"):
        with running(Milena(arguments.milena), arguments, 1) as (node, tools):
            limit = {"share.partition.max.waiting.records": 2 * WAITING_RECORDS}
            tools.configure("waiting", {"share.delay.enable": "true", "share.ordering": ordering, **limit})
            # Every record has its own key and its own due time.
            delayed = (
                {"key": str(number), "value": b"x" * 100, "headers": [("milena.delay.ms", str(3_600_000 + number * 7919 % 3_600_000))]}
                for number in range(WAITING_RECORDS)
            )
            produce(tools, itertools.chain(delayed, [{"value": "last"}]))
            before = resident_mib(node)
            first = tools.run(f"share-consume --topic {TOPIC} --group waiting --max-messages 1", LONG_SECONDS)
            check(first == "last\n", f"a delayed record arrived early: {first}")
            after = resident_mib(node)
            figure = f"resident MiB with a million waiting records, share.ordering={ordering} ({before:.0f} before)"
            met.append(verdict(figure, after, "100", after <= 100))
    return all(met)


def order(arguments: argparse.Namespace) -> bool:
    rates = {}
    with running(Milena(arguments.milena), arguments, 1) as (node, tools):
        # Enough for 20 consumers that never wait, including their start.
        count = 20 * 1000 // WORK_MS * (arguments.seconds * (arguments.repeat + 1) + 60)
        produce(tools, ({"key": str(number * 7919 % KEYS), "value": "accept"} for number in range(count)))
        for threads in (1, 20):
            figures = ordered_rates(node, tools, threads, arguments)
            report("Milena", f"records per second in key order, {threads} consumers", figures)
            rates[threads] = statistics.median(figures)
    return verdict("speed-up of 20 consumers in key order", rates[20] / rates[1], "15", rates[20] >= 15 * rates[1])


def ordered_rates(node: Node, tools: Tools, threads: int, arguments: argparse.Namespace) -> list[float]:
    tools.configure(group := f"ordered{threads}", {"share.ordering": "key"})
    with ShareWorkers(node.directory, tools.bootstrap, group, TOPIC) as workers:
        workers.add(threads, WORK_MS)
        wait_for("all consumers", lambda: workers.refresh() and workers.working() == threads)
        # The first interval warms the JVM up.
        start, interval = time.monotonic_ns(), arguments.seconds * 10**9
        time.sleep(arguments.seconds * (arguments.repeat + 1))
        workers.refresh()
    finished = [(it.confirmed_at - start) // interval for it in workers.deliveries.values() if it.confirmed_at]
    return [finished.count(index + 1) / arguments.seconds for index in range(arguments.repeat)]
