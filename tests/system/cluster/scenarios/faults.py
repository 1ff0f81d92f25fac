"""The faults of the fault rounds. Each one is injected, checked and repaired by one function.

While a majority of the nodes can work together, every partition must accept writes before the fault is repaired.
"""
import random
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

from rig.cluster.nodes import Cluster, Node
from rig.cluster.workload import PARTITIONS, TOPIC, NumberProducer


@dataclass(frozen=True)
class Round:
    cluster: Cluster
    producer: NumberProducer
    random: random.Random

    def leader(self) -> Node:
        """A partition leader that is not the active controller, if there is one."""
        controller = self.cluster.controller()
        leaders = [self.cluster.leader(TOPIC, index) for index in range(PARTITIONS)]
        return self.random.choice([leader for leader in leaders if leader is not controller] or leaders)

    def controller(self) -> Node:
        return self.cluster.controller()

    def shuffled(self) -> list[Node]:
        return self.random.sample(list(self.cluster.nodes.values()), len(self.cluster.nodes))

    def require_progress(self, description: str) -> None:
        self.cluster.note(description)
        self.producer.wait_for_progress()
        # The nodes' logs diverge further, and the repair meets a different state each time.
        time.sleep(self.random.uniform(0, 0.5))
        self.cluster.note("repairing")


def kill(round_: Round, node: Node) -> None:
    node.signal(signal.SIGKILL)
    node.wait_for_exit()
    round_.require_progress(f"killed {node}")
    node.start()


def kill_and_restart_at_once(round_: Round) -> None:
    node = round_.shuffled()[0]
    round_.cluster.note(f"killing and restarting {node}")
    node.signal(signal.SIGKILL)
    node.wait_for_exit()
    node.start()


def kill_several(round_: Round, count: int) -> None:
    nodes = round_.shuffled()[:count]
    round_.cluster.note(f"killing {[node.id for node in nodes]}")
    for node in nodes:
        node.signal(signal.SIGKILL)
    for node in nodes:
        node.wait_for_exit()
    for node in nodes:
        time.sleep(round_.random.uniform(0, 1))
        round_.cluster.note(f"starting {node}")
        node.start()


def pause(round_: Round, node: Node) -> None:
    node.signal(signal.SIGSTOP)
    round_.require_progress(f"paused {node}")
    node.signal(signal.SIGCONT)


def rolling_restart(round_: Round) -> None:
    for node in round_.shuffled():
        round_.cluster.note(f"stopping {node}")
        node.stop()
        round_.require_progress(f"stopped {node}")
        node.start()
        round_.cluster.wait_until_healthy()


def partition(round_: Round, links: list[tuple[Node, Node]]) -> None:
    for source, destination in links:
        round_.cluster.network.drop(source.host, destination.host)
    round_.require_progress(f"dropping packets on {[(source.id, destination.id) for source, destination in links]}")
    round_.cluster.network.heal()


def isolate(round_: Round, node: Node) -> None:
    partition(round_, [link for other in round_.cluster.others(node) for link in ((node, other), (other, node))])


def partition_one_way(round_: Round) -> None:
    node, *others = round_.shuffled()
    outgoing = round_.random.random() < 0.5
    partition(round_, [(node, other) if outgoing else (other, node) for other in others])


def partition_one_link(round_: Round) -> None:
    first, second, *_ = round_.shuffled()
    partition(round_, [(first, second), (second, first)])


# In this order in the first cycle, so that a short run has one fault of each family.
FAULTS: dict[str, Callable[[Round], None]] = {
    "kill_leader": lambda round_: kill(round_, round_.leader()),
    "partition_controller": lambda round_: isolate(round_, round_.controller()),
    "kill_all": lambda round_: kill_several(round_, 3),
    "pause_leader": lambda round_: pause(round_, round_.leader()),
    "rolling_restart": rolling_restart,
    "kill_controller": lambda round_: kill(round_, round_.controller()),
    "partition_leader": lambda round_: isolate(round_, round_.leader()),
    "kill_and_restart_at_once": kill_and_restart_at_once,
    "pause_controller": lambda round_: pause(round_, round_.controller()),
    "partition_one_way": partition_one_way,
    "kill_two": lambda round_: kill_several(round_, 2),
    "partition_one_link": partition_one_link,
}


def needs_namespaces(name: str) -> bool:
    return name.startswith("partition_")
