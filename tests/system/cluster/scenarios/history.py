"""Seeded faults and administration at the same time, under every kind of client, with a history that is checked at the end.

Unlike the fault rounds, faults overlap, links have delay and loss, and the cluster gets no time to recover in between.
"""

import contextlib
import itertools
import json
import random
import re
import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from clients import history_checks
from clients.history_clients import GROUPS, PARTITIONS, RACKS, READERS, UNGROUPED, WRITERS, HistoryClients
from confluent_kafka import Consumer, TopicPartition
from rig.cluster.fixture import new_cluster
from rig.cluster.nodes import Cluster, Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, Skipped, TimedOut, check, wait_for
from rig.cluster.switch import Switched

RETENTION_MS = 20_000
SETTLE_SECONDS = 3 * TIMEOUT_SECONDS
TOPICS = {
    "plain": {},
    "txn": {},
    "copy": {},
    "short": {"retention.ms": str(RETENTION_MS), "segment.ms": "5000"},
    "table": {"cleanup.policy": "compact", "segment.ms": "5000", "delete.retention.ms": "4000", "min.cleanable.dirty.ratio": "0.05"},
}
OPTIONS = {
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "share.coordinator.state.topic.num.partitions": "3",
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "log.roll.ms": "40000",
    "log.retention.check.interval.ms": "3000",
    "log.initial.task.delay.ms": "1000",
    "log.cleaner.backoff.ms": "2000",
    "log.segment.delete.delay.ms": "1000",
    "milena.scrub.interval.ms": "20000",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "2000",
}
# No fault of this scenario damages a file or loses a majority's data, so each of these events is a false alarm or a loss.
ALARMS = re.compile(
    "segment_damaged|segment_files_inconsistent|replicas_differ|replica_lost_records|outdated_replica_elected|truncation_refused|records_set_aside"
    "|committed_records_truncated|leader_elected_outside_isr|retention_contradicted|log_start_ignored|metadata_log_damaged"
    "|partition_not_compactable|log_directory_offline|housekeeping_round_lost|move_lost"
)


def directories(node: Node) -> list[Path]:
    return [node.data, node.directory / "second"]


def tool(cluster: Cluster, *arguments: str, seconds: float = TIMEOUT_SECONDS) -> str | None:
    """Returns what it printed if it failed."""
    command = [cluster.program.binary, *arguments, "--bootstrap-server", cluster.bootstrap]
    try:
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds)
    except subprocess.TimeoutExpired:
        return "timed out"
    return result.stdout + result.stderr if result.returncode else None


class Operator:
    """Moves replicas and leaders, and scrubs. Any of that may fail during a fault."""

    def __init__(self, clients: HistoryClients, dice: random.Random) -> None:
        self.clients, self.cluster, self.dice = clients, clients.cluster, dice
        self.is_stopping, self.has_stopped = threading.Event(), threading.Event()
        clients.spawn(self.run)

    def reassign(self, topic: str, index: int, replicas: list[int], places: list[str] | None = None) -> str | None:
        plan = self.cluster.directory / "plan.json"
        partition = {"topic": topic, "partition": index, "replicas": replicas} | ({"log_dirs": places} if places else {})
        plan.write_text(json.dumps({"version": 1, "partitions": [partition]}))
        return tool(self.cluster, "reassign", "--execute", "--additional", "--reassignment-json-file", str(plan), seconds=15)

    def run(self) -> None:
        dice, nodes = self.dice, self.cluster.nodes
        while not self.is_stopping.wait(dice.uniform(1, 4)):
            topic, index = dice.choice([*TOPICS, "table", "txn", "__consumer_offsets", "__transaction_state"]), dice.choice(PARTITIONS)
            order, (kind,) = dice.sample(list(nodes), len(nodes)), dice.choices(["copy", "move", "elect", "scrub"], [4, 4, 1, 1])
            if kind == "copy":
                failure = self.reassign(topic, index, order[:2])
                time.sleep(dice.uniform(0.5, 2))
                while self.reassign(topic, index, order) and not self.is_stopping.wait(1):
                    pass
            elif kind == "move":
                failure = self.reassign(topic, index, order, [str(dice.choice(directories(nodes[node]))) for node in order])
            elif kind == "elect":
                failure = tool(self.cluster, "elect", "--election-type", "preferred", "--all-topic-partitions", seconds=10)
            else:
                failure = tool(self.cluster, "cluster", "scrub", seconds=10)
            self.clients.history.add("counted", f"operations: {kind}{' (failed)' if failure else ''}")
        self.has_stopped.set()

    def restore_replicas(self) -> None:
        for (topic, index), partition in self.cluster.metadata().partitions.items():
            if len(partition.replicas) < len(self.cluster.nodes):
                wait_for(
                    f"all replicas of {topic}-{index}", lambda place=(topic, index): not self.reassign(*place, list(self.cluster.nodes))
                )


@contextlib.contextmanager
def stopped(nodes: list[Node], stop: Callable[[Node], None]) -> Iterator[None]:
    nodes = [node for node in nodes if node.process]
    for node in nodes:
        node.check_running()
        stop(node)
    yield
    for node in nodes:
        node.start()


@contextlib.contextmanager
def frozen(node: Node) -> Iterator[None]:
    process = node.process
    if process:
        process.send_signal(signal.SIGSTOP)
    yield
    if process:
        process.send_signal(signal.SIGCONT)


def inject(kind: str, nodes: list[Node], network: Switched, dice: random.Random) -> contextlib.AbstractContextManager[None]:
    """The first of `nodes` is the victim. The caller heals the network."""
    victim, first, second = (node.host for node in nodes)
    around = [(victim, first), (victim, second), (first, victim), (second, victim)]
    match kind:
        case "kill":
            return stopped(nodes[: dice.choice([1, 1, 2, 3])], Node.kill)
        case "stop":
            return stopped(nodes[:1], Node.stop)
        case "freeze":
            return frozen(nodes[0])
        case "cut":
            ring, cut = [(victim, first), (first, second), (second, victim)], dice.choice([network.drop, network.drop, network.refuse])
            for link in dice.choice([around[:1], around[::2], around[:2], around[2:], around, ring]):
                cut(*link)
        case "slow":
            delay = dice.choice([0.06, 0.2, 0.6])
            for link in around:
                network.shape(*link, delay=delay)
        case "lossy":
            for link in itertools.permutations((victim, first, second), 2):
                network.shape(*link, loss=0.08)
    return contextlib.nullcontext()


def disturb(context: Context, clients: HistoryClients, network: Switched) -> None:
    cluster, dice, history = clients.cluster, context.random, clients.history
    for _ in range(context.arguments.rounds):
        delay, nodes = dice.choice([0, 0.003, 0.005, 0.01, 0.025]), dice.sample(list(cluster.nodes.values()), 3)
        network.heal(delay)
        with contextlib.ExitStack() as faults:
            for kind in dice.sample(["kill", "kill", "stop", "freeze", "cut", "cut", "slow", "lossy"], dice.choice([1, 1, 2])):
                cluster.note(f"{kind} at {nodes[0]}")
                history.add("counted", f"faults: {kind}")
                faults.enter_context(inject(kind, nodes, network, dice))
                nodes = nodes[1:] + nodes[:1]
                time.sleep(dice.uniform(0, 3))
            time.sleep(dice.uniform(1, 9))
            cluster.note("repairing")
        network.heal(delay)
        begun = len(history.transactions)
        time.sleep(dice.uniform(2, 8))
        # On a slow machine too, the next fault should meet transactions in flight.
        with contextlib.suppress(TimedOut):
            wait_for("transactions", lambda begun=begun: len(history.transactions) > begun + 25, 15)


def watch_retention(clients: HistoryClients) -> None:
    consumer = Consumer(clients.options | UNGROUPED)
    while not clients.stopping.wait(0.5):
        for index in PARTITIONS:
            start, _ = ends_of(consumer, "short", index) or (0, 0)
            young = time.time() * 1000 - RETENTION_MS
            for place, offset, value, time_ms in clients.history.acknowledged[-4000:]:
                is_gone = place == ("short", index) and offset is not None and offset < start
                check(not is_gone or time_ms <= young, f"retention has removed {value[:30]} from {place} too early")
    consumer.close()


def ends_of(consumer: Consumer, topic: str, index: int) -> tuple[int, int] | None:
    with contextlib.suppress(Exception):
        return consumer.get_watermark_offsets(TopicPartition(topic, index), 2)
    return None


def wait_until_settled(clients: HistoryClients) -> None:
    """No transaction stays open, and retention empties its topic."""
    committed, everything = (
        Consumer(clients.options | UNGROUPED | {"isolation.level": it}) for it in ("read_committed", "read_uncommitted")
    )

    def unsettled() -> list[tuple[str, int]]:
        def is_settled(topic: str, index: int) -> bool:
            ends = ends_of(everything, topic, index)
            return ends is not None and (ends[0] == ends[1] if topic == "short" else ends == ends_of(committed, topic, index))

        return [(topic, index) for topic in TOPICS for index in PARTITIONS if not is_settled(topic, index)]

    clients.wait_for(lambda: f"{unsettled()} to settle", lambda: not unsettled(), SETTLE_SECONDS)
    committed.close()
    everything.close()


def anomalies(clients: HistoryClients) -> Iterator[str]:
    cluster, history = clients.cluster, clients.history
    yield from history.failures
    deadline = time.monotonic() + SETTLE_SECONDS
    while True:
        logs = clients.read_logs()
        behind = [*history_checks.wrong_copies(logs), *history_checks.wrong_reads(history, logs, READERS, GROUPS)]
        if not behind or time.monotonic() > deadline:
            break
        time.sleep(2)
    yield from behind
    yield from history_checks.lost_writes(history, logs)
    yield from history_checks.torn_transactions(history, logs)
    for rack in RACKS:
        of_rack = clients.read_logs(rack)
        yield from (f"{place} differs in {rack}" for place in logs if place[0] != "table" and of_rack[place] != logs[place])
        yield from (f"in {rack}, {anomaly}" for anomaly in history_checks.wrong_keys(history, of_rack))
    for command in ("scrub", "status"):
        wait_for(lambda it=command: f"cluster {it}: {tool(cluster, 'cluster', it)}", lambda it=command: not tool(cluster, "cluster", it))
    folders = {index: next(it for path in directories(cluster.nodes[1]) for it in path.glob(f"plain-{index}")) for index in PARTITIONS}
    yield from history_checks.order_violations(history_checks.without_resends(history, logs, folders))
    for node in cluster.nodes.values():
        yield from (f"{node} logged {line}" for line in node.log.read_text(errors="replace").splitlines() if ALARMS.search(line))


def epoch_bumps(cluster: Cluster) -> Counter[str]:
    """Why librdkafka's idempotent producer took a new epoch, from its log."""
    reasons = re.findall(
        r"Beginning partition drain for PID\S+ epoch bump for \d+ partition\(s\)[^:]*: (.*)",
        (cluster.directory / "clients.log").read_text(),
    )
    return Counter(f"librdkafka took a new epoch: {re.sub(r'[0-9]+', 'N', reason)}" for reason in reasons)


def random_history(context: Context) -> None:
    if not Switched.is_available():
        raise Skipped("this process may not create network namespaces or open /dev/net/tun")
    network = context.enter_context(Switched())
    cluster = new_cluster(context, network)
    cluster.options |= OPTIONS
    cluster.create_voters()
    network.connect()
    for node, rack in zip(cluster.nodes.values(), RACKS, strict=True):
        node.options |= {"broker.rack": rack, "log.dirs": ",".join(map(str, directories(node)))}
    cluster.format_and_start()
    clients = context.enter_context(HistoryClients(context, cluster))
    for topic, options in TOPICS.items():
        clients.create_topic(topic, len(PARTITIONS), 3, options)
    queue = "share.auto.offset.reset=earliest,share.isolation.level=read_committed,share.record.lock.duration.ms=15000"
    failure = tool(cluster, "configs", "--alter", "--group", "queue", "--add-config", f"{queue},share.delivery.count.limit=10")
    check(not failure, f"the share group could not be configured: {failure}")
    clients.start()
    history = clients.history
    clients.spawn(lambda: watch_retention(clients))
    clients.wait_for(
        lambda: "every reader to start", lambda: len(history.read) + len(history.delivered) == len(READERS + GROUPS), SETTLE_SECONDS
    )

    operator = Operator(clients, random.Random(context.arguments.seed))
    disturb(context, clients, network)
    network.heal()
    operator.is_stopping.set()
    clients.wait_for(lambda: "the operator", operator.has_stopped.is_set, SETTLE_SECONDS)
    operator.restore_replicas()
    cluster.wait_until_healthy(SETTLE_SECONDS)
    clients.stop_writing()
    clients.wait_for(lambda: f"{WRITERS - history.finished} to finish", lambda: history.finished == WRITERS, SETTLE_SECONDS)
    wait_until_settled(clients)

    found = list(anomalies(clients))
    counts = history.counts + epoch_bumps(cluster) + Counter(f"transactions: {it.outcome}" for it in history.transactions.values())
    print(f"  {len(history.acknowledged)} idempotent records", *(f"{count} {what}" for what, count in sorted(counts.items())), sep="\n  ")
    check(not found and not clients.failures, f"{len(found)} anomalies:\n    " + "\n    ".join([*clients.failures, *found][:12]))


SCENARIOS: dict[str, Callable[[Context], None]] = {"random_history": random_history}
