"""The librdkafka clients of `busy-disk`. Each line of input starts a run, and one line of output ends it, as in BusyDisk.java:

    steady TOPIC SECONDS RECORDS_PER_SECOND    the median, the p99 and the longest time from send to acknowledgement, in ms
    flood TOPIC SECONDS RECORDS [BATCH_BYTES]  the acknowledged MB/s
    read TOPIC SECONDS                         the MB/s
"""
import os
import sys
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

CLIENT = {"bootstrap.servers": sys.argv[1], "log_level": 0}
VALUE = os.urandom(10_000)
PARTITIONS = 12
KEYS = 50_000
light = Producer({**CLIENT, "enable.idempotence": True})


def steady(topic: str, seconds: int, rate: int) -> list[float]:
    waits = []

    def on_delivery(error: KafkaError | None, record: Message) -> None:
        assert not error, error
        waits.append(record.latency() * 1000)

    began = time.monotonic()
    for number in range(seconds * rate):
        time.sleep(max(0, began + number / rate - time.monotonic()))
        light.produce(topic, VALUE, on_delivery=on_delivery)
        # The time of a record ends when its callback runs.
        light.poll(0 if rate > 100 else 1 / rate)
    assert light.flush(120) == 0
    waits.sort()
    return [waits[len(waits) // 2], waits[len(waits) * 99 // 100], waits[-1]]


def flood(topic: str, seconds: int, records: int, batch_bytes: int = 1_000_000) -> list[float]:
    failures = []
    options = {"queue.buffering.max.kbytes": 32768, "batch.size": batch_bytes, "delivery.report.only.error": True}
    producer = Producer({**CLIENT, **options, "on_delivery": lambda error, _: failures.append(error)})
    began = time.monotonic()
    sent = 0
    while sent < records and time.monotonic() < began + seconds:
        try:
            producer.produce(topic, VALUE, key=str(sent % KEYS))
            sent += 1
        except BufferError:
            producer.poll(0.005)
    assert producer.flush(300) == 0 and not failures, failures[:1]
    return [sent * len(VALUE) / 1e6 / (time.monotonic() - began)]


def read(topic: str, seconds: int) -> list[float]:
    consumer = Consumer({**CLIENT, "group.id": "replay", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    began = latest = time.monotonic()
    count = 0
    while time.monotonic() < began + seconds:
        if records := consumer.consume(200, 0.1):
            count += len(records)
            latest = time.monotonic()
    consumer.close()
    assert count, f"{topic} has no records"
    return [count * len(VALUE) / 1e6 / (latest - began)]


print("ready", flush=True)
for line in sys.stdin:
    verb, name, *numbers = line.split()
    print(*{"steady": steady, "flood": flood, "read": read}[verb](name, *map(int, numbers)), flush=True)
