"""Tiered storage on SeaweedFS: faults of nodes and of the store under load, and a restore after the loss of every disk."""
import signal
import subprocess
import time
from collections.abc import Callable
from functools import partial

from confluent_kafka import Consumer, KafkaError, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import NewTopic, OffsetSpec
from rig.cluster.bucket import Bucket
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster
from rig.cluster.secured import SecuredCluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import PARTITIONS, SHORT_TIMEOUTS, TOPIC, Clients, NumberProducer, check_record, read_all, scan

TIERED = {"remote.storage.enable": "true", "segment.ms": "2000", "local.retention.ms": "1000"}


def run_milena(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [str(cluster.program.binary), *arguments, "--bootstrap-server", cluster.bootstrap]
    if isinstance(cluster, SecuredCluster):
        properties = cluster.directory / "admin.properties"
        properties.write_text("".join(f"{line}\n" for line in cluster.java_properties("admin")))
        command += ["--command-config", str(properties)]
    return subprocess.run(command, capture_output=True, text=True, timeout=4 * TIMEOUT_SECONDS)


def milena(cluster: Cluster, *arguments: str) -> str:
    result = run_milena(cluster, *arguments)
    check(result.returncode == 0, f"`milena {' '.join(arguments)}` failed: {result.stdout}{result.stderr}")
    return result.stdout


def wait_for_eviction(cluster: Cluster, topic: str, offset: int) -> None:
    """Waits until no replica has a local segment that starts below `offset`."""

    def first_local() -> int:
        return min((int(path.stem) for node in cluster.nodes.values() for path in node.data.glob(f"{topic}-*/*.log")), default=-1)

    wait_for(lambda: f"{topic} to leave the disks up to {offset}; they start at {first_local()}", lambda: first_local() >= offset)


def check_numbers(clients: Clients, count: int) -> None:
    """Every record is found by its offset, and a sample by its time."""
    times: list[list[int]] = [[] for _ in range(PARTITIONS)]
    for message in scan(clients, TOPIC, PARTITIONS):
        index, offset = check_record(message)
        check(offset == len(times[index]), f"{TOPIC}-{index} has offset {offset} in place of {len(times[index])}")
        times[index].append(message.timestamp()[1])
    check(all(len(found) == count for found in times), f"{TOPIC} has {[len(found) for found in times]} records, not {count} each")
    for offset in range(0, count, max(1, count // 25)):
        searches = {TopicPartition(TOPIC, index): OffsetSpec.for_timestamp(times[index][offset]) for index in range(PARTITIONS)}
        for partition, future in clients.admin.list_offsets(searches).items():
            found, expected = future.result(TIMEOUT_SECONDS).offset, times[partition.partition].index(times[partition.partition][offset])
            check(found == expected, f"the search by time found offset {found} of {TOPIC}-{partition.partition}, not {expected}")


def tiered_faults(context: Context) -> None:
    network = Loopback()
    bucket = Bucket(context, network)
    cluster = context.enter_context(Cluster(context.program, context.directory, network, bucket.options))
    cluster.create_voters()
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, SHORT_TIMEOUTS))
    clients.create_topic(TOPIC, PARTITIONS, 3, TIERED)
    producer = NumberProducer(clients, TOPIC, PARTITIONS, {"request.timeout.ms": 2500}, interval=0.02)
    for node, is_wiped in zip(context.random.sample(list(cluster.nodes.values()), 3), (False, True, False), strict=True):
        producer.wait_for_progress()
        wait_for_eviction(cluster, TOPIC, producer.sent)
        node.kill()
        producer.wait_for_progress()
        if is_wiped:
            node.wipe()
            node.format(cluster.id)
        node.start()
        cluster.wait_until_healthy()

    bucket.process.send_signal(signal.SIGSTOP)
    time.sleep(5)
    producer.wait_for_progress()
    node.stop()
    node.start()
    cluster.wait_until_healthy()
    producer.wait_for_progress()
    bucket.process.send_signal(signal.SIGCONT)

    producer.finish()
    wait_for_eviction(cluster, TOPIC, producer.sent)
    check_numbers(clients, producer.sent)
    print(f"  read {producer.sent * PARTITIONS} records from the store")
    topic_id = clients.admin.describe_topics(TopicCollection([TOPIC]))[TOPIC].result(TIMEOUT_SECONDS).topic_id
    halves = (topic_id.get_most_significant_bits(), topic_id.get_least_significant_bits())
    prefix = "topics/" + "".join(f"{half % (1 << 64):016x}" for half in halves)
    check(bucket.names(prefix), f"the bucket has nothing in {prefix}")
    clients.admin.delete_topics([TOPIC])[TOPIC].result(TIMEOUT_SECONDS)
    check(bucket.names(prefix), "the bucket has lost a topic that can still be undeleted")
    milena(cluster, "topics", "purge", TOPIC)
    wait_for(lambda: f"the removal of {bucket.names(prefix)[:3]}", lambda: not bucket.names(prefix))


def wait_for_recovery_point(cluster: Cluster) -> None:
    wait_for("a verified recovery point", lambda: run_milena(cluster, "cluster", "tier", "verify").returncode == 0)


def write_history(cluster: Cluster, clients: Clients) -> tuple[int, Producer]:
    """Returns the number of records in each partition, and a producer whose transaction stays open."""
    clients.create_topic(TOPIC, PARTITIONS, 3, TIERED)
    clients.create_topic("ledger", 1, 3, TIERED)
    clients.create_topic("table", 1, 3, {"cleanup.policy": "compact"})
    wait_for_recovery_point(cluster)
    consumer = Consumer(clients.options | {"group.id": "readers"})
    # The second offset stands for a group that has read records which never reached the store.
    consumer.commit(offsets=[TopicPartition(TOPIC, 0, 1), TopicPartition(TOPIC, 1, 1_000_000)], asynchronous=False)
    consumer.close()
    # The open transaction below holds the recovery point back, and the commit must precede that.
    milena(cluster, "cluster", "tier", "upload")
    numbers = NumberProducer(clients, TOPIC, PARTITIONS, {}, interval=0.02)
    producer = Producer(clients.options | {"transactional.id": "ledger", "transaction.timeout.ms": 600_000})
    producer.init_transactions(TIMEOUT_SECONDS)
    for outcome, end in (("committed", producer.commit_transaction), ("aborted", producer.abort_transaction), ("open", None)):
        producer.begin_transaction()
        for topic in ("ledger", "table"):
            producer.produce(topic, outcome, outcome)
        check(producer.flush(TIMEOUT_SECONDS) == 0, "the transaction could not be written")
        if end:
            end(TIMEOUT_SECONDS)
    numbers.wait_for_progress()
    numbers.finish()
    return numbers.sent, producer


def start_secured(context: Context, name: str, bucket: Bucket, network: Loopback, users: list[str]) -> SecuredCluster:
    (context.directory / name).mkdir()
    cluster = context.enter_context(SecuredCluster(context.program, context.directory / name, bucket.options, users))
    cluster.network = network
    cluster.create_voters()
    return cluster


def tiered_restore(context: Context) -> None:
    network = Loopback()
    bucket = Bucket(context, network)
    lost = start_secured(context, "lost", bucket, network, ["app"])
    lost.format_and_start()
    lost.allow("app", "--producer", "--consumer", *(f"--topic={topic}" for topic in (TOPIC, "ledger", "table")), "--group=*")
    lost.allow("app", "--operation=Write", "--transactional-id=ledger")
    with Clients(lost, lost.librdkafka_options("app")) as clients:
        count, _open = write_history(lost, clients)
        wait_for_eviction(lost, TOPIC, count)
        wait_for("the group's offsets in the store", lambda: is_uploaded(milena(lost, "cluster", "tier"), "__consumer_offsets"))
        for topic in ("ledger", "table"):
            wait_for(f"the ended transactions of {topic}", partial(is_uploaded_up_to_open_record, lost, topic))
        wait_for_recovery_point(lost)
    for node in lost.nodes.values():
        node.kill()
        node.wipe()

    cluster = start_secured(context, "restored", bucket, network, [])
    # Only `admin` exists before the restore.
    cluster.format_flags = lost.format_flags[:2]
    cluster.passwords = lost.passwords
    cluster.format_and_start()
    check("Nothing was changed" in milena(cluster, "cluster", "restore"), "the preview does not say that it changes nothing")
    milena(cluster, "cluster", "restore", "--execute")
    cluster.wait_until_healthy()
    clients = context.enter_context(Clients(cluster, cluster.librdkafka_options("app")))
    check_numbers(clients, count)
    for topic in ("ledger", "table"):
        values = [message.value() for message in read_all(clients, topic, 1)]
        check(values == [b"committed"], f"read_committed finds {values} in {topic}")
    consumer = Consumer(clients.options | {"group.id": "readers"})
    offsets = [found.offset for found in consumer.committed([TopicPartition(TOPIC, index) for index in (0, 1)], TIMEOUT_SECONDS)]
    consumer.close()
    check(offsets == [1, count], f"the group has the offsets {offsets}, not {[1, count]}")
    denied = clients.admin.create_topics([NewTopic("forbidden", 1, 1)])["forbidden"].exception()
    check(denied and denied.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, f"a request without an ACL returned {denied}")
    producer = Producer(clients.options | {"transactional.id": "ledger"})
    producer.init_transactions(TIMEOUT_SECONDS)
    producer.begin_transaction()
    producer.produce("ledger", "later")
    producer.commit_transaction(TIMEOUT_SECONDS)
    wait_for("the new transaction", lambda: [message.value() for message in read_all(clients, "ledger", 1)] == [b"committed", b"later"])


def is_uploaded(table: str, topic: str, left: int = 0) -> bool:
    """The last columns are NOT-UPLOADED and DELAY."""
    return any(row.split()[0] == topic and row.split()[-3] == str(left) for row in table.splitlines() if row.strip())


def is_uploaded_up_to_open_record(cluster: Cluster, topic: str) -> bool:
    return is_uploaded(milena(cluster, "cluster", "tier"), topic, left=1)


SCENARIOS: dict[str, Callable[[Context], None]] = {"tiered_faults": tiered_faults, "tiered_restore": tiered_restore}
