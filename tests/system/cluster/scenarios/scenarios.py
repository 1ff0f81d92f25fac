"""The scenarios. Each runs under the workload and ends by verifying it."""
import contextlib
import shutil
import statistics
import time
from collections import defaultdict
from collections.abc import Callable

from rig.cluster import disks, wire
from rig.cluster.fixture import new_cluster, running_cluster, start_workload
from rig.cluster.network import Bridged
from rig.cluster.nodes import Cluster, Node, new_cluster_id
from rig.cluster.support import Context, Failure, Skipped, check, wait_for
from rig.cluster.workload import TOPIC, Workload
from scenarios import (
    access,
    alerts,
    balancing,
    broken_links,
    damage,
    diagnosis,
    held,
    history,
    host_names,
    lag,
    operations,
    overload,
    queues,
    quiet,
    restarts,
    restoring,
    retries,
    rotation,
    store_route,
    sweeps,
    tiered_history,
    tiering,
    transactions,
    volume_scenarios,
    work_queues,
)
from scenarios.faults import FAULTS, Round, needs_namespaces


def fault_rounds(context: Context) -> None:
    names = context.arguments.fault or list(FAULTS)
    network = context.enter_context(Bridged()) if Bridged.is_available() else None
    if not network and any(map(needs_namespaces, names)):
        context.skip_part("network partitions", "this process may not create network namespaces")
        names = [name for name in names if not needs_namespaces(name)]
    if not names:
        raise Skipped("this process may not create the network namespaces that these faults need")
    cluster, workload = running_cluster(context, network)
    schedule = list(names)
    while len(schedule) < context.arguments.rounds:
        schedule += context.random.sample(names, len(names))
    stalls = defaultdict(list)
    for number, name in enumerate(schedule[: context.arguments.rounds], 1):
        began = time.monotonic()
        try:
            cluster.restore_preferred_leaders()
            workload.producer.take_longest_stall()
            cluster.note(f"round {number}: {name}")
            FAULTS[name](Round(cluster, workload.producer, context.random))
            workload.wait_until_recovered()
            stalls[name].append(workload.producer.take_longest_stall())
        except Failure as failure:
            raise Failure(f"round {number}, {name}: {failure}") from failure
        print(f"  round {number}, {name}: producer stalled {stalls[name][-1]:.2f} s ({time.monotonic() - began:.1f} s)")
    workload.verify()
    for name, values in stalls.items():
        print(f"  {name}: {len(values)} rounds, stall median {statistics.median(values):.2f} s, longest {max(values):.2f} s")


def wait_for_complaint(node: Node, *words: str) -> None:
    """Waits for a warning or error that has all the words."""

    def complained() -> bool:
        lines = [line for line in node.output().splitlines() if " INFO " not in line]
        return any(all(word.lower() in line.lower() for word in words) for line in lines)

    wait_for(lambda: f"{node} to report a problem with {words}:\n{node.log_tail()}", complained)


def check_never_listed(cluster: Cluster, workload: Workload, node: Node) -> None:
    """For longer than a broker session, no member offers `node` to clients, and the cluster accepts writes."""
    deadline = time.monotonic() + 4
    while time.monotonic() < deadline:
        workload.producer.wait_for_progress()
        for member in cluster.others(node):
            view = wire.metadata(member.address)
            check(view and view.cluster_id == cluster.id, f"{member} is no longer in the cluster: {view}")
            check(node.address not in view.brokers.values(), f"{member} lists the rejected {node} as a broker")


def remove(cluster: Cluster, workload: Workload, node: Node) -> None:
    node.kill()
    workload.producer.wait_for_progress()
    for other in cluster.others(node):
        wait_for(f"{node} to be fenced", lambda other=other: (view := wire.metadata(other.address)) and node.id not in view.brokers)


def node_of_another_cluster(context: Context) -> None:
    cluster, workload = running_cluster(context)
    node = cluster.controller()
    remove(cluster, workload, node)
    original = node.data.rename(node.directory / "original")
    foreign_id = new_cluster_id()
    node.format(foreign_id)
    node.start()
    check(node.wait_for_exit() != 0, f"{node} reported success in another cluster")
    wait_for_complaint(node, cluster.id, foreign_id)
    check_never_listed(cluster, workload, node)
    node.kill()
    node.wipe()
    original.rename(node.data)
    node.start()
    workload.verify()


def duplicate_node_id(context: Context) -> None:
    cluster, workload = running_cluster(context)
    cluster.add_broker(4)
    cluster.wait_until_healthy()
    duplicate = cluster.create_node(4)
    cluster.configure(duplicate, voter=False)
    duplicate.format(cluster.id)
    duplicate.start()
    wait_for_complaint(duplicate, "node.id")
    check_never_listed(cluster, workload, duplicate)
    duplicate.kill()
    workload.verify()


def wiped_disk(context: Context) -> None:
    """The node refuses to start on the empty disk, and copies everything back once the disk is formatted."""
    cluster, workload = running_cluster(context)
    for choose in (cluster.controller, lambda: cluster.leader(TOPIC, 0)):
        node = choose()
        node.kill()
        node.wipe()
        node.start()
        check(node.wait_for_exit() != 0, f"{node} reported success on an empty disk")
        wait_for_complaint(node, "format")
        check(not (node.data / "meta.properties").exists(), f"{node} formatted the empty disk itself")
        node.format(cluster.id)
        node.start()
        workload.wait_until_recovered()
    workload.verify()


def older_disk(context: Context) -> None:
    """A leader comes back at once with a backup that was taken after a clean shutdown, so nothing on the disk looks wrong."""
    cluster, workload = running_cluster(context)
    node = cluster.leader(TOPIC, 0)
    node.stop()
    backup = shutil.copytree(node.data, node.directory / "backup")
    node.start()
    workload.wait_until_recovered()
    workload.create_topic("after-backup", 3, 3)
    cluster.restore_preferred_leaders()
    workload.wait_until_recovered()
    node.kill()
    node.wipe()
    backup.rename(node.data)
    node.start()
    workload.verify()
    check(("after-backup", 0) in wire.metadata(node.address).partitions, f"{node} does not know a topic that is newer than its backup")


def lost_voters(context: Context) -> None:
    """Two of three voters keep the controller available. One alone changes nothing, and recovers when a second returns."""
    cluster, workload = running_cluster(context)
    first = cluster.controller()
    remove(cluster, workload, first)
    workload.create_topic("with-two-voters", 1, 2)
    second = next(node for node in cluster.running() if node is not cluster.controller())
    second.kill()
    check(not workload.try_create_topic("with-one-voter", seconds=4), "a topic was created without a majority")
    second.start()
    workload.producer.wait_for_progress()
    first.start()
    workload.verify()


def disk_fault(
    context: Context,
    mount: Callable[..., contextlib.AbstractContextManager[None]],
    fault: Callable[..., contextlib.AbstractContextManager[None]],
    message: str,
) -> None:
    """The only disk of a leader fails. Leadership moves, the node reports the cause and exits, and it catches up after the repair."""
    cluster = new_cluster(context)
    cluster.options["milena.disk.stall.timeout.ms"] = "10000"
    cluster.create_voters()
    node, disk = cluster.nodes[1], context.directory / "disk"
    context.enter_context(mount(disk))
    context.callback(node.kill)
    node.data = disk / "data"
    cluster.configure(node, voter=True)
    cluster.format_and_start()
    workload = start_workload(context, cluster)
    with fault(disk):
        cluster.note(f"the disk of {node} fails")
        wait_for_complaint(node, message)
        workload.producer.wait_for_progress()
        leaders = {partition.leader for partition in wire.metadata(cluster.nodes[2].address).partitions.values()}
        check(node.id not in leaders, f"{node} still leads partitions")
        print(f"  producer stalled {workload.producer.take_longest_stall():.2f} s")
    check(node.wait_for_exit() != 0, f"{node} reported success after its disk failed")
    node.start()
    workload.verify()


Scenarios = dict[str, Callable[[Context], None]]
FAULT_SCENARIOS: Scenarios = {
    "fault_rounds": fault_rounds,
    "node_of_another_cluster": node_of_another_cluster,
    "duplicate_node_id": duplicate_node_id,
    "wiped_disk": wiped_disk,
    "older_disk": older_disk,
    "lost_voters": lost_voters,
    "ca_change": rotation.ca_change,
    "refused_certificate": rotation.refused_certificate,
    "hung_disk": lambda context: disk_fault(context, disks.ext4_disk, disks.frozen, "has not returned"),
    **broken_links.SCENARIOS,
    **damage.SCENARIOS,
    **history.SCENARIOS,
    **host_names.SCENARIOS,
    **retries.SCENARIOS,
    **transactions.SCENARIOS,
}
# The release check records each part by itself, so that a repair reruns only that part.
PARTS: dict[str, Scenarios] = {
    "faults": FAULT_SCENARIOS,
    "operations": operations.SCENARIOS | restarts.SCENARIOS | access.SCENARIOS | sweeps.SCENARIOS | quiet.SCENARIOS,
    "monitoring": alerts.SCENARIOS | diagnosis.SCENARIOS | lag.SCENARIOS | queues.SCENARIOS | work_queues.SCENARIOS,
    "storage": tiering.SCENARIOS | tiered_history.SCENARIOS | store_route.SCENARIOS | restoring.SCENARIOS | held.SCENARIOS,
    "load": balancing.SCENARIOS | overload.SCENARIOS | volume_scenarios.SCENARIOS,
}
SCENARIOS: Scenarios = {name: scenario for part in PARTS.values() for name, scenario in part.items()}
