"""Consumers with default options beside a producer, through the events that every cluster meets.

After each event, every consumer must read again, and must have received every record. `live_seeks.py` describes the consumer programs.
The consumers reach the brokers by name, through a listener whose addresses can change.
"""
import signal
import subprocess
import threading
import time
from collections.abc import Callable

from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import NewPartitions
from rig.cluster import launch
from rig.cluster.nodes import Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, Skipped, check, wait_for
from scenarios.live_seeks import Command, Site, all_consumers, python_consumers

PARTITIONS = 3
RECOVERY_SECONDS = 150
# A classic group notices added partitions at its leader's next metadata request, which is due every five minutes.
METADATA_SECONDS = 420
# The clients that do not come back from an event on Kafka 4.3.1 either. "Restarts and added partitions" in the manual lists them.
CLIENT_FAULTS: dict[str, set[str]] = {}


class NamedSite(Site):
    def __init__(self, context: Context, size: int) -> None:
        if not (launch.is_isolated() and launch.succeeds("unshare", "--mount", "true")):
            raise Skipped("this process may not create network and mount namespaces")
        self.size, self.subnet, self.hosts = size, 0, context.directory / "hosts"
        self.ports: dict[int, int] = {}
        single = {"min.insync.replicas": "1", "offsets.topic.replication.factor": "1"}
        super().__init__(context, options=single if size == 1 else {})

    def create_nodes(self) -> None:
        self.cluster.create_voters(self.size)
        self.ports = {node_id: self.cluster.network.port() for node_id in self.cluster.nodes}
        self.renumber()

    def renumber(self) -> None:
        """Gives every node's listener for consumers a new address, from its next start on."""
        self.subnet += 1
        lines = ["127.0.0.1 localhost"]
        for node in self.cluster.nodes.values():
            address = f"127.0.{self.subnet}.{node.id}"
            lines.append(f"{address} node{node.id}.example.test")
            own = f"PLAINTEXT://{node.endpoint},CONTROLLER://{node.controller_endpoint}"
            node.options["listeners"] = f"{own},NAMED://{address}:{self.ports[node.id]}"
            node.options["advertised.listeners"] = f"{own},NAMED://{self.name_of(node)}"
            node.options["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NAMED:PLAINTEXT"
        self.hosts.write_text("\n".join(lines) + "\n")

    def name_of(self, node: Node) -> str:
        return f"node{node.id}.example.test:{self.ports[node.id]}"

    def connected(self, command: Command) -> Command:
        prefix: Command = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"', self.hosts]
        return [*prefix, *command, ",".join(map(self.name_of, self.cluster.nodes.values()))]

    def restart_all(self, how: signal.Signals, meanwhile: Callable[[], None] = lambda: None) -> None:
        nodes = list(self.cluster.nodes.values())
        for node in nodes:
            node.signal(how)
        for node in nodes:
            node.wait_for_exit()
        meanwhile()
        for node in nodes:
            node.start()
        self.cluster.wait_until_healthy()


class Readers:
    """One group for each client, with one member and a topic of its own."""

    def __init__(self, site: NamedSite, programs: dict[str, subprocess.Popen[str]]) -> None:
        self.site, self.lock, self.failures = site, threading.Lock(), list[str]()
        self.sent = {f"{client}.auto": [0] * PARTITIONS for client in programs}
        self.is_over = threading.Event()
        for client, program in programs.items():
            group = f"{client}.auto"
            site.clients.create_topic(group, PARTITIONS, site.size)
            wait_for(f"the first commit of {group}", lambda group=group: self.commit_start(group))
            print(client, "auto", "member", file=program.stdin, flush=True)
        site.context.callback(self.is_over.set)
        threading.Thread(target=self.produce, daemon=True).start()
        self.expect("the start")

    def commit_start(self, group: str) -> bool:
        """With a first commit, the consumers need no auto.offset.reset. The coordinator may not know the topic yet."""
        start = ConsumerGroupTopicPartitions(group, [TopicPartition(group, index, 0) for index in range(PARTITIONS)])
        result = self.site.clients.admin.alter_consumer_group_offsets([start])[group].result(TIMEOUT_SECONDS)
        return all(partition.error is None for partition in result.topic_partitions)

    def produce(self) -> None:
        while not self.is_over.wait(1):
            self.send(self.site.producer)

    def send(self, producer: Producer) -> None:
        with self.lock:
            for topic, counts in self.sent.items():
                for partition in range(len(counts)):
                    producer.produce(topic, "0", partition=partition)
                    counts[partition] += 1
            producer.poll(0)

    def missing(self, group: str, counts: list[int]) -> set[tuple[int, int]]:
        done = {(int(event[1]), int(event[2])) for event in list(self.site.events[group]) if event[0] == "done"}
        return {(partition, offset) for partition, count in enumerate(counts) for offset in range(count)} - done

    def expect(self, event: str, seconds: float = RECOVERY_SECONDS) -> None:
        """Waits for the records that have been sent until now, and prints how long each group has taken."""
        began = time.monotonic()
        self.send(self.site.producer)
        with self.lock:
            due = {group: list(counts) for group, counts in self.sent.items()}
        took: dict[str, str] = {}
        while due and time.monotonic() < began + seconds:
            for group in [group for group, counts in due.items() if not self.missing(group, counts)]:
                took[group.removesuffix(".auto")] = f"{time.monotonic() - began:.0f} s"
                del due[group]
            time.sleep(0.5)
        print(f"  {event}: {took}", flush=True)
        for group, counts in due.items():
            errors = [" ".join(words) for words in self.site.events[group] if words[0] == "error"]
            text = f"after {event}, {group} lacks {len(self.missing(group, counts))} records; its last errors: {errors[-2:]}"
            print(f"  {text}", flush=True)
            if group.removesuffix(".auto") not in CLIENT_FAULTS.get(event, ()):
                self.failures.append(text)
            with self.lock:
                del self.sent[group]

    def add_partitions(self) -> None:
        """A new producer writes to them at once, before the groups know them."""
        admin = self.site.clients.admin
        for result in admin.create_partitions([NewPartitions(topic, 2 * PARTITIONS) for topic in self.sent]).values():
            result.result(TIMEOUT_SECONDS)
        added = {(topic, 2 * PARTITIONS - 1) for topic in self.sent}
        wait_for("the added partitions", lambda: added <= self.site.cluster.metadata().partitions.keys())
        self.site.cluster.wait_until_healthy()
        with self.lock:
            check(self.site.producer.flush(TIMEOUT_SECONDS) == 0, "the producer has not come back")
            self.site.producer = Producer(self.site.clients.options)
            for counts in self.sent.values():
                counts += [0] * PARTITIONS

    def verify(self) -> None:
        check(not self.failures, "; ".join(self.failures))


def events_librdkafka(context: Context) -> None:
    """The last broker that stops must name itself. That is a race, so the cluster restarts three times."""
    site = NamedSite(context, 3)
    python = python_consumers(site)
    readers = Readers(site, dict.fromkeys(("librdkafka", "librdkafka-cooperative", "librdkafka-848"), python))
    for _ in range(3):
        site.restart_all(signal.SIGTERM)
        readers.expect("a restart of all nodes")
    readers.verify()


def events_of_a_cluster(context: Context) -> None:
    site = NamedSite(context, 3)
    readers = Readers(site, all_consumers(site))
    site.restart_all(signal.SIGTERM)
    readers.expect("a restart of all nodes")
    site.restart_all(signal.SIGKILL)
    readers.expect("a kill of all nodes")
    site.restart_all(signal.SIGTERM, site.renumber)
    readers.expect("a change of every address")
    readers.add_partitions()
    readers.expect("added partitions", METADATA_SECONDS)
    readers.verify()


def events_of_one_broker(context: Context) -> None:
    site = NamedSite(context, 1)
    readers = Readers(site, all_consumers(site))
    site.restart_all(signal.SIGTERM)
    readers.expect("a restart of the only broker")
    readers.verify()


# These run only when they are named.
SCENARIOS: dict[str, Callable[[Context], None]] = {it.__name__: it for it in (events_librdkafka, events_of_a_cluster, events_of_one_broker)}
