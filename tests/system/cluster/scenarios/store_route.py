"""Topics that replicate through SeaweedFS, with real processes. tests/zones counts their traffic."""
import itertools
import queue
import re
import threading
import time
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from rig.cluster.bucket import Bucket, fetch
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import Clients, read_all
from scenarios.tiering import milena, wait_for_recovery_point
from scenarios.transactions import PARTITIONS, Run

ROUTE = "milena.replication.route"
# A round of records is large enough for the store.
VALUE_BYTES = 20_000
ROUND_RECORDS = 25
HANG_SECONDS = 15
LARGE_BATCHES = {"enable.idempotence": True, "linger.ms": 50}


def start_cluster(context: Context, name: str, bucket: Bucket, network: Loopback, options: dict[str, str]) -> Cluster:
    (context.directory / name).mkdir()
    cluster = context.enter_context(Cluster(context.program, context.directory / name, network, bucket.options | options))
    cluster.create_voters()
    for node in cluster.nodes.values():
        node.options |= {"broker.rack": f"rack-{node.id}", "metrics.listener": f"127.0.0.1:{network.port()}"}
    cluster.format_and_start()
    return cluster


def reads_of(*nodes: Node) -> int:
    """The GET requests of those nodes since their starts, without the failed ones."""
    pages = b"".join(fetch(f"http://{node.options['metrics.listener']}/metrics") or b"" for node in nodes).decode()
    counts = re.findall(r'^milena_replication_store_(requests|failures)_total\{operation="get"\} (\d+)$', pages, re.MULTILINE)
    return sum(int(count) if kind == "requests" else -int(count) for kind, count in counts)


def send_offsets(producer: Producer, consumer: Consumer, offsets: list[TopicPartition]) -> None:
    """Enforces the timeout that librdkafka ignores after the group's coordinator has died; see docs/manual/transactions.md."""
    outcomes: queue.Queue[KafkaException | None] = queue.Queue()
    group = consumer.consumer_group_metadata()

    def send() -> None:
        try:
            producer.send_offsets_to_transaction(offsets, group, HANG_SECONDS)
            outcomes.put(None)
        except KafkaException as error:
            outcomes.put(error)

    threading.Thread(target=send, daemon=True).start()
    try:
        failure = outcomes.get(timeout=HANG_SECONDS + 1)
    except queue.Empty:
        failure = KafkaException(KafkaError(KafkaError._TIMED_OUT, "send_offsets_to_transaction hangs"))
    if failure:
        raise failure


def copy_until_failure(run: Run) -> None:
    """Continues at the committed offsets. Before every third transaction, it aborts one with the same records."""
    producer = Producer(run.clients.options | LARGE_BATCHES | {"transactional.id": "copier"})
    producer.init_transactions(TIMEOUT_SECONDS)
    consumer = Consumer(run.clients.options | {"group.id": "copier", "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition(run.source, index) for index in range(PARTITIONS)])
    outcomes = itertools.cycle([[True], [True], [False, True]])
    try:
        while not run.clients.stopping.is_set():
            messages = [it for it in consumer.consume(8 * ROUND_RECORDS, 0.2) if not it.error()]
            ends = {it.partition(): TopicPartition(run.source, it.partition(), it.offset() + 1) for it in messages}
            for commits in next(outcomes) if messages else []:
                producer.begin_transaction()
                for message in messages:
                    producer.produce(run.sink, message.value(), message.key(), message.partition())
                send_offsets(producer, consumer, list(ends.values()))
                producer.flush(TIMEOUT_SECONDS)
                (producer.commit_transaction if commits else producer.abort_transaction)(TIMEOUT_SECONDS)
    finally:
        consumer.close()


def copy(run: Run) -> None:
    while not run.clients.stopping.is_set():
        try:
            copy_until_failure(run)
        except KafkaException as error:
            print(f"  the copier starts again after {error}")


def tiered_route_exactly_once(context: Context) -> None:
    """Every record is copied once while leaders and the store are killed. Each node catches up under load, and returns to the route."""
    network = Loopback()
    bucket = Bucket(context, network)
    cluster = start_cluster(context, "nodes", bucket, network, {"milena.tier.backup.enable": "false"})
    run = Run(context, "originals", "copies", context.enter_context(Clients(cluster, {})))
    for topic in run.source, run.sink:
        milena(cluster, "configs", "--alter", "--topic", topic, "--add-config", f"{ROUTE}=store")
    written: dict[bytes, int] = {}
    enough = threading.Event()
    finished = threading.Event()

    def write() -> None:
        for first in itertools.count(1, ROUND_RECORDS):
            numbers = range(first, first + ROUND_RECORDS)
            run.write((index, f"key{index}", str(number).ljust(VALUE_BYTES)) for number in numbers for index in range(PARTITIONS))
            written.update({f"key{index}".encode(): numbers[-1] for index in range(PARTITIONS)})
            if enough.wait(0.4) or run.clients.stopping.is_set():
                return finished.set()

    def wait_for_route(*nodes: Node) -> None:
        before = reads_of(*nodes)
        run.wait_for("responses through the store", lambda: reads_of(*nodes) > before + 4)

    run.clients.spawn(write)
    run.clients.spawn(lambda: copy(run))
    wait_for_route(*cluster.running())
    for topic, kills_store in (run.sink, False), (run.source, True), (run.sink, True), (run.sink, False):
        leader = cluster.leader(topic, context.random.randrange(PARTITIONS))
        time.sleep(context.random.uniform(0, 0.5))
        leader.kill()
        if kills_store:
            bucket.process.kill()
            bucket.process.wait()
        run.wait_for_output(run.count + 16 * ROUND_RECORDS)
        leader.start()
        cluster.wait_until_healthy()
        if kills_store:
            bucket.start()
        wait_for_route(leader)
    enough.set()
    run.wait_for("the last input", finished.is_set)
    check(run.verify(written) > run.count // 10, "the output has almost no aborted records, so they were not tested")
    for topic in run.source, run.sink:
        cluster.check_replicas_identical(topic)
    wait_for("the sweep", lambda: not bucket.names("transit/"), 3 * TIMEOUT_SECONDS)


def update_table(clients: Clients, context: Context) -> dict[bytes, bytes]:
    """Replaces all values until the store has carried some of them, and returns the last ones."""
    producer = Producer(clients.options | LARGE_BATCHES)
    table: dict[bytes, bytes] = {}
    before = reads_of(*clients.cluster.running())

    def update() -> bool:
        # Each flush waits for the route, so it needs several rounds to stay above the break-even rate.
        for _ in range(6):
            table.update({str(key).encode(): context.random.randbytes(VALUE_BYTES) for key in range(ROUND_RECORDS)})
            for key, value in table.items():
                producer.produce("table", value, key)
        check(producer.flush(TIMEOUT_SECONDS) == 0, "the table could not be written")
        return reads_of(*clients.cluster.running()) > before + 6

    wait_for("responses through the store", update)
    return table


def check_table(clients: Clients, table: dict[bytes, bytes], after: str) -> None:
    check({it.key(): it.value() for it in read_all(clients, "table", 1)} == table, f"the table differs after {after}")


def tiered_route_recovery(context: Context) -> None:
    """Compaction, an undelete and a restore keep a topic's records and its route."""
    network = Loopback()
    bucket = Bucket(context, network)
    lost = start_cluster(context, "lost", bucket, network, {"log.cleaner.backoff.ms": "500"})
    with Clients(lost, {}) as clients:
        clients.create_topic("table", 1, 3, {ROUTE: "store", "cleanup.policy": "compact", "max.compaction.lag.ms": "2000"})
        # Only a write closes the active segment.
        wait_for("the compaction", lambda: update_table(clients, context) and read_all(clients, "table", 1)[0].offset() > 0)
        table = update_table(clients, context)
        check_table(clients, table, "the compaction")
        clients.admin.delete_topics(["table"])["table"].result(TIMEOUT_SECONDS)
        milena(lost, "topics", "undelete", "table")
        check_table(clients, table, "the undelete")
        table = update_table(clients, context)
        wait_for_recovery_point(lost)
        milena(lost, "cluster", "tier", "upload")
    for node in lost.nodes.values():
        node.kill()
        node.wipe()
    check(bucket.names("transit/"), "the restore would meet no response in the bucket")
    cluster = start_cluster(context, "restored", bucket, network, {})
    milena(cluster, "cluster", "restore", "--execute")
    cluster.wait_until_healthy()
    clients = context.enter_context(Clients(cluster, {}))
    check_table(clients, table, "the restore")
    check_table(clients, update_table(clients, context), "later updates")


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "tiered_route_exactly_once": tiered_route_exactly_once,
    "tiered_route_recovery": tiered_route_recovery,
}
