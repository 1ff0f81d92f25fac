"""Server processes and the cluster that they form."""
import base64
import hashlib
import os
import shutil
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import rig
from rig.cluster import wire
from rig.cluster.network import Loopback
from rig.cluster.support import TIMEOUT_SECONDS, check, wait_for


@dataclass(frozen=True)
class Milena:
    binary: Path
    name = "Milena"
    clean_exit_code = 0

    def server(self) -> list[str | Path]:
        return [self.binary, "server"]

    def storage(self) -> list[str | Path]:
        return [self.binary, "storage"]


@dataclass(frozen=True)
class Kafka:
    class_path: str
    name = "Kafka"
    clean_exit_code = 128 + signal.SIGTERM

    def server(self) -> list[str | Path]:
        """With the heap and garbage collector of Kafka's start script."""
        return ["java", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-cp", self.class_path, "kafka.Kafka"]

    def storage(self) -> list[str | Path]:
        return ["java", "-XX:TieredStopAtLevel=1", "-cp", self.class_path, "kafka.tools.StorageTool"]


Program = Milena | Kafka


def new_cluster_id() -> str:
    return base64.urlsafe_b64encode(b"\x10" + os.urandom(15)).decode().rstrip("=")


class Node:
    """One server. Its directory holds `server.properties`, `server.log` and `data`."""

    def __init__(self, program: Program, directory: Path, node_id: int, network: Loopback) -> None:
        self.program, self.directory, self.id = program, directory, node_id
        self.host, self.prefix = network.attach()
        self.address = (self.host, network.port())
        self.endpoint, self.controller_endpoint = f"{self.host}:{self.address[1]}", f"{self.host}:{network.port()}"
        self.data, self.log = directory / "data", directory / "server.log"
        self.options: dict[str, str] = {}
        self.process: subprocess.Popen[bytes] | None = None
        self.log_start = 0
        directory.mkdir()

    def __str__(self) -> str:
        return f"node {self.id}"

    def write_properties(self) -> Path:
        return rig.write_properties(self.directory / "server.properties", self.options)

    def format(self, cluster_id: str, *flags: str) -> None:
        command = [*self.program.storage(), "format", "--cluster-id", cluster_id, "--config", self.write_properties(), *flags]
        result = subprocess.run(command, capture_output=True, text=True)
        check(result.returncode == 0, f"formatting {self} failed: {result.stdout}{result.stderr}")

    def wipe(self) -> None:
        shutil.rmtree(self.data)

    def start(self) -> None:
        assert self.process is None
        self.log_start = self.log.stat().st_size if self.log.exists() else 0
        # setpriv ends the node if a client library crashes this process.
        command = [*self.prefix, "setpriv", "--pdeathsig=KILL", *self.program.server(), self.write_properties()]
        self.process = rig.start(command, self.log, self.directory)

    def signal(self, number: signal.Signals) -> None:
        self.check_running()
        self.process.send_signal(number)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.wait_for_exit()

    def stop(self) -> None:
        self.signal(signal.SIGTERM)
        code = self.wait_for_exit()
        check(code == self.program.clean_exit_code, f"{self} exited with code {code} after SIGTERM:\n{self.log_tail()}")

    def wait_for_exit(self) -> int:
        wait_for(lambda: f"{self} to exit:\n{self.log_tail()}", self.has_exited)
        code, self.process = self.process.returncode, None
        return code

    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def check_running(self) -> None:
        check(not self.has_exited(), f"{self} exited with code {self.process.returncode}:\n{self.log_tail()}")

    def output(self) -> str:
        """What the node has logged since its last start."""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def log_tail(self) -> str:
        return "\n".join(f"    {line}" for line in self.output().splitlines()[-8:])

    def digest(self, topic: str, index: int) -> tuple[int, str]:
        """The size and hash of a partition's segments, independent of where they were rolled."""
        content = b"".join(path.read_bytes() for path in sorted(self.data.glob(f"{topic}-{index}/*.log")))
        return len(content), hashlib.sha256(content).hexdigest()[:12]


class Cluster:
    """Nodes that share a cluster id. Leaving the context kills them."""

    def __init__(self, program: Program, directory: Path, network: Loopback, options: dict[str, str]) -> None:
        self.program, self.directory, self.network, self.options = program, directory, network, options
        self.id = new_cluster_id()
        self.nodes: dict[int, Node] = {}
        self.created: list[Node] = []
        self.quorum_options: dict[str, str] = {}
        self.format_flags: list[str] = []

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, failed: object, *_: object) -> None:
        for node in self.created:
            node.kill()
        for node in self.created:
            lines = node.log.read_text(errors="replace").splitlines() if node.log.exists() else []
            panics = [line for line in lines if "panicked" in line]
            check(not panics, f"{node} panicked: {panics[:3]}")

    def create_node(self, node_id: int) -> Node:
        """A node that is cleaned up with the cluster, but is not a member yet."""
        node = Node(self.program, self.directory / f"process-{len(self.created) + 1}", node_id, self.network)
        self.created.append(node)
        return node

    def configure(self, node: Node, voter: bool) -> None:
        node.options = {
            "node.id": str(node.id),
            "process.roles": "broker,controller" if voter else "broker",
            "listeners": f"PLAINTEXT://{node.endpoint}" + (f",CONTROLLER://{node.controller_endpoint}" if voter else ""),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "log.dirs": str(node.data),
            **self.quorum_options,
            **self.options,
        }

    def create_voters(self, count: int = 3) -> None:
        """Configures a static quorum of nodes that are also brokers."""
        self.nodes = {node_id: self.create_node(node_id) for node_id in range(1, count + 1)}
        self.use_static_quorum()
        for node in self.nodes.values():
            self.configure(node, voter=True)

    def use_static_quorum(self) -> None:
        voters = ",".join(f"{node.id}@{node.controller_endpoint}" for node in self.nodes.values())
        self.quorum_options = {"controller.quorum.voters": voters}

    def format_and_start(self, seconds: float = TIMEOUT_SECONDS) -> None:
        for node in self.nodes.values():
            node.format(self.id, *self.format_flags)
        for node in self.nodes.values():
            node.start()
        self.wait_until_healthy(seconds)

    def add_broker(self, node_id: int) -> Node:
        node = self.nodes[node_id] = self.create_node(node_id)
        self.configure(node, voter=False)
        node.format(self.id)
        node.start()
        return node

    @property
    def bootstrap(self) -> str:
        return ",".join(node.endpoint for node in self.nodes.values())

    def others(self, node: Node) -> list[Node]:
        return [other for other in self.nodes.values() if other is not node]

    def running(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.process]

    def metadata(self) -> wire.Metadata:
        return wait_for("metadata", lambda: next(filter(None, (wire.metadata(node.address) for node in self.running())), None))

    def quorum(self) -> wire.Quorum:
        return wait_for("a quorum leader", lambda: next(filter(None, (wire.quorum(node.address) for node in self.running())), None))

    def controller(self) -> Node:
        return self.nodes[self.quorum().leader]

    def leader(self, topic: str, index: int) -> Node:
        return wait_for(f"a leader of {topic}-{index}", lambda: self.nodes.get(self.metadata().partitions[topic, index].leader))

    def broker_other_than_controller(self) -> Node:
        return self.others(self.controller())[0]

    def problem(self) -> str | None:
        """Why the cluster is not healthy. It is healthy when every node sees all brokers, and every replica in sync."""
        for node in self.nodes.values():
            node.check_running()
        for node in self.nodes.values():
            if not (view := wire.metadata(node.address)):
                return f"{node} does not respond"
            if view.brokers != {other.id: other.address for other in self.nodes.values()}:
                return f"{node} lists the brokers {view.brokers}"
            for (topic, index), partition in view.partitions.items():
                if partition.leader < 0 or partition.isr != set(partition.replicas):
                    return f"{node} reports {topic}-{index} as {partition}"
        return None

    def wait_until_healthy(self, seconds: float = TIMEOUT_SECONDS) -> None:
        wait_for(lambda: f"a healthy cluster, but {self.problem()}", lambda: self.problem() is None, seconds)

    def restore_preferred_leaders(self, seconds: float = TIMEOUT_SECONDS) -> None:
        def restored() -> bool:
            if all(partition.leader == partition.replicas[0] for partition in self.metadata().partitions.values()):
                return True
            wire.elect_preferred_leaders(self.running()[0].address)
            return False

        wait_for("the preferred leaders", restored, seconds)

    def check_replicas_identical(self, topic: str) -> None:
        """Requires that nothing writes to the topic."""
        for (name, index), partition in self.metadata().partitions.items():
            if name == topic:
                digests = {node_id: self.nodes[node_id].digest(topic, index) for node_id in partition.replicas}
                check(len(set(digests.values())) == 1, f"the replicas of {topic}-{index} differ: {digests}")
                check(all(size > 0 for size, _ in digests.values()), f"{topic}-{index} has no segments")

    def note(self, text: str) -> None:
        """Appends to a timeline that can be merged with the nodes' logs by sorting."""
        now = time.time()
        with (self.directory / "timeline.log").open("a") as timeline:
            print(f"{time.strftime('%FT%T', time.gmtime(now))}.{int(now % 1 * 1e6):06}Z {text}", file=timeline)
