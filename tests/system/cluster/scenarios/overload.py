"""Scenarios in which overload must neither stall nor kill a broker, and the measurement `overload` of `bench`."""
import argparse
import functools
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from benchmarks import measurements
from benchmarks import overload_events as events
from benchmarks.measurements import LONG_SECONDS, report
from confluent_kafka import Consumer
from rig.cluster import cgroups
from rig.cluster.nodes import Milena, Program
from rig.cluster.support import Context, Failure, check, wait_for
from rig.cluster.workload import Clients

Result = TypeVar("Result")


def flush_storm(uses_tls: bool, context: Context) -> None:
    """The read buffers of the waiters alone would exceed the limit."""
    storm = events.flush_at_once(context, 1200, 256, uses_tls)
    print(f"  {storm}")
    check(storm.acknowledged == 1200, "not every producer was acknowledged")
    check(storm.own_mib < 200, "the broker used too much memory")


def large_tls_storm(context: Context) -> None:
    """The broker survives only if a waiter holds no more than about one TLS record."""
    storm = events.flush_at_once(context, 4000, 512, True)
    print(f"  {storm}")
    check(storm.acknowledged == 4000, "not every producer was acknowledged")


def retrying_storm(context: Context) -> None:
    """The abandoned connection of each retry waits too, because its end is queued behind its request."""
    storm = events.flush_at_once(context, 10_000, 512)
    print(f"  {storm}")
    check(storm.acknowledged == 10_000, "not every producer was acknowledged")


def cold_consumers(context: Context) -> None:
    ratio = events.read_backlog(context, 16, 512)
    print(f"  {ratio:.2f} bytes read for each byte delivered")
    # "Reading a backlog" in docs/reference/limits.md promises that more than half of the pages are sent.
    check(ratio < 2, "most pages left the page cache before they were sent")


def oversized_group(context: Context) -> None:
    """The log names a group whose record is too large, and the group forms once the option in that line is raised."""
    options = {"offsets.topic.replication.factor": "1", "offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}
    cluster = events.new_cluster(context, 1, options | {"message.max.bytes": "2000"})
    cluster.format_and_start(LONG_SECONDS)
    node = cluster.nodes[1]
    clients = context.enter_context(Clients(cluster, {}))
    topics = [f"{number}-".ljust(200, "x") for number in range(10)]
    for topic in topics:
        clients.create_topic(topic, 1, 1)
    consumer = Consumer(clients.options | {"group.id": "wide-readers"})
    context.callback(consumer.close)
    consumer.subscribe(topics)

    def assigned() -> int:
        consumer.poll(0.1)
        return len(consumer.assignment())

    def warnings() -> list[str]:
        return [line for line in node.output().splitlines() if "group_record_too_large" in line]

    wait_for("the warning", lambda: assigned() == 0 and warnings())
    check("wide-readers" in warnings()[0] and "max.message.bytes" in warnings()[0], f"the warning is incomplete: {warnings()[0]}")
    remedy = ["configs", "-b", node.endpoint, "--alter", "--topic", "__consumer_offsets", "--add-config", "max.message.bytes=100000"]
    subprocess.run([context.program.binary, *remedy], check=True, capture_output=True)
    wait_for("an assignment", lambda: assigned() == len(topics))
    check(len(warnings()) == 1, f"the warning was repeated: {warnings()}")


def creation_without_cpu(context: Context) -> None:
    """Creates 1,000 partitions through each of three nodes in turn, which have a tenth of a core each."""
    cluster = events.new_cluster(context, 3, {"milena.undelete.ms": "0"})
    for node in cluster.nodes.values():
        cgroups.limit_cpu(context, node, 0.1)
    cluster.format_and_start(LONG_SECONDS)
    for number in range(context.arguments.rounds):
        topics = [context.program.binary, "topics", "-b", cluster.nodes[number % 3 + 1].endpoint, "--topic", f"wide-{number}"]
        for action in (["--create", "--partitions", "1000", "--replication-factor", "3"], ["--delete"]):
            result = subprocess.run([*topics, *action], capture_output=True, text=True)
            check(result.returncode == 0, f"round {number}, {action[0]}: {result.stdout}{result.stderr}")


def overload(program: Program, arguments: argparse.Namespace) -> None:
    def measure(event: Callable[..., Result], *parameters: object) -> Result:
        with tempfile.TemporaryDirectory(prefix="milena-overload-") as directory:
            with Context(program, Path(directory), argparse.Namespace(seed=1)) as context:
                return event(context, *parameters)

    # Kafka's heap alone exceeds the limit.
    memory_mib = 512 if isinstance(program, Milena) else None
    for producers, uses_tls in ((2500, False), (4000, True), (10_000, False)):
        event = f"{program.name}, {producers} producers flush{' with TLS' * uses_tls}"
        try:
            print(f"{event}: {measure(events.flush_at_once, producers, memory_mib, uses_tls)}")
        except Failure as failure:
            print(f"{event}: FAILED: {str(failure).splitlines()[0]}")
    print(f"{program.name}, 2000 clients reconnect: {measure(events.reconnect_after_restart, 2000)}")
    for producers in (10, 1000):
        times = measure(events.start_after_kill, 4000, producers, arguments.repeat)
        report(program.name, f"start after kill -9 with {producers} producers, s", times)
    if isinstance(program, Milena):
        ratio = measure(events.read_backlog, 16, memory_mib)
        print(f"{program.name}, 16 consumers of an uncached backlog: {ratio:.2f} bytes read for each byte delivered")
    # Three Kafka nodes with thousands of partitions need more than a small machine has.
    if isinstance(program, Milena):
        measurements.failover(program, argparse.Namespace(partitions=[4000], repeat=arguments.repeat))


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "flush_storm": functools.partial(flush_storm, False),
    "large_tls_storm": large_tls_storm,
    "flush_storm_tls": functools.partial(flush_storm, True),
    "retrying_storm": retrying_storm,
    "cold_consumers": cold_consumers,
    "oversized_group": oversized_group,
    "creation_without_cpu": creation_without_cpu,
}
