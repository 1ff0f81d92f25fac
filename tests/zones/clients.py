"""The producer and the consumer that run inside a zone, with librdkafka. The arguments are the role and its parameters as JSON."""
import json
import random
import select
import sys
import time
from collections.abc import Iterator

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

QUIET = {"log_level": 0, "error_cb": lambda error: None}
# librdkafka knows no offset if a later batch implied the acknowledgement.
UNKNOWN = -1
BROWSER = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome"


def events(zone: str) -> Iterator[bytes]:
    """Endless JSON values of about 420 bytes, different for each zone."""
    rng = random.Random(zone)
    while True:
        customer = {"id": rng.randrange(10**6), "country": rng.choice(["DE", "FR", "US", "JP", "BR"]), "plan": rng.choice(["free", "team"])}
        yield json.dumps({
            "event_id": f"{rng.getrandbits(128):032x}",
            "time": round(time.time(), 3),
            "type": rng.choice(["view", "click", "add", "buy"]),
            "customer": customer,
            "page": f"https://shop.example.com/catalog/{rng.randrange(40)}/items/{rng.randrange(10**4)}",
            "duration_ms": rng.randrange(5000),
            "agent": f"{BROWSER}/{rng.randrange(120, 140)}.0 Safari/537.36",
            "service": "storefront",
            "environment": "production",
            "status": rng.choice([200] * 9 + [404]),
        }).encode()


def random_values(zone: str) -> Iterator[bytes]:
    """Endless values of 2,000 bytes that cannot be compressed."""
    rng = random.Random(zone)
    while True:
        yield rng.randbytes(2000)


def position(message: Message) -> int:
    offset = message.offset()
    return UNKNOWN if offset is None else message.partition() << 40 | offset


def has_input() -> bool:
    return bool(select.select([sys.stdin], [], [], 0)[0])


def produce(zone: str, boot: str, topic: str, rate: int, is_keyed: bool, is_random: bool, options: dict) -> None:
    """Prints `ready`, and writes `rate` bytes a second until its input has a line. Prints what was acknowledged."""
    producer = Producer({"bootstrap.servers": boot, "enable.idempotence": True, **QUIET, **options})
    producer.list_topics(topic, 30)
    print("ready", flush=True)
    acknowledged, waits, failed, sent = [], [], [], 0

    def done(error: KafkaError | None, message: Message) -> None:
        failed.append(str(error)) if error else acknowledged.append(position(message))
        waits.append(message.latency() or 0)

    began = time.time()
    for number, value in enumerate(random_values(zone) if is_random else events(zone)):
        while sent > (time.time() - began) * rate:
            producer.poll(0.002)
        if number % 64 == 0:
            # A record's latency ends with its callback, which must also run while the producer is behind its rate.
            producer.poll(0)
            if has_input():
                break
        key = str(number).encode() if is_keyed else None
        producer.produce(topic, value, key, on_delivery=done)
        sent += len(value) + len(key or b"")
    unsent = producer.flush(120)
    waits.sort()
    times = {"median": waits[len(waits) // 2], "p99": waits[len(waits) * 99 // 100], "pause": waits[-1]}
    print(json.dumps({"bytes": sent, "positions": acknowledged, "failed": len(failed) + unsent, **times}))


def consume(zone: str, boot: str, topic: str, options: dict) -> None:
    """Prints `ready`, and reads until it has as many records as a line on its input asks for. Prints what it has read."""
    consumer = Consumer({"bootstrap.servers": boot, "group.id": f"{topic}-{zone}", "auto.offset.reset": "earliest", **QUIET, **options})
    consumer.subscribe([topic])
    while not consumer.assignment():
        consumer.poll(0.1)
    print("ready", flush=True)
    positions, read_at, pause, wanted, deadline = set(), {}, 0, None, 0.0
    while wanted is None or (len(positions) < wanted and time.time() < deadline):
        messages = [it for it in consumer.consume(5000, 0.1) if not it.error()]
        positions.update(map(position, messages))
        now = time.time()
        for partition in {it.partition() for it in messages}:
            pause = max(pause, now - read_at.get(partition, now))
            read_at[partition] = now
        if wanted is None and has_input():
            wanted, deadline = int(sys.stdin.readline()), now + 120
    consumer.close()
    print(json.dumps({"positions": list(positions), "pause": pause}))


def probe(_zone: str, boot: str, topic: str, partitions: int) -> None:
    """Writes one record to each partition, and prints how many are acknowledged within 15 s."""
    producer, errors = Producer({"bootstrap.servers": boot, **QUIET}), []
    for partition in range(partitions):
        producer.produce(topic, b"probe", partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(15)
    print(errors.count(None))


def follow(_zone: str, boot: str, topic: str) -> None:
    """Prints the offset of each record of partition 0. It needs no coordinator."""
    consumer = Consumer({"bootstrap.servers": boot, "group.id": "unused", "enable.auto.commit": False, **QUIET})
    consumer.assign([TopicPartition(topic, 0, 0)])
    while True:
        if (message := consumer.poll(1)) and not message.error():
            print(message.offset(), flush=True)


if __name__ == "__main__":
    {"produce": produce, "consume": consume, "probe": probe, "follow": follow}[sys.argv[1]](*json.loads(sys.argv[2]))
