"""The Python consumers of live_seeks.py, which describes their input and output. The argument is the bootstrap servers."""
import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

import aiokafka
import confluent_kafka
import kafka

BOOTSTRAP = sys.argv[1]
RETRY_SECONDS = 0.3
LIBRDKAFKA_OPTIONS = {
    "librdkafka-cooperative": {"partition.assignment.strategy": "cooperative-sticky"},
    "librdkafka-848": {"group.protocol": "consumer"},
}


@dataclass
class Member:
    client: str
    mode: str
    name: str

    @property
    def group(self) -> str:
        return f"{self.client}.{self.mode}"

    @property
    def instance(self) -> str | None:
        return self.name if self.mode == "static" else None

    def say(self, *words: object) -> None:
        os.write(1, " ".join(map(str, (self.group, *words))).replace("\n", " ").encode() + b"\n")

    def handle(self, partition: int, offset: int, value: bytes) -> float:
        """Returns the time that the handler takes."""
        self.say("failed" if value == b"poison" else "done", partition, offset)
        return RETRY_SECONDS if value == b"poison" else float(value)

    def repeat(self, poll: Callable[[], None]) -> None:
        while True:
            try:
                poll()
            except Exception as error:
                self.say("error", type(error).__name__, error)
                time.sleep(RETRY_SECONDS)


def librdkafka(member: Member) -> None:
    options = {"bootstrap.servers": BOOTSTRAP, "group.id": member.group, "enable.auto.commit": member.mode != "manual"}
    options |= LIBRDKAFKA_OPTIONS.get(member.client, {}) | ({"group.instance.id": member.instance} if member.instance else {})
    consumer = confluent_kafka.Consumer(options)
    consumer.subscribe([member.group])

    def poll() -> None:
        if (record := consumer.poll(1)) is None:
            return
        if record.error():
            raise confluent_kafka.KafkaException(record.error())
        time.sleep(member.handle(record.partition(), record.offset(), record.value()))
        if record.value() == b"poison":
            consumer.seek(confluent_kafka.TopicPartition(member.group, record.partition(), record.offset()))
        elif member.mode == "manual":
            consumer.commit(record, asynchronous=False)

    member.repeat(poll)


def common_options(member: Member) -> dict[str, object]:
    commits = member.mode != "manual"
    return {"bootstrap_servers": BOOTSTRAP, "group_id": member.group, "enable_auto_commit": commits, "group_instance_id": member.instance}


def kafka_python(member: Member) -> None:
    consumer = kafka.KafkaConsumer(member.group, **common_options(member))

    def poll() -> None:
        record = next(consumer)
        partition = kafka.TopicPartition(member.group, record.partition)
        time.sleep(member.handle(record.partition, record.offset, record.value))
        if record.value == b"poison":
            consumer.seek(partition, record.offset)
        elif member.mode == "manual":
            consumer.commit({partition: kafka.OffsetAndMetadata(record.offset + 1, "", -1)})

    member.repeat(poll)


async def aio_kafka(member: Member) -> None:
    consumer = aiokafka.AIOKafkaConsumer(member.group, **common_options(member))
    await consumer.start()
    while True:
        try:
            record = await consumer.getone()
            partition = aiokafka.TopicPartition(member.group, record.partition)
            if record.value == b"poison":
                # This client commits and rebalances while the handler waits, so the handler seeks first.
                consumer.seek(partition, record.offset)
            await asyncio.sleep(member.handle(record.partition, record.offset, record.value))
            if record.value != b"poison" and member.mode == "manual":
                await consumer.commit({partition: record.offset + 1})
        except Exception as error:
            member.say("error", type(error).__name__, error)
            await asyncio.sleep(RETRY_SECONDS)


def run(member: Member) -> None:
    if member.client == "aiokafka":
        asyncio.run(aio_kafka(member))
    elif member.client == "kafka-python":
        kafka_python(member)
    else:
        librdkafka(member)


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=run, args=(Member(*line.split()),), daemon=True).start()
