"""Scenarios in which overload must neither stall nor kill a broker, and the measurement `overload` of `bench`."""
import argparse
import functools
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import cgroups
import measurements
import overload_events as events
from measurements import LONG_SECONDS, report
from nodes import Milena, Program
from support import Context, Failure, check

Result = TypeVar("Result")


def flush_storm(uses_tls: bool, context: Context) -> None:
    """The read buffers of the waiters alone would exceed the limit."""
    storm = events.flush_at_once(context, 1200, 256, uses_tls)
    print(f"  {storm}")
    check(storm.acknowledged == 1200, "not every producer was acknowledged")
    check(storm.own_mib < 200, "the broker used too much memory")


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
    for producers in (2500, 10_000):
        try:
            print(f"{program.name}, {producers} producers flush: {measure(events.flush_at_once, producers, memory_mib)}")
        except Failure as failure:
            print(f"{program.name}, {producers} producers flush: FAILED: {str(failure).splitlines()[0]}")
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
    "flush_storm_tls": functools.partial(flush_storm, True),
    "creation_without_cpu": creation_without_cpu,
}
