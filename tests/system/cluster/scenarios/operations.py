"""Scenarios that change the size of a cluster with `milena cluster`, as the manual describes."""
import io
import subprocess
import tarfile
import time
from collections import Counter
from collections.abc import Callable

import zstandard
from confluent_kafka import Producer
from confluent_kafka.admin import ConfigResource, ConfigSource
from rig.cluster import wire
from rig.cluster.fixture import new_cluster, running_cluster, start_workload
from rig.cluster.launch import REPOSITORY
from rig.cluster.nodes import Cluster, Milena, Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, Skipped, check, wait_for
from rig.cluster.workload import SHORT_TIMEOUTS, TOPIC, Clients, committed_offset, read_all

FORMATS = REPOSITORY / "crates/broker/tests/golden/formats"
# The last sample that was written without replication.
SINGLE_NODE_SAMPLE = "third"


def command(cluster: Cluster, *arguments: str) -> list[str]:
    return [str(cluster.program.binary), "cluster", *arguments, "--bootstrap-server", cluster.bootstrap]


def run(cluster: Cluster, *arguments: str, code: int = 0) -> str:
    result = subprocess.run(command(cluster, *arguments), capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)
    output = result.stdout + result.stderr
    cluster.note(f"milena cluster {' '.join(arguments)}\n{output}")
    check(result.returncode == code, f"`milena cluster {' '.join(arguments)}` exited with code {result.returncode}:\n{output}")
    return output


def assignment(cluster: Cluster) -> dict[tuple[str, int], tuple[int, ...]]:
    return {name: partition.replicas for name, partition in cluster.metadata().partitions.items()}


def throttles(clients: Clients, topic: str) -> list[str]:
    found = []
    for resource in [ConfigResource("topic", topic), *(ConfigResource("broker", str(node)) for node in clients.cluster.nodes)]:
        entries = clients.admin.describe_configs([resource])[resource].result().values()
        dynamic = (ConfigSource.DYNAMIC_TOPIC_CONFIG.value, ConfigSource.DYNAMIC_BROKER_CONFIG.value)
        found += [f"{resource.name}: {entry.name}" for entry in entries if "throttled" in entry.name and entry.source in dynamic]
    return found


def wait_until_unthrottled(clients: Clients, topic: str) -> None:
    wait_for(lambda: f"the removal of {throttles(clients, topic)}", lambda: not throttles(clients, topic), 10)


def add_and_remove_broker(context: Context) -> None:
    cluster, workload = running_cluster(context)
    check("--allow-fewer-replicas" in run(cluster, "decommission", "3", code=1), "no remedy for too few brokers")
    added = cluster.add_broker(4)
    cluster.wait_until_healthy()
    before = assignment(cluster)
    check(TOPIC in run(cluster, "rebalance", "--dry-run"), "the dry run lists no move")
    check(assignment(cluster) == before, "the dry run moved replicas")

    run(cluster, "rebalance", "--throttle", "10MiB")
    cluster.wait_until_healthy()
    partitions = cluster.metadata().partitions.values()
    replicas = Counter(node for partition in partitions for node in partition.replicas)
    leaders = Counter(partition.leader for partition in partitions)
    check(list(replicas.values()) == [9] * 4 and list(leaders.values()) == [3] * 4, f"replicas {replicas}, leaders {leaders}")
    wait_until_unthrottled(workload, TOPIC)
    workload.wait_until_recovered()

    run(cluster, "decommission", "4")
    cluster.wait_until_healthy()
    check(all(added.id not in replicas for replicas in assignment(cluster).values()), "the decommissioned broker still has replicas")
    wait_for("the moved replicas to be removed", lambda: not list(added.data.glob(f"{TOPIC}-?")))
    cluster.nodes.pop(added.id).stop()
    cluster.wait_until_healthy()
    check("Unregistered" in run(cluster, "decommission", "4"), "the stopped broker was not unregistered")
    run(cluster, "status")
    workload.verify()


def throttle_and_interrupt(context: Context) -> None:
    """Ctrl-C cancels the moves and removes the throttle. A second run finishes them no faster than its throttle allows."""
    cluster = new_cluster(context)
    cluster.create_voters()
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, SHORT_TIMEOUTS))
    clients.create_topic("bulk", 1, 1)
    producer = Producer(clients.options)
    for _ in range(240):
        producer.produce("bulk", bytes(100 << 10))
    check(producer.flush(TIMEOUT_SECONDS) == 0, "the topic could not be filled")
    before = assignment(cluster)

    arguments = ("rebalance", "--replication-factor", "2", "--throttle")
    with subprocess.Popen(command(cluster, *arguments, "100KiB"), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_for("the move to start", lambda: assignment(cluster) != before)
            check(throttles(clients, "bulk"), "the move is not throttled")
        finally:
            process.terminate()
    check(process.returncode == 1, f"the interrupted rebalance exited with code {process.returncode}")
    wait_for("the move to be cancelled", lambda: assignment(cluster) == before, 10)
    wait_until_unthrottled(clients, "bulk")

    began = time.monotonic()
    run(cluster, *arguments, "4MiB")
    seconds = time.monotonic() - began
    print(f"  copied 23 MiB at 4 MiB/s in {seconds:.1f} s")
    check(seconds > 3, "the throttle had no effect")
    cluster.wait_until_healthy()
    check(len(assignment(cluster)["bulk", 0]) == 2, "the replica was not added")
    cluster.check_replicas_identical("bulk")


def single_node(context: Context) -> tuple[Cluster, Node]:
    cluster = new_cluster(context)
    # The sample's records and commits are older than any default retention.
    cluster.options["offsets.retention.minutes"] = "2147483647"
    node = cluster.nodes[1] = cluster.create_node(1)
    node.options = {"listeners": f"PLAINTEXT://{node.endpoint}", "log.dirs": str(node.data)}
    return cluster, node


def grow(context: Context, cluster: Cluster, verify_old_data: Callable[[Clients], None], dynamic: bool = False) -> None:
    """Turns the stopped single node into one of three, then checks that the two new nodes serve its data without it."""
    first = cluster.nodes[1]
    cluster.nodes |= {node_id: cluster.create_node(node_id) for node_id in (2, 3)}
    if dynamic:
        servers = ",".join(node.controller_endpoint for node in cluster.nodes.values())
        cluster.quorum_options = {"controller.quorum.bootstrap.servers": servers, "controller.quorum.auto.join.enable": "true"}
    else:
        cluster.use_static_quorum()
    cluster.configure(first, voter=True)
    first.start()
    cluster.id = cluster.metadata().cluster_id
    for node in cluster.others(first):
        cluster.configure(node, voter=True)
        node.format(cluster.id, *(["--no-initial-controllers"] if dynamic else []))
        node.start()
    cluster.wait_until_healthy()
    wait_for(lambda: f"three voters in {cluster.quorum()}", lambda: len(cluster.quorum().voters) == 3)
    run(cluster, "rebalance", "--replication-factor", "3")
    cluster.wait_until_healthy()
    check(all(len(replicas) == 3 for replicas in assignment(cluster).values()), f"not all are replicated: {assignment(cluster)}")
    workload = start_workload(context, cluster)
    first.kill()
    workload.producer.wait_for_progress()
    verify_old_data(workload)
    first.start()
    workload.verify()


def grow_single_node(context: Context, dynamic: bool = False) -> None:
    cluster, node = single_node(context)
    with zstandard.open(FORMATS / f"{SINGLE_NODE_SAMPLE}.tar.zst") as packed, tarfile.open(fileobj=io.BytesIO(packed.read())) as archive:
        archive.extractall(node.data)
    expected = (FORMATS / f"{SINGLE_NODE_SAMPLE}.txt").read_text().splitlines()

    def verify_old_data(clients: Clients) -> None:
        messages = [message for topic in ("orders", "profiles") for message in read_all(clients, topic, 1)]
        found = [f"{message.topic()} {message.offset()} {message.value().decode()}" for message in messages]
        found.append("billing orders {} {}".format(*committed_offset(cluster, "billing", "orders")))
        check(found == expected, f"the grown cluster differs from the sample in {sorted(set(found) ^ set(expected))}")

    grow(context, cluster, verify_old_data, dynamic)


def grow_earlier_release(context: Context) -> None:
    if not context.arguments.old_milena:
        raise Skipped("needs the binary of an earlier release: --old-milena FILE")
    cluster, node = single_node(context)
    node.program = Milena(context.arguments.old_milena.resolve())
    node.start()
    cluster.wait_until_healthy()
    expected = {(number % 4, number // 4, f"record {number}".encode()) for number in range(100_000)}
    with Clients(cluster, SHORT_TIMEOUTS) as clients:
        clients.create_topic("old", 4, 1)
        producer = Producer(clients.options | {"enable.idempotence": True, "compression.type": "lz4"})
        for index, _, value in sorted(expected):
            producer.produce("old", value, partition=index)
        check(producer.flush(TIMEOUT_SECONDS) == 0, "the earlier release did not accept the records")
    wait_for("a commit", lambda: wire.coordinator(node.address, "old-group") and wire.commit(node.address, "old-group", "old", 1234))
    node.stop()
    node.program = context.program

    def verify_old_data(clients: Clients) -> None:
        found = {(message.partition(), message.offset(), message.value()) for message in read_all(clients, "old", 4)}
        check(found == expected, f"{len(found ^ expected)} records differ")
        check(committed_offset(cluster, "old-group", "old") == (1234, ""), "the committed offset is lost")

    grow(context, cluster, verify_old_data)


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "add_and_remove_broker": add_and_remove_broker,
    "throttle_and_interrupt": throttle_and_interrupt,
    "grow_single_node": grow_single_node,
    "grow_with_dynamic_quorum": lambda context: grow_single_node(context, dynamic=True),
    "grow_earlier_release": grow_earlier_release,
}
