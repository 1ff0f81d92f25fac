"""Damaged files, a full disk, a lost majority and a rolling upgrade, with the commands that an operator uses for them."""
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from rig.cluster import disks, wire
from rig.cluster.fixture import new_cluster, running_cluster, start_workload
from rig.cluster.nodes import Cluster, Milena, Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, Skipped, check, wait_for
from rig.cluster.workload import SHORT_TIMEOUTS, TOPIC, Clients, read_all
from scenarios.operations import command, run


def first_segment(node: Node, index: int) -> Path:
    return min(node.data.glob(f"{TOPIC}-{index}/*.log"))


def flip_bit(path: Path, position: int) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 16]))


def status(cluster: Cluster) -> str:
    return subprocess.run(command(cluster, "status"), capture_output=True, text=True).stdout


def damaged_files(context: Context) -> None:
    """Every replica of one partition is damaged in another batch while it runs. Then a stopped node loses files of all kinds."""
    cluster, workload = running_cluster(context)
    wait_for("records", lambda: all(first_segment(node, 0).stat().st_size > 30_000 for node in cluster.nodes.values()))
    content, position = first_segment(cluster.nodes[1], 0).read_bytes(), 0
    for node in cluster.nodes.values():
        position += 12 + int.from_bytes(content[position + 8 : position + 12], "big")
        flip_bit(first_segment(node, 0), position - 1)
    report = run(cluster, "scrub", "--topic", TOPIC)
    check("No damage remains" in report and f"Repaired {TOPIC}-0: offsets" in report, f"the scrub printed {report}")

    node = cluster.leader(TOPIC, 1)
    node.stop()
    shutil.rmtree(node.data / f"{TOPIC}-1")
    first_segment(node, 2).write_bytes(first_segment(node, 2).read_bytes()[:1000])
    flip_bit(min(node.data.glob("__cluster_metadata-0/*.log")), 2000)
    node.start()
    workload.wait_until_recovered()
    check("No damage remains" in run(cluster, "scrub"), "damage remains")
    for event in ("replica_lost_records", "metadata_log_damaged"):
        check(event in node.output(), f"{node} did not log {event}")
    workload.verify()


def write(clients: Clients, numbers: range) -> None:
    """Writes one batch for each number."""
    producer = Producer(clients.options | {"enable.idempotence": True, "batch.num.messages": 1})
    for number in numbers:
        producer.produce(TOPIC, f"record {number:04}".encode(), partition=0)
    check(producer.flush(TIMEOUT_SECONDS) == 0, "the records were not acknowledged")


def stored(clients: Clients) -> list[int]:
    return [int(message.value().split()[1]) for message in read_all(clients, TOPIC, 1)]


def no_intact_copy(context: Context) -> None:
    """One batch is corrupt on every replica. It is reported until the operator gives it up, and nothing else is lost."""
    cluster = new_cluster(context)
    cluster.create_voters()
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, SHORT_TIMEOUTS))
    clients.create_topic(TOPIC, 1, 3)
    write(clients, range(20))
    for node in cluster.nodes.values():
        flip_bit(first_segment(node, 0), first_segment(node, 0).read_bytes().index(b"record 0007"))
    check("offsets 7 to 7" in run(cluster, "scrub", code=1), "the scrub does not name the offset")
    accept = ("accept-loss", "--topic", TOPIC, "--partition", "0")
    check("Nothing was changed" in run(cluster, *accept), "the preview does not say that it is one")
    check("offsets 7 to 7" in run(cluster, "status", code=1), "the preview closed the hole")
    run(cluster, *accept, "--execute")
    check(stored(clients) == [*range(7), *range(8, 20)], "more than the corrupt record is gone")
    check("No damage remains" in run(cluster, "scrub"), "damage remains")


def unclean_election(context: Context) -> None:
    """The only in-sync replica is gone. The preview and the election both choose the longer of the other two logs."""
    cluster = new_cluster(context)
    cluster.create_voters()
    cluster.format_and_start()
    brokers = [cluster.add_broker(node_id) for node_id in (4, 5, 6)]
    cluster.wait_until_healthy()
    clients = context.enter_context(Clients(cluster, SHORT_TIMEOUTS))
    topic = NewTopic(TOPIC, 1, replica_assignment=[[6, 4, 5]], config={"min.insync.replicas": "1"})
    clients.admin.create_topics([topic])[TOPIC].result()
    for turn, node in enumerate(brokers):
        write(clients, range(10 * turn, 10 * turn + 10))
        node.stop()
    for node in brokers[:2]:
        node.start()
    elect = [cluster.program.binary, "elect", "--bootstrap-server", cluster.bootstrap, "--election-type", "unclean"]
    elect += ["--topic", TOPIC, "--partition", "0"]

    def preview() -> str:
        return subprocess.run([*elect, "--dry-run"], capture_output=True, text=True).stdout

    loss = "from offset 20 on that are on the unavailable brokers 6"
    wait_for(lambda: f"both replicas in the preview:\n{preview()}", lambda: loss in preview())
    check("broker 5 would lead" in preview() and cluster.metadata().partitions[TOPIC, 0].leader < 0, f"the preview printed {preview()}")
    wait_for("the election", lambda: subprocess.run(elect, capture_output=True).returncode == 0)
    check(stored(clients) == list(range(20)), "the shorter log was elected")


def full_disk(context: Context) -> None:
    """Another program fills a leader's disk. The node hands over, restarts on the full disk, and catches up when space returns."""
    cluster = new_cluster(context)
    cluster.create_voters()
    node, disk = cluster.nodes[1], context.directory / "disk"
    context.enter_context(disks.memory_disk(disk))
    context.callback(node.kill)
    node.data = disk / "data"
    cluster.configure(node, voter=True)
    cluster.format_and_start()
    workload = start_workload(context, cluster)
    with disks.full(disk):
        wait_for(lambda: f"the full disk to be reported:\n{status(cluster)}", lambda: "broker 1 refuses writes" in status(cluster))
        workload.producer.wait_for_progress()
        print(f"  producer stalled {workload.producer.take_longest_stall():.2f} s")
        node.check_running()
        node.kill()
        node.start()
        wait_for(lambda: f"{node} to start:\n{node.log_tail()}", lambda: (view := wire.metadata(node.address)) and node.id in view.brokers)
        workload.producer.wait_for_progress()
    workload.verify()


def lost_majority(context: Context) -> None:
    """Two voters lose their disks. The third founds a new quorum, which the others join after they are formatted."""
    cluster, workload = running_cluster(context)
    survivor, *lost = cluster.nodes.values()
    for node in cluster.nodes.values():
        node.kill()
    recover = [*survivor.program.storage(), "recover-quorum", "--config", survivor.write_properties()]
    for flags, expected in (([], "Nothing was changed"), (["--execute"], "is now the only voter")):
        result = subprocess.run([*recover, *flags], capture_output=True, text=True)
        check(expected in result.stdout and "May be lost" in result.stdout, f"recover-quorum printed {result.stdout}{result.stderr}")
    survivor.start()
    for node in lost:
        node.wipe()
        node.format(cluster.id)
        node.start()
    workload.wait_until_recovered()
    wait_for("three voters", lambda: len(cluster.quorum().voters) == 3)
    workload.verify()


def rolling_upgrade(context: Context) -> None:
    """A cluster of the previous release is upgraded one node at a time, with crashes on the way, and then rolled back."""
    if not context.arguments.old_milena:
        raise Skipped("pass --old-milena")
    cluster, old = new_cluster(context), Milena(context.arguments.old_milena.resolve())
    cluster.program = old
    cluster.create_voters()
    cluster.format_and_start()
    workload = start_workload(context, cluster)
    new, (first, second, third) = context.program, cluster.nodes.values()
    steps = [(first, new, Node.stop), (first, old, Node.stop), (first, new, Node.kill), (second, new, Node.kill), (third, new, Node.stop)]
    steps += [(node, old, Node.stop) for node in (first, second, third)]
    for node, program, end in steps:
        end(node)
        node.program = program
        node.start()
        workload.wait_until_recovered()
        cluster.restore_preferred_leaders()
        workload.wait_until_recovered()
    check("No damage remains" in run(cluster, "scrub"), "damage remains")
    workload.verify()
    for node in cluster.nodes.values():
        for event in ("_damaged", "replica_lost_records", "truncation_refused"):
            check(event not in node.log.read_text(), f"{node} logged {event}")


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "damaged_files": damaged_files,
    "no_intact_copy": no_intact_copy,
    "unclean_election": unclean_election,
    "full_disk": full_disk,
    "lost_majority": lost_majority,
    "rolling_upgrade": rolling_upgrade,
}
