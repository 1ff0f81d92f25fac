"""In a real Prometheus, each shipped alert fires when its fault is caused, and ends when its runbook is followed. None fires in a healthy
run, and Kafka's names are true."""
import contextlib
import json
import os
import re
import resource
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from rig.cluster import disks, wire
from rig.cluster.bucket import TIER_OPTIONS
from rig.cluster.fixture import new_cluster, start_workload
from rig.cluster.launch import REPOSITORY
from rig.cluster.nodes import Cluster, Node
from rig.cluster.prometheus import RULES, Prometheus, accelerated, expose_metrics, get, scrape
from rig.cluster.support import TIMEOUT_SECONDS, Context, Failure, check, wait_for
from rig.cluster.workload import Clients
from scenarios import damage, operations, tiering
from scenarios.lag import commit, tool

KAFKA_ALERTS = {
    "KafkaUnderReplicated": "kafka_server_replicamanager_underreplicatedpartitions > 0",
    "KafkaUnderMinIsr": "kafka_server_replicamanager_underminisrpartitioncount > 0",
    "KafkaPartitionUnderMinIsr": "sum(kafka_cluster_partition_underminisr) > 0",
    "KafkaOffline": "sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0",
    "KafkaNoController": "sum(kafka_controller_kafkacontroller_activecontrollercount) != 1",
}
# tests/connect/capture_alert.py fires and ends these.
ALERTS_OF_DATABASES = {"MilenaCaptureBehind"}
MEMBERS = """
import sys
from confluent_kafka import Consumer
options = {"bootstrap.servers": sys.argv[1], "session.timeout.ms": 6000, "log_level": 3}
consumers = [Consumer(options | {"group.id": f"lost{n}"}) for n in range(24)]
[it.subscribe(["orders"]) for it in consumers]
while not all([it.poll(0.01) or it.assignment() for it in consumers]): pass
import os; os._exit(0)
"""


def monitored_cluster(context: Context, options: dict[str, str]) -> Cluster:
    cluster = new_cluster(context)
    cluster.options |= {"milena.metrics.kafka.names": "true", **options}
    cluster.create_voters()
    expose_metrics(cluster)
    return cluster


def targets(cluster: Cluster) -> list[str]:
    return [node.options["metrics.listener"] for node in cluster.nodes.values()]


class Faults:
    """A cluster, and beside it a single node with a registry, a certificate that expires tomorrow, and a Connect worker."""

    def __init__(self, context: Context) -> None:
        self.context, self.store, self.disk = context, context.directory / "store", context.directory / "disk"
        self.store.mkdir()
        options = TIER_OPTIONS | {"rsm.config.storage.root": str(self.store), "rsm.config.key.prefix": "tier/"}
        options |= {"max.connections.per.ip.overrides": "127.0.0.9:0", "log.cleaner.backoff.ms": "500", "min.insync.replicas": "1"}
        # A leader must drop a slow follower before the controller fences it.
        options |= {"replica.lag.time.max.ms": "1500", "replica.fetch.wait.max.ms": "200", "broker.session.timeout.ms": "9000"}
        self.cluster = cluster = monitored_cluster(context, options | {"transaction.state.log.replication.factor": "2"})
        context.enter_context(disks.memory_disk(self.disk))
        context.callback(cluster.nodes[3].kill)
        cluster.nodes[3].data = self.disk / "data"
        cluster.nodes[3].options["log.dirs"] = str(self.disk / "data")
        cluster.format_and_start()
        self.clients = context.enter_context(Clients(cluster, {}))
        self.create("orders", [1, 2, 3], {"min.insync.replicas": "3"})
        wait_for("the offsets topic", lambda: wire.coordinator(cluster.nodes[1].address, "a"))
        self.registry, self.connect = (f"127.0.0.1:{cluster.network.port()}" for _ in range(2))
        self.single = self.start_single_node()
        kafka_rules = "".join(f"      - {json.dumps({'alert': name, 'expr': rule, 'for': '2s'})}\n" for name, rule in KAFKA_ALERTS.items())
        jobs = {"cluster": targets(cluster), "single": [self.single.options["metrics.listener"]], "others": [self.registry, self.connect]}
        rules = accelerated(RULES.read_text()) + kafka_rules
        self.prometheus = Prometheus(context, context.directory, cluster.network.port(), rules, jobs)
        self.fired: set[str] = set()
        self.ended: set[str] = set()

    def write_certificate(self, node: Node, days: int) -> None:
        request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=node -days {days} -keyout /dev/stdout"
        (node.directory / "new.pem").write_bytes(subprocess.run(["openssl", *request.split()], check=True, capture_output=True).stdout)
        (node.directory / "new.pem").rename(node.directory / "store.pem")

    def start_single_node(self) -> Node:
        node, port = self.cluster.create_node(1), self.cluster.network.port
        self.write_certificate(node, days=1)
        node.options = {"listeners": f"PLAINTEXT://{node.endpoint},SSL://127.0.0.1:{port()}", "log.dirs": str(node.data)}
        node.options |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": "store.pem", "registry.listener": self.registry}
        node.options |= {"registry.client.bootstrap.servers": node.endpoint, "registry.client.security.protocol": "PLAINTEXT"}
        node.options["metrics.listener"] = f"127.0.0.1:{port()}"
        node.start()
        wait_for("the registry", lambda: get(f"http://{self.registry}/"))
        worker = {"bootstrap.servers": node.endpoint, "listeners": f"http://{self.connect}", "offset.storage.file.filename": "offsets"}
        worker |= {"key.converter": "StringConverter", "value.converter": "StringConverter"}
        (node.directory / "worker.properties").write_text("".join(f"{name}={value}\n" for name, value in worker.items()))
        log = self.context.enter_context((node.directory / "worker.log").open("wb"))
        command = [self.cluster.program.binary, "connect-standalone", "worker.properties"]
        self.context.callback(self.context.enter_context(subprocess.Popen(command, stdout=log, stderr=log, cwd=node.directory)).kill)
        return node

    def create(self, topic: str, replicas: list[int], options: dict[str, str]) -> None:
        self.clients.admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas], config=options)])[topic].result()

    def produce(self, topic: str, count: int = 1, age_seconds: int = 0, size: int = 0) -> None:
        producer = Producer(self.clients.options | {"batch.num.messages": 1})
        for number in range(count):
            value = f"record {number:04}".encode() + bytes(size)
            producer.produce(topic, value, "key", timestamp=int(time.time() - age_seconds) * 1000)
        check(producer.flush(TIMEOUT_SECONDS) == 0, "the records were not acknowledged")

    def expect(self, names: str, meanwhile: Callable[[], object] = lambda: time.sleep(0.5)) -> None:
        """Waits until these alerts have fired."""
        wanted = {name if name.startswith("Kafka") else f"Milena{name}" for name in names.split()}
        seen = set[str]()

        def have_fired() -> bool:
            meanwhile()
            seen.update(self.prometheus.alerts("firing", "5s"))
            return wanted <= seen

        wait_for(lambda: f"the alerts {wanted - seen}", have_fired, 2 * TIMEOUT_SECONDS)
        self.fired |= wanted
        print(f"  fired: {names}", flush=True)

    def expect_end(self, names: str, labels: str = "", meanwhile: Callable[[], object] = lambda: time.sleep(0.5)) -> None:
        """Waits until these alerts, or those of them with `labels`, have been neither firing nor pending for a whole scrape."""
        wanted = {f"Milena{name}" for name in names.split()}
        check(wanted <= self.fired, f"{wanted - self.fired} have not fired")
        query = f'max_over_time(ALERTS{{alertname=~"{"|".join(wanted)}",{labels}}}[4s])'

        def have_ended() -> bool:
            meanwhile()
            return not self.prometheus.query(query)

        wait_for(lambda: f"the end of {[it['metric'] for it in self.prometheus.query(query)]}", have_ended, 2 * TIMEOUT_SECONDS)
        self.ended |= wanted
        print(f"  ended: {names}", flush=True)

    def of_clients(self) -> None:
        node = self.cluster.nodes[1]

        def connect_again() -> None:
            socket.create_connection(node.address, 5, ("127.0.0.9", 0)).close()
            time.sleep(0.5)

        def connect_badly() -> None:
            for source in ("127.0.0.1", "127.0.0.9") * 5:
                with contextlib.suppress(OSError), socket.create_connection(node.address, 5, (source, 0)) as connection:
                    connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
            time.sleep(0.5)

        self.produce("orders", age_seconds=3600)
        tool(self.cluster, "share-groups --reset-offsets --group queued --topic orders --to-earliest --execute")
        self.expect("QueueBehind")
        tool(self.cluster, "share-consume orders --group queued --timeout-ms 3000 --reject")
        self.expect("QueueGaveUp")
        self.expect_end("QueueBehind QueueGaveUp")
        for group in ("behind", "long" * 100):
            commit(self.cluster, group, "orders", 0)
        # MilenaMembersLost fires for only 15 s here, so no long wait may come between this line and its `expect`.
        subprocess.run([sys.executable, "-c", MEMBERS, self.cluster.bootstrap], check=True, timeout=TIMEOUT_SECONDS)
        hung, joining = (Consumer(self.clients.options | {"group.id": "stuck", "heartbeat.interval.ms": 500}) for _ in range(2))
        hung.subscribe(["orders"], on_revoke=lambda *_: None)
        wait_for("an assignment", lambda: hung.poll(0.1) or hung.assignment())
        joining.subscribe(["orders"])
        self.create("trimmed", [1, 2, 3], {})
        self.produce("trimmed", 2)
        commit(self.cluster, "overtaken", "trimmed", 0)
        tool(self.cluster, "trim-prefix trimmed --offset end")
        self.expect("GroupBehind GroupMissedRecords MetricsIncomplete MembersLost GroupStuck Strangers ConnectionsRefused", connect_badly)
        hung.close()
        joining.close()
        tool(self.cluster, "consume orders --group behind --to-end")
        for group in ("overtaken", "long" * 100):
            tool(self.cluster, f"group delete {group}")
        higher_limit = "max.connections.per.ip.overrides=127.0.0.9:9"
        tool(self.cluster, f"configs --alter --entity-type brokers --entity-name 1 --add-config {higher_limit}")
        self.expect_end("GroupMissedRecords MetricsIncomplete MembersLost GroupStuck Strangers ConnectionsRefused", meanwhile=connect_again)
        self.expect_end("GroupBehind", 'group="behind"')
        self.expect("GroupRebalancing", lambda: tool(self.cluster, "consume orders --group restarting --to-end"))
        self.expect_end("GroupRebalancing")
        Producer(self.clients.options | {"transactional.id": "shop"}).init_transactions(TIMEOUT_SECONDS)
        self.expect("InternalTopicsNotReplicated")
        operations.run(self.cluster, "rebalance")
        self.expect_end("InternalTopicsNotReplicated")

    def of_the_single_node(self) -> None:
        node = self.single

        def run(line: str) -> None:
            subprocess.run([self.cluster.program.binary, *line.split(), "-b", node.endpoint], input=b"a\n", check=True, capture_output=True)

        def configure_sink(file: str) -> None:
            sink = {"connector.class": "FileStreamSinkConnector", "topics": "copied", "file": file}
            put = ["curl", "-sf", "--noproxy", "*", "-X", "PUT", "-H", "Content-Type: application/json", "-d", json.dumps(sink)]
            subprocess.run([*put, f"http://{self.connect}/connectors/sink/config"], check=True, capture_output=True)

        run("produce copied")
        configure_sink("/proc/none/file")
        run("configs --alter --topic _schemas --add-config cleanup.policy=delete")
        self.expect("CertificateExpiring ConnectFailing RegistryUnhealthy")
        check(self.prometheus.value("milena_registry_ready") == 0, "the registry does not report its own fault")
        self.write_certificate(node, days=90)
        configure_sink("copied.txt")
        run("configs --alter --topic _schemas --add-config cleanup.policy=compact")
        self.expect_end("CertificateExpiring ConnectFailing RegistryUnhealthy")
        limit = int(scrape(node)["process_open_fds"]) + 4
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (limit, resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)[1]))
        self.expect("DescriptorsLow")
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)[1],) * 2)
        self.expect_end("DescriptorsLow")
        tool(self.cluster, f"link create old --source-bootstrap-server {node.endpoint}")
        wait_for("the link's copy", lambda: ("copied", 0) in self.cluster.metadata().partitions)
        # MilenaDown remembers a node for only 30 s here, whereas the link's threshold of a minute is not accelerated.
        for name in ("Down", "LinkBehind"):
            node.kill()
            self.expect(name)
            node.start()
            self.expect_end(name)
        # Later faults use its metrics port.
        node.kill()

    def of_the_store_and_the_cleaner(self) -> None:
        if (self.store / "tier").exists():
            (self.store / "tier").rename(self.store / "away")
        (self.store / "tier").touch()
        self.create("tiered", [1], tiering.TIERED)
        self.produce("tiered")
        compacted = {"cleanup.policy": "compact", "segment.bytes": str(1 << 20)}
        self.create("corrupt", [1], compacted | {"cleanup.policy": "delete"})
        self.produce("corrupt", 30, size=100_000)
        segment = min(self.cluster.nodes[1].data.glob("corrupt-0/*.log"))
        damage.flip_bit(segment, segment.read_bytes().index(b"record 0007"))
        tool(self.cluster, "configs --alter --topic corrupt --add-config cleanup.policy=compact")
        tool(self.cluster, "configs --alter --entity-type brokers --entity-name 2 --add-config log.cleaner.io.max.bytes.per.second=1000")
        for topic in ("dirty1", "dirty2", "dirty3"):
            self.create(topic, [2], compacted)
            self.produce(topic, 30, size=100_000)
        self.expect("TierFailing RecoveryPointOld NotCompacting CompactionBehind CorruptionFound")
        operations.run(self.cluster, "scrub", "--topic", "corrupt", code=1)
        self.expect("ReplicaDamaged")
        # No record is given up while the store may have it.
        (self.store / "tier").unlink()
        if (self.store / "away").exists():
            (self.store / "away").rename(self.store / "tier")
        operations.run(self.cluster, "accept-loss", "--topic", "corrupt", "--partition", "0", "--execute")
        self.expect("RecordsLost")
        tool(self.cluster, "configs --alter --entity-type brokers --entity-name 2 --add-config log.cleaner.io.max.bytes.per.second=1e9")
        self.expect_end("TierFailing RecoveryPointOld CompactionBehind ReplicaDamaged CorruptionFound RecordsLost")
        self.cluster.nodes[1].stop()
        self.cluster.nodes[1].start()
        self.cluster.wait_until_healthy()
        self.produce("corrupt", 30, size=100_000)
        wait_for("a compaction", lambda: scrape(self.cluster.nodes[1])["milena_cleaner_read_bytes_total"])
        self.expect_end("NotCompacting")

    def of_a_slow_follower(self) -> None:
        follower = next(node for node in self.cluster.others(self.cluster.controller()))
        self.create("slow", [self.cluster.controller().id, follower.id], {})

        def stall() -> None:
            wait_for("the follower", lambda: len(self.cluster.metadata().partitions["slow", 0].isr) == 2)
            follower.signal(signal.SIGSTOP)
            try:
                self.produce("slow")
            finally:
                follower.signal(signal.SIGCONT)

        self.expect("SlowProduce IsrUnstable", stall)
        self.expect_end("SlowProduce IsrUnstable", meanwhile=lambda: self.produce("slow"))

    def of_nodes(self) -> None:
        first, second = self.cluster.others(self.cluster.controller())
        self.create("alone", [first.id], {})
        self.create("pair", [first.id, second.id], {})
        commit(self.cluster, "waiting", "alone", 0)
        self.cluster.wait_until_healthy()
        second.stop()
        self.expect("VoterUnreachable UnderReplicated UnderMinIsr KafkaUnderReplicated KafkaUnderMinIsr KafkaPartitionUnderMinIsr")
        self.produce("pair")
        first.stop()
        self.expect("NoActiveController KafkaNoController")
        second.start()
        self.expect("PartitionsOffline KafkaOffline GroupLagUnknown")
        tool(self.cluster, "elect --election-type unclean --topic pair --partition 0")
        self.expect("UncleanElection")
        first.start()
        self.expect("StrayData")
        status = subprocess.run(operations.command(self.cluster, "status"), capture_output=True, text=True, timeout=TIMEOUT_SECONDS).stdout
        check("stray" in status, f"the status lacks the stray directory: {status}")
        for stray in first.data.glob("*-stray"):
            shutil.rmtree(stray)
        self.expect_end("VoterUnreachable UnderReplicated UnderMinIsr NoActiveController PartitionsOffline GroupLagUnknown UncleanElection")
        self.expect_end("StrayData")

    def of_a_restored_leader(self) -> None:
        """The leader loses the partition together with the marks that would expose the loss, as in a restore from an old backup."""
        leader, follower = self.cluster.nodes[1], self.cluster.nodes[2]
        self.create("restored", [leader.id, follower.id], {})
        # The response that carries the second record tells the follower that the first is committed.
        for _ in range(2):
            self.produce("restored")
        follower.stop()
        leader.stop()
        shutil.rmtree(leader.data / "restored-0")
        for path in [*leader.data.glob("milena-*"), *leader.data.glob("*-checkpoint")]:
            if path.is_file():
                path.unlink()
        leader.start()
        wait_for("the empty leader", lambda: wire.produce(leader.address, [("restored", 0)]))
        follower.start()
        self.expect("TruncationRefused")
        leader.stop()
        wait_for("the election", lambda: self.elect_uncleanly("restored"))
        leader.start()
        self.expect_end("TruncationRefused")
        wait_for("the old leader", lambda: len(self.cluster.metadata().partitions["restored", 0].isr) == 2)
        check(tool(self.cluster, "consume restored --from-beginning --to-end").count("record 0000") == 2, "the records are gone")

    def elect_uncleanly(self, topic: str) -> bool:
        """The runbook says to repeat the command while the replicas are still reporting their logs."""
        with contextlib.suppress(Failure):
            tool(self.cluster, f"elect --election-type unclean --topic {topic} --partition 0")
        return self.cluster.metadata().partitions[topic, 0].leader >= 0

    def of_overload(self) -> None:
        """The node's disk is a file on another file system. While that is frozen, the page cache takes writes and no fsync ends."""
        outer, node = self.context.directory / "outer", self.cluster.create_node(1)
        with contextlib.ExitStack() as stack:
            stack.enter_context(disks.ext4_disk(outer))
            stack.enter_context(disks.ext4_disk(outer / "inner"))
            stack.callback(node.kill)
            node.options = {"listeners": f"PLAINTEXT://{node.endpoint}", "log.dirs": str(outer / "inner" / "data")}
            node.options["metrics.listener"] = self.single.options["metrics.listener"]
            node.start()
            wait_for("the node", lambda: wire.metadata(node.address))

            slow_clients = stack.enter_context(contextlib.ExitStack())

            def send_half_a_request() -> None:
                connection = slow_clients.enter_context(wire.connect(node.address, TIMEOUT_SECONDS))
                connection.sendall(struct.pack(">i", 100 << 20) + bytes(280_000))
                time.sleep(0.2)

            def add_a_producer(records: int = 1) -> None:
                producer = Producer({"bootstrap.servers": node.endpoint, "acks": 1, "linger.ms": 0, "log_level": 0})
                for _ in range(records):
                    producer.produce("flood", bytes(500_000 if records > 1 else 1))
                producer.flush(0.3 if records == 1 else 3)
                stack.callback(producer.purge)

            add_a_producer(2)
            with disks.frozen(outer):
                add_a_producer(80)
                self.expect("JournalBehind", add_a_producer)
            self.expect("MemoryUsedUp", send_half_a_request)
            slow_clients.close()
            self.expect_end("JournalBehind MemoryUsedUp", meanwhile=add_a_producer)

    def of_disks(self) -> None:
        filling = f'ALERTS{{alertname="MilenaDiskFilling",alertstate="firing",directory="{self.disk}/data"}}'
        check(not self.prometheus.query(filling), "the disk is full already")
        with disks.full(self.disk):
            self.expect("DiskFilling DiskFull")
            wait_for("the alert for this disk", lambda: self.prometheus.query(filling))
        # The scenario `disk_runbook` frees the space with the runbook's commands.
        self.expect_end("DiskFilling DiskFull", f'directory="{self.disk}/data"')
        node = self.cluster.add_broker(4)
        node.kill()
        node.wipe()
        spare = self.context.directory / "spare"
        node.options |= {"log.dirs": f"{node.data},{spare}", "metrics.listener": self.single.options["metrics.listener"]}
        node.format(self.cluster.id)
        spare.rename(spare.with_name("gone"))
        spare.touch()
        node.start()
        self.expect("DiskFailed")
        node.stop()
        node.options["log.dirs"] = str(node.data)
        node.start()
        wait_for("a scrape", lambda: scrape(node))
        self.expect_end("DiskFailed")


def alerts_fire(context: Context) -> None:
    faults = Faults(context)
    time.sleep(12)
    # The machine's own disk may be nearly full.
    early = faults.prometheus.alerts("firing") - {"MilenaDiskFilling"}
    check(early == {"MilenaCertificateExpiring"}, f"these alerts fire without a fault: {early}")
    faults.of_clients()
    faults.of_a_slow_follower()
    faults.of_nodes()
    faults.of_the_single_node()
    faults.of_the_store_and_the_cleaner()
    faults.of_a_restored_leader()
    faults.of_overload()
    faults.of_disks()
    shipped = set(re.findall(r"alert: (\w+)", RULES.read_text())) - ALERTS_OF_DATABASES
    check(shipped <= faults.fired, f"no fault for {shipped - faults.fired}")
    check(shipped <= faults.ended, f"no remedy for {shipped - faults.ended}")
    print(f"  all {len(shipped)} alerts fired and ended")


def alerts_stay_quiet(context: Context) -> None:
    """The rules are unchanged here, so those with a long wait must at least not be pending in the end. The dashboard's queries run too."""
    cluster = monitored_cluster(context, {})
    cluster.format_and_start()
    workload = start_workload(context, cluster)
    prometheus = Prometheus(context, context.directory, cluster.network.port(), RULES.read_text(), {"cluster": targets(cluster)})
    for node in [*cluster.nodes.values()] * 2:
        time.sleep(10)
        node.stop()
        node.start()
        workload.wait_until_recovered()
    panels = json.loads(RULES.with_name("dashboard.json").read_text())["panels"]
    for target in (target for panel in panels for target in panel.get("targets", [])):
        prometheus.query(re.sub(r"\$\w+", ".*", target["expr"].replace("$__rate_interval", "1m")))
    # The machine's own disk may be nearly full.
    ignored = {"MilenaDiskFilling"}
    wait_for(lambda: f"{prometheus.alerts('pending')} to end", lambda: prometheus.alerts("pending") <= ignored, 330)
    check(prometheus.alerts("firing", "1h") <= ignored, f"{prometheus.alerts('firing', '1h')} fired")
    workload.verify()


def alerts_without_commits(context: Context) -> None:
    """Three new consumers with default options join topics with old records. Only the one that is stuck at its first record fires."""
    cluster = monitored_cluster(context, {})
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, {}))
    producer = Producer(clients.options)
    for topic in ("quiet", "busy"):
        clients.admin.create_topics([NewTopic(topic, 3, 3)])[topic].result()
        for index in range(30):
            producer.produce(topic, "old", partition=index % 3, timestamp=int(time.time() - 2 * 86400) * 1000)
    check(producer.flush(TIMEOUT_SECONDS) == 0, "the records were not acknowledged")
    consumers = {}
    for group, topic in {"idle": "quiet", "working": "busy", "stuck": "busy"}.items():
        consumers[group] = consumer = Consumer(clients.options | {"group.id": group})
        context.callback(consumer.close)
        consumer.subscribe([topic])
        wait_for("an assignment", lambda it=consumer: it.poll(0.1) or it.assignment())
    # New records age in real time. The limit stays well above the 5 s between two commits.
    rules = RULES.read_text().replace("[5m]) > 600", "[5m]) > 20")
    prometheus = Prometheus(context, context.directory, cluster.network.port(), accelerated(rules), {"cluster": targets(cluster)})

    def fired() -> set[str]:
        producer.produce("busy", "new", partition=0)
        producer.flush(TIMEOUT_SECONDS)
        for group in ("idle", "working"):
            consumers[group].consume(100, 0.2)
        series = prometheus.query('max_over_time(ALERTS{alertstate="firing",group!=""}[1h])')
        return {f"{it['metric']['alertname']} {it['metric']['group']}" for it in series}

    wait_for("the alert", fired, 2 * TIMEOUT_SECONDS)
    for _ in range(30):
        check(fired() == {"MilenaGroupBehind stuck"}, f"these alerts have fired: {fired()}")


def kafka_names(context: Context) -> None:
    """The metrics of Strimzi's dashboard have the values that clients, the files and the kernel report. It needs no Prometheus."""
    cluster = monitored_cluster(context, {})
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, {}))
    for name, replicas in (("three", [1, 2, 3]), ("two", [2, 3])):
        clients.admin.create_topics([NewTopic(name, 1, replica_assignment=[replicas])])[name].result()
    tool(cluster, "configs --alter --topic three --add-config message.timestamp.before.max.ms=60000")
    producer = Producer(clients.options | {"client.id": "shop", "batch.num.messages": 1})
    for number in range(8):
        producer.produce("three", bytes(100), timestamp=1 if number == 7 else 0)
    check(producer.flush(TIMEOUT_SECONDS) == 0, "the records were not acknowledged")
    consumer = Consumer(clients.options | {"group.id": "g", "enable.auto.commit": False, "client.id": "billing"})
    context.callback(consumer.close)
    consumer.assign([TopicPartition("three", 0, 0)])
    wait_for("the records", lambda: (message := consumer.poll(1)) and message.offset() == 6)
    pages, size = [scrape(node) for node in cluster.nodes.values()], cluster.nodes[1].digest("three", 0)[0]
    partitions = cluster.metadata().partitions

    def total(series: str) -> float:
        values = [value for page in pages for name, value in page.items() if name == series or name.startswith(series + "{")]
        check(values, f"{series} is missing")
        return sum(values)

    exact = {
        "controller_kafkacontroller_activecontrollercount": 1,
        "controller_kafkacontroller_offlinepartitionscount": 0,
        "controller_kafkacontroller_globalpartitioncount": len(partitions),
        "controller_controllerstats_uncleanleaderelections_total": 0,
        "server_replicamanager_leadercount": len(partitions),
        "server_replicamanager_partitioncount": sum(len(partition.replicas) for partition in partitions.values()),
        "server_replicamanager_underreplicatedpartitions": 0,
        "cluster_partition_atminisr": 1,
        "cluster_partition_underminisr": 0,
        'log_log_size{topic="three",partition="0"}': 3 * size,
        'log_log_logendoffset{topic="three",partition="0"}': 3 * 7,
    }
    meters = {"bytesin": size, "bytesout": size, "messagesin": 7, "totalproducerequests": 8}
    meters |= {"failedproducerequests": 1, "failedfetchrequests": 0}
    for suffix in ("_total", "persec"):
        exact |= {f'server_brokertopicmetrics_{name}{suffix}{{topic="three"}}': value for name, value in meters.items()}
    wrong = {name: (total(f"kafka_{name}"), value) for name, value in exact.items() if total(f"kafka_{name}") != value}
    check(not wrong, f"found and expected: {wrong}")
    check(total('kafka_server_brokertopicmetrics_totalfetchrequests_total{topic="three"}') >= 3, "fetches were not counted")
    check(total('milena_client_fetch_bytes_total{user="ANONYMOUS",client_id="billing"}') == size, "the consumer's bytes differ")
    check(total('milena_client_produce_bytes_total{user="ANONYMOUS",client_id="shop"}') > size, "the producer's bytes differ")
    compare_with_the_kernel(cluster.nodes[1])
    documented = REPOSITORY.joinpath("docs/reference/kafka-metrics.md").read_text()
    names = {series.partition("{")[0] for page in pages for series in page if series.startswith("kafka_")}
    missing = {name for name in names if re.sub("_total$|persec$", "", name).rsplit("_", 1)[1] + "`" not in documented}
    check(not missing, f"the manual lacks {missing}")
    node = cluster.nodes[1]
    node.stop()
    del node.options["milena.metrics.kafka.names"]
    node.start()
    check(not any(series.startswith("kafka_") for series in wait_for("a scrape", lambda: scrape(node))), "the option is off")


def compare_with_the_kernel(node: Node) -> None:
    connections = 'kafka_server_socket_server_metrics_connection_count{listener="PLAINTEXT"}'

    def kernel() -> dict[str, float]:
        with open(f"/proc/{node.process.pid}/io") as io, open(f"/proc/{node.process.pid}/stat") as stat:
            transferred, fields = dict(line.split(": ") for line in io), stat.read().rsplit(")", 1)[1].split()
        figures = {f"kafka_server_kafkaserver_linux_disk_{name}_bytes": float(transferred[f"{name}_bytes"]) for name in ("read", "write")}
        return figures | {"process_cpu_seconds_total": (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")}

    lowest, before, highest = kernel(), scrape(node), kernel()
    check(all(lowest[name] <= before[name] <= highest[name] for name in lowest), f"{lowest} to {highest} differ from the metrics")
    with contextlib.ExitStack() as stack:
        for _ in range(100):
            stack.enter_context(socket.create_connection(node.address))
        for series in (connections, "process_open_fds"):
            wait_for(f"100 more of {series}", lambda series=series: abs(scrape(node)[series] - before[series] - 100) < 10)


def alert_for_rebalances(context: Context) -> None:
    """The rule's expression and wait, on two hours of computed epochs: a slow poller fires it, and a deployment of 45 minutes does not."""
    rule = re.search(r"alert: MilenaGroupRebalancing\n.*\n +expr: (.*)\n +for: 1h\n", RULES.read_text())
    assert rule, "the rule has changed"
    port = new_cluster(context).network.port()
    prometheus = Prometheus(context, context.directory, port, "groups: []", {"itself": [f"127.0.0.1:{port}"]})
    minute = f"floor(vector((time() - {int(time.time()) - 7200}) / 60))"
    for epoch, fires in ((f"2 * clamp({minute}, 10, 55)", False), (f"floor({minute} / 6)", True)):
        condition = re.sub(r"milena_group_epoch\[(\w+)\]", rf"({epoch})[\1:1m]", rule[1])
        longest = prometheus.value(f"max_over_time(count_over_time(({condition})[1h:1m])[1h:1m])")
        check(longest is not None and (longest >= 60) == fires, f"the condition held for {longest} minutes of an hour with {epoch}")


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "alert_for_rebalances": alert_for_rebalances,
    "alerts_fire": alerts_fire,
    "alerts_stay_quiet": alerts_stay_quiet,
    "alerts_without_commits": alerts_without_commits,
    "kafka_names": kafka_names,
}
