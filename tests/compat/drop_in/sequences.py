"""The everyday sequences, and the two brokers that they run against. An outcome is what a client reports, or what a topic then has."""
import functools
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from rig import free_port, listens, reference_kafka, start
from rig.behaviour import until

LIMIT_SECONDS = 90
# Keeps the consumers' first rebalance short. Kafka's sample configuration has it too.
REBALANCE_AT_ONCE = "group.initial.rebalance.delay.ms=0"


class Broker:
    def __init__(self) -> None:
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"

    def start(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        raise NotImplementedError

    def restart(self) -> None:
        self.stop()
        self.start()


class Milena(Broker):
    def __init__(self, binary: Path, directory: Path) -> None:
        super().__init__()
        self.properties, self.binary = directory / "server.properties", binary
        self.properties.write_text(f"listeners=PLAINTEXT://{self.address}\nlog.dirs={directory}/data\n{REBALANCE_AT_ONCE}\n")
        self.start()

    def start(self) -> None:
        self.process = start([self.binary, "server", self.properties], self.properties.with_name("server.log"))
        assert listens(self.process, self.address), self.properties.with_name("server.log").read_text()

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(LIMIT_SECONDS) == 0, self.properties.with_name("server.log").read_text()


class Kafka(Broker):
    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.node = directory / "kafka"
        reference_kafka.format_node(self.node, self.port)
        self.start()

    def start(self) -> None:
        reference_kafka.start(self.node)

    def stop(self) -> None:
        reference_kafka.stop(self.node, signal.SIGTERM)


def ranges(values: list[str]) -> str:
    """Such as `0-4 7`, in the order given."""
    runs: list[list[int]] = []
    for number in map(int, values):
        if runs and runs[-1][1] + 1 == number:
            runs[-1][1] = number
        else:
            runs.append([number, number])
    return " ".join(f"{first}-{last}" if first < last else str(first) for first, last in runs) or "nothing"


class Session:
    """One client process, and an administrator beside it."""

    def __init__(self, broker: Broker, command: list[str | Path], mode: str, topic: str) -> None:
        self.options = {"bootstrap.servers": broker.address, "log_level": 0}
        self.admin, self.topic, self.outcomes, self.sent = AdminClient(self.options), topic, [], 0
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        self.process = subprocess.Popen([*command, broker.address, mode], text=True, **pipes)

    def __enter__(self) -> "Session":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def call(self, command: str) -> list[str] | None:
        """Clients word their errors differently on each broker, so an outcome only says that there was one."""
        timer = threading.Timer(LIMIT_SECONDS, self.process.kill)
        timer.start()
        try:
            print(command, file=self.process.stdin, flush=True)
            verdict, *rest = self.process.stdout.readline().split() or ["ended"]
        except BrokenPipeError:
            verdict, rest = "ended", []
        timer.cancel()
        if verdict != "ok":
            print(f"# {self.topic}: {command}: {verdict} {' '.join(rest)[:200]}", file=sys.stderr)
        return rest if verdict == "ok" else None

    def send(self, count: int = 5, key: str = "k", size: int = 1, suffix: str = "") -> None:
        result = self.call(f"send {self.topic}{suffix} {key} {self.sent} {count} {size}")
        self.outcomes.append("failed" if result is None else "sent")
        self.sent += count

    def read(self, count: int) -> None:
        values = self.call(f"read {self.topic} {count}")
        self.outcomes.append("failed" if values is None else f"read {ranges(values)}")

    def partitions(self, suffix: str = "") -> int:
        """Those that have a leader."""
        topic = self.admin.list_topics(timeout=LIMIT_SECONDS).topics.get(self.topic + suffix)
        return sum(partition.leader >= 0 for partition in topic.partitions.values()) if topic else 0

    def create(self, options: dict[str, str] | None = None, suffix: str = "") -> None:
        self.admin.create_topics([NewTopic(self.topic + suffix, 1, 1, config=options or {})])[self.topic + suffix].result()
        until(lambda: self.partitions(suffix), "the topic")

    def delete(self) -> None:
        self.admin.delete_topics([self.topic])[self.topic].result()
        until(lambda: not self.partitions(), "the deletion")

    def stored(self, suffix: str = "", is_ordered: bool = True) -> None:
        """Reads the committed records with another client."""
        deadline = time.monotonic() + LIMIT_SECONDS
        consumer = Consumer(self.options | {"group.id": "judge", "enable.partition.eof": True, "enable.auto.commit": False})
        unread, values = set(range(self.partitions(suffix))), []
        consumer.assign([TopicPartition(self.topic + suffix, index, -2) for index in unread])
        while unread and time.monotonic() < deadline:
            for message in consumer.consume(10_000, 0.1):
                if not message.error():
                    values.append(message.value().decode())
                elif message.error().code() != KafkaError._PARTITION_EOF:
                    raise KafkaException(message.error())
                elif message.offset() >= consumer.get_watermark_offsets(
                    TopicPartition(message.topic(), message.partition()), cached=True
                )[1]:
                    unread.discard(message.partition())
        consumer.close()
        self.outcomes.append(f"stored {ranges(values if is_ordered else sorted(values, key=int))}")


def recreated(session: Session) -> None:
    session.create()
    session.create(suffix="-other")
    session.send()
    session.delete()
    session.create()
    session.send()
    session.send()
    session.send(suffix="-other")
    session.stored()
    session.stored("-other")


def emptied(session: Session) -> None:
    session.create()
    session.send()
    session.read(5)
    session.send()
    for future in session.admin.delete_records([TopicPartition(session.topic, 0, 10)]).values():
        future.result()
    session.send()
    session.read(5)
    session.stored()


def grown(session: Session) -> None:
    session.create()
    session.send()
    session.admin.create_partitions([NewPartitions(session.topic, 3)])[session.topic].result()
    until(lambda: session.partitions() == 3, "the new partitions")
    session.send()
    session.stored(is_ordered=False)


def refused_first(session: Session) -> None:
    """A compacted topic refuses a null key."""
    session.create({"cleanup.policy": "compact"})
    session.send(1, key="-")
    session.send()
    session.send()
    session.stored()


def refused_later(session: Session) -> None:
    session.create({"cleanup.policy": "compact"})
    session.send()
    session.send(1, key="-")
    session.send()
    session.stored()


def new_at_full_speed(session: Session) -> None:
    """The producer creates the topic, and pipelines batches while the broker opens the partition."""
    session.send(20_000, size=100)
    session.stored()


def restarted(session: Session, restart: Callable[[], object]) -> None:
    session.create()
    session.send()
    session.read(5)
    restart()
    session.admin = AdminClient(session.options)
    until(session.partitions, "the partition's leader", LIMIT_SECONDS)
    session.send()
    session.read(5)
    session.stored()


def count_words(broker: Broker, command: list[str | Path], protocol: str) -> list[str]:
    with tempfile.TemporaryDirectory(prefix="milena-drop-in-") as directory:
        run = functools.partial(subprocess.run, capture_output=True, text=True, cwd=directory, timeout=3 * LIMIT_SECONDS)
        result = run([*command, broker.address, "words_are_counted"], env=os.environ | {"GROUP_PROTOCOL": protocol})
    return [line for line in result.stdout.splitlines() if line.startswith(("ok ", "FAIL "))]


@dataclass(frozen=True)
class Sequence:
    play: Callable[..., None]
    mode: str = "idempotent"


RUNNING = {
    "recreated-default": Sequence(recreated, "default"),
    "recreated-idempotent": Sequence(recreated),
    "recreated-transactional": Sequence(recreated, "transactional"),
    "emptied": Sequence(emptied),
    "grown": Sequence(grown),
    "refused-first": Sequence(refused_first),
    "refused-later": Sequence(refused_later),
    "new-at-full-speed": Sequence(new_at_full_speed),
}
RESTARTING = {"restarted": Sequence(restarted)}
