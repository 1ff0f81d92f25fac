"""Twenty Java share consumers work through two partitions while they and the brokers are killed.

The group has per-key order, delays, back-off and a dead-letter topic. The consumers log every step, and the checks run on that history.
A client can hand out a record whose lock a broker failure has already ended. Such a delivery is not the broker's fault, so one counts
as later than an event only if it was acquired after it, or if the broker confirmed its acknowledgement.
"""
import itertools
import json
import random
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from clients.share_workers import Delivery, ShareWorkers, Tools
from clients.workers import RECOVERY_SECONDS
from confluent_kafka import KafkaError, Message, Producer
from rig.cluster.fixture import new_cluster
from rig.cluster.support import Context, check
from rig.cluster.workload import SHORT_TIMEOUTS, Clients

TOPIC, DEAD_LETTERS, GROUP = "jobs", "jobs.dead", "workers"
PARTITIONS, PROCESSES, THREADS = 2, 4, 5
KEYS = 300
RECORDS_PER_SECOND = 300
BACKLOG = 1000
WORK_MS = 25
BACKOFF_MS = 200
# Confirmed acknowledgements between two kills.
ROUND = 600
# What the consumers do with a record, and how often.
ACTIONS = {"accept": 91, "retry": 5, "reject": 3, "release": 1}
VICTIMS = ("consumers", "leader", "consumers and leader", "all brokers", "consumers", "any broker", "consumers and leader", "leader")
BROKER_OPTIONS = {
    "share.coordinator.state.topic.num.partitions": "3",
    "group.share.min.heartbeat.interval.ms": "500",
    "group.share.heartbeat.interval.ms": "500",
    "group.share.min.session.timeout.ms": "6000",
    "group.share.session.timeout.ms": "6000",
    "group.share.min.record.lock.duration.ms": "5000",
    "group.share.record.lock.duration.ms": "5000",
}
GROUP_OPTIONS: dict[str, object] = {
    "share.ordering": "key",
    "share.delay.enable": "true",
    "share.retry.backoff.ms": BACKOFF_MS,
    "share.delivery.count.limit": 4,
    "errors.deadletterqueue.topic.name": DEAD_LETTERS,
}


@dataclass
class Job:
    key: str | None
    action: str
    due_ms: int
    value: str
    partition: int = -1
    offset: int = -1
    deliveries: list[Delivery] = field(default_factory=list)
    # The timestamp of its first dead letter.
    dead_at_ms: int | None = None

    def __str__(self) -> str:
        return f"offset {self.offset} of partition {self.partition} (key {self.key}, {self.value!r}, {self.deliveries})"

    def accepts(self) -> list[Delivery]:
        return [delivery for delivery in self.deliveries if delivery.acknowledgement == "ACCEPT"]


class Jobs:
    """Produces at a steady rate until `finish`, but waits for consumers that fall behind."""

    def __init__(self, clients: Clients, workers: ShareWorkers, seed: int) -> None:
        self.clients, self.workers, self.random = clients, workers, random.Random(seed)
        self.stored: dict[tuple[int, int], Job] = {}
        self.finishing, self.finished = threading.Event(), False
        clients.spawn(self.run)

    def run(self) -> None:
        producer = Producer({**self.clients.options, "enable.idempotence": True, "message.timeout.ms": 0})
        number = 0
        while not (self.finishing.wait(1 / RECORDS_PER_SECOND) or self.clients.stopping.is_set()):
            producer.poll(0)
            if number > len(self.workers.deliveries) + BACKLOG:
                continue
            number += 1
            key = f"key{self.random.randrange(KEYS)}" if self.random.random() < 0.9 else None
            (action,) = self.random.choices(list(ACTIONS), list(ACTIONS.values()))
            now, delay = int(time.time() * 1000), self.random.randrange(100, 3000) if self.random.random() < 0.05 else 0
            header = self.random.choice([("milena.deliver.at", str(now + delay)), ("milena.delay.ms", str(delay))])
            job = Job(key, action, now + delay, f"{action} {number}")
            producer.produce(TOPIC, job.value, key, timestamp=now, headers=[header] if delay else [], on_delivery=partial(self.store, job))
        check(producer.flush(RECOVERY_SECONDS) == 0, "the input could not be written")
        self.finished = True

    def store(self, job: Job, error: KafkaError | None, message: Message) -> None:
        check(error is None, f"cannot produce: {error}")
        job.partition, job.offset = message.partition(), message.offset()
        self.stored[job.partition, job.offset] = job

    def finish(self) -> None:
        self.finishing.set()
        self.clients.wait_for(lambda: "the producer to finish", lambda: self.finished, RECOVERY_SECONDS)


def share_group_under_kills(context: Context) -> None:
    cluster = new_cluster(context)
    cluster.options = BROKER_OPTIONS | cluster.options
    cluster.create_voters()
    cluster.format_and_start()
    clients, tools = context.enter_context(Clients(cluster, SHORT_TIMEOUTS)), Tools(context.program.binary, cluster.bootstrap)
    clients.create_topic(TOPIC, PARTITIONS, 3)
    clients.create_topic(DEAD_LETTERS, PARTITIONS, 3, {"errors.deadletterqueue.group.enable": "true"})
    tools.configure(GROUP, GROUP_OPTIONS)
    workers = context.enter_context(ShareWorkers(context.directory, cluster.bootstrap, GROUP, TOPIC))
    for _ in range(PROCESSES):
        workers.add(THREADS, WORK_MS)
    jobs = Jobs(clients, workers, context.arguments.seed)

    def wait_for(what: str, condition: Callable[[], bool]) -> None:
        clients.wait_for(lambda: f"{what}, after {workers.confirmed} acknowledgements", condition, RECOVERY_SECONDS)

    def wait_for_progress() -> None:
        target = workers.refresh() + ROUND
        wait_for("progress", lambda: workers.refresh() >= target)
        wait_for("every consumer to receive a record", lambda: workers.refresh() > 0 and workers.working() == PROCESSES * THREADS)
        # The group may have caught up meanwhile.
        target = workers.refresh() + ROUND // 4
        wait_for("progress", lambda: workers.refresh() >= target)

    for victims in VICTIMS:
        wait_for_progress()
        nodes = {
            "leader": [cluster.leader(TOPIC, context.random.randrange(PARTITIONS))],
            "any broker": [context.random.choice(list(cluster.nodes.values()))],
            "all brokers": list(cluster.nodes.values()),
        }.get(victims.removeprefix("consumers and "), [])
        processes = [*nodes, *([context.random.choice(workers.processes)] if "consumers" in victims else [])]
        cluster.note(f"killing {victims}: nodes {[node.id for node in nodes]}")
        print(f"  killing {victims} after {workers.refresh()} acknowledgements")
        for process in processes:
            process.kill()
        time.sleep(context.random.uniform(0, 4) if nodes else 0)
        for process in processes:
            process.start()
        cluster.wait_until_healthy()
    wait_for_progress()
    jobs.finish()
    ends = Counter(partition for partition, _ in jobs.stored)

    def is_drained() -> bool:
        workers.refresh()
        time.sleep(0.5)
        return {row["partition"]: (row["start_offset"], row["lag"]) for row in tools.describe(GROUP)["offsets"]} == {
            partition: (end, 0) for partition, end in ends.items()
        }

    wait_for(f"the start offsets to reach {dict(ends)}", is_drained)
    workers.refresh()
    verify(jobs.stored, workers, tools)


def verify(jobs: dict[tuple[int, int], Job], workers: ShareWorkers, tools: Tools) -> None:
    deliveries = sorted(workers.deliveries.values(), key=lambda delivery: delivery.at)
    for delivery in deliveries:
        jobs[delivery.partition, delivery.offset].deliveries.append(delivery)
    letters = [json.loads(line) for line in tools.run(f"dead-letters --group {GROUP} --list --output json").splitlines()]
    for letter in letters:
        job = jobs[letter["cause"]["partition"], letter["cause"]["offset"]]
        check((letter["key"], letter["value"]) == (job.key, job.value), f"the dead letter {letter} is no copy of {job}")
        job.dead_at_ms = job.dead_at_ms or letter["timestamp"]
    by_key = defaultdict(list)
    for _, job in sorted(jobs.items()):
        check_outcome(job)
        check_times(job)
        by_key[job.key].append(job)
    del by_key[None]
    for earlier, later in itertools.chain.from_iterable(map(itertools.pairwise, by_key.values())):
        check_order(earlier, later)
    unconfirmed = sum(delivery.confirmed_at is None for delivery in deliveries)
    check(unconfirmed > 0, "no kill interrupted a delivery, so recovery was not tested")
    consumers, dead = len({delivery.consumer for delivery in deliveries}), sum(job.dead_at_ms is not None for job in jobs.values())
    check(consumers >= PROCESSES * THREADS, f"only {consumers} consumers received records")
    print(f"  verified {len(jobs)} records: {len(deliveries)} deliveries to {consumers} consumers, {unconfirmed} of them interrupted")
    print(f"  {dead} records were dead-lettered, {len(letters) - dead} of them again")


def is_after(delivery: Delivery, moment: int) -> bool:
    return delivery.acquired_after > moment or (delivery.at > moment and delivery.confirmed_at is not None)


def check_outcome(job: Job) -> None:
    """An accept that was sent but not confirmed may have been stored, unless the record was delivered again."""
    accepts = [it for it in job.accepts() if not any(is_after(other, it.acknowledged_at) for other in job.deliveries)]
    check(accepts or job.dead_at_ms, f"neither accepted nor dead-lettered: {job}")
    finals = [it for it in job.deliveries if it.confirmed_at and it.acknowledgement != "RELEASE"]
    check(len(finals) <= 1, f"finished twice: {job}")
    for final in finals:
        check(not any(is_after(it, final.confirmed_at) for it in job.deliveries), f"delivered after its confirmed end: {job}")
        check((final.acknowledgement == "REJECT") == (job.dead_at_ms is not None), f"the dead-letter topic disagrees with {job}")


def check_times(job: Job) -> None:
    check(all(delivery.wall_ms >= job.due_ms for delivery in job.deliveries), f"delivered before {job.due_ms}: {job}")
    for released in (it for it in job.deliveries if it.confirmed_at and it.acknowledgement == "RELEASE"):
        # The broker counts in whole milliseconds.
        due = released.acknowledged_at + (BACKOFF_MS * 2 ** (released.count - 1) - 1) * 1_000_000
        check(all(it.at >= due for it in job.deliveries if it.count > released.count), f"delivered during its back-off: {job}")


def check_order(earlier: Job, later: Job) -> None:
    for first in later.deliveries[:1]:
        is_accepted = any(accept.acknowledged_at < first.at for accept in earlier.accepts())
        is_dead = earlier.dead_at_ms is not None and earlier.dead_at_ms <= first.wall_ms
        check(is_accepted or is_dead, f"{later} was delivered before the end of {earlier}")
        check(not any(is_after(it, first.at) for it in earlier.deliveries), f"{earlier} was delivered after {later}")


SCENARIOS: dict[str, Callable[[Context], None]] = {"share_group_under_kills": share_group_under_kills}
