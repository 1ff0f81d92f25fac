"""Eight clients read in zone b, with and without a named rack, while that zone's follower restarts or has a full disk."""
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from rig import packages, until
from site_of_zones import ADDRESSES, Cluster, Zones, end, shell

HERE = Path(__file__).resolve().parent
PYTHON = [sys.executable, "-B", HERE / "readers.py"]
# The broker infers the rack of these, and sends them back from a follower outside the ISR.
RETURNING = ("Milena", "Java", "librdkafka")
# A fault lasts longer than this, so a consumer that stays with the follower exceeds it.
WAIT_LIMIT_SECONDS = 20
FAULT_SECONDS = 25
Command = list[str | Path]


def programs() -> dict[str, Command]:
    """Installs the clients. Each command lacks the bootstrap servers, the topic and the rack."""
    go = packages.go("reader")[0]
    return {
        "Java": ["java", "-XX:TieredStopAtLevel=1", "-cp", packages.class_path("kafka-clients", packages.JAVA), HERE / "Reader.java"],
        "librdkafka": [*PYTHON, "librdkafka"],
        "franz-go": [*go, "franz-go"],
        "Sarama": [*go, "sarama"],
        "KafkaJS": packages.node("reader.mjs")[0],
        "kafka-python": [*PYTHON, "kafka-python"],
        "aiokafka": [*PYTHON, "aiokafka"],
    }


class SmallDiskCluster(Cluster):
    """Node 2 has its own small file system."""

    def __init__(self, zones: Zones, program: Path, directory: Path, options: Mapping[str, str]) -> None:
        self.disk = directory / "disk"
        shell(f"mkdir {self.disk} && mount -t tmpfs -o size=400m none {self.disk}")
        zones.stack.callback(shell, f"umount -l {self.disk}")
        super().__init__(zones, program, directory / "nodes", "abc", options)

    def own_options(self, node: int) -> dict[str, object]:
        return super().own_options(node) | ({"log.dirs": self.disk / "logs"} if node == 2 else {})


class Reader:
    """A consumer whose lines are the times at which its records were written."""

    def __init__(self, zones: Zones, command: Command, log: Path) -> None:
        with log.open("a") as errors:
            self.process = zones.start("b", *command, stdout=subprocess.PIPE, stderr=errors)
        self.latest = 0.0
        self.longest_wait = 0.0
        threading.Thread(target=self.follow, daemon=True).start()

    def follow(self) -> None:
        for line in self.process.stdout:
            self.latest = float(line)
            self.longest_wait = max(self.longest_wait, self.lag())

    def lag(self) -> float:
        return time.time() - self.latest


def received(zones: Zones, reader: Reader, zone: str) -> int:
    """The bytes that the reader's open connections have got from the broker of `zone`."""
    sockets = zones.run("b", "ss", "--tcp", "--info", "--numeric", "--processes", "--oneline", "dst", ADDRESSES[zone])[1]
    return sum(int(count) for count in re.findall(rf"pid={reader.process.pid},.* bytes_received:(\d+)", sockets))


def restart(cluster: SmallDiskCluster, _topic: str) -> None:
    cluster.stop(2)
    time.sleep(FAULT_SECONDS)
    cluster.start(2, cluster.program)
    cluster.wait_until_healthy()
    time.sleep(20)


def full_disk(cluster: SmallDiskCluster, topic: str) -> None:
    with (cluster.disk / "other").open("w") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(cluster.disk).free - (8 << 20))
    describe = f"topics --describe --topic {topic}"
    until("node 2 to leave the ISR", lambda: "2" not in re.search(r"Isr: (\S+)", cluster.must(describe))[1], 120, 1)
    time.sleep(FAULT_SECONDS)


def wrong_results(cluster: SmallDiskCluster, fault: Callable[[SmallDiskCluster, str], None]) -> list[str]:
    zones, topic = cluster.zones, fault.__name__
    cluster.must(f"topics --create --topic {topic} --replica-assignment 1:2:3")
    writer = zones.start("a", *PYTHON, "write", cluster.boot, topic, "")
    readers = {}
    for rack in "", "b":
        commands = {name: [*program, cluster.boot, topic, rack] for name, program in programs().items()}
        own = [cluster.program, "consume", topic, "--from-beginning", "--fields", "key", "-b", cluster.boot, "-X", f"client.rack={rack}"]
        for name, command in ({"Milena": own} | commands).items():
            readers[name, rack] = Reader(zones, command, cluster.directory / f"{name}.log")

    def behind() -> list[tuple[str, str]]:
        return [key for key, reader in readers.items() if reader.lag() > 3]

    until(lambda: f"records at {behind()}", lambda: not behind(), 180, 1)
    time.sleep(5)
    before = {key: [received(zones, it, zone) for zone in "ab"] for key, it in readers.items()}
    time.sleep(5)
    sources = {}
    for key, reader in readers.items():
        from_leader, from_follower = (received(zones, reader, zone) - count for zone, count in zip("ab", before[key], strict=True))
        sources[key] = "follower" if from_follower > from_leader else "leader"
        reader.longest_wait = 0
    fault(cluster, topic)
    wrong = []
    for (name, rack), reader in readers.items():
        wait = max(reader.longest_wait, reader.lag())
        result = f"{topic}: {name} {'with' if rack else 'without'} a rack read from the {sources[name, rack]}, and waited {wait:.0f} s"
        print(result + (" without recovering" if reader.lag() > WAIT_LIMIT_SECONDS else ""))
        expected = "follower" if rack or name in RETURNING else "leader"
        may_stall = bool(rack) and name not in RETURNING
        if not may_stall and (sources[name, rack] != expected or wait > WAIT_LIMIT_SECONDS):
            wrong.append(result)
    for process in writer, *(it.process for it in readers.values()):
        end(process)
    return wrong


def check(zones: Zones, program: Path, directory: Path, options: Mapping[str, str]) -> None:
    cluster = SmallDiskCluster(zones, program, directory, options)
    wrong = wrong_results(cluster, restart) + wrong_results(cluster, full_disk)
    assert not wrong, wrong
