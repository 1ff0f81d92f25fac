"""librdkafka clients. `run ADDRESS` prints their events until it reads a line; `read ADDRESS TOPIC ISOLATION` prints a topic as JSON.
`commit ADDRESS COUNT` creates that many groups with an offset in `wide0`.

The events are `acknowledged TOPIC PARTITION OFFSET VALUE`, `committed VALUE`, `aborted VALUE`, `consumed GROUP PARTITION OFFSET`,
`restarted CLIENT CAUSE`, `failed CAUSE` and `finished CLIENTS`.
"""
import itertools
import json
import sys
import threading
import time
from collections.abc import Callable

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient

finishing = threading.Event()


def report(*words: object) -> None:
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def start(work: Callable[[], None]) -> threading.Thread:
    def guarded() -> None:
        try:
            work()
        except KafkaException as error:
            report("failed", error)

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread


def produce(address: str, name: str, count: int | None) -> None:
    def delivered(error: KafkaError | None, sent: Message) -> None:
        # librdkafka does not learn the offset of a batch that was acknowledged as a duplicate.
        report(*(("failed", error) if error else ("acknowledged", sent.topic(), sent.partition(), sent.offset(), sent.value().decode())))

    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True, "compression.type": "lz4"})
    for number in range(count) if count else itertools.takewhile(lambda _: not finishing.is_set(), itertools.count()):
        producer.produce("events", f"{name}-{number}", f"key{number % 7}", headers={"number": str(number)}, on_delivery=delivered)
        producer.poll(0)
        time.sleep(0.05)
    producer.flush()


def transact(address: str) -> None:
    numbers = itertools.count(1)
    while not finishing.is_set():
        producer = Producer({"bootstrap.servers": address, "transactional.id": "rd", "transaction.timeout.ms": 15000})
        try:
            producer.init_transactions()
            while not finishing.wait(0.5):
                number = next(numbers)
                producer.begin_transaction()
                for partition in range(2):
                    producer.produce("orders", f"rd-{number}", partition=partition)
                producer.flush()
                if number % 4 == 0:
                    report("aborted", f"rd-{number}")
                    producer.abort_transaction()
                else:
                    producer.commit_transaction()
                    report("committed", f"rd-{number}")
        except KafkaException as error:
            report("restarted", "rd", error)


def consume(address: str, protocol: str) -> None:
    group = f"rd-{protocol}"
    options = {"group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 500}
    consumer = Consumer({"bootstrap.servers": address, **options})
    consumer.subscribe(["events"])
    while True:
        record = consumer.poll(1)
        error = record.error() if record is not None else None
        if error and error.fatal():
            raise KafkaException(error)
        if record is not None and not error:
            report("consumed", group, record.partition(), record.offset())


def run(address: str) -> None:
    producers = [start(lambda: produce(address, "rd", None)), start(lambda: transact(address))]
    start(lambda: consume(address, "classic"))
    start(lambda: consume(address, "consumer"))
    sys.stdin.readline()
    finishing.set()
    for producer in producers:
        producer.join()
    produce(address, "newrd", 5)
    report("finished", "rd")
    threading.Event().wait()


def read(address: str, topic: str, isolation: str) -> None:
    options = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "isolation.level": isolation}
    # librdkafka reports a partition's end only for an empty response. A steady producer leaves none if a fetch waits for long.
    options["fetch.wait.max.ms"] = 5
    consumer = Consumer({"bootstrap.servers": address, **options})
    unread = set(consumer.list_topics(topic, 60).topics[topic].partitions)
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unread])
    while unread:
        for record in consumer.consume(1000, 0.2):
            if record.error() and record.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(record.partition())
            elif not record.error():
                key, value = ((text or b"").decode("latin-1") for text in (record.key(), record.value()))
                print(json.dumps([record.partition(), record.offset(), key, value, repr((record.timestamp(), record.headers()))]))
    consumer.close()


def commit(address: str, count: str) -> None:
    admin = AdminClient({"bootstrap.servers": address})
    for first in range(0, int(count), 100):
        groups = [ConsumerGroupTopicPartitions(f"idle{number}", [TopicPartition("wide0", 0, 1)]) for number in range(first, first + 100)]
        for future in [admin.alter_consumer_group_offsets([group])[group.group_id] for group in groups]:
            future.result()


if __name__ == "__main__":
    commands: dict[str, Callable[..., None]] = {"run": run, "read": read, "commit": commit}
    commands[sys.argv[1]](*sys.argv[2:])
