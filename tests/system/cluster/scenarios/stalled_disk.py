"""Cuts the power of three nodes while the disk of one is stalled, and reads the acknowledged records from the nodes that return."""

import itertools
import time
from collections.abc import Callable

from rig.cluster.support import Context, check
from rig.cluster.volume import Model
from rig.cluster.workload import SHORT_TIMEOUTS, Clients, NumberProducer, read_all, value_of
from scenarios.volume_scenarios import Site

PARTITIONS = 6
STALLED = 3
STALL_MICROSECONDS = 60_000_000
# Before and after the leaders take the stalled replica out of their ISRs.
STALL_SECONDS = (0.8, 4.0)


def missing_after_cut(site: Site, topic: str, stall_seconds: float, returning: tuple[int, ...]) -> int:
    """The number of acknowledged records that the `returning` nodes lack."""
    cluster = site.cluster
    with Clients(cluster, SHORT_TIMEOUTS) as clients:
        clients.create_topic(topic, PARTITIONS, 3, {"retention.ms": "-1"})
        cluster.wait_until_healthy()
        producer = NumberProducer(clients, topic, PARTITIONS, {"linger.ms": 0})
        producer.wait_for_progress()
        time.sleep(2)
        site.volumes[STALLED - 1].command("l", STALL_MICROSECONDS)
        sent_before = producer.sent
        time.sleep(stall_seconds)
        acknowledged = list(producer.acknowledged)
        check(min(acknowledged) > sent_before + 10, f"the stalled disk held {acknowledged} back, of {sent_before} records before the stall")
        site.cut_power()
        acknowledged = list(producer.acknowledged)
    for node_id in returning:
        cluster.nodes[node_id].start()
    with Clients(cluster, SHORT_TIMEOUTS) as clients:
        def is_served() -> bool:
            partitions = cluster.metadata().partitions
            return all(len(partitions[topic, index].isr) == len(returning) for index in range(PARTITIONS))

        clients.wait_for(lambda: f"the nodes {returning} to serve {topic}", is_served)
        found = {(message.partition(), message.offset(), message.value()) for message in read_all(clients, topic, PARTITIONS)}
    return len({(index, number, value_of(index, number)) for index, count in enumerate(acknowledged) for number in range(count)} - found)


def majority_survives(context: Context) -> None:
    site = Site(context, 3, Model(gib=2), {"durability": "majority", "min.insync.replicas": "2"})
    rounds = itertools.product(STALL_SECONDS, itertools.combinations(site.cluster.nodes, 2))
    for number, (stall_seconds, returning) in enumerate(rounds):
        missing = missing_after_cut(site, f"round-{number}", stall_seconds, returning)
        check(missing == 0, f"the nodes {returning} lack {missing} acknowledged records after a stall of {stall_seconds} s")
        for node in site.cluster.nodes.values():
            if node.id not in returning:
                node.start()
        site.cluster.wait_until_healthy()


def page_cache_loses(context: Context) -> None:
    """Shows that the power cut would detect a missing fsync."""
    site = Site(context, 3, Model(gib=2), {"durability": "page-cache", "min.insync.replicas": "2"})
    missing = missing_after_cut(site, "control", STALL_SECONDS[0], tuple(site.cluster.nodes))
    check(missing > 0, "page-cache durability survived the power cut")
    print(f"  detected: {missing} acknowledged records are missing")


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "volume_stalled_majority": majority_survives,
    "volume_stalled_page_cache": page_cache_loses,
}
