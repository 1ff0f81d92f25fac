"""Exactly-once scenarios: Java programs use transactions while they and the brokers are killed.

A read_committed librdkafka consumer checks the output as it appears. Each key's values must be consecutive numbers, so a lost,
repeated or aborted record is found at once. At the end, the last stable offset must reach the high watermark.
"""
import itertools
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path

from clients import SOURCES
from clients.workers import RECOVERY_SECONDS, Worker
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from rig.cluster import launch
from rig.cluster.fixture import new_cluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, Failure, check, wait_for
from rig.cluster.workload import SHORT_TIMEOUTS, Clients

PARTITIONS = 2
COPIED_RECORDS = 1_000_000
WORDS = [f"word{number}" for number in range(20)]
LINES_PER_ROUND = 3000
# What is killed in each round.
VICTIMS = ("worker", "broker", "worker and broker", "all brokers", "worker", "broker", "worker and broker", "broker")


def start_cluster(context: Context) -> Clients:
    cluster = new_cluster(context)
    cluster.options = {"transaction.state.log.num.partitions": "6"} | cluster.options
    cluster.create_voters()
    cluster.format_and_start()
    return context.enter_context(Clients(cluster, SHORT_TIMEOUTS))


class Run:
    """The topics, the workers, and the consumer that checks the output. Starts three nodes unless it is given clients."""

    def __init__(self, context: Context, source: str | None, sink: str, clients: Clients | None = None, inputs: int = PARTITIONS) -> None:
        self.context, self.source, self.sink = context, source, sink
        self.clients = clients or start_cluster(context)
        self.cluster = self.clients.cluster
        if source:
            self.clients.create_topic(source, inputs, 3)
        self.clients.create_topic(sink, PARTITIONS, 3)
        self.producer = Producer({**self.clients.options, "enable.idempotence": True, "queue.buffering.max.messages": 0})
        self.workers: list[Worker] = []
        # The last value of each key, and the last stable offset up to which each partition has been checked.
        self.last: dict[bytes, int] = {}
        self.checked = [0] * PARTITIONS
        self.count = 0
        self.clients.spawn(self.check_output)

    def add_worker(self, *command: str | Path) -> None:
        self.workers.append(Worker(list(command), self.context.directory / f"worker-{len(self.workers)}.log"))
        self.context.callback(self.workers[-1].kill)

    def write(self, records: Iterable[tuple[int, str | None, str]]) -> None:
        """Sends each partition, key and value to the source topic. The final count reveals a record that is not delivered."""
        for partition, key, value in records:
            self.producer.produce(self.source, value, key, partition)
        check(self.producer.flush(RECOVERY_SECONDS) == 0, "the input could not be written")

    def reader(self, isolation: str) -> Consumer:
        options = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": isolation}
        return Consumer(self.clients.options | options | {"fetch.queue.backoff.ms": 10})

    def check_output(self) -> None:
        consumer = self.reader("read_committed")
        consumer.assign([TopicPartition(self.sink, index, 0) for index in range(PARTITIONS)])
        while not self.clients.stopping.is_set():
            for message in consumer.consume(1000, 0.05):
                if not (error := message.error()):
                    key, value = message.key(), int(message.value())
                    if value != (last := self.last.get(key, 0)) + 1:
                        raise Failure(f"{key!r} went from {last} to {value} at offset {message.offset()}, partition {message.partition()}")
                    self.last[key] = value
                    self.count += 1
                elif error.code() == KafkaError._PARTITION_EOF:
                    self.checked[message.partition()] = message.offset()
        consumer.close()

    def wait_for(self, what: str, condition: Callable[[], bool]) -> None:
        def supervised() -> bool:
            for worker in self.workers:
                worker.supervise()
            return condition()

        self.clients.wait_for(lambda: f"{what}; checked {self.count} records, up to {self.checked}", supervised, RECOVERY_SECONDS)

    def wait_for_output(self, count: int) -> None:
        self.wait_for(f"{count} committed records", lambda: self.count >= count)

    def kill(self, victims: str) -> None:
        random, nodes = self.context.random, list(self.cluster.nodes.values())
        running = [worker for worker in self.workers if worker.process.poll() is None]
        workers = [random.choice(running or self.workers)] if "worker" in victims else []
        nodes = nodes if victims == "all brokers" else [random.choice(nodes)] if "broker" in victims else []
        self.cluster.note(f"killing {victims}: nodes {[node.id for node in nodes]}")
        print(f"  killing {victims} after {self.count} records")
        for process in (*workers, *nodes):
            process.kill()
        # Sometimes longer than a broker session, so that leaders and coordinators move.
        time.sleep(random.uniform(0, 5) if nodes else 0)
        for process in (*nodes, *workers):
            process.start()

    def heal(self) -> None:
        """The workers are paused meanwhile, or they could finish before the next kill."""
        for worker in self.workers:
            worker.process.send_signal(signal.SIGSTOP)
        self.cluster.wait_until_healthy()
        for worker in self.workers:
            worker.process.send_signal(signal.SIGCONT)

    def verify(self, expected: dict[bytes, int]) -> int:
        """Returns the number of offsets in the output that hold markers and aborted records."""
        self.wait_for_output(sum(expected.values()))
        self.cluster.wait_until_healthy()
        consumer = self.reader("read_uncommitted")
        ends = [consumer.get_watermark_offsets(TopicPartition(self.sink, index), TIMEOUT_SECONDS)[1] for index in range(PARTITIONS)]
        consumer.close()
        self.wait_for(f"the last stable offsets to reach {ends}", lambda: all(map(int.__ge__, self.checked, ends)))
        check(self.last == expected, f"the output ends with {self.last}, expected {expected}")
        hidden, failures = sum(ends) - self.count, sum(worker.failures for worker in self.workers)
        print(f"  verified {self.count} records among {hidden} markers and aborted records; workers failed {failures} times")
        return hidden


def transactional_copier(context: Context) -> None:
    """Kafka's TransactionalMessageCopier aborts about half of its transactions, and still copies every record once."""
    run, each, size = Run(context, "originals", "copies"), COPIED_RECORDS // PARTITIONS, 500
    run.write((index, f"partition{index}", str(number + 1)) for number in range(each) for index in range(PARTITIONS))
    for index in range(PARTITIONS):
        run.add_worker(
            *("-cp", launch.java_class_path("kafka-tools"), "org.apache.kafka.tools.TransactionalMessageCopier"),
            *("--broker-list", run.cluster.bootstrap, "--input-topic", run.source, "--input-partition", str(index)),
            *("--output-topic", run.sink, "--consumer-group", "copiers", "--transactional-id", f"copier-{index}"),
            *("--transaction-size", str(size), "--enable-random-aborts"),
        )
    for number, victims in enumerate(VICTIMS, 1):
        run.wait_for_output(number * COPIED_RECORDS // (len(VICTIMS) + 4))
        check(run.count < COPIED_RECORDS, f"the copiers finished before kill {number}")
        run.kill(victims)
        run.heal()
    hidden = run.verify({f"partition{index}".encode(): each for index in range(PARTITIONS)})
    check(hidden > 10 * COPIED_RECORDS // size, "the output has almost no aborted records, so they were not tested")


def exactly_once_word_count(context: Context) -> None:
    """Two instances of a Kafka Streams application with exactly_once_v2, a repartition topic and a changelog."""
    class_path, source = launch.java_class_path("kafka-streams"), SOURCES / "ExactWordCount.java"
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-cp", class_path, "-d", context.directory, source], check=True)
    run, expected = Run(context, "lines", "counts"), Counter[bytes]()
    for index in range(2):
        # RocksDB unpacks its library there, and a killed JVM does not remove it.
        temporary = f"-Djava.io.tmpdir={context.directory}"
        run.add_worker(temporary, "-cp", f"{context.directory}:{class_path}", source.stem, run.cluster.bootstrap, f"state-{index}")
    for victims in VICTIMS:
        run.wait_for_output(before := expected.total())
        lines = [context.random.choices(WORDS, k=5) for _ in range(LINES_PER_ROUND)]
        expected.update(word.encode() for word in itertools.chain(*lines))
        # The second half arrives just before the kill, so that transactions are open.
        records = [(number % PARTITIONS, None, " ".join(line)) for number, line in enumerate(lines)]
        run.write(records[: LINES_PER_ROUND // 2])
        run.wait_for_output(before + 1)
        run.write(records[LINES_PER_ROUND // 2 :])
        time.sleep(context.random.uniform(0, 0.1))
        run.kill(victims)
        run.cluster.wait_until_healthy()
    run.verify(dict(expected))


def blocking_beside_offline_partition(context: Context) -> None:
    """`milena transactions blocking` names an open transaction at once, and fails because it could not search every partition."""
    clients = start_cluster(context)
    cluster = clients.cluster
    clients.create_topic("orders", 1, 3)
    clients.create_topic("scratch", 1, 1)
    producer = Producer(clients.options | {"transactional.id": "billing", "transaction.timeout.ms": 600_000})
    producer.init_transactions(TIMEOUT_SECONDS)
    producer.begin_transaction()
    producer.produce("orders", b"open")
    check(producer.flush(TIMEOUT_SECONDS) == 0, "the transaction's record was not written")
    cluster.leader("scratch", 0).stop()
    wait_for("an offline partition", lambda: cluster.metadata().partitions["scratch", 0].leader < 0)
    command = [cluster.program.binary, "transactions", "blocking", "--bootstrap-server", cluster.bootstrap]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS / 2)
    check(result.returncode == 1 and "billing" in result.stdout and "scratch-0" in result.stderr, f"unexpected result: {result}")


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "blocking_beside_offline_partition": blocking_beside_offline_partition,
    "transactional_copier": transactional_copier,
    "exactly_once_word_count": exactly_once_word_count,
}
