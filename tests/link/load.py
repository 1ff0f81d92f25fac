"""The load of `recovery.py`. `load.py OPTIONS NAME [score]` writes with librdkafka until its input ends, and prints each event as JSON.

OPTIONS are the clients' options in JSON. With `score`, an exactly-once application also copies `events` to `scores`.

A write is `["written", topic, partition, offset, key, value, time]`, where the time is that of its acknowledgement or commit, in ms.
A record that the group `billing` has processed is `["consumed", partition, offset]`.
"""
import itertools
import json
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

ended = threading.Event()
printing = threading.Lock()


def report(*words: object) -> None:
    with printing:
        print(json.dumps(words), flush=True)


def report_write(error: KafkaError | None, sent: Message) -> None:
    if not error:
        report("written", sent.topic(), sent.partition(), sent.offset(), sent.key().decode(), sent.value().decode(), time.time() * 1000)


def produce(client: dict[str, str], name: str) -> None:
    producer = Producer({**client, "enable.idempotence": True})
    for number in itertools.takewhile(lambda _: not ended.wait(0.03), itertools.count()):
        producer.produce("events", f"{name}-{number}", f"key{number}", on_delivery=report_write)
        producer.produce("profiles", f"{name}-{number}", f"key{number % 50}", on_delivery=report_write)
        producer.produce("archive", f"{name}-{number}".ljust(8000), "key", on_delivery=report_write)
        producer.poll(0)
    producer.flush()


def transact(client: dict[str, str], name: str) -> None:
    producer = Producer({**client, "transactional.id": "orders", "transaction.timeout.ms": 10000})
    producer.init_transactions()
    for number in itertools.takewhile(lambda _: not ended.is_set(), itertools.count()):
        sent: list[Message] = []
        producer.begin_transaction()
        for partition in range(2):
            producer.produce("orders", f"{name}-{number}", "key", partition, on_delivery=lambda _, it, sent=sent: sent.append(it))
        producer.flush()
        time.sleep(0.2)
        if number % 4 == 3:
            producer.abort_transaction()
            continue
        producer.commit_transaction()
        for message in sent:
            report_write(None, message)


def consume(client: dict[str, str]) -> None:
    options = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False, "session.timeout.ms": 6000}
    consumer = Consumer(client | options)
    consumer.subscribe(["events"])
    while not ended.is_set():
        records = [record for record in consumer.consume(8, 0.3) if not record.error()]
        for record in records:
            report("consumed", record.partition(), record.offset())
        try:
            if records:
                consumer.commit(asynchronous=False)
        except KafkaException as error:
            print(error, file=sys.stderr)
    consumer.close()


def score(client: dict[str, str]) -> None:
    """Each result has its input's timestamp, so one that is computed again equals the lost one."""
    options = {"group.id": "scoring", "auto.offset.reset": "earliest", "enable.auto.commit": False, "session.timeout.ms": 6000}
    consumer = Consumer(client | options)
    producer = Producer({**client, "transactional.id": "scoring", "transaction.timeout.ms": 10000})
    producer.init_transactions()
    consumer.subscribe(["events"])
    while not ended.is_set():
        if records := [record for record in consumer.consume(50, 0.3) if not record.error()]:
            producer.begin_transaction()
            for record in records:
                producer.produce("scores", record.value(), record.key(), timestamp=record.timestamp()[1])
            positions = [position for position in consumer.position(consumer.assignment()) if position.offset >= 0]
            producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
            producer.commit_transaction()
    consumer.close()


if __name__ == "__main__":
    client, name = json.loads(sys.argv[1]), sys.argv[2]
    threads = [threading.Thread(target=work, args=(client, name)) for work in (produce, transact)]
    threads += [threading.Thread(target=work, args=(client,)) for work in ([consume, score] if sys.argv[3:] else [consume])]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    ended.set()
