"""The measurements of `bench` that concern the replicated write path: a moderate load, distant nodes, idle partitions and the scrub."""
import argparse
import contextlib
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import tiering
from comparison import disk_bytes
from measurements import LONG_SECONDS, PROMPT_RETENTION, TOPIC, cpu_seconds, kernel_thread_seconds, report, resident_mib, running
from network import Loopback
from nodes import Cluster, Milena, Program
from support import check, wait_for
from workload import PARTITIONS, Clients

STEADY_BYTES_PER_SECOND = 20_000_000
# 100 batches of 16 KiB.
TRICKLE_BYTES_PER_SECOND = 1_640_000
DELAYS_MS = (0, 20)
IDLE_PER_TOPIC = 1000


@contextlib.contextmanager
def started(*command: str | int | Path) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([str(word) for word in command]) as process:
        try:
            yield process
        finally:
            process.kill()


def generate(arguments: argparse.Namespace, *words: str | int) -> list[float]:
    return [float(word) for word in subprocess.check_output([arguments.generator, *map(str, words)], text=True).split()]


def leaders_of(cluster: Cluster) -> list[str]:
    return [cluster.leader(TOPIC, index).endpoint for index in range(PARTITIONS)]


def warm_up_of(program: Program, arguments: argparse.Namespace) -> int:
    return max(min(arguments.warm_up, 5) if isinstance(program, Milena) else arguments.warm_up, 1)


def measure_steady(arguments: argparse.Namespace, subject: str, pids: list[int], mode: str, target: tuple[str, Sequence[str]]) -> None:
    def run() -> tuple[float, float, float]:
        os.sync()
        before = sum(map(cpu_seconds, pids)) + kernel_thread_seconds()
        size, _, p50, p99 = generate(arguments, mode, target[0], arguments.seconds, STEADY_BYTES_PER_SECOND, *target[1])
        return (sum(map(cpu_seconds, pids)) + kernel_thread_seconds() - before) / size * 1e9, p50, p99

    figures = zip(*(run() for _ in range(arguments.repeat)), strict=True)
    what = "producer only" if mode == "steady" else "with a consumer, end to end"
    for name, values in zip(("CPU seconds per GB", "p50, ms", "p99, ms"), figures, strict=True):
        report(subject, f"20 MB/s, {what}: {name}", list(values))


def steady(program: Program, arguments: argparse.Namespace) -> None:
    with running(program, PROMPT_RETENTION) as (cluster, clients):
        clients.create_topic(TOPIC, PARTITIONS, 3)
        cluster.wait_until_healthy(LONG_SECONDS)
        leaders = leaders_of(cluster)
        generate(arguments, "end-to-end", TOPIC, warm_up_of(program, arguments), STEADY_BYTES_PER_SECOND // 2, *leaders)
        for mode in ("steady", "end-to-end"):
            measure_steady(arguments, program.name, [node.process.pid for node in cluster.running()], mode, (TOPIC, leaders))
        check(not (problem := cluster.problem()), f"after the runs, {problem}")
    if isinstance(program, Milena):
        steady_floor(arguments)


def steady_floor(arguments: argparse.Namespace) -> None:
    network = Loopback()
    ports = [(network.port(), network.port()) for _ in range(3)]
    with contextlib.ExitStack() as stack:
        pids = []
        for own in ports:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="milena-bench-"))
            followers = [f"127.0.0.1:{other[1]}" for other in ports if other != own]
            pids.append(stack.enter_context(started(arguments.generator, "replica", *own, directory, *followers)).pid)
        wait_for("the baseline", lambda: all(is_listening(port) for port, _ in ports), LONG_SECONDS)
        leaders = [f"127.0.0.1:{ports[index % 3][0]}" for index in range(PARTITIONS)]
        generate(arguments, "steady", "-", 2, STEADY_BYTES_PER_SECOND, *leaders)
        measure_steady(arguments, "baseline", pids, "steady", ("-", leaders))


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def delay(program: Program, arguments: argparse.Namespace) -> None:
    """Replication passes through relays that hold the bytes. Clients and the controller quorum connect directly."""
    for millis in DELAYS_MS:
        with contextlib.ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="milena-bench-")))
            cluster = stack.enter_context(Cluster(program, directory, Loopback(), PROMPT_RETENTION))
            cluster.create_voters()
            for node in cluster.nodes.values():
                internal, relay = (f"127.0.0.1:{cluster.network.port()}" for _ in range(2))
                stack.enter_context(started(arguments.generator, "delay", millis, relay, internal))
                node.options["listeners"] += f",INTERNAL://{internal}"
                node.options["listener.security.protocol.map"] += ",INTERNAL:PLAINTEXT"
                node.options["advertised.listeners"] = f"PLAINTEXT://{node.endpoint},INTERNAL://{relay}"
                node.options["inter.broker.listener.name"] = "INTERNAL"
            cluster.format_and_start(LONG_SECONDS)
            stack.enter_context(Clients(cluster, {})).create_topic(TOPIC, PARTITIONS, 3)
            cluster.wait_until_healthy(LONG_SECONDS)
            leaders = leaders_of(cluster)
            generate(arguments, "produce", TOPIC, warm_up_of(program, arguments), *leaders)
            runs = [generate(arguments, "produce", TOPIC, arguments.seconds, *leaders) for _ in range(arguments.repeat)]
            report(program.name, f"{millis} ms each way: MB/s", [size / 1e6 / seconds for size, seconds in runs])
            runs = [generate(arguments, "steady", TOPIC, 2, STEADY_BYTES_PER_SECOND // 4, *leaders) for _ in range(arguments.repeat)]
            report(program.name, f"{millis} ms each way: p50 at 5 MB/s, ms", [p50 for _, _, p50, _ in runs])
            check(not (problem := cluster.problem()), f"after the runs, {problem}")


def idle(program: Program, arguments: argparse.Namespace) -> None:
    """Adds partitions without records, while six others take 100 batches a second."""
    with running(program, {}) as (cluster, clients):
        clients.create_topic(TOPIC, PARTITIONS, 3)
        created = 0
        for count in (0, *sorted(arguments.partitions or (4000,))):
            while created < count:
                clients.create_topic(f"idle-{created}", added := min(IDLE_PER_TOPIC, count - created), 3)
                created += added
            cluster.wait_until_healthy(LONG_SECONDS)
            # Otherwise the writeback of the new directories would delay the fsyncs.
            os.sync()
            leaders, pids = leaders_of(cluster), [node.process.pid for node in cluster.running()]
            generate(arguments, "steady", TOPIC, warm_up_of(program, arguments), TRICKLE_BYTES_PER_SECOND, *leaders)
            shares, p99s = [], []
            for _ in range(arguments.repeat):
                began, before = time.monotonic(), sum(map(cpu_seconds, pids))
                p99s.append(generate(arguments, "steady", TOPIC, arguments.seconds, TRICKLE_BYTES_PER_SECOND, *leaders)[3])
                shares.append((sum(map(cpu_seconds, pids)) - before) / len(pids) / (time.monotonic() - began) * 100)
            report(program.name, f"{count} idle partitions: % of a core per node", shares)
            report(program.name, f"{count} idle partitions: p99, ms", p99s)
            report(program.name, f"{count} idle partitions: memory per node, MiB", [resident_mib(node) for node in cluster.running()])


def scrub(program: Program, arguments: argparse.Namespace) -> None:
    """Alternates between no scrub and a continuous one at the default rate. The nodes share a disk, so it bears three scrubs."""
    if not isinstance(program, Milena):
        return
    with running(program, {"log.initial.task.delay.ms": "0", "milena.scrub.interval.ms": "0"}) as (cluster, clients):
        clients.create_topic(TOPIC, PARTITIONS, 3)
        cluster.wait_until_healthy(LONG_SECONDS)
        leaders = leaders_of(cluster)
        generate(arguments, "produce", TOPIC, 5, *leaders)
        p99s: dict[int, list[float]] = {0: [], 1: []}
        for interval in list(p99s) * arguments.repeat:
            option = f"milena.scrub.interval.ms={interval}"
            tiering.milena(cluster, "configs", "--alter", "--broker-defaults", "--add-config", option)
            os.sync()
            before = disk_bytes("pgpgin")
            p99s[interval].append(generate(arguments, "steady", TOPIC, arguments.seconds, STEADY_BYTES_PER_SECOND // 4, *leaders)[3])
            check(not interval or disk_bytes("pgpgin") - before > arguments.seconds << 22, "the scrub did not read from the disk")
        report(program.name, "p99 at 5 MB/s without a scrub, ms", p99s[0])
        report(program.name, "p99 at 5 MB/s with a scrub, ms", p99s[1])
