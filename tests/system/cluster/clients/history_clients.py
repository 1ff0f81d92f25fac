"""The librdkafka clients of history.py, and the process of its Java clients. All of them add events to one history."""

import functools
import random
import subprocess
import time
from pathlib import Path

from clients.history_checks import History, Logs
from clients.workers import JAVA
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from rig.cluster import launch
from rig.cluster.nodes import Cluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, check
from rig.cluster.workload import SHORT_TIMEOUTS, Clients

SOURCE = Path(__file__).with_name("HistoryClients.java")
PARTITIONS = range(3)
RACKS = ["rack1", "rack2", "rack3"]
READERS = [*(f"rdkafka-{rack}" for rack in RACKS), "java-rack2"]
GROUPS = ["consumer group", "share group"]
WRITERS = {"java", "rdkafka-plain", "rdkafka-txn0", "rdkafka-txn1"}
READING = {"isolation.level": "read_committed", "check.crcs": True, "fetch.queue.backoff.ms": 50}
UNGROUPED = READING | {"group.id": "unused", "enable.auto.commit": False}


class HistoryClients(Clients):
    def __init__(self, context: Context, cluster: Cluster) -> None:
        super().__init__(cluster, SHORT_TIMEOUTS)
        self.context, self.history, self.is_writing = context, History(), True

    def start(self) -> None:
        work = {"rdkafka-plain": self.write_plain, "rdkafka-txn0": self.write_transactions, "rdkafka-txn1": self.write_transactions}
        work |= {f"rdkafka-{rack}": self.read_in_rack for rack in RACKS} | {f"rdkafka-member{n}": self.read_in_group for n in range(2)}
        for name, function in work.items():
            self.spawn(functools.partial(function, name, random.Random(f"{self.context.arguments.seed} {name}")))
        directory, class_path = self.context.directory, launch.java_class_path("kafka-clients")
        subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-cp", class_path, "-d", directory, SOURCE], check=True)
        command = [*JAVA, "-cp", f"{directory}:{class_path}", SOURCE.stem, self.cluster.bootstrap, str(self.context.arguments.seed)]
        log = self.context.enter_context((directory / "java.log").open("wb"))
        self.java = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        self.context.callback(self.java.kill)
        self.spawn(self.follow_java)

    def follow_java(self) -> None:
        for line in self.java.stdout:
            self.history.add(*(None if text == "-" else text for text in line.rstrip("\n").split("\t")))

    def stop_writing(self) -> None:
        self.is_writing = False
        print(file=self.java.stdin, flush=True)

    def write_plain(self, name: str, dice: random.Random) -> None:
        """The client's log names the response behind each new producer epoch."""
        producer = Producer(
            self.options | {"enable.idempotence": True, "message.timeout.ms": 0, "request.timeout.ms": 2500, "debug": "eos"}
        )

        def on_delivery(error: KafkaError | None, message: Message) -> None:
            place, value = (message.topic(), message.partition()), message.value().decode()
            check(error is None, f"{value[:30]} was not delivered to {place}: {error}")
            self.history.add("acknowledged", *place, message.offset(), value, message.timestamp()[1])

        number = 0
        while self.is_writing:
            for _ in range(dice.randint(1, 8)):
                number += 1
                value = f"{name}:{number}".ljust(dice.choice([0, 100, 3000]), ".")
                producer.produce(
                    dice.choice(["plain", "plain", "short"]), value, partition=dice.choice(PARTITIONS), on_delivery=on_delivery
                )
            producer.poll(0)
            time.sleep(0.05)
        check(producer.flush(3 * TIMEOUT_SECONDS) == 0, "some idempotent writes were never acknowledged")
        self.history.add("finished", name)

    def write_transactions(self, name: str, dice: random.Random) -> None:
        """Transactions of version 1 cannot reject a delayed request, so a slow one is followed by a new producer epoch."""
        number = 0
        while self.is_writing:
            producer = Producer(self.options | {"transactional.id": name, "transaction.timeout.ms": 15_000, "request.timeout.ms": 2500})
            try:
                producer.init_transactions(15)
                is_usable = True
                while self.is_writing and is_usable:
                    number += 1
                    began = time.monotonic()
                    is_usable = self.transact(producer, name, f"{name}:{number}", dice) and time.monotonic() < began + 1.5
                    time.sleep(dice.uniform(0, 0.15))
            except KafkaException as error:
                self.history.add("counted", f"librdkafka transactions ended by {error.args[0].name()}")
            producer.purge()
        self.history.add("finished", name)

    def transact(self, producer: Producer, name: str, label: str, dice: random.Random) -> bool:
        """Returns False if it has abandoned the transaction."""
        producer.begin_transaction()
        key, state = dice.randrange(9), dice.choice([None, label, label])
        self.history.add("update", label, f"{name}-{key}", state)
        producer.produce("table", state, f"{name}-{key}", key % len(PARTITIONS))
        for index in range(3):
            self.history.add("write", label, f"{label}:{index}")
            producer.produce("txn", f"{label}:{index}", partition=dice.choice(PARTITIONS))
        if producer.flush(12) or dice.random() < 0.02:
            return False
        if dice.random() < 0.2:
            producer.abort_transaction(12)
        else:
            self.history.add("outcome", label, "unknown")
            producer.commit_transaction(12)
            self.history.add("outcome", label, "committed")
        return True

    def read_in_rack(self, name: str, _: random.Random) -> None:
        consumer = Consumer(self.options | UNGROUPED | {"client.rack": name.removeprefix("rdkafka-"), "auto.offset.reset": "error"})
        consumer.assign([TopicPartition(topic, index, 0) for topic in ("plain", "txn", "copy") for index in PARTITIONS])
        self.record(consumer, "read", name)

    def read_in_group(self, name: str, _: random.Random) -> None:
        group = {"group.id": "group", "group.protocol": "consumer", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
        consumer = Consumer(self.options | READING | group | {"client.id": name})
        consumer.subscribe(["plain", "txn"])
        self.record(consumer, "delivered", "consumer group")

    def record(self, consumer: Consumer, kind: str, name: str) -> None:
        while not self.stopping.is_set():
            if not (message := consumer.poll(0.2)):
                continue
            if error := message.error():
                text = f"{name} at offset {message.offset()} of {message.topic()}-{message.partition()}: {error}"
                self.log.warning("%s", text)
                check(error.code() not in (KafkaError._AUTO_OFFSET_RESET, KafkaError._LOG_TRUNCATION, KafkaError._BAD_MSG), text)
            else:
                self.history.add(kind, name, message.topic(), message.partition(), message.offset(), message.value().decode())
        consumer.close()

    def read_logs(self, rack: str = "") -> Logs:
        """Every committed record, from the leaders or from the replicas in `rack`."""
        logs: Logs = {(topic, index): [] for topic in ("plain", "txn", "copy", "table") for index in PARTITIONS}
        consumer = Consumer(self.options | UNGROUPED | {"enable.partition.eof": True, "client.rack": rack})
        consumer.assign([TopicPartition(*place, -2) for place in logs])
        unfinished = set(logs)
        while unfinished:
            message = consumer.poll(TIMEOUT_SECONDS)
            check(message is not None, f"{sorted(unfinished)} cannot be read to their end")
            place = (message.topic(), message.partition())
            if not message.error():
                key, value = (None if part is None else part.decode() for part in (message.key(), message.value()))
                logs[place].append((message.offset(), key, value))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(place)
        consumer.close()
        return logs
