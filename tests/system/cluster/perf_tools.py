"""The measurements of `bench` that use the performance tools: the same commands against both brokers, with default options."""
import argparse
import contextlib
import re
import socket
import ssl
import statistics
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import launch
from confluent_kafka import Producer
from measurements import LONG_SECONDS, cpu_seconds, report, resident_mib
from network import Loopback
from nodes import Cluster, Milena, Program
from support import check
from workload import Clients

RECORD_BYTES = 1024
JAVA_TOOLS = {"producer-perf": "ProducerPerformance", "consumer-perf": "ConsumerPerformance"}
SUMMARY = re.compile(r"records/sec \((?P<mib>[\d.]+) MB/sec\).* (?P<p99>\d+) ms 99th")


@dataclass
class Target:
    cluster: Cluster
    clients: Clients
    arguments: argparse.Namespace
    bootstrap: str
    topics: int = 0

    def new_topic(self) -> str:
        """Deletes the previous one, so that the disk holds one run."""
        if self.topics:
            self.clients.admin.delete_topics([f"perf-{self.topics}"]).popitem()[1].result()
        self.topics += 1
        self.clients.create_topic(f"perf-{self.topics}", 6, len(self.cluster.nodes))
        self.cluster.wait_until_healthy(LONG_SECONDS)
        return f"perf-{self.topics}"

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(node.process.pid) for node in self.cluster.running())

    def tool(self, name: str, topic: str, records: int, *flags: str) -> tuple[str, float]:
        """Returns the last line of output and the brokers' CPU seconds per GB."""
        if self.arguments.tools == "milena":
            command = [self.arguments.milena, name]
        else:
            command = ["java", "-Xmx512m", "-cp", launch.java_class_path("kafka-tools"), f"org.apache.kafka.tools.{JAVA_TOOLS[name]}"]
        common = ["--bootstrap-server", self.bootstrap, "--command-config", self.cluster.directory / "client.properties"]
        before = self.cpu_seconds()
        command += [*common, "--topic", topic, "--num-records", str(records), *flags]
        result = subprocess.run(command, capture_output=True, text=True)
        check(result.returncode == 0, f"{name} failed: {result.stdout[-1000:]}{result.stderr[-1000:]}")
        return result.stdout.splitlines()[-1], (self.cpu_seconds() - before) / (records * RECORD_BYTES / 1e9)

    def produce(self, topic: str, records: int, *flags: str, rate: int = -1) -> tuple[float, float, float]:
        """Returns MiB/s, the p99 latency in ms, and CPU seconds per GB."""
        line, cpu = self.tool("producer-perf", topic, records, "--record-size", str(RECORD_BYTES), "--throughput", str(rate), *flags)
        summary = SUMMARY.search(line)
        check(summary and line.startswith(f"{records} "), f"unexpected summary: {line}")
        return float(summary["mib"]), float(summary["p99"]), cpu

    def consume(self, topic: str, records: int) -> tuple[float, float]:
        """Returns MiB/s without the time to join the group, and CPU seconds per GB."""
        line, cpu = self.tool("consumer-perf", topic, records, "--timeout", "60000")
        fields = line.split(",")
        check(int(fields[4]) >= records, f"unexpected summary: {line}")
        return float(fields[8]), cpu

    def warm_up(self) -> None:
        seconds = 1 if isinstance(self.cluster.program, Milena) else self.arguments.warm_up
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            topic = self.new_topic()
            self.produce(topic, 300_000)
            self.consume(topic, 300_000)


def add_tls_listeners(cluster: Cluster) -> str:
    """Clients and replication use TLS. The harness keeps its plaintext listener."""
    certificate, key, store = (cluster.directory / name for name in ("certificate.pem", "key.pem", "store.pem"))
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench -days 2".split()
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*request, *extensions, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    store.write_text(key.read_text() + certificate.read_text())
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(certificate)}
    (cluster.directory / "client.properties").write_text("".join(f"{k}={v}\n" for k, v in (trust | {"security.protocol": "SSL"}).items()))
    endpoints = []
    for node in cluster.nodes.values():
        endpoints.append(f"{node.host}:{cluster.network.port()}")
        node.options["listeners"] += f",SSL://{endpoints[-1]}"
        node.options["listener.security.protocol.map"] += ",SSL:SSL"
        node.options |= trust | {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(store), "inter.broker.listener.name": "SSL"}
    return ",".join(endpoints)


@contextlib.contextmanager
def running(program: Program, arguments: argparse.Namespace, nodes: int, tls: bool, options: dict[str, str]) -> Iterator[Target]:
    factors = ("offsets.topic.replication.factor", "transaction.state.log.replication.factor")
    options = dict.fromkeys(factors, str(nodes)) | {"transaction.state.log.min.isr": "1", "log.segment.delete.delay.ms": "0"} | options
    with tempfile.TemporaryDirectory(prefix="milena-bench-") as path, Cluster(program, Path(path), Loopback(), options) as cluster:
        cluster.create_voters(nodes)
        (cluster.directory / "client.properties").touch()
        bootstrap = add_tls_listeners(cluster) if tls else cluster.bootstrap
        cluster.format_and_start(LONG_SECONDS)
        with Clients(cluster, {}) as clients:
            yield Target(cluster, clients, arguments, bootstrap)


def records_per_run(arguments: argparse.Namespace) -> int:
    return int(arguments.gib * (1 << 30)) // RECORD_BYTES


def perf(program: Program, arguments: argparse.Namespace) -> None:
    records = records_per_run(arguments)
    for nodes in arguments.nodes or (1, 3):
        for protocol in arguments.protocol or ("plaintext", "tls"):
            with running(program, arguments, nodes, protocol == "tls", {}) as target:
                target.warm_up()
                runs = []
                for _ in range(arguments.repeat):
                    topic = target.new_topic()
                    mib, _, cpu = target.produce(topic, records // nodes)
                    consumed = target.consume(topic, records // nodes)
                    runs.append((mib, cpu, *consumed, target.produce(topic, 10_000 * arguments.seconds, rate=10_000)[1]))
                figures = ("produce, MiB/s", "produce, CPU s per GB", "consume, MiB/s", "consume, CPU s per GB", "p99 at 10 MiB/s, ms")
                for figure, values in zip(figures, zip(*runs, strict=True), strict=True):
                    report(program.name, f"{nodes} nodes, {protocol}: {figure}", values)
                if protocol == "tls" and isinstance(program, Milena):
                    report(program.name, "KiB per idle TLS connection", [idle_tls_kib(target)])


def idle_tls_kib(target: Target, count: int = 2000) -> float:
    context = ssl.create_default_context(cafile=target.cluster.directory / "certificate.pem")
    host, port = target.bootstrap.split(",")[0].split(":")
    node = target.cluster.nodes[1]
    node.stop()
    node.start()
    target.cluster.wait_until_healthy()
    before = resident_mib(node)
    with contextlib.ExitStack() as connections:
        for _ in range(count):
            plain = socket.create_connection((host, int(port)))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection = connections.enter_context(context.wrap_socket(plain, server_hostname=host))
            connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))  # ApiVersions v0
            check(connection.recv(4096), "no response over TLS")
        return (resident_mib(node) - before) * 1024 / count


def transactions(program: Program, arguments: argparse.Namespace) -> None:
    with running(program, arguments, 1, False, {}) as target:
        topic = target.new_topic()
        commit_from_many_producers(target, topic, 2 if isinstance(program, Milena) else arguments.warm_up)
        runs = [commit_from_many_producers(target, topic, arguments.seconds) for _ in range(arguments.repeat)]
        for figure, values in zip(("CPU ms per commit", "commit p99, ms", "commits/s"), zip(*runs, strict=True), strict=True):
            report(program.name, f"100 producers: {figure}", values)
        if isinstance(program, Milena):
            flags, records = ("--transactional-id", "perf", "--transaction-duration-ms", "100"), records_per_run(arguments)
            ratios = [
                target.produce(target.new_topic(), records, *flags)[0] / target.produce(target.new_topic(), records)[0]
                for _ in range(arguments.repeat)
            ]
            report(program.name, "throughput with a commit every 100 ms / without", ratios)


def commit_from_many_producers(target: Target, topic: str, seconds: int) -> tuple[float, float, float]:
    """Each of 100 librdkafka producers commits one record every 100 ms."""
    producers = [Producer({**target.clients.options, "transactional.id": f"bench-{number}", "linger.ms": 0}) for number in range(100)]
    latencies: list[float] = []
    started = threading.Barrier(len(producers) + 1)

    def work(number: int, producer: Producer) -> None:
        producer.init_transactions(LONG_SECONDS)
        producer.list_topics(topic, timeout=LONG_SECONDS)
        started.wait()
        first = time.monotonic() + number / 1000
        for round_number in range(seconds * 10):
            time.sleep(max(0, first + round_number / 10 - time.monotonic()))
            began = time.monotonic()
            producer.begin_transaction()
            producer.produce(topic, b"x" * 100, partition=number % 6)
            producer.commit_transaction(LONG_SECONDS)
            latencies.append(time.monotonic() - began)

    for number, producer in enumerate(producers):
        target.clients.spawn(lambda number=number, producer=producer: work(number, producer))
    started.wait(LONG_SECONDS)
    before, began = target.cpu_seconds(), time.monotonic()
    target.clients.wait_for(lambda: "the commits", lambda: len(latencies) == len(producers) * seconds * 10, LONG_SECONDS)
    cpu, elapsed = target.cpu_seconds() - before, time.monotonic() - began
    return cpu / len(latencies) * 1000, statistics.quantiles(latencies, n=100)[98] * 1000, len(latencies) / elapsed


def acls(program: Program, arguments: argparse.Namespace) -> None:
    """The producer is not a super user in either case."""
    options = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    if not isinstance(program, Milena):
        return
    with running(program, arguments, 1, False, {}) as plain, running(program, arguments, 1, False, options) as guarded:
        add = [program.binary, "acls", "--bootstrap-server", guarded.bootstrap, "--add", "--allow-principal", "User:ANONYMOUS"]
        for first in range(0, 10_000, 1000):
            topics = [word for number in range(first, first + 1000) for word in ("--topic", f"perf-{number}")]
            subprocess.run([*add, "--operation", "All", *topics], check=True, capture_output=True)
        records = records_per_run(arguments)
        ratios = [
            guarded.produce(guarded.new_topic(), records)[2] / plain.produce(plain.new_topic(), records)[2] for _ in range(arguments.repeat)
        ]
        report(program.name, "produce CPU with 10,000 ACLs / without an authorizer", ratios)
