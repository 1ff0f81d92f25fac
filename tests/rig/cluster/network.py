"""The network between the nodes: loopback, or one namespace per node on a bridge.

Fault model: packets from one node to another are dropped silently, so connections hang instead of being reset. Clients stay in
the namespace of the bridge and always reach every node, including a leader that no longer reaches its followers.
"""
import os
import socket
import subprocess

from rig.cluster import launch
from rig.cluster.support import wait_for

BRIDGE = "cluster0"
# No interface has this address, so frames sent to it are discarded.
NOWHERE = "02:00:00:00:00:ff"


class Loopback:
    def __init__(self) -> None:
        self.used: set[int] = set()

    def attach(self) -> tuple[str, list[str]]:
        """Returns the host address for a new node, and the prefix for commands that run there."""
        return "127.0.0.1", []

    def port(self) -> int:
        """A free port below the ephemeral range, where no outgoing connection can take it while its node is down."""
        for port in range(10_000 + os.getpid() % 200 * 100, 32_000):
            with socket.socket() as probe:
                try:
                    probe.bind(("127.0.0.1", port))
                except OSError:
                    continue
            if port not in self.used:
                self.used.add(port)
                return port
        raise OSError("no free port")


class Bridged(Loopback):
    @staticmethod
    def is_available() -> bool:
        links = "ip link add name b0 type bridge && ip link add name v0 type veth peer name v1 && nsenter --version"
        return launch.is_isolated() and launch.succeeds("unshare", "--net", "sh", "-c", links)

    def __enter__(self) -> "Bridged":
        self.holders: dict[str, subprocess.Popen[bytes]] = {}
        self.dropped: set[tuple[str, str]] = set()
        ip([], f"link add name {BRIDGE} address 02:00:00:00:00:01 up type bridge", f"address add 10.77.0.254/24 dev {BRIDGE}")
        return self

    def __exit__(self, *_: object) -> None:
        for number, holder in enumerate(self.holders.values(), 1):
            ip([], f"link delete node{number}")
            holder.communicate()
        ip([], f"link delete {BRIDGE}")

    def attach(self) -> tuple[str, list[str]]:
        number = len(self.holders) + 1
        host = f"10.77.0.{number}"
        # Keeps the namespace alive across restarts of the node, and ends when its standard input closes.
        holder = self.holders[host] = subprocess.Popen(["unshare", "--net", "cat"], stdin=subprocess.PIPE)
        wait_for("a network namespace", lambda: os.readlink(f"/proc/{holder.pid}/ns/net") != os.readlink("/proc/self/ns/net"))
        ip([], f"link add name node{number} type veth peer name eth0 netns {holder.pid}", f"link set node{number} master {BRIDGE} up")
        ip(self.prefix(host), "link set lo up", f"address add {host}/24 dev eth0", "link set eth0 up")
        return host, self.prefix(host)

    def prefix(self, host: str) -> list[str]:
        return ["nsenter", f"--net=/proc/{self.holders[host].pid}/ns/net"]

    def drop(self, source: str, destination: str) -> None:
        ip(self.prefix(source), f"neighbour replace {destination} lladdr {NOWHERE} dev eth0 nud permanent")
        self.dropped.add((source, destination))

    def heal(self) -> None:
        while self.dropped:
            source, destination = self.dropped.pop()
            ip(self.prefix(source), f"neighbour delete {destination} dev eth0")


def ip(prefix: list[str], *commands: str) -> None:
    assert launch.is_isolated(), "never change the host's network"
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
