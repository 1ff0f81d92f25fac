"""The soak test: a secured cluster under a steady load and rolling restarts loses nothing and leaks nothing.

The run is divided into cycles. Each begins with rolling restarts, by SIGTERM and SIGKILL in turn, and continues with a stretch without
restarts, in which `resources` samples the processes. The Streams application runs through all cycles. The load has three parts, each
checked as it is consumed and again from the logs at the end:

1. An idempotent producer and consumer groups of both protocols; see `workload`.
2. Transactional producers that commit, abort, and abandon transactions.
3. milena-streams' word count with exactly-once. At the end it must also restore its counts from the compacted changelog.

These topics keep all records, so that their replicas can be compared byte for byte. Another topic and the internal ones have short
segments, so that rolling, retention and compaction run all the time. Their replicas are not compared. One more topic is tiered to a
directory, which also holds the backup of the cluster. The balancer is on, and schemas are registered throughout; see `schemas`.
"""
import contextlib
import functools
import itertools
import os
import random
import threading
import time
from collections import Counter
from collections.abc import Callable

from clients import schemas
from clients.workers import RECOVERY_SECONDS
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import NewTopic, OffsetSpec
from rig.cluster import fixture, workload
from rig.cluster.resources import Limit, Usage
from rig.cluster.secured import SecuredCluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, check
from rig.cluster.workload import PROTOCOLS, TOPIC, Clients, Group, NumberProducer, check_record, scan
from scenarios import tiering, transactions
from scenarios.streams import WORDS, WordCount
from scenarios.transactions import Run

# A node's bounded pools and buffers fill during its first seven minutes, so a stretch must be much longer to show a leak.
CYCLE_SECONDS = 1200
# The fraction of a cycle in which another rolling restart may begin.
RESTART_FRACTION = 1 / 6
SAMPLE_SECONDS = 2
# In shorter cycles, the warm-up of a process cannot be distinguished from a leak.
SHORTEST_JUDGED_CYCLE_SECONDS = 1020

# Restarts move the active controller and the clients' connections, so a node's levels differ between stretches.
NODE_LIMITS = [Limit("memory_mib", 1, 4), Limit("segment_fds", 20, 30), Limit("other_fds", 5, 25)]
# The memtables of the state store take about 7 MiB, and fill during the first minutes.
STREAMS_LIMITS = [Limit("memory_mib", 4, 10), Limit("other_fds", 5, 10)]
HARNESS_LIMITS = [Limit("memory_mib", 50, 200)]

OPTIONS = fixture.OPTIONS | {
    # Long enough for a busy machine.
    "broker.session.timeout.ms": "9000",
    "replica.lag.time.max.ms": "15000",
    "group.consumer.session.timeout.ms": "20000",
    # librdkafka reconnects when a heartbeat takes longer than this, as it can behind the commits that queued up during a restart.
    "group.consumer.heartbeat.interval.ms": "3000",
    "transaction.state.log.num.partitions": "6",
    "offsets.topic.segment.bytes": str(1 << 20),
    "transaction.state.log.segment.bytes": str(1 << 20),
    "log.initial.task.delay.ms": "1000",
    "log.retention.check.interval.ms": "2000",
    "log.segment.delete.delay.ms": "1000",
    "log.cleaner.backoff.ms": "5000",
    # So that partitions switch between the journal and their segments under this light load.
    "milena.journal.bypass.bytes": "1000",
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "2000",
    "milena.tier.upload.deadline.ms": "20000",
    "milena.balancer.enable": "true",
}
CLIENT_OPTIONS = {"reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 5000}
APPLICATION = "word-count"
STREAMS_PROPERTIES = (
    f"application.id={APPLICATION}",
    "statestore.cache.max.bytes=0",
    "session.timeout.ms=10000",
    "commit.interval.ms=200",
    "repartition.purge.interval.ms=10000",
    "topic.segment.ms=10000",
)
EXPIRING, LEDGER, ARCHIVE = "expiring", "ledger", "archive"
# The value of a record that is written to be aborted. Committed values count from 1.
ABORTED = b"-1"


class Writer:
    """A thread that writes with a fixed pause, and so more slowly on a busy machine, until `finish` is called."""

    def __init__(self, clients: Clients, interval: float) -> None:
        self.clients, self.interval = clients, interval
        # The last value that each key of the output must reach, and their sum, which other threads can read safely.
        self.expected, self.total = Counter[bytes](), 0
        self.finishing, self.finished = threading.Event(), threading.Event()
        clients.spawn(self.run)

    def run(self) -> None:
        while not (self.clients.stopping.wait(self.interval) or self.finishing.is_set()):
            self.write()
            self.total = self.expected.total()
        self.finished.set()

    def write(self) -> None:
        raise NotImplementedError

    def finish(self) -> None:
        self.finishing.set()
        self.clients.wait_for(lambda: f"{type(self).__name__} to finish", self.finished.is_set, RECOVERY_SECONDS)


class LineWriter(Writer):
    def __init__(self, counts: WordCount, seed: float) -> None:
        self.counts, self.random = counts, random.Random(seed)
        super().__init__(counts.clients, 0.1)

    def write(self, count: int = 10) -> None:
        lines = [self.random.choices(WORDS, k=5) for _ in range(count)]
        self.counts.write((number % transactions.PARTITIONS, None, " ".join(line)) for number, line in enumerate(lines))
        self.expected.update(word.encode() for word in itertools.chain(*lines))


class SchemaWriter(Writer):
    def __init__(self, clients: Clients, registries: schemas.Registries) -> None:
        self.registries = registries
        super().__init__(clients, 3)

    def write(self) -> None:
        self.registries.register(self.clients)


class TransactionWriter(Writer):
    """Each transaction writes to every partition. An abandoned one stays open until a new producer takes over the transactional ID."""

    RECORDS_PER_PARTITION = 5

    def __init__(self, clients: Clients, name: str, seed: float) -> None:
        self.name, self.random = name, random.Random(seed)
        self.producer: Producer | None = None
        self.outcomes = Counter[str]()
        super().__init__(clients, 0.25)

    def write(self) -> None:
        if self.producer is None:
            self.new_producer()
        (outcome,) = self.random.choices(("committed", "aborted", "abandoned"), (70, 27, 3))
        self.producer.begin_transaction()
        try:
            self.transact(outcome)
        except KafkaException as exception:
            # `produce` reports an abortable error as a wrong state.
            error = exception.args[0]
            check(error.txn_requires_abort() or error.code() == KafkaError._STATE, f"{self.name}: {error}")
            self.clients.log.warning("%s aborts: %s", self.name, error)
            self.retry(self.producer.abort_transaction)
            outcome = "failed"
        self.outcomes[outcome] += 1

    def transact(self, outcome: str) -> None:
        keys = [f"{self.name}-{index}".encode() for index in range(transactions.PARTITIONS)]
        for (index, key), step in itertools.product(enumerate(keys), range(1, self.RECORDS_PER_PARTITION + 1)):
            self.producer.produce(LEDGER, str(self.expected[key] + step) if outcome == "committed" else ABORTED, key, index)
        # An abort would discard the records that have not been sent.
        check(self.producer.flush(RECOVERY_SECONDS) == 0, f"{self.name} could not write its records")
        if outcome == "committed":
            self.retry(self.producer.commit_transaction)
            self.expected.update(dict.fromkeys(keys, self.RECORDS_PER_PARTITION))
        elif outcome == "aborted":
            self.retry(self.producer.abort_transaction)
        else:
            self.new_producer()

    def new_producer(self) -> None:
        self.producer = Producer(self.clients.options | {"transactional.id": self.name})
        self.retry(self.producer.init_transactions)

    def retry(self, call: Callable[[float], None]) -> None:
        deadline = time.monotonic() + RECOVERY_SECONDS
        while True:
            try:
                return call(TIMEOUT_SECONDS)
            except KafkaException as exception:
                if not exception.args[0].retriable() or time.monotonic() > deadline:
                    raise


class Load:
    """All clients. Their threads report failures through `clients`."""

    def __init__(self, context: Context, cluster: SecuredCluster, registries: schemas.Registries) -> None:
        self.cluster = cluster
        self.clients = clients = context.enter_context(Clients(cluster, CLIENT_OPTIONS | cluster.librdkafka_options("clients")))
        denied = clients.admin.create_topics([NewTopic("forbidden", 1, 1)])["forbidden"].exception()
        check(denied and denied.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, f"a request without an ACL returned {denied}")
        clients.create_topic(TOPIC, workload.PARTITIONS, 3)
        clients.create_topic(EXPIRING, 2, 3, {"segment.ms": "5000", "retention.ms": "15000"})
        self.numbers = NumberProducer(clients, TOPIC, workload.PARTITIONS, {"linger.ms": 50}, interval=0.02)
        self.expiring = NumberProducer(clients, EXPIRING, 2, {}, interval=0.2)
        clients.create_topic(ARCHIVE, 2, 3, tiering.TIERED | {"segment.ms": "10000"})
        self.archive = NumberProducer(clients, ARCHIVE, 2, {}, interval=0.1)
        self.schemas = SchemaWriter(clients, registries)
        self.groups = [Group(clients, protocol) for protocol in PROTOCOLS]
        self.ledger = Run(context, None, LEDGER, clients)
        self.writers = [TransactionWriter(clients, f"{LEDGER}-{index}", context.random.random()) for index in range(2)]
        self.counts = WordCount(context, False, clients, transactions.PARTITIONS)
        self.counts.add_instance("streams", *STREAMS_PROPERTIES, *cluster.java_properties("streams"))
        self.lines = LineWriter(self.counts, context.random.random())

    def pids(self) -> dict[str, int]:
        """Fails if a client has failed or a process has exited."""
        check(not self.clients.failures, "".join(self.clients.failures[:1]))
        self.counts.workers[0].supervise()
        for node in self.cluster.nodes.values():
            node.check_running()
        nodes = {str(node): node.process.pid for node in self.cluster.nodes.values()}
        return nodes | {"streams": self.counts.workers[0].process.pid, "harness": os.getpid()}

    def wait_for_progress(self) -> None:
        """Waits until every consumer has read records that were written after this call began."""
        sent, words = self.numbers.sent, self.lines.total
        committed = {writer: writer.total for writer in self.writers}
        self.numbers.wait_for_progress(RECOVERY_SECONDS)
        for group in self.groups:
            group.wait_until_read(sent + 1)
        self.ledger.wait_for("a commit of each producer", lambda: all(writer.total > total for writer, total in committed.items()))
        self.ledger.wait_for_output(sum(committed.values()) + 1)
        self.counts.wait_for_output(words + 1)

    def verify(self) -> None:
        for writer in (self.numbers, self.expiring, self.archive, self.lines, self.schemas, *self.writers):
            writer.finish()
        self.verify_numbers()
        self.verify_archive()
        self.schemas.registries.verify(self.clients)
        self.verify_ledger()
        self.verify_counts()
        (earliest,) = self.clients.admin.list_offsets({TopicPartition(EXPIRING, 0): OffsetSpec.earliest()}).values()
        check(earliest.result(TIMEOUT_SECONDS).offset > 0, f"retention has deleted nothing of {EXPIRING}")
        for topic in (TOPIC, LEDGER, self.counts.source, self.counts.sink):
            self.cluster.check_replicas_identical(topic)
        print("  replicas: identical")

    def verify_numbers(self) -> None:
        for group in self.groups:
            group.wait_until_read(self.numbers.sent)
        stored = [0] * workload.PARTITIONS
        for index, offset in map(check_record, scan(self.clients, TOPIC, workload.PARTITIONS)):
            check(offset == stored[index], f"{TOPIC}-{index} has offset {offset} in place of {stored[index]}")
            stored[index] += 1
        check(set(stored) == {self.numbers.sent}, f"{TOPIC} has {stored} records, but {self.numbers.sent} each were acknowledged")
        print(f"  idempotent producer: {sum(stored)} records, longest stall {self.numbers.longest_stall:.1f} s")

    def verify_archive(self) -> None:
        tiering.wait_for_eviction(self.cluster, ARCHIVE, self.archive.sent)
        stored = sorted(map(check_record, scan(self.clients, ARCHIVE, 2)))
        check(stored == list(itertools.product(range(2), range(self.archive.sent))), f"{ARCHIVE} has {len(stored)} records")
        print(f"  tiered topic: {len(stored)} records read from the store")

    def verify_ledger(self) -> None:
        self.verify_output(self.ledger, sum((writer.expected for writer in self.writers), Counter[bytes]()), int)
        aborted = sum(message.value() == ABORTED for message in scan(self.clients, LEDGER, transactions.PARTITIONS, "read_uncommitted"))
        check(aborted, f"{LEDGER} has no aborted records, so they were not tested")
        outcomes = sum((writer.outcomes for writer in self.writers), Counter[str]())
        summary = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())
        print(f"  transactions: {summary}; {self.ledger.count} committed records read, {aborted} aborted records hidden")

    def verify_counts(self) -> None:
        self.counts.wait_for_output(self.lines.total)
        self.counts.delete_state()
        self.lines.write(2 * len(WORDS))
        self.verify_output(self.counts, self.lines.expected, functools.partial(int.from_bytes, byteorder="big"))
        print(f"  Streams: exact counts of {self.counts.count} words")

    def verify_output(self, run: Run, expected: Counter[bytes], decode: Callable[[bytes], int]) -> None:
        """Checks what the running consumer has read, then reads the topic again in case a later restart lost records."""
        with contextlib.redirect_stdout(None):
            run.verify(dict(expected))
        stored = Counter[bytes]()
        for message in scan(self.clients, run.sink, transactions.PARTITIONS):
            key, value = message.key(), decode(message.value())
            stored[key] += 1
            check(value == stored[key], f"{key!r} in {run.sink} has {value} in place of {stored[key]} at offset {message.offset()}")
        check(stored == expected, f"{run.sink} lacks {expected - stored} and has a surplus of {stored - expected}")


def start_cluster(context: Context) -> tuple[SecuredCluster, schemas.Registries]:
    store = context.directory / "store"
    store.mkdir()
    options = OPTIONS | {"rsm.config.storage.root": str(store)} | dict(option.split("=", 1) for option in context.arguments.set)
    cluster = context.enter_context(SecuredCluster(context.program, context.directory, options, ["clients", "streams", schemas.USER]))
    cluster.create_voters()
    registries = schemas.Registries(cluster)
    cluster.format_and_start()
    registries.allow()
    topics = [f"--topic={topic}" for topic in (TOPIC, EXPIRING, LEDGER, ARCHIVE, "lines", "counts")]
    groups = [f"--group={group}" for group in ("unused", *(f"{protocol}-group" for protocol in PROTOCOLS))]
    cluster.allow("clients", "--producer", "--consumer", *topics, *groups)
    cluster.allow("clients", "--operation=Write", f"--transactional-id={LEDGER}-", "--resource-pattern-type=prefixed")
    cluster.allow("streams", "--operation=Read", "--topic=lines")
    cluster.allow("streams", "--operation=Write", "--topic=counts")
    owned = [f"--{resource}={APPLICATION}" for resource in ("topic", "group", "transactional-id")]
    cluster.allow("streams", "--operation=All", *owned, "--resource-pattern-type=prefixed")
    return cluster, registries


def rolling_restart(context: Context, load: Load, kill: bool) -> None:
    cluster = load.cluster
    for node in context.random.sample(list(cluster.nodes.values()), len(cluster.nodes)):
        cluster.note(f"{'killing' if kill else 'stopping'} {node}")
        node.check_running()
        if kill:
            node.kill()
        else:
            node.stop()
        load.wait_for_progress()
        node.start()
        cluster.wait_until_healthy(RECOVERY_SECONDS)
    # Gives each node the same share of the load in every stretch.
    cluster.restore_preferred_leaders(RECOVERY_SECONDS)
    load.wait_for_progress()


def soak(context: Context) -> None:
    seconds = context.arguments.minutes * 60
    cycles = max(2, int(seconds // CYCLE_SECONDS))
    cycle_seconds = seconds / cycles
    load, usage = Load(context, *start_cluster(context)), Usage(context.directory / "samples.csv")
    load.wait_for_progress()
    rolls, began = 0, time.monotonic()
    for cycle in range(1, cycles + 1):
        start = time.monotonic()
        while True:
            rolling_restart(context, load, kill=rolls % 2 == 1)
            rolls += 1
            if time.monotonic() - start > cycle_seconds * RESTART_FRACTION:
                break
        # Slow restarts lengthen the run, so that the stretch keeps most of its length.
        quiet = max(start + cycle_seconds - time.monotonic(), cycle_seconds * (1 - 2 * RESTART_FRACTION), 2 * SAMPLE_SECONDS)
        load.cluster.note(f"stretch {cycle}")
        print(f"  cycle {cycle} of {cycles}: {rolls} rolling restarts so far, sampling for {quiet:.0f} s")
        deadline = time.monotonic() + quiet
        while time.monotonic() < deadline:
            usage.record(cycle, load.pids())
            time.sleep(SAMPLE_SECONDS)
        load.wait_for_progress()
    print(f"  {rolls} rolling restarts ({rolls // 2} with SIGKILL) in {(time.monotonic() - began) / 60:.1f} minutes")
    nodes = dict.fromkeys(map(str, load.cluster.nodes.values()), NODE_LIMITS)
    exceeded = usage.report(nodes | {"streams": STREAMS_LIMITS, "harness": HARNESS_LIMITS})
    load.verify()
    if cycle_seconds < SHORTEST_JUDGED_CYCLE_SECONDS:
        context.skip_part("the limits on growth", f"they need --minutes {2 * SHORTEST_JUDGED_CYCLE_SECONDS // 60} or more")
    else:
        check(not exceeded, "; ".join(exceeded))
