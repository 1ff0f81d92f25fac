#!/usr/bin/env python3
"""Groups in which half of the members are librdkafka's and half are Java's, restarted one after the other under load.

Every member is a process of its own (member.py, Member.java). A restart is an orderly one or a kill. Nothing may be lost; and what the broker
has acknowledged as committed may not be read again by anybody, which is all that at-least-once leaves to be doubled.
Needs JAVA_MEMBER: the command of Member.java.
"""
import collections
import os
import pathlib
import shlex
import subprocess
import sys
import tempfile
import threading

import confluent_kafka as ck
from confluent_kafka.admin import AdminClient, NewTopic
from rig.behaviour import Suite, behaviour, check, fresh, main, same, until

PARTITIONS = 6
SETTINGS = {"auto.offset.reset": "earliest", "enable.auto.commit": "false"}
CLASSIC = {"session.timeout.ms": "6000", "heartbeat.interval.ms": "300"}
RANGE = {**CLASSIC, "partition.assignment.strategy": "range"}
COOPERATIVE = {**CLASSIC, "partition.assignment.strategy": "cooperative-sticky"}
CONSUMER = {"group.protocol": "consumer"}
PROGRAMS = {
    "librdkafka": [sys.executable, pathlib.Path(__file__).resolve().parent / "member.py"],
    "java": shlex.split(os.environ.get("JAVA_MEMBER", "")),
}


class Observed:
    """What the members have said, in the order in which it came."""

    def __init__(self):
        self.lock = threading.Lock()
        self.committed = collections.Counter()
        self.read = collections.Counter()
        self.again = []

    def on_read(self, who, partition, offset):
        with self.lock:
            if offset < self.committed[partition]:
                self.again.append(f"{who} read {partition}/{offset}, committed up to {self.committed[partition]}")
            self.read[(partition, offset)] += 1

    def on_commit(self, partition, offset):
        with self.lock:
            self.committed[partition] = max(self.committed[partition], offset)


class Member:
    def __init__(self, kind, number, topic, group, config, observed):
        self.kind, self.who, self.observed, self.owned = kind, f"{kind} {number}", observed, None
        pairs = [f"{name}={value}" for name, value in {**SETTINGS, **config, "group.id": group}.items()]
        self.errors = tempfile.TemporaryFile("a+", errors="replace")
        self.process = subprocess.Popen(
            [*map(str, PROGRAMS[kind]), Suite.broker, topic, *pairs],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.errors, text=True,
        )
        self.listening = threading.Thread(target=self.listen, daemon=True)
        self.listening.start()

    def listen(self):
        for line in self.process.stdout:
            word, *numbers = line.split()
            if word == "own":
                self.owned = numbers
            elif word == "read":
                self.observed.on_read(self.who, *map(int, numbers))
            elif word == "commit":
                self.observed.on_commit(*map(int, numbers))

    def last_words(self):
        """Its last line of errors that is no frame of a stack: in both languages the exception that ended it."""
        self.errors.seek(0)
        return next((line.strip() for line in reversed(self.errors.readlines()) if not line[0].isspace()), "")

    def works(self):
        if self.process.poll() is not None:
            raise AssertionError(f"{self.who} ended by itself: {self.last_words()}")
        return bool(self.owned)

    def ends(self):
        self.process.stdin.close()
        status = self.process.wait(20)
        check(status == 0, f"{self.who} ended with status {status}: {self.last_words()}")
        self.listening.join(5)

    def is_killed(self):
        self.process.kill()
        self.process.wait()
        self.listening.join(5)


class Load:
    """Writes a record to each partition in turn until it is stopped; knows how many each has."""

    def __init__(self, topic):
        self.topic, self.stopped = topic, threading.Event()
        self.written = collections.Counter()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        producer = ck.Producer({"bootstrap.servers": Suite.broker, "enable.idempotence": True, "linger.ms": 5})

        def count(error, message):
            if error is None:
                self.written[message.partition()] += 1

        for number in range(1_000_000):
            if self.stopped.wait(0.002):
                break
            producer.produce(self.topic, b"%d" % number, partition=number % PARTITIONS, on_delivery=count)
            producer.poll(0)
        producer.flush(20)

    def stop(self):
        self.stopped.set()
        self.thread.join(25)
        return {(partition, offset) for partition, count in self.written.items() for offset in range(count)}


def fresh_topic():
    topic = fresh("rolling")
    admin = AdminClient({"bootstrap.servers": Suite.broker})
    admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result(20)
    return topic


def rolling_restarts(configs):
    """`configs`: for each kind of client, how its members join. One of the first kind has the group to itself before the others come."""
    topic, group, observed = fresh_topic(), fresh("group"), Observed()
    first, second = configs
    started = iter(range(100))

    def start(kind):
        return Member(kind, next(started), topic, group, configs[kind], observed)

    def all_work(members):
        return all([member.works() for member in members])

    load = Load(topic)
    members = [start(first)]
    try:
        until(members[0].works, "the first member has partitions", 40)
        members += [start(kind) for kind in (second, first, second)]
        until(lambda: all_work(members), "every member has partitions", 40)
        for place in range(4):
            members[place].ends()
            members[place] = start(members[place].kind)
            until(lambda: all_work(members), f"{members[place].who} has partitions", 40)
        for place in (0, 1):
            members[place].is_killed()
            members[place] = start(members[place].kind)
        until(lambda: all_work(members), "every member has partitions after two were killed", 40)
        written = load.stop()
        check(len(written) > 1000, f"only {len(written)} records were written")
        until(lambda: written <= observed.read.keys(), "everything is read", 30)
        same(observed.again, [], "read again although committed")
        # Those that were killed may have read what they had not committed, and nobody else.
        for member in members:
            member.ends()
    finally:
        load.stop()
        for member in members:
            member.is_killed()
    same(set(observed.read), written, "what was read")


@behaviour(limit=150)
def range_assignor():
    rolling_restarts({
        "librdkafka": RANGE,
        "java": {**CLASSIC, "partition.assignment.strategy": "org.apache.kafka.clients.consumer.RangeAssignor"},
    })


@behaviour(limit=150)
def cooperative_assignor():
    rolling_restarts({
        "librdkafka": COOPERATIVE,
        "java": {**CLASSIC, "partition.assignment.strategy": "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"},
    })


@behaviour(limit=150)
def consumer_protocol():
    rolling_restarts({"librdkafka": CONSUMER, "java": CONSUMER})


@behaviour(limit=150)
def both_protocols_in_one_group():
    rolling_restarts({"java": CONSUMER, "librdkafka": COOPERATIVE})


@behaviour(limit=150)
def classic_group_is_upgraded():
    rolling_restarts({"librdkafka": RANGE, "java": CONSUMER})


@behaviour(limit=150)
def group_with_user_data_stays_classic():
    """Rule 113. From its second generation on, librdkafka's cooperative-sticky has user data in what it assigns."""
    topic, group, observed = fresh_topic(), fresh("group"), Observed()
    members = []
    try:
        for number in range(2):
            members.append(Member("librdkafka", number, topic, group, COOPERATIVE, observed))
            until(members[-1].works, f"{members[-1].who} has partitions", 40)
        refused = Member("java", 2, topic, group, CONSUMER, observed)
        members.append(refused)
        until(lambda: refused.process.poll() is not None, f"{refused.who} is refused", 40)
        check("GroupIdNotFoundException" in refused.last_words(), f"{refused.who} ended with: {refused.last_words()}")
        for member in members[:2]:
            member.ends()
    finally:
        for member in members:
            member.is_killed()


if __name__ == "__main__":
    main()
