"""Clients that run during a scenario and check everything that they see.

One idempotent librdkafka producer numbers the records of each partition from 0. If nothing is lost, duplicated or reordered, every record's
number therefore equals its offset. Checked throughout:

1. Every record is acknowledged, with that offset.
2. Consumer groups of both protocols read that number at that offset, without gaps or repeats within an assignment.

Checked at the end:

3. Each group has read every record, and a new consumer finds all of them and no others.
4. Every acknowledged offset commit is still there. Those commits never overwrite each other, which would hide a loss.
5. All replicas have identical segments.
"""
import functools
import itertools
import logging
import threading
import time
import traceback
from collections.abc import Callable, Iterator

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from rig.cluster import wire
from rig.cluster.nodes import Cluster
from rig.cluster.support import TIMEOUT_SECONDS, Failure, TimedOut, check, wait_for

TOPIC = "numbers"
PARTITIONS = 6
PROTOCOLS = ("classic", "consumer")
# With librdkafka's defaults, a client waits up to a minute for a silent broker.
SHORT_TIMEOUTS = {
    "socket.timeout.ms": 3000,
    "socket.connection.setup.timeout.ms": 2000,
    "topic.metadata.refresh.interval.ms": 1000,
    "metadata.max.age.ms": 300_000,
    "reconnect.backoff.max.ms": 500,
}


def value_of(index: int, number: int) -> bytes:
    return f"{index}:{number}:".encode().ljust(200, b".")


class Clients:
    """Runs clients on threads, and reports the first failure of any of them."""

    def __init__(self, cluster: Cluster, options: dict[str, object]) -> None:
        self.cluster = cluster
        self.log = logging.Logger("clients")
        self.log.addHandler(logging.FileHandler(cluster.directory / "clients.log"))
        formatter = logging.Formatter("%(asctime)s.%(msecs)03dZ %(message)s", "%FT%T")
        formatter.converter = time.gmtime
        self.log.handlers[0].setFormatter(formatter)
        self.options = {"bootstrap.servers": cluster.bootstrap, "logger": self.log, **options}
        self.admin = AdminClient(self.options)
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []
        self.failures: list[str] = []

    def __enter__(self) -> "Clients":
        return self

    def __exit__(self, raised: object, *_: object) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join(10)
        # A client's wrong result outranks a timeout, which could be retried.
        check(raised is not TimedOut or not self.failures, "".join(self.failures[:1]))

    def spawn(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as error:
                self.failures.append(str(error) if isinstance(error, Failure) else traceback.format_exc())

        self.threads.append(threading.Thread(target=run, daemon=True))
        self.threads[-1].start()

    def wait_for(self, what: Callable[[], str], condition: Callable[[], bool], seconds: float = TIMEOUT_SECONDS) -> None:
        try:
            wait_for(what, lambda: self.failures or condition(), seconds)
        except TimedOut as error:
            # A lost record also looks like a timeout, so the scenario must not be retried.
            raise Failure(str(error)) from error
        check(not self.failures, "".join(self.failures[:1]))

    def create_topic(self, name: str, partitions: int, replicas: int, options: dict[str, str] | None = None) -> None:
        topic = NewTopic(name, partitions, replicas, config=options or {})
        self.admin.create_topics([topic], operation_timeout=TIMEOUT_SECONDS, request_timeout=TIMEOUT_SECONDS)[name].result()
        wait_for(f"the topic {name}", lambda: (name, 0) in self.cluster.metadata().partitions)

    def try_create_topic(self, name: str, seconds: float) -> bool:
        futures = self.admin.create_topics([NewTopic(name, 1, 1)], operation_timeout=seconds, request_timeout=seconds + 1)
        return futures[name].exception() is None


class NumberProducer:
    """Sends a record to each partition at a fixed interval, whether or not earlier ones are acknowledged."""

    def __init__(self, clients: Clients, topic: str, partitions: int, options: dict[str, object], interval: float = 0.005) -> None:
        self.clients, self.topic, self.interval = clients, topic, interval
        self.sent = 0
        self.acknowledged = [0] * partitions
        self.longest_stall = 0.0
        self.finishing, self.finished = False, False
        self.options = {**clients.options, "enable.idempotence": True, "message.timeout.ms": 0, "queue.buffering.max.messages": 0} | options
        clients.spawn(self.run)

    def run(self) -> None:
        producer = Producer(self.options)
        while not self.clients.stopping.wait(self.interval):
            if not self.finishing:
                delivered = functools.partial(self.on_delivery, self.sent, time.monotonic())
                for index in range(len(self.acknowledged)):
                    producer.produce(self.topic, value_of(index, self.sent), partition=index, on_delivery=delivered)
                self.sent += 1
            elif min(self.acknowledged) == self.sent:
                self.finished = True
                return
            producer.poll(0)

    def on_delivery(self, number: int, sent_at: float, error: KafkaError | None, message: Message) -> None:
        record = f"record {number} of {self.topic}-{message.partition()}"
        check(error is None, f"{record} was not delivered: {error}")
        # librdkafka has no offset for a record whose response was lost and that a later response acknowledged.
        check(message.offset() in (number, None), f"{record} was acknowledged with offset {message.offset()}")
        self.acknowledged[message.partition()] += 1
        self.longest_stall = max(self.longest_stall, time.monotonic() - sent_at)

    def wait_for_progress(self, seconds: float = TIMEOUT_SECONDS) -> None:
        """Waits until every partition has acknowledged a record that was sent after this call began."""
        goal = self.sent + 2
        self.clients.wait_for(
            lambda: f"{goal} acknowledgements per partition, have {self.acknowledged}", lambda: min(self.acknowledged) >= goal, seconds
        )

    def take_longest_stall(self) -> float:
        """The longest time from send to acknowledgement since the last call."""
        self.wait_for_progress()
        stall, self.longest_stall = self.longest_stall, 0.0
        return stall

    def finish(self) -> None:
        self.finishing = True
        self.clients.wait_for(lambda: f"{self.sent} acknowledgements per partition, have {self.acknowledged}", lambda: self.finished)


class Group:
    """Two consumers that commit automatically."""

    def __init__(self, clients: Clients, protocol: str) -> None:
        self.clients, self.name = clients, f"{protocol}-group"
        # By partition: the group has read every offset below this.
        self.read = [0] * PARTITIONS
        self.lock = threading.Lock()
        options = {"group.id": self.name, "group.protocol": protocol, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200}
        if protocol == "classic":
            options |= {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500, "max.poll.interval.ms": 10_000}
        for _ in range(2):
            clients.spawn(functools.partial(self.run, clients.options | options))

    def run(self, options: dict[str, object]) -> None:
        consumer = Consumer(options)
        expected: dict[int, int] = {}

        def on_assign(_: Consumer, partitions: list[TopicPartition]) -> None:
            for partition in partitions:
                expected.pop(partition.partition, None)

        consumer.subscribe([TOPIC], on_assign=on_assign)
        while not self.clients.stopping.is_set():
            # `consume` would return records from before and after a rebalance in one list.
            if (message := consumer.poll(0.1)) is None:
                continue
            if error := message.error():
                check(not error.fatal(), f"{self.name}: {error}")
                self.clients.log.warning("%s: %s", self.name, error)
                continue
            index, offset = check_record(message)
            check(expected.get(index, offset) == offset, f"{self.name}: {TOPIC}-{index} went from {expected.get(index)} to {offset}")
            expected[index] = offset + 1
            with self.lock:
                check(offset <= self.read[index], f"{self.name} skipped from {self.read[index]} to {offset} in {TOPIC}-{index}")
                self.read[index] = max(self.read[index], offset + 1)
        consumer.close()

    def wait_until_read(self, count: int) -> None:
        self.clients.wait_for(lambda: f"{self.name} to read {count} records per partition: {self.read}", lambda: min(self.read) >= count)


def check_record(message: Message) -> tuple[int, int]:
    index, offset = message.partition(), message.offset()
    check(message.value() == value_of(index, offset), f"offset {offset} of {message.topic()}-{index} holds {message.value()[:20]!r}")
    return index, offset


class Commits:
    """Commits one offset for each of many groups, through each node in turn.

    This does not use librdkafka's admin client, which aborts the process on an assertion when its coordinator requests time out.
    """

    def __init__(self, clients: Clients) -> None:
        self.clients = clients
        self.acknowledged: list[int] = []
        clients.spawn(self.run)

    def run(self) -> None:
        for number, node in enumerate(itertools.cycle(list(self.clients.cluster.nodes.values()))):
            if self.clients.stopping.wait(0.05):
                return
            coordinator = wire.coordinator(node.address, f"commit-{number}")
            if coordinator and wire.commit(coordinator, f"commit-{number}", TOPIC, number):
                self.acknowledged.append(number)

    def verify(self) -> int:
        numbers = list(self.acknowledged)
        check(numbers, "no offset commit was acknowledged")
        for number in numbers:
            stored, _ = committed_offset(self.clients.cluster, f"commit-{number}", TOPIC)
            check(stored == number, f"the acknowledged commit of group commit-{number} is lost: its offset is {stored}")
        return len(numbers)


def committed_offset(cluster: Cluster, group: str, topic: str) -> tuple[int, str]:
    """The offset and metadata of partition 0."""

    def fetch() -> tuple[int, str] | None:
        coordinator = wire.coordinator(cluster.running()[0].address, group)
        return coordinator and wire.committed(coordinator, group, topic)

    return wait_for(f"the offsets of {group}", fetch)


def read_all(clients: Clients, topic: str, partitions: int) -> list[Message]:
    return list(scan(clients, topic, partitions))


def scan(clients: Clients, topic: str, partitions: int, isolation: str = "read_committed") -> Iterator[Message]:
    """Yields every record of a topic, with a few MiB of prefetched records in memory."""
    options = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": isolation}
    consumer = Consumer(clients.options | options | {"queued.max.messages.kbytes": 4096, "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition(topic, index, -2) for index in range(partitions)])
    unfinished = set(range(partitions))
    while unfinished:
        message = consumer.poll(TIMEOUT_SECONDS)
        check(message is not None, f"the partitions {unfinished} of {topic} cannot be read to their end")
        if not message.error():
            yield message
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unfinished.discard(message.partition())
    consumer.close()


class Workload(Clients):
    """The producer, the groups and the commits together."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster, SHORT_TIMEOUTS)

    def start(self, replicas: int = 3) -> None:
        self.create_topic(TOPIC, PARTITIONS, replicas, {"min.insync.replicas": "2", "segment.bytes": str(1 << 20)})
        self.producer = NumberProducer(self, TOPIC, PARTITIONS, {"request.timeout.ms": 2500})
        self.groups = [Group(self, protocol) for protocol in PROTOCOLS]
        self.commits = Commits(self)
        self.wait_until_recovered()
        self.producer.take_longest_stall()

    def wait_until_recovered(self) -> None:
        """Waits until all replicas are in sync and every client makes progress."""
        self.cluster.wait_until_healthy()
        self.producer.wait_for_progress()
        sent, commits = self.producer.sent, len(self.commits.acknowledged)
        for group in self.groups:
            group.wait_until_read(sent)
        self.wait_for(lambda: "an offset commit", lambda: len(self.commits.acknowledged) > commits)

    def verify(self) -> None:
        self.wait_until_recovered()
        self.producer.finish()
        sent = self.producer.sent
        for group in self.groups:
            group.wait_until_read(sent)
        self.cluster.wait_until_healthy()
        stored = [check_record(message) for message in read_all(self, TOPIC, PARTITIONS)]
        for index in range(PARTITIONS):
            offsets = [offset for partition, offset in stored if partition == index]
            check(offsets == list(range(sent)), f"{TOPIC}-{index} has {len(offsets)} records, but {sent} were acknowledged")
        commits = self.commits.verify()
        self.cluster.check_replicas_identical(TOPIC)
        print(f"  verified {len(stored)} records and {commits} offset commits")
