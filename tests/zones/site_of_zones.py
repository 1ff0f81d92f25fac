"""Three zones, each a network namespace with one link to a bridge, and a cluster in them.

The kernel's counters of those links are the measurement, so they include headers, acknowledgements and the metadata quorum.
"""
import contextlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from rig import until, write_properties

ADDRESSES = {"a": "10.0.0.1", "b": "10.0.16.1", "c": "10.0.32.1"}
# The bridge's own address, which is in no zone.
STORE_ADDRESS = "10.0.48.1"
CLIENTS = Path(__file__).with_name("clients.py")
Process = subprocess.Popen[str]


def shell(line: str) -> str:
    return subprocess.run(line, shell=True, check=True, stdout=subprocess.PIPE, text=True).stdout


def end(process: Process) -> None:
    process.kill()
    process.wait()


class Zones:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack = stack
        self.holders: dict[str, int] = {}
        shell(f"ip link add hub address 02:00:00:00:00:01 up type bridge && ip addr add {STORE_ADDRESS}/16 dev hub")
        stack.callback(shell, "ip link delete hub")
        for zone, address in ADDRESSES.items():
            holder = subprocess.Popen(["unshare", "-n", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            stack.callback(end, holder)
            holder.stdout.readline()
            self.holders[zone] = holder.pid
            shell(f"ip link add zone-{zone} type veth peer name eth0 netns {holder.pid} && ip link set zone-{zone} master hub up")
            stack.callback(shell, f"ip link delete zone-{zone}")
            shell(f"nsenter -n -t {holder.pid} sh -c 'ip link set lo up; ip addr add {address}/16 dev eth0; ip link set eth0 up'")

    def start(self, zone: str, *command: str | Path, **how: object) -> Process:
        process = subprocess.Popen(["nsenter", "-n", "-t", str(self.holders[zone]), *command], text=True, **how)
        self.stack.callback(end, process)
        return process

    def run(self, zone: str, *command: str | Path) -> tuple[int, str]:
        process = self.start(zone, *command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        text = process.communicate(timeout=180)[0]
        return process.returncode, text

    def client(self, role: str, zone: str, *arguments: object) -> Process:
        command = [sys.executable, "-B", CLIENTS, role, json.dumps([zone, *arguments])]
        return self.start(zone, *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def crossed(self) -> int:
        """The bytes that have left a zone, except those for the object store."""
        received = {link["ifname"]: link["stats64"]["rx"]["bytes"] for link in json.loads(shell("ip -s -j link"))}
        return sum(count for name, count in received.items() if name.startswith("zone-")) - received["hub"]

    def connect(self, zone: str, is_connected: bool) -> None:
        """A zone that is cut off keeps running, and its packets vanish."""
        shell(f"ip link set zone-{zone} " + ("master hub" if is_connected else "nomaster"))


@dataclass
class Load:
    """Producers in some zones, which write `rate` bytes a second each, and a consumer group in each zone. No client names a rack."""

    rate: int
    producers: str = "abc"
    is_keyed: bool = False
    is_random: bool = False
    producing: dict[str, object] = field(default_factory=dict)
    consuming: dict[str, object] = field(default_factory=dict)


@dataclass
class Traffic:
    """`produced` counts keys and values, `crossed` the links' bytes, and `counted` those of the metric."""

    produced: int
    crossed: int
    counted: int
    cpu_seconds: float
    written: dict[str, dict]
    read: dict[str, dict]

    def crossings(self) -> float:
        return self.crossed / self.produced


class Cluster:
    """Node n is in the zone `layout[n - 1]`, and the first three nodes are the voters."""

    def __init__(self, zones: Zones, program: Path, directory: Path, layout: str, options: Mapping[str, str]) -> None:
        self.zones, self.program, self.directory = zones, program, directory
        self.zone = dict(enumerate(layout, 1))
        self.nodes: dict[int, Process] = {}
        self.boot = ",".join(self.address(node, 9100) for node in self.zone)
        directory.mkdir()
        for node in self.zone:
            file = write_properties(directory / f"{node}.properties", {**options, **self.own_options(node)})
            shell(f"{program} storage format --cluster-id Zm9vYmFyYmF6cXV4MTIzNA --config {file}")
            self.start(node, program)
        until("all brokers", lambda: self.milena("cluster list-endpoints")[1].count("10.0.") == len(layout), 120, 0.5)
        self.wait_until_healthy()

    def address(self, node: int, first_port: int) -> str:
        return f"{ADDRESSES[self.zone[node]]}:{first_port + node}"

    def own_options(self, node: int) -> dict[str, object]:
        is_voter = node <= 3
        return {
            "node.id": node,
            "broker.rack": self.zone[node],
            "process.roles": "broker" + ",controller" * is_voter,
            "listeners": f"PLAINTEXT://{self.address(node, 9100)}" + f",CONTROLLER://{self.address(node, 9200)}" * is_voter,
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{voter}@{self.address(voter, 9200)}" for voter in (1, 2, 3)),
            "log.dirs": self.directory / str(node),
            "metrics.listener": self.address(node, 9400),
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
        }

    def start(self, node: int, program: Path) -> None:
        with open(self.directory / f"{node}.log", "a") as log:
            file = self.directory / f"{node}.properties"
            self.nodes[node] = self.zones.start(self.zone[node], program, "server", file, stdout=log, stderr=log)

    def stop(self, node: int) -> None:
        self.nodes[node].terminate()
        assert self.nodes[node].wait(120) == 0, f"node {node} did not stop cleanly"

    def close(self) -> None:
        for process in self.nodes.values():
            end(process)

    def near(self, zone: str) -> str:
        return ",".join(self.address(node, 9100) for node, its in self.zone.items() if its == zone)

    def milena(self, words: str, zone: str = "a") -> tuple[int, str]:
        return self.zones.run(zone, self.program, *words.split(), "--bootstrap-server", self.near(zone))

    def must(self, words: str, zone: str = "a") -> str:
        code, text = self.milena(words, zone)
        assert code == 0, f"milena {words}: {text}"
        return text

    def wait_until_healthy(self) -> None:
        until(lambda: self.milena("cluster status")[1], lambda: self.milena("cluster status")[0] == 0, 120, 0.5)

    def active_controller(self) -> int:
        return int(re.search(r"LeaderId:\s*(\d+)", self.must("quorum describe --status"))[1])

    def writable(self, topic: str, zone: str, partitions: int = 12) -> int:
        """How many partitions acknowledge a write from a new client."""
        return int(self.zones.client("probe", zone, self.near(zone), topic, partitions).communicate(timeout=60)[0])

    def sum_of(self, series: str) -> int:
        """The sum over all nodes of the series that match a regular expression."""
        total = 0
        for node, zone in self.zone.items():
            code, page = self.zones.run(zone, "curl", "--silent", "--fail", "--noproxy", "*", f"http://{self.address(node, 9400)}/metrics")
            assert code == 0, page
            total += sum(int(value) for value in re.findall(rf"^{series} (\d+)$", page, re.MULTILINE))
        return total

    def cpu_seconds(self) -> float:
        fields = [Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in self.nodes.values()]
        return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")

    def totals(self) -> tuple[int, int, float]:
        return self.zones.crossed(), self.sum_of(r'milena_rack_bytes_total\{.*peer="other".*\}'), self.cpu_seconds()

    def carry(self, topic: str, load: Load, meanwhile: Callable[[], None]) -> Traffic:
        """Runs the load until `meanwhile` returns, and checks that each zone has read exactly the acknowledged records."""
        consumers = {zone: self.zones.client("consume", zone, self.boot, topic, load.consuming) for zone in ADDRESSES}
        assert all(it.stdout.readline() == "ready\n" for it in consumers.values())
        before = self.totals()
        arguments = (self.boot, topic, load.rate, load.is_keyed, load.is_random, load.producing)
        producers = {zone: self.zones.client("produce", zone, *arguments) for zone in load.producers}
        assert all(it.stdout.readline() == "ready\n" for it in producers.values())
        meanwhile()
        written = answers(producers, "stop")
        positions = [position for it in written.values() for position in it["positions"]]
        read = answers(consumers, str(len(positions)))
        crossed, counted, cpu_seconds = (now - then for now, then in zip(self.totals(), before, strict=True))
        for zone, it in written.items():
            assert not it["failed"], f"{it['failed']} writes failed in zone {zone}"
        for zone, it in read.items():
            assert len(it["positions"]) == len(positions), f"zone {zone} read {len(it['positions'])} of {len(positions)} records"
            assert set(positions) - {-1} <= set(it["positions"]), f"zone {zone} lacks acknowledged records"
        return Traffic(sum(it["bytes"] for it in written.values()), crossed, counted, cpu_seconds, written, read)


def answers(clients: Mapping[str, Process], line: str) -> dict[str, dict]:
    for client in clients.values():
        print(line, file=client.stdin, flush=True)
    return {zone: json.loads(client.communicate(timeout=180)[0]) for zone, client in clients.items()}
