"""Seeded histories of two Milena clusters. After each link command, librdkafka compares the clusters, and must agree with the command.

Usage: model.py MILENA FIRST SECOND SEED COMMANDS, with the addresses of two empty clusters that have an authorizer.
"""
import contextlib
import json
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from clusters import TIMEOUT_SECONDS, until
from confluent_kafka import OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource

GROUPS = ("billing", "audit")
OPTIONS = {"max.message.bytes": (100_000, 200_000), "retention.ms": (-1, 900_000_000), "segment.ms": (60_000, 70_000)}
Place = tuple[str, int]


@dataclass
class Snapshot:
    """What a client sees of some topics."""

    ranges: dict[Place, tuple[int, int]]
    written: set[tuple[Place, int, bytes, tuple[int, int]]]
    committed: set[tuple[Place, int, bytes, tuple[int, int]]]
    offsets: dict[tuple[str, Place], int]
    options: dict[tuple[str, str], str]
    acls: set[str]

    def lost_in(self, copy: "Snapshot") -> dict[Place, int]:
        """The first offset of each partition whose record `copy` lacks, or has aborted."""
        lost = (self.written - copy.written) | (self.committed - copy.committed)
        return {place: offset for place, offset, *_ in sorted(lost, reverse=True)}


class Side:
    def __init__(self, milena: str, address: str) -> None:
        self.milena, self.address = milena, address
        self.client = {"bootstrap.servers": address, "log_level": 0, "allow.auto.create.topics": False}
        self.admin = AdminClient(self.client)
        self.has_failed_over = False

    def run(self, *words: str, text: str = "") -> subprocess.CompletedProcess[str]:
        command = [self.milena, *words, "-b", self.address]
        return subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)

    def tool(self, *words: str, text: str = "") -> str:
        done = self.run(*words, text=text)
        assert done.returncode == 0, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def places(self, topics: list[str]) -> list[Place]:
        known = self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics
        return [(topic, index) for topic in topics if topic in known for index in known[topic].partitions]

    def read(self, places: list[Place], isolation: str) -> tuple[set[Any], dict[Place, tuple[int, int]]]:
        options = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        with contextlib.closing(Consumer(self.client | options | {"isolation.level": isolation})) as consumer:
            consumer.assign([TopicPartition(*place, OFFSET_BEGINNING) for place in places])
            unread, records = set(places), set()
            while unread:
                record = consumer.poll(TIMEOUT_SECONDS)
                place = (record.topic(), record.partition())
                if record.error():
                    assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                    unread.discard(place)
                else:
                    records.add((place, record.offset(), record.value(), record.timestamp()))
            return records, {place: consumer.get_watermark_offsets(TopicPartition(*place), TIMEOUT_SECONDS) for place in places}

    def snapshot(self, topics: list[str]) -> Snapshot:
        places = self.places(topics)
        written, ranges = self.read(places, "read_uncommitted")
        offsets, options = {}, {}
        for group in GROUPS:
            listed = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result().topic_partitions
            offsets |= {(group, (it.topic, it.partition)): it.offset for it in listed if it.topic in topics}
        for topic in {topic for topic, _ in places}:
            (described,) = self.admin.describe_configs([ConfigResource("topic", topic)]).values()
            options |= {(topic, name): described.result()[name].value for name in OPTIONS}
        acls = {topic for topic in topics if "User:app" in self.tool("acls", "--list", "--topic", topic)}
        return Snapshot(ranges, written, self.read(places, "read_committed")[0], offsets, options, acls)


class History:
    """The link `main` copies every topic of `source` that no wave has taken."""

    def __init__(self, milena: str, addresses: list[str], seed: int) -> None:
        self.source, self.target = (Side(milena, address) for address in addresses)
        self.random, self.count = random.Random(seed), 0
        self.topics = list[str]()
        self.state = "active"
        self.open: Producer | None = None
        self.create_topic()
        self.create_topic()
        self.target.tool("link", "create", "main", "--source-bootstrap-server", self.source.address)

    def name(self, prefix: str) -> str:
        self.count += 1
        return f"{prefix}{self.count}"

    def create_topic(self) -> None:
        self.topics.append(self.name("topic"))
        self.source.tool("topics", "--create", "--topic", self.topics[-1], "--partitions", "1")

    def add_partition(self) -> None:
        topic = self.random.choice(self.topics)
        self.source.tool("topics", "--alter", "--topic", topic, "--partitions", str(len(self.source.places([topic])) + 1))

    def place(self) -> Place:
        return self.random.choice(self.source.places(self.topics))

    def write(self, options: dict[str, Any] | None = None) -> Producer:
        producer = Producer(self.source.client | (options or {}))
        if options:
            producer.init_transactions(TIMEOUT_SECONDS)
            producer.begin_transaction()
        for _ in range(self.random.randint(1, 6)):
            topic, index = self.place()
            producer.produce(topic, self.name("value"), partition=index)
        assert producer.flush(TIMEOUT_SECONDS) == 0
        return producer

    def transact(self) -> None:
        if self.open is None:
            self.open = self.write({"transactional.id": "writer", "transaction.timeout.ms": 600_000})
        if self.random.random() < 0.5:
            self.end_transaction()

    def end_transaction(self) -> None:
        if self.open is not None:
            self.random.choice((self.open.commit_transaction, self.open.abort_transaction))(TIMEOUT_SECONDS)
            # The markers follow the response.
            self.open.begin_transaction()
            self.open = None
            time.sleep(0.5)

    def set_option(self) -> None:
        name = self.random.choice(list(OPTIONS))
        option = f"{name}={self.random.choice(OPTIONS[name])}"
        self.source.tool("configs", "--alter", "--topic", self.random.choice(self.topics), "--add-config", option)

    def commit(self) -> None:
        place = self.place()
        start, end = self.source.read([place], "read_uncommitted")[1][place]
        offsets = ConsumerGroupTopicPartitions(self.random.choice(GROUPS), [TopicPartition(*place, self.random.randint(start, end))])
        self.source.admin.alter_consumer_group_offsets([offsets])[offsets.group_id].result()

    def change_acl(self) -> None:
        action = self.random.choice((["--add"], ["--remove", "--force"]))
        topic = self.random.choice(self.topics)
        self.source.tool("acls", *action, "--allow-principal", "User:app", "--operation", "Write", "--topic", topic)

    def change_source(self) -> str:
        changes: list[Callable[[], object]] = [self.write, self.write, self.transact, self.transact, self.commit, self.commit]
        changes += [self.set_option, self.change_acl, self.change_acl, self.add_partition, self.create_topic]
        chosen = self.random.choices(changes, k=self.random.randint(0, 3))
        for change in chosen:
            change()
        return " ".join(change.__name__ for change in chosen)

    def snapshots(self, topics: list[str]) -> tuple[Snapshot, Snapshot]:
        return self.source.snapshot(topics), self.target.snapshot(topics)

    def check_verify(self, link: str, topics: list[str], is_ended: bool) -> bool:
        """Returns `False` if the link has changed the copies meanwhile."""
        source, copy = self.snapshots(topics)
        done = self.target.run("link", "verify", link, "--output", "json")
        if self.target.snapshot(topics) != copy:
            return False
        unequal = [item for item in json.loads(done.stdout)["items"] if item["verdict"] != "equal"]
        assert (done.returncode == 0) == (not unequal), done
        found = {"data" if it["subject"] in ("topics", "ranges", "records", "transactions") else it["subject"] for it in unequal}
        is_short = any(place not in copy.ranges or copy.ranges[place][1] < end for place, (_, end) in source.ranges.items())
        has_more = any(offset < source.ranges[place][1] for place, offset, *_ in copy.committed - source.committed)
        expected = {
            "data": bool(source.lost_in(copy)) or is_short or has_more,
            "groups": not source.offsets.items() <= copy.offsets.items(),
            "options": any(copy.options.get(key, value) != value for key, value in source.options.items()),
            "acls": source.acls != copy.acls,
        }
        # A transaction that only the source still has open, and a marker of a failover, are invisible to this comparison.
        may_differ = {"data"} if is_ended and self.state == "failed-over" else set()
        differing = {subject for subject, differs in expected.items() if differs}
        assert differing <= found <= differing | may_differ, f"expected {differing}, but verify lists {unequal}\n{source}\n{copy}"
        return True

    def promote(self, link: str, topics: list[str]) -> bool:
        # After a failover, the source may have been restored and have reused IDs. No producer of the model outlives a reversal.
        accepted = ["--accept", "producers"] if self.target.has_failed_over else []
        done = self.target.run("link", "promote", link, *accepted, "--timeout", "3s" if self.open is not None else "60s")
        (status,) = json.loads(self.target.run("link", "status", link, "--output", "json").stdout)
        assert (done.returncode == 0) == (status["state"] == "promoted"), done
        if done.returncode == 0:
            source, copy = self.snapshots(topics)
            assert source == copy, f"promoted, but the clusters differ:\n{source}\n{copy}"
        else:
            assert self.open is not None, done
        return done.returncode == 0

    def wave(self) -> None:
        topic = self.topics.pop(self.random.randrange(len(self.topics)))
        wave = self.name("wave")
        until(f"the copy of {topic}", lambda: self.target.places([topic]))
        self.target.tool("link", "split", "main", wave, "--topics", topic)
        if not self.promote(wave, [topic]):
            self.end_transaction()
            assert self.promote(wave, [topic])
        assert self.check_verify(wave, [topic], True)
        self.target.tool("link", "delete", wave)
        self.target.tool("produce", topic, text="moved\n")
        # The operator closes the topic in the source, which must not affect it here.
        self.source.tool("acls", "--add", "--deny-principal", "User:*", "--operation", "Write", "--topic", topic)

    def fail_over(self) -> None:
        self.target.tool("link", "failover", "main")
        self.state = "failed-over"
        self.target.has_failed_over = True

    def check_status(self) -> None:
        """After a link has ended, its status names every partition in which only the source has records, from the first of them."""
        source, copy = self.snapshots(self.topics)
        output = self.target.run("link", "status", "main").stdout
        for (topic, index), first in source.lost_in(copy).items():
            listed = re.search(rf"{topic}-{index}: the source has offsets (\d+)", output)
            has_no_copy = re.search(rf"topic {topic}\b.* no copy", output)
            assert (listed and int(listed[1]) <= first) or has_no_copy, f"{topic}-{index} is lost from {first}:\n{output}"

    def reverse(self) -> None:
        self.end_transaction()
        copied = sorted({topic for topic, _ in self.target.places(self.topics)})
        source, copy = self.snapshots(copied)
        if source.acls - copy.acls:
            assert "--keep-acls" in self.target.run("link", "reverse", "main", "--execute", "--accept-loss").stderr
            for topic in source.acls - copy.acls:
                self.source.tool("acls", "--remove", "--force", "--topic", topic)
            source.acls &= copy.acls
        done = self.target.run("link", "reverse", "main", "--execute")
        if done.returncode == 0:
            assert not source.lost_in(copy), f"the reversal has deleted records:\n{done.stdout}"
        else:
            assert self.source.snapshot(copied) == source and "--accept-loss" in done.stderr, done
            self.target.tool("link", "reverse", "main", "--execute", "--accept-loss")
        for topic in set(self.topics) - set(copied):
            self.source.tool("topics", "--delete", "--topic", topic)
        self.source, self.target, self.topics, self.state = self.target, self.source, copied, "active"
        if not self.topics:
            self.create_topic()
        until("the reversed copies", lambda: len(self.target.places(self.topics)) == len(self.source.places(self.topics)))

    def command(self) -> str:
        choices = {
            "active": ["pause", "pause", "promote", "failover"] + ["wave"] * 2 * (len(self.topics) > 1),
            "paused": ["resume", "resume", "failover"],
            "promoted": ["reverse"],
            "failed-over": ["reverse"],
        }
        command = self.random.choice(choices[self.state])
        if command in ("pause", "resume"):
            self.target.tool("link", command, "main")
            self.state = "paused" if command == "pause" else "active"
        elif command == "promote":
            self.state = "promoted" if self.promote("main", self.topics) else "active"
        else:
            {"wave": self.wave, "failover": self.fail_over, "reverse": self.reverse}[command]()
        return command

    def step(self) -> None:
        command = self.command()
        changes = self.change_source()
        print(f"  {command}; {changes}", flush=True)
        is_ended = self.state in ("promoted", "failed-over")
        if is_ended:
            self.check_status()
        until("a comparison of unchanged copies", lambda: self.check_verify("main", self.topics, is_ended))


if __name__ == "__main__":
    history = History(sys.argv[1], sys.argv[2:4], int(sys.argv[4]))
    for _ in range(int(sys.argv[5])):
        history.step()
