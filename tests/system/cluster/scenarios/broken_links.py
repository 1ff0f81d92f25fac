"""Java's and librdkafka's clients keep working while links between nodes drop packets. Nodes and clients use their default timeouts."""
import time
from collections.abc import Callable

from confluent_kafka import KafkaException, Producer
from rig.cluster import launch
from rig.cluster.fixture import new_cluster
from rig.cluster.network import Bridged
from rig.cluster.nodes import Cluster, Node
from rig.cluster.support import Context, Skipped, check
from rig.cluster.workload import Clients
from scenarios.balancing import DEFAULT_TIMEOUTS
from scenarios.transactions import PARTITIONS, Run

INPUT_RECORDS = 100_000
# The cluster must serve again after this long, and each client must then make progress within the second limit.
RESUME_SECONDS, CLIENT_SECONDS = 10, 15
# The nodes that each case cuts from a leader, given the cluster and the active controller.
CUTS: dict[str, Callable[[Cluster, Node], list[Node]]] = {
    "its followers": lambda cluster, controller: cluster.others(controller),
    "the controller": lambda _, controller: [controller],
    "all nodes": lambda cluster, _: list(cluster.nodes.values()),
}


def write_transactions(run: Run) -> None:
    """Commits consecutive numbers, one in each transaction."""
    producer, number = Producer({"bootstrap.servers": run.cluster.bootstrap, "transactional.id": "numbers", "log_level": 0}), 1
    producer.init_transactions()
    while not run.clients.stopping.wait(0.1):
        producer.begin_transaction()
        producer.produce(run.sink, str(number), "librdkafka", 0)
        try:
            producer.commit_transaction()
            number += 1
        except KafkaException as error:
            check(error.args[0].txn_requires_abort(), f"the transaction failed: {error}")
            producer.abort_transaction()


def start_clients(context: Context, cluster: Cluster) -> Run:
    run = Run(context, "originals", "copies", context.enter_context(Clients(cluster, {})))
    run.write((index, f"java{index}", str(number + 1)) for number in range(INPUT_RECORDS) for index in range(PARTITIONS))
    for index in range(PARTITIONS):
        run.add_worker(
            *("-cp", launch.java_class_path("kafka-tools"), "org.apache.kafka.tools.TransactionalMessageCopier"),
            *("--broker-list", cluster.bootstrap, "--input-topic", run.source, "--input-partition", str(index)),
            *("--output-topic", run.sink, "--consumer-group", "copiers", "--transactional-id", f"copier-{index}"),
            *("--transaction-size", "5", "--transaction-timeout", "60000"),
        )
    run.clients.spawn(lambda: write_transactions(run))
    run.wait_for("output from every producer", lambda: len(run.last) == PARTITIONS + 1)
    return run


def wait_for_progress(run: Run, what: str) -> None:
    before = dict(run.last)

    def has_progressed() -> bool:
        return all(run.last[key] > value for key, value in before.items())

    run.clients.wait_for(lambda: f"progress from {before} with {what}; it is at {run.last}", has_progressed, CLIENT_SECONDS)


def broken_links(context: Context) -> None:
    if not Bridged.is_available():
        raise Skipped("this process may not create network namespaces")
    network = context.enter_context(Bridged())
    cluster = new_cluster(context, network)
    cluster.options |= DEFAULT_TIMEOUTS | {"transaction.state.log.num.partitions": "6"}
    cluster.create_voters()
    cluster.format_and_start()
    cluster.add_broker(4)
    cluster.wait_until_healthy()
    run = start_clients(context, cluster)
    for name, others in CUTS.items():
        cluster.restore_preferred_leaders()
        controller = cluster.controller()
        leader = next(node for index in range(PARTITIONS) if (node := cluster.leader(run.sink, index)) is not controller)
        cluster.note(f"cutting {leader} from {name}")
        for other in others(cluster, controller):
            if other is not leader:
                network.drop(other.address[0], leader.address[0])
        time.sleep(RESUME_SECONDS)
        began = time.monotonic()
        wait_for_progress(run, f"a leader that is cut from {name}")
        print(f"  a leader is cut from {name}: every client made progress within {time.monotonic() - began:.1f} s after {RESUME_SECONDS} s")
        network.heal()
        cluster.wait_until_healthy(120)
    wait_for_progress(run, "the repaired network")
    check(all(worker.process.poll() is None for worker in run.workers), "a Java client has failed")


SCENARIOS: dict[str, Callable[[Context], None]] = {"broken_links": broken_links}
