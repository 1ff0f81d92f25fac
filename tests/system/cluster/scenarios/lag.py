"""The lag that the metrics and the tool report is what a consumer then reads, or is marked as unknown."""
import json
import subprocess
import time
from collections import Counter
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from rig.cluster import wire
from rig.cluster.bucket import TIER_OPTIONS
from rig.cluster.fixture import new_cluster
from rig.cluster.nodes import Cluster
from rig.cluster.prometheus import expose_metrics, scrape
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import Clients
from scenarios import tiering

# Each burst of records is this much newer than the previous one, so an age identifies its burst.
STEP_SECONDS = 600
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}
# The topic `moving` has one replica, so it is offline during some outages.
TOPICS = {"plain": {}, "compacted": COMPACTED, "tiered": tiering.TIERED, "moving": {"min.insync.replicas": "1"}}
GROUPS = ["a", "b", "c"]
# It has a member that reads every topic, and never commits.
UNCOMMITTED = "uncommitted"
# No group commits in its partition 1, whose records are older than all others.
WIDE = "plain"
WIDE_RECORDS = 3


def tool(cluster: Cluster, line: str) -> str:
    bootstrap = ",".join(node.endpoint for node in cluster.running())
    command = [str(cluster.program.binary), *line.split(), "--bootstrap-server", bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)
    check(done.returncode == 0, f"{line}: {done.stdout}{done.stderr}")
    return done.stdout


def commit(cluster: Cluster, group: str, topic: str, offset: int) -> None:
    wait_for(f"a commit of {group}", lambda: any(wire.commit(node.address, group, topic, offset) for node in cluster.running()))


class Model:
    def __init__(self, context: Context) -> None:
        self.random, self.cluster = context.random, new_cluster(context)
        self.cluster.options |= TIER_OPTIONS | {"rsm.config.storage.root": str(context.directory), "rsm.config.key.prefix": "store/"}
        self.cluster.options |= {"log.cleaner.backoff.ms": "500", "log.retention.ms": "-1"}
        self.cluster.create_voters()
        expose_metrics(self.cluster)
        self.cluster.format_and_start()
        self.clients = context.enter_context(Clients(self.cluster, {}))
        for name, options in TOPICS.items():
            topic = NewTopic(name, 2 if name == WIDE else 1, 1 if name == "moving" else 3, config=options)
            self.clients.admin.create_topics([topic])[name].result()
        wait_for("the offsets topic", lambda: wire.coordinator(self.cluster.nodes[1].address, "a"))
        self.producer = Producer(self.clients.options | {"transactional.id": "model", "linger.ms": 50})
        self.producer.init_transactions(TIMEOUT_SECONDS)
        self.consumers = {level: self.consumer(context, level) for level in ("read_committed", "read_uncommitted")}
        self.timestamp = int(time.time()) - 2000 * STEP_SECONDS
        self.committed: dict[tuple[str, str], int] = {}
        self.outcomes = Counter[str]()
        self.oldest = self.timestamp
        self.producer.begin_transaction()
        for _ in range(WIDE_RECORDS):
            self.producer.produce(WIDE, b"unread", partition=1, timestamp=self.oldest * 1000)
        self.producer.commit_transaction(TIMEOUT_SECONDS)
        options = {"group.id": UNCOMMITTED, "enable.auto.commit": False, "max.poll.interval.ms": 3_600_000}
        self.member = Consumer(self.clients.options | options)
        context.callback(self.member.close)
        self.member.subscribe(list(TOPICS))
        wait_for("an assignment", lambda: self.member.poll(0.1) or self.member.assignment())

    def consumer(self, context: Context, level: str) -> Consumer:
        options = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        consumer = Consumer(self.clients.options | options | {"isolation.level": level, "auto.offset.reset": "earliest"})
        context.callback(consumer.close)
        return consumer

    def begin(self) -> None:
        self.timestamp += STEP_SECONDS
        self.producer.begin_transaction()
        for topic in TOPICS:
            for _ in range(self.random.randint(1, 6)):
                key = str(self.random.randrange(8))
                self.producer.produce(topic, self.random.randbytes(700), key, partition=0, timestamp=self.timestamp * 1000)
        check(self.producer.flush(TIMEOUT_SECONDS) == 0, "the records were not acknowledged")

    def end(self) -> None:
        self.random.choice([self.producer.commit_transaction, self.producer.abort_transaction])(TIMEOUT_SECONDS)

    def ends(self, topic: str, level: str = "read_uncommitted") -> tuple[int, int]:
        def attempt() -> tuple[int, int] | None:
            try:
                start, end = self.consumers[level].get_watermark_offsets(TopicPartition(topic, 0), 5)
            except KafkaException:
                # The client does not retry with new metadata.
                self.consumers[level].list_topics(topic, TIMEOUT_SECONDS)
                return None
            return start, end

        return wait_for(f"the offsets of {topic}", attempt)

    def move_groups(self) -> None:
        for topic in TOPICS:
            end = self.ends(topic, "read_committed")[1]
            for group in GROUPS:
                if (group, topic) not in self.committed or self.random.random() < 0.6:
                    self.committed[group, topic] = self.random.choice([self.random.randint(0, end), max(0, end - self.random.randrange(8))])
                    commit(self.cluster, group, topic, self.committed[group, topic])

    def read(self, topic: str, offset: int, level: str) -> list[tuple[int, float]]:
        consumer, records = self.consumers[level], []
        consumer.assign([TopicPartition(topic, 0, offset)])
        while not (message := wait_for("a record", lambda: [it] if (it := consumer.poll(1)) is not None else None)[0]).error():
            records.append((message.offset(), message.timestamp()[1] / 1000))
        check(message.error().code() == KafkaError._PARTITION_EOF, str(message.error()))
        consumer.unassign()
        return records

    def waiting(self, topic: str) -> list[tuple[int, float]]:
        """The offset and time of each committed record, and of those of the open transaction."""
        start, stable = self.ends(topic, "read_committed")
        return self.read(topic, start, "read_committed") + self.read(topic, stable, "read_uncommitted")

    def differences(self, offline: set[str]) -> list[str]:
        metrics = {series: value for node in self.cluster.running() for series, value in scrape(node).items()}
        self.member.poll(0)
        group = self.random.choice([*GROUPS, UNCOMMITTED])
        described = json.loads(tool(self.cluster, f"consumer-groups --describe --group {group} --lag-seconds --output json"))
        of_tool = {(group, row["topic"]): row["lag_seconds"] for row in described[0]["topics"]}
        logs, problems = {topic: (self.waiting(topic), self.ends(topic)) for topic in TOPICS.keys() - offline}, []
        for (group, topic), offset in (self.committed | {(UNCOMMITTED, topic): -1 for topic in TOPICS}).items():
            labels = f'{{group="{group}",topic="{topic}"}}'
            names = ("lag_records", "lag_seconds", "lag_unknown_partitions", "missed_records")
            records, seconds, unknown, missed = (metrics.get(f"milena_group_{name}{labels}") for name in names)
            case = f"{group} at {offset} of {topic} has {records} records, {seconds} s, {unknown} unknown, {of_tool.get((group, topic))} s"
            if topic in offline or unknown:
                self.outcomes["offline" if topic in offline else "unknown"] += 1
                is_lower_bound = topic == WIDE and topic not in offline
                has_figure = (seconds is not None and not is_lower_bound) or (topic in offline and records is not None)
                problems += [case] * (has_figure or not unknown)
                continue
            waiting, (start, end) = [at for position, at in logs[topic][0] if position >= offset], logs[topic][1]
            age = time.time() - waiting[0] if waiting else 0
            expected = end - max(offset, start) if waiting else 0
            if topic == WIDE:
                # The offsets of partition 1 include the marker of its transaction.
                age, expected = time.time() - self.oldest, expected + WIDE_RECORDS + 1
            # For members without a commit, the metric counts from the first scrape of their present coordinator.
            ages = [0, *(time.time() - at for at in waiting)] if group == UNCOMMITTED else [age]
            has_wrong_age = seconds is None or all(abs(seconds - it) > STEP_SECONDS / 2 for it in ages)
            has_wrong_age |= (printed := of_tool.get((group, topic))) is not None and abs(printed - age) > STEP_SECONDS / 2
            if has_wrong_age or records != expected or (missed or 0) != (max(start - offset, 0) if offset >= 0 else 0):
                truth = f"a consumer reads {len(waiting)} records of {start}..{end}, the first {age:.0f} s old"
                problems.append(f"{case}, {missed} missed; {truth}")
            self.outcomes.update(["missed"] * bool(missed) + ["without a commit"] * (offset < 0))
            self.outcomes["behind" if waiting else "behind only markers" if offset < end else "at the end"] += 1
        return problems

    def compare(self, offline: set[str]) -> None:
        # Compaction, a marker or a coordinator's move can come between the scrape and the read.
        for _ in range(4):
            outcomes = self.outcomes.copy()
            if not (problems := self.differences(offline)):
                return
            self.outcomes = outcomes + Counter(["repeated comparisons"])
            time.sleep(1)
        check(not problems, "\n".join(problems))

    def outage(self) -> None:
        leader = self.cluster.leader("moving", 0)
        node = self.random.choice([leader, self.random.choice(self.cluster.others(leader))])
        node.stop()
        self.compare({"moving"} if node is leader else set())
        node.start()
        self.cluster.wait_until_healthy()

    def move(self) -> None:
        """The comparison runs while the new replica is far behind."""
        plan, target = self.cluster.directory / "plan.json", self.random.choice(self.cluster.others(self.cluster.leader("moving", 0)))
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "moving", "partition": 0, "replicas": [target.id]}]}))
        tool(self.cluster, f"reassign --execute --reassignment-json-file {plan} --throttle 1")
        self.compare(set())
        tool(self.cluster, f"reassign --execute --additional --reassignment-json-file {plan} --throttle 100000000")
        wait_for("the move", lambda: self.cluster.metadata().partitions["moving", 0].replicas == (target.id,))

    def delete_records(self) -> None:
        before = TopicPartition("plain", 0, self.random.randint(*self.ends("plain")))
        # The client would use the leader that it cached during an outage, which may be none.
        self.clients.admin.list_topics(before.topic, timeout=TIMEOUT_SECONDS)
        self.clients.admin.delete_records([before])[before].result()
        self.compare(set())


def lag_model(context: Context) -> None:
    model = Model(context)
    for number in range(context.arguments.rounds):
        for _ in range(2):
            model.begin()
            model.end()
        model.move_groups()
        model.compare(set())
        model.begin()
        model.compare(set())
        model.end()
        [model.outage, model.move, model.delete_records][number % 3]()
    print(f"  {dict(model.outcomes)}")
    local_start = int(tool(model.cluster, "offsets --topic tiered --time earliest-local").rsplit(":", 1)[1])
    check(local_start > 0, "no segment has left the disk")
    check(any(scrape(node)["milena_cleaner_read_bytes_total"] for node in model.cluster.running()), "nothing was compacted")
    check(model.outcomes["without a commit"], "no group without a commit was compared")
    check(model.outcomes["behind only markers"] and model.outcomes["unknown"] < model.outcomes["behind"] / 10, "the run has proven little")


def lag_without_commits(context: Context) -> None:
    """In a partition without a commit, only the records that arrive after the group has joined have an age."""
    cluster = new_cluster(context)
    cluster.options |= {"offsets.topic.replication.factor": "1", "min.insync.replicas": "1"}
    cluster.create_voters(1)
    expose_metrics(cluster)
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, {}))
    clients.admin.create_topics([NewTopic("t", 2, 1)])["t"].result()
    producer = Producer(clients.options)

    def produce(hours_ago: int) -> None:
        producer.produce("t", b"value", partition=1, timestamp=int(time.time() - hours_ago * 3600) * 1000)
        check(producer.flush(TIMEOUT_SECONDS) == 0, "the record was not acknowledged")

    def expect(hours: int) -> None:
        series = 'milena_group_lag_seconds{group="g",topic="t"}'
        wait_for(f"a lag of {hours} h", lambda: scrape(cluster.nodes[1]).get(series, -1) // 3600 == hours)

    def join() -> Consumer:
        member = Consumer(clients.options | {"group.id": "g", "enable.auto.commit": False})
        context.callback(member.close)
        member.subscribe(["t"])
        wait_for("an assignment", lambda: member.poll(0.1) or member.assignment())
        return member

    produce(hours_ago=48)
    wait_for("the offsets topic", lambda: wire.coordinator(cluster.nodes[1].address, "g"))
    commit(cluster, "g", "t", 0)
    expect(hours=48)
    member = join()
    expect(hours=0)
    produce(hours_ago=1)
    expect(hours=1)
    member.close()
    expect(hours=1)
    member = join()
    expect(hours=1)
    member.commit(offsets=[TopicPartition("t", 1, 0)], asynchronous=False)
    expect(hours=48)


def scrape_speed(context: Context) -> None:
    """One broker has 10,000 partitions, and 1,000 groups that are behind in 10 each. Use a release build."""
    cluster = new_cluster(context)
    cluster.options |= {"offsets.topic.replication.factor": "1", "min.insync.replicas": "1"}
    cluster.create_voters(1)
    expose_metrics(cluster)
    cluster.format_and_start()
    clients, node = context.enter_context(Clients(cluster, {})), cluster.nodes[1]
    producer = Producer(clients.options)
    for topic in range(10):
        clients.admin.create_topics([NewTopic(f"t{topic}", 1000, 1)], request_timeout=600, operation_timeout=600)[f"t{topic}"].result()
        for index in range(1000):
            producer.produce(f"t{topic}", b"value", partition=index)
    check(producer.flush(600) == 0, "the records were not acknowledged")
    for group in range(1000):
        consumer = Consumer(clients.options | {"group.id": f"g{group}"})
        consumer.commit(offsets=[TopicPartition(f"t{topic}", group, 0) for topic in range(10)], asynchronous=False)
        consumer.close()
    for number in range(3):
        began, metrics = time.monotonic(), scrape(node)
        seconds, unknown = time.monotonic() - began, metrics["milena_group_lag_left_out_partitions"]
        print(f"  scrape {number}: {seconds:.2f} s, {len(metrics)} series, the lag of {unknown:.0f} partitions unknown")
    check(seconds < 1 and unknown == 0, "the last scrape was slow or incomplete")


SCENARIOS: dict[str, Callable[[Context], None]] = {it.__name__: it for it in (lag_model, lag_without_commits, scrape_speed)}
