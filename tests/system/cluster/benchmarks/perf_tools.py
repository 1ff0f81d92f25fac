"""Runs the performance tools against a cluster, and holds the `transactions` and `acls` measurements of `bench`."""
import argparse
import contextlib
import os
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

from benchmarks.measurements import LONG_SECONDS, cpu_seconds, report, resident_mib
from confluent_kafka import Producer
from rig.cluster import launch
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Milena, Program
from rig.cluster.support import check, wait_for
from rig.cluster.workload import Clients

RECORD_BYTES = 1024
# The locale fixes the format of the numbers in the output.
JAVA = ("java", "-Xmx512m", "-Duser.language=en", "-Duser.country=US")
JAVA_TOOLS = {"producer-perf": "ProducerPerformance", "consumer-perf": "ConsumerPerformance"}
SUMMARY = re.compile(r"(?P<records>\d+) .*records/sec \((?P<mib>[\d.]+) MB/sec\).* (?P<p50>\d+) ms 50th.* (?P<p99>\d+) ms 99th")
PARTITIONS = 6
# Frees the disk between runs. With a delay of 0, Kafka would poll for deleted logs every millisecond.
OPTIONS = {"log.segment.delete.delay.ms": "1000", "log.initial.task.delay.ms": "1000", "milena.undelete.ms": "0"}


@dataclass(frozen=True)
class Produced:
    mib_per_second: float
    p50_ms: float
    p99_ms: float
    cpu_seconds_per_gb: float


@dataclass
class Target:
    cluster: Cluster
    clients: Clients
    arguments: argparse.Namespace
    bootstrap: str
    topics: int = 0
    has_topic: bool = False

    def new_topic(self, partitions: int = PARTITIONS) -> str:
        """Deletes the previous one, so that the disk holds one run."""
        if self.has_topic:
            self.delete_topic()
        self.topics, self.has_topic = self.topics + 1, True
        self.clients.create_topic(f"perf-{self.topics}", partitions, len(self.cluster.nodes))
        self.cluster.wait_until_healthy(LONG_SECONDS)
        os.sync()
        return f"perf-{self.topics}"

    def delete_topic(self) -> None:
        """Waits until the files are gone, so that deleting them does not slow down the next run."""
        topic, nodes = f"perf-{self.topics}", self.cluster.running()
        self.clients.admin.delete_topics([topic])[topic].result()
        self.has_topic = False
        wait_for(f"the deletion of {topic}", lambda: not any(any(node.data.glob(f"{topic}-*")) for node in nodes), LONG_SECONDS)

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(node.process.pid) for node in self.cluster.running())

    def tool(self, name: str, topic: str, records: int, *flags: str) -> tuple[str, float]:
        """Returns the last line of output and the brokers' CPU seconds per GB."""
        if self.arguments.tools == "milena":
            command = [self.arguments.milena, name]
        else:
            command = [*JAVA, "-cp", launch.java_class_path("kafka-tools"), f"org.apache.kafka.tools.{JAVA_TOOLS[name]}"]
        common = ["--bootstrap-server", self.bootstrap, "--command-config", self.cluster.directory / "client.properties"]
        before = self.cpu_seconds()
        command += [*common, "--topic", topic, "--num-records", str(records), *flags]
        result = subprocess.run(command, capture_output=True, text=True)
        check(result.returncode == 0, f"{name} failed: {result.stdout[-1000:]}{result.stderr[-1000:]}")
        return result.stdout.splitlines()[-1], (self.cpu_seconds() - before) / (records * RECORD_BYTES / 1e9)

    def produce(self, topic: str, records: int, *flags: str, rate: int = -1, excluded: int = 0) -> Produced:
        """The first `excluded` records warm up the client, and count only towards the CPU time."""
        # With --record-size, the Java producer spends much of its time generating random bytes. Nothing is compressed.
        payload = self.cluster.directory / "payload"
        payload.write_text("x" * RECORD_BYTES)
        flags += ("--payload-file", str(payload), "--throughput", str(rate), "--warmup-records", str(excluded))
        line, cpu = self.tool("producer-perf", topic, records, *flags)
        summary = SUMMARY.match(line)
        check(summary and int(summary["records"]) == records - excluded, f"expected {records - excluded} records in the summary: {line}")
        return Produced(float(summary["mib"]), float(summary["p50"]), float(summary["p99"]), cpu)

    def consume(self, topic: str, records: int) -> tuple[float, float]:
        """Returns MiB/s without the time to join the group, and CPU seconds per GB."""
        line, cpu = self.tool("consumer-perf", topic, records, "--timeout", "60000")
        fields = line.split(",")
        check(int(fields[4]) >= records, f"unexpected summary: {line}")
        return float(fields[8]), cpu


def add_tls_listeners(cluster: Cluster) -> str:
    """Clients and replication use TLS. The harness keeps its plaintext listener."""
    certificate, key, store = (cluster.directory / name for name in ("certificate.pem", "key.pem", "store.pem"))
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench -days 2".split()
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*request, *extensions, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    store.write_text(key.read_text() + certificate.read_text())
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(certificate)}
    with (cluster.directory / "client.properties").open("a") as properties:
        properties.writelines(f"{name}={value}\n" for name, value in (trust | {"security.protocol": "SSL"}).items())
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
    options = dict.fromkeys(factors, str(nodes)) | {"transaction.state.log.min.isr": "1"} | OPTIONS | options
    with tempfile.TemporaryDirectory(prefix="milena-bench-") as path, Cluster(program, Path(path), Loopback(), options) as cluster:
        cluster.create_voters(nodes)
        (cluster.directory / "client.properties").write_text("acks=all\n")
        bootstrap = add_tls_listeners(cluster) if tls else cluster.bootstrap
        cluster.format_and_start(LONG_SECONDS)
        with Clients(cluster, {}) as clients:
            yield Target(cluster, clients, arguments, bootstrap)


def records_per_run(arguments: argparse.Namespace) -> int:
    return int(arguments.gib * (1 << 30)) // RECORD_BYTES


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
                target.produce(target.new_topic(), records, *flags).mib_per_second
                / target.produce(target.new_topic(), records).mib_per_second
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
            producer.produce(topic, b"x" * 100, partition=number % PARTITIONS)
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
            guarded.produce(guarded.new_topic(), records).cpu_seconds_per_gb / plain.produce(plain.new_topic(), records).cpu_seconds_per_gb
            for _ in range(arguments.repeat)
        ]
        report(program.name, "produce CPU with 10,000 ACLs / without an authorizer", ratios)
