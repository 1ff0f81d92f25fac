"""What `milena cluster restore` does for the applications on a cluster: the schema registry, source connectors and stream state."""

import json
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from rig.cluster.bucket import TIER_OPTIONS
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import SHORT_TIMEOUTS, Clients, read_all
from scenarios import tiering

# An offset must be this much older than the recovery point to count as safe.
CLOCK_MARGIN_SECONDS = 5
UNCHECKED = 3
NODE_OPTIONS = ("listeners", "log.dirs", "registry.listener")


class Site:
    """A node with a schema registry, on a store that other sites share."""

    def __init__(self, context: Context, name: str, network: Loopback, has_second_broker: bool = False) -> None:
        self.context, self.directory = context, context.directory / name
        self.directory.mkdir()
        self.registry, self.connect = network.port(), network.port()
        self.cluster = context.enter_context(Cluster(context.program, self.directory, network, {}))
        self.node: Node = self.cluster.create_node(1)
        self.cluster.nodes[1] = self.node
        self.node.options = {name: value for name, value in TIER_OPTIONS.items() if name.startswith(("remote.", "milena.", "log."))} | {
            "listeners": f"PLAINTEXT://{self.node.endpoint}",
            "log.dirs": str(self.node.data),
            "offsets.topic.num.partitions": "1",
            "registry.listener": f"127.0.0.1:{self.registry}",
            "rsm.config.storage.root": str(context.directory / "store"),
        }
        if has_second_broker:
            self.cluster.use_static_quorum()
            self.cluster.options = {name: value for name, value in self.node.options.items() if name not in NODE_OPTIONS}
            self.cluster.options |= {f"{topic}.replication.factor": "2" for topic in ("offsets.topic", "transaction.state.log")}
            self.cluster.options |= {"transaction.state.log.num.partitions": "1"}
            self.cluster.configure(self.node, voter=True)
            self.node.options["registry.listener"] = f"127.0.0.1:{self.registry}"
            self.node.format(self.cluster.id)
            self.cluster.add_broker(2)
        self.node.start()
        self.cluster.wait_until_healthy()
        wait_for("its registry", lambda: call(self.registry, "/subjects") is not None)
        self.clients = context.enter_context(Clients(self.cluster, SHORT_TIMEOUTS))

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.context.program.binary), *arguments, "--bootstrap-server", self.node.endpoint]
        return subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)

    def has_recovery_point(self, topic: str) -> bool:
        """Whether the store's backup lists the topic, and the ages of all its partitions are known."""
        output = self.run("cluster", "tier", "verify").stdout
        return f"\n{topic} " in output and "A restore may lack any later record" in output

    def tool(self, code: int, *arguments: str) -> str:
        result = self.run(*arguments)
        check(result.returncode == code, f"`milena {' '.join(arguments)}` exited with {result.returncode}: {result.stdout}{result.stderr}")
        return result.stdout

    def wait_for_uploads(self, *topics: str) -> None:
        wait_for(f"the uploads of {topics}", lambda: all(tiering.is_uploaded(self.tool(0, "cluster", "tier"), topic) for topic in topics))

    def register(self, name: str) -> int:
        schema = json.dumps({"type": "record", "name": name, "fields": []})
        return int(wait_for(f"the schema {name}", lambda: call(self.registry, f"/subjects/{name}/versions", {"schema": schema}))["id"])

    def start_worker(self) -> subprocess.Popen[bytes]:
        options = {
            "bootstrap.servers": self.node.endpoint,
            "group.id": "connect",
            "listeners": f"http://127.0.0.1:{self.connect}",
            "key.converter": "StringConverter",
            "value.converter": "StringConverter",
            "offset.flush.interval.ms": "300",
            "offset.storage.partitions": "2",
            "status.storage.partitions": "1",
            "scheduled.rebalance.max.delay.ms": "0",
        }
        for kind in ("config", "offset", "status"):
            options |= {f"{kind}.storage.topic": f"workers-{kind}", f"{kind}.storage.replication.factor": "1"}
        path = self.directory / "worker.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in options.items()))
        log = self.context.enter_context((self.directory / "worker.log").open("ab"))
        worker = self.context.enter_context(
            subprocess.Popen([self.context.program.binary, "connect-distributed", path], stdout=log, stderr=log)
        )
        self.context.callback(worker.kill)
        return worker

    def add_source(self, name: str, file: Path) -> None:
        options = {"connector.class": "FileStreamSource", "file": str(file), "topic": "lines"}
        wait_for(f"the connector {name}", lambda: call(self.connect, f"/connectors/{name}/config", options, "PUT"))

    def copy_lines(self, connector: str, file: Path, numbers: range) -> None:
        with file.open("a") as output:
            output.writelines(f"{number}\n" for number in numbers)
        position = f'"position": {file.stat().st_size}'
        wait_for("the connector's offset", lambda: position in json.dumps(call(self.connect, f"/connectors/{connector}/offsets")))


def call(port: int, path: str, body: object = None, method: str | None = None) -> dict | list | None:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
            return json.load(response)
    except OSError:
        return None


def check_scrub_repairs_the_store(site: Site) -> None:
    # The record with the value 99 and no headers.
    (path,) = (it for it in (site.context.directory / "store").rglob("*.log") if b"\x0499\x00" in it.read_bytes())
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    path.write_bytes(data)
    check("Uploaded lines-0 again" in site.tool(0, "cluster", "scrub"), "the scrub did not replace the corrupt object")
    site.tool(0, "cluster", "tier", "verify", "--deep")


def write_stream_state(site: Site) -> None:
    """The changelog's last record stays on the disk, while the offset that relies on it is uploaded."""
    producer = Producer(site.clients.options | {"transactional.id": "counter", "transaction.timeout.ms": 600_000})
    producer.init_transactions(TIMEOUT_SECONDS)
    site.clients.create_topic("counter-sums-changelog", 1, 1, {"cleanup.policy": "compact", "min.insync.replicas": "1"})
    # The partition has a recovery point only if its leader has once seen the store complete, and the open record would prevent that.
    wait_for("the changelog's recovery point", lambda: site.has_recovery_point("counter-sums-changelog"))
    producer.begin_transaction()
    producer.produce("counter-sums-changelog", "1", "key")
    producer.flush(TIMEOUT_SECONDS)
    time.sleep(1)
    consumer = Consumer(site.clients.options | {"group.id": "counter"})
    consumer.commit(offsets=[TopicPartition("lines", 0, 1)], asynchronous=False)
    consumer.close()


def restored_applications(context: Context) -> None:
    network, known, recent = Loopback(), context.directory / "known.txt", context.directory / "recent.txt"
    (context.directory / "store").mkdir()
    lost = Site(context, "lost", network)
    first_id = lost.register("User")
    lost.clients.create_topic("lines", 1, 1, {"remote.storage.enable": "true", "min.insync.replicas": "1"})
    worker = lost.start_worker()
    lost.add_source("known", known)
    lost.copy_lines("known", known, range(100))
    lost.wait_for_uploads("lines")
    check_scrub_repairs_the_store(lost)
    time.sleep(CLOCK_MARGIN_SECONDS + 1)

    # From here on, the offsets reach the store and the lines do not.
    lost.tool(0, "configs", "--alter", "--topic", "lines", "--add-config", "remote.copy.lag.ms=600000")
    lost.copy_lines("known", known, range(100, 200))
    lost.add_source("recent", recent)
    lost.copy_lines("recent", recent, range(1000, 1010))
    write_stream_state(lost)
    lost.wait_for_uploads("workers-offset", "workers-config", "workers-status", "__consumer_offsets", "_schemas")
    worker.kill()
    lost.node.kill()

    site = Site(context, "restored", network)
    output = site.tool(UNCHECKED, "cluster", "restore", "--execute", "--quick")
    unchecked = [line for line in output.splitlines() if line.startswith("Unchecked:")]
    expected = ['connector "recent"', 'stream application "counter"', "the tiered records"]
    check(len(unchecked) == len(expected) and all(words in line for words, line in zip(expected, unchecked, strict=True)), output)
    check(wait_for("the subjects", lambda: call(site.registry, "/subjects")) == ["User"], "the registry lacks the restored schema")
    check(site.register("Refund") > first_id + 1000, "a new schema got an ID that a lost one may have had")
    site.start_worker()

    def has_all_lines() -> bool:
        return {int(message.value()) for message in read_all(site.clients, "lines", 1)} >= set(range(200))

    wait_for("the lines that were lost", has_all_lines)
    site.tool(0, "cluster", "status")


def restored_after_restart(context: Context) -> None:
    """The node is lost after its first report, before it has visited its empty partitions."""
    network = Loopback()
    store = context.directory / "store"
    store.mkdir()
    lost = Site(context, "lost", network)
    for topic, partitions in (("orders", 1), ("refunds", 20)):
        lost.clients.create_topic(topic, partitions, 1, {"remote.storage.enable": "true", "min.insync.replicas": "1"})
    subprocess.run([context.program.binary, "produce", "orders", "-b", lost.node.endpoint], input=b"order\n" * 50, check=True)
    lost.tool(0, "group", "seek", "billing", "--to", "end", "--topics", "orders")
    time.sleep(CLOCK_MARGIN_SECONDS + 1)
    lost.tool(0, "cluster", "tier", "upload")
    lost.node.kill()
    reports = {path: path.read_bytes() for path in store.glob("**/reports/*")}
    lost.node.options["remote.log.manager.task.interval.ms"] = "60000"
    lost.node.start()
    wait_for("a new report", lambda: any(path.read_bytes() != earlier for path, earlier in reports.items()))
    lost.node.kill()

    site = Site(context, "restored", network)
    output = site.tool(0, "cluster", "restore", "--execute", "--fence-live-owner")
    offsets = json.loads(site.tool(0, "group", "seek", "billing", "--to", "end", "--dry-run", "--output", "json"))
    check([it["previous_offset"] for it in offsets] == [50], f"the group is at {offsets}: {output}")


def restored_after_creation(context: Context) -> None:
    """The node is lost just after it has backed up a new topic, and before it has visited that topic's partitions."""
    network = Loopback()
    store = context.directory / "store"
    store.mkdir()
    lost = Site(context, "lost", network)
    options = {"remote.storage.enable": "true", "min.insync.replicas": "1"}
    lost.clients.create_topic("orders", 1, 1, options)
    subprocess.run([context.program.binary, "produce", "orders", "-b", lost.node.endpoint], input=b"order\n" * 50, check=True)
    lost.tool(0, "group", "seek", "billing", "--to", "end", "--topics", "orders")
    lost.node.kill()
    lost.node.options["remote.log.manager.task.interval.ms"] = "3000"
    lost.node.start()
    time.sleep(CLOCK_MARGIN_SECONDS + 7)
    lost.tool(0, "cluster", "tier", "upload")
    lost.clients.create_topic("refunds", 100, 1, options)

    def is_backed_up() -> bool:
        return any(b"refunds" in path.read_bytes() for path in store.glob("**/metadata/*") if path.name.isdigit())

    wait_for("the topic's backup", is_backed_up, interval=0.002)
    lost.node.kill()

    site = Site(context, "restored", network)
    reports = {path: path.read_bytes() for path in store.glob("**/reports/*")}
    for path in reports:
        path.unlink()
    preview = site.run("cluster", "restore").stdout
    check("every group will start again" in preview, f"without the reports, the preview has no warning: {preview}")
    for path, content in reports.items():
        path.write_bytes(content)
    preview = site.run("cluster", "restore").stdout
    check("refunds" in preview and "every group" not in preview, f"the preview is wrong: {preview}")
    output = site.tool(0, "cluster", "restore", "--execute", "--fence-live-owner")
    offsets = json.loads(site.tool(0, "group", "seek", "billing", "--to", "end", "--dry-run", "--output", "json"))
    check([it["previous_offset"] for it in offsets] == [50], f"the group is at {offsets}: {output}")


def bill(site: Site, count: int) -> None:
    """Copies `count` orders to invoices in one transaction."""
    consumer = Consumer(site.clients.options | {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
    producer = Producer(site.clients.options | {"transactional.id": "billing"})
    consumer.assign([TopicPartition("orders", 0)])
    producer.init_transactions(TIMEOUT_SECONDS)
    orders = consumer.consume(count, TIMEOUT_SECONDS)
    producer.begin_transaction()
    for order in orders:
        producer.produce("invoices", order.value())
    position = TopicPartition("orders", 0, orders[-1].offset() + 1, metadata="kept")
    producer.send_offsets_to_transaction([position], consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
    producer.commit_transaction(TIMEOUT_SECONDS)
    consumer.close()


def restored_pipeline(context: Context) -> None:
    """The input and the groups' positions reach the store, but the latest output does not."""
    network = Loopback()
    (context.directory / "store").mkdir()
    lost = Site(context, "lost", network)
    wait_for("the cluster's own backup", lambda: "no backup of another cluster" in lost.run("cluster", "restore").stderr)
    lost.tool(0, "configs", "--alter", "--broker-defaults", "--add-config", "milena.tier.new.topics=true,milena.tier.upload.deadline.ms=-1")
    for topic in ("orders", "invoices"):
        lost.clients.create_topic(topic, 1, 1, {"min.insync.replicas": "1"})
    producer = Producer(lost.clients.options)
    for number in range(30):
        producer.produce("orders", str(number))
        producer.flush(TIMEOUT_SECONDS)
    lost.tool(0, "configs", "--alter", "--group", "queue", "--add-config", "share.auto.offset.reset=earliest")
    take = ("share-consume", "--topic", "orders", "--group", "queue", "--max-messages")
    lost.tool(0, *take, "10")
    bill(lost, 20)
    lost.tool(0, "cluster", "tier", "upload")

    lost.tool(0, "configs", "--alter", "--topic", "invoices", "--add-config", "remote.copy.lag.ms=600000")
    lost.tool(0, "configs", "--alter", "--broker-defaults", "--add-config", "milena.tier.upload.deadline.ms=1000")
    time.sleep(2)
    bill(lost, 10)
    lost.tool(0, *take, "20")
    lost.wait_for_uploads("__consumer_offsets", "__share_group_state")
    lost.node.kill()

    site = Site(context, "restored", network)
    site.run("consumer-groups", "--describe", "--group", "billing")
    site.tool(0, "cluster", "restore", "--execute")
    consumer = Consumer(site.clients.options | {"group.id": "billing"})
    (position,) = consumer.committed([TopicPartition("orders", 0)], TIMEOUT_SECONDS)
    consumer.close()
    check((position.offset, position.metadata) == (20, "kept"), f"the group is at {position}")
    bill(site, 10)
    invoices = {int(message.value()) for message in read_all(site.clients, "invoices", 1)}
    check(invoices == set(range(30)), f"the orders {set(range(30)) - invoices} have no invoice")
    check(site.tool(0, *take, "20").split() == [str(number) for number in range(10, 30)], "the share group skips or repeats records")


class Pipeline:
    """Applications that each copy `orders` to a topic of their own, in transactions or with a commit after their output."""

    PARTITIONS = 2
    APPLICATIONS = ("transactional", "plain")

    def __init__(self, site: Site) -> None:
        self.site, self.producers = site, {"plain": Producer(site.clients.options)}
        self.producers["transactional"] = Producer(site.clients.options | {"transactional.id": "transactional"})
        self.producers["transactional"].init_transactions(TIMEOUT_SECONDS)

    def order(self, numbers: range) -> None:
        for number in numbers:
            self.producers["plain"].produce("orders", str(number), partition=number % self.PARTITIONS)
        check(self.producers["plain"].flush(TIMEOUT_SECONDS) == 0, "the orders were not acknowledged")

    def process(self, name: str) -> None:
        """Copies the orders that follow the application's committed offsets."""
        producer, consumer = self.producers[name], Consumer(self.site.clients.options | {"group.id": name})
        committed = consumer.committed([TopicPartition("orders", index) for index in range(self.PARTITIONS)], TIMEOUT_SECONDS)
        orders = [it for it in read_all(self.site.clients, "orders", self.PARTITIONS) if it.offset() >= committed[it.partition()].offset]
        ends = {order.partition(): TopicPartition("orders", order.partition(), order.offset() + 1) for order in orders}
        if orders and name == "transactional":
            producer.begin_transaction()
        for order in orders:
            producer.produce(name, order.value(), partition=order.partition())
        check(producer.flush(TIMEOUT_SECONDS) == 0, "the output was not acknowledged")
        if orders and name == "transactional":
            producer.send_offsets_to_transaction(list(ends.values()), consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
            producer.commit_transaction(TIMEOUT_SECONDS)
        elif orders:
            consumer.commit(offsets=list(ends.values()), asynchronous=False)
        consumer.close()


def restore_model(context: Context) -> None:
    """The uploads of each topic stop at a random moment of a seeded history, and leaders change or restart shortly before the loss.

    Every restored order must get its output, and the orders from before the recovery point get it once.
    """
    network, choices = Loopback(), context.random
    (context.directory / "store").mkdir()
    lost, topics = Site(context, "lost", network, has_second_broker=True), ["orders", *Pipeline.APPLICATIONS]
    for topic in topics:
        lost.clients.create_topic(topic, Pipeline.PARTITIONS, 2, {"remote.storage.enable": "true", "min.insync.replicas": "1"})
        wait_for(f"the recovery point of {topic}", lambda topic=topic: lost.has_recovery_point(topic))
    pipeline, rounds = Pipeline(lost), 8
    early = range(2000, 2004)
    pipeline.order(early)
    for name in Pipeline.APPLICATIONS:
        pipeline.process(name)
    time.sleep(CLOCK_MARGIN_SECONDS + 2)
    pipeline.order(range(3000, 3002))
    for name in Pipeline.APPLICATIONS:
        pipeline.process(name)
    lost.wait_for_uploads(*topics)
    # A topic whose number is beyond the last round is uploaded until the end.
    stops = {topic: choices.randint(1, rounds + 3) for topic in topics}
    for number in range(rounds):
        for topic in (topic for topic in topics if stops[topic] == number):
            lost.tool(0, "configs", "--alter", "--topic", topic, "--add-config", "remote.copy.lag.ms=600000")
        pipeline.order(range(10 * number, 10 * number + choices.randint(1, 10)))
        for name in choices.sample(Pipeline.APPLICATIONS, choices.randint(1, 2)):
            pipeline.process(name)
        time.sleep(choices.uniform(0, 2))
    for node in choices.sample(lost.cluster.running(), choices.choice([1, 2, 2])):
        choices.choice([node.kill, node.stop])()
        node.start()
        lost.cluster.wait_until_healthy()
    time.sleep(choices.uniform(2, 4))
    for node in lost.cluster.running():
        node.kill()

    site = Site(context, "restored", network, has_second_broker=True)
    restore = site.run("cluster", "restore", "--execute")
    pipeline = Pipeline(site)
    pipeline.order(range(1000, 1004))
    orders = {int(it.value()) for it in read_all(site.clients, "orders", Pipeline.PARTITIONS)}
    for name in Pipeline.APPLICATIONS:
        pipeline.process(name)
        output = [int(it.value()) for it in read_all(site.clients, name, Pipeline.PARTITIONS)]
        check(all(output.count(number) == 1 for number in early), f"the {name} application went back beyond the recovery point")
        missing = orders - set(output)
        check(not missing, f"the {name} application has skipped the orders {sorted(missing)}; uploads stopped in the rounds {stops}")
    check(restore.returncode == 0, restore.stdout + restore.stderr)


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "restored_applications": restored_applications,
    "restored_after_restart": restored_after_restart,
    "restored_after_creation": restored_after_creation,
    "restored_pipeline": restored_pipeline,
    "restore_model": restore_model,
}
