"""Scenarios in which the cluster reacts to a lost, new or frozen broker by itself."""
import os
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable

from rig.cluster import wire
from rig.cluster.fixture import new_cluster, start_workload
from rig.cluster.nodes import Cluster, Node
from rig.cluster.support import Context, Skipped, check, wait_for
from rig.cluster.workload import PARTITIONS, TOPIC
from scenarios.operations import assignment, run, throttles

BALANCER = {
    "milena.balancer.enable": "true",
    "milena.balancer.interval.ms": "300",
    "milena.balancer.broker.timeout.ms": "4000",
    # The nodes share the test machine's disk, which may be nearly full.
    "milena.balancer.max.disk.percent": "99",
}
FAILOVER_EVENTS = ("broker_fenced", "broker_demoted", "broker_link_down", "leader_disk_slow", "broker_isolated", "isr_shrunk")
DEFAULT_TIMEOUTS = {"broker.session.timeout.ms": "9000", "broker.heartbeat.interval.ms": "2000", "replica.lag.time.max.ms": "30000"}


def is_balanced(cluster: Cluster) -> bool:
    """Three replicas for each partition, and each broker within one replica and one leader of the mean."""
    partitions = list(cluster.metadata().partitions.values())
    replicas = Counter(node for partition in partitions for node in partition.replicas)
    leaders = Counter(partition.leader for partition in partitions)
    is_even = all(abs(counts[node] - counts.total() / len(cluster.nodes)) <= 1 for counts in (replicas, leaders) for node in cluster.nodes)
    return is_even and set(replicas) == set(cluster.nodes) and all(len(it.replicas) == len(it.isr) == 3 for it in partitions)


def wait_until_balanced(cluster: Cluster) -> None:
    wait_for(lambda: f"a balanced cluster: {assignment(cluster)}\n{run(cluster, 'balancer')}", lambda: is_balanced(cluster))


def self_healing(context: Context) -> None:
    """One of four brokers dies for good and a fifth joins. No command changes anything."""
    disk = shutil.disk_usage(context.directory)
    if disk.free < 0.07 * disk.total:
        raise Skipped("not enough disk space: the balancer moves nothing to a disk that is more than 94% full")
    cluster = new_cluster(context)
    cluster.options |= BALANCER
    cluster.create_voters()
    cluster.format_and_start()
    cluster.add_broker(4)
    cluster.wait_until_healthy()
    workload = start_workload(context, cluster)
    wait_until_balanced(cluster)
    cluster.nodes.pop(4).kill()
    wait_until_balanced(cluster)
    cluster.add_broker(5)
    wait_until_balanced(cluster)
    wait_for("the balancer to rest", lambda: run(cluster, "balancer").strip() == "Balancer: balanced")
    check(not throttles(workload, TOPIC), "a throttle was left behind")
    logs = "".join(node.output() for node in cluster.nodes.values())
    check("replaces a replica" in logs and "evens out the number of replicas" in logs, "the moves were not explained")
    workload.verify()


def default_cluster(context: Context) -> Cluster:
    cluster = new_cluster(context)
    cluster.options |= DEFAULT_TIMEOUTS
    cluster.create_voters()
    cluster.format_and_start()
    return cluster


def seconds_to_route_around(cluster: Cluster, node: Node) -> float:
    """Freezes `node` until another broker's metadata has it in no ISR of the workload's topic."""
    witness, began = cluster.others(node)[0], time.monotonic()
    node.signal(signal.SIGSTOP)

    def is_out() -> bool:
        view = wire.metadata(witness.address)
        return bool(view) and all(node.id not in view.partitions[TOPIC, index].isr for index in range(PARTITIONS))

    wait_for(f"{node} to leave the ISRs", is_out)
    seconds = time.monotonic() - began
    node.signal(signal.SIGCONT)
    return seconds


def frozen_broker(context: Context) -> None:
    cluster = default_cluster(context)
    workload = start_workload(context, cluster)
    for name, choose in (("broker", cluster.broker_other_than_controller), ("active controller", cluster.controller)):
        cluster.restore_preferred_leaders()
        seconds = seconds_to_route_around(cluster, choose())
        print(f"  a frozen {name} was replaced after {seconds:.1f} s")
        check(seconds < 6, "the failover waited for the session timeout")
        workload.wait_until_recovered()
    workload.verify()


def cpu_overload(context: Context) -> None:
    """Eight busy processes for each core compete with the cluster for --minutes. No leader changes and no ISR shrinks."""
    cluster = default_cluster(context)
    workload = start_workload(context, cluster)
    for _ in range(8 * len(os.sched_getaffinity(0))):
        burner = context.enter_context(subprocess.Popen(["setpriv", "--pdeathsig=KILL", sys.executable, "-c", "while True: pass"]))
        context.callback(burner.kill)
    time.sleep(60 * context.arguments.minutes)
    lines = [line for node in cluster.nodes.values() for line in node.output().splitlines()]
    failovers = [line for line in lines if any(event in line for event in FAILOVER_EVENTS)]
    check(not failovers, f"{len(failovers)} false failovers, first {failovers[:1]}")
    workload.verify()


SCENARIOS: dict[str, Callable[[Context], None]] = {"self_healing": self_healing, "frozen_broker": frozen_broker}
