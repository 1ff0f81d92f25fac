"""Shows that data which is held for undelete affects nothing else: neither what operators see, nor a filling disk."""
import json
import os
import random
import re
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Producer
from rig.cluster import disks, wire
from rig.cluster.fixture import OPTIONS
from rig.cluster.launch import REPOSITORY
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster
from rig.cluster.prometheus import expose_metrics, get
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for

NAMES = ["a", "b", "c"]
# It is no voter, so it can stop and leave.
SPARE = 4
PLACEMENTS = ["4", "4", "1", "2:4", "1:2:3", "4:1:2"]
# The gauges that do not depend on time, or on which node is the active controller.
GAUGES = re.compile(
    r"milena_(cluster_partitions\w*|metadata_topics|partitions\w*|topic_partitions|topic_log_bytes|"
    r"log_directory_(partitions|log_bytes))[{ ]"
)


class Twin:
    def __init__(self, context: Context, name: str, options: dict[str, str]) -> None:
        directory = context.directory / name
        directory.mkdir()
        options = OPTIONS | {"min.insync.replicas": "1", "auto.leader.rebalance.enable": "false"} | options
        self.cluster = cluster = context.enter_context(Cluster(context.program, directory, Loopback(), options))
        cluster.create_voters()
        cluster.nodes[SPARE] = cluster.create_node(SPARE)
        cluster.configure(cluster.nodes[SPARE], voter=False)
        expose_metrics(cluster)
        cluster.format_and_start()

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [self.cluster.program.binary, *words, "--bootstrap-server", self.cluster.nodes[1].endpoint]
        return subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)

    def result(self, *words: str) -> tuple[int, str]:
        """Standard error has the notes about held data, which are meant to differ."""
        result = self.run(*words)
        return result.returncode, self.anonymous(result.stdout + (result.stderr if result.returncode else ""))

    def anonymous(self, text: str) -> str:
        text = re.sub(r"Broker \d also has replicas of .*\n", "", text)
        return re.sub(r"127\.0\.0\.1:\d+", "ADDRESS", text).replace(str(self.cluster.directory), "DIRECTORY")

    def write(self, topic: str) -> list[bool]:
        options = {"bootstrap.servers": self.cluster.nodes[1].endpoint, "enable.idempotence": True, "batch.num.messages": 1, "log_level": 0}
        producer, results = Producer(options), []
        for _ in range(5):
            producer.produce(topic, bytes(1000), partition=0, on_delivery=lambda error, _: results.append(error is None))
        producer.flush(TIMEOUT_SECONDS)
        return results

    def move(self, topic: str, replicas: str) -> tuple[int, str]:
        plan = self.cluster.directory / "plan.json"
        moves = [{"topic": topic, "partition": 0, "replicas": [int(id) for id in replicas.split(":")]}]
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        return self.result("reassign", "--execute", "--reassignment-json-file", str(plan))

    def toggle_spare(self) -> None:
        node = self.cluster.nodes[SPARE]
        is_running = node in self.cluster.running()
        node.stop() if is_running else node.start()
        address = self.cluster.nodes[1].address
        wait_for(f"{node} to change", lambda: (view := wire.metadata(address)) and (SPARE in view.brokers) != is_running)

    def is_settled(self) -> bool:
        """Every running replica is in sync, and only a stopped broker keeps a reassignment going."""
        running = {node.id for node in self.cluster.running()}
        partitions = wire.metadata(self.cluster.nodes[1].address).partitions.values()
        is_in_sync = all(set(it.replicas) & running <= set(it.isr) or it.leader < 0 and SPARE not in running for it in partitions)
        return is_in_sync and (SPARE not in running or "No partition reassignments" in self.run("reassign", "--list").stdout)

    def observe(self) -> dict[str, object]:
        status = json.loads(self.run("cluster", "status", "--output", "json").stdout)
        brokers = [[(node["broker"] or {}).get(key) for key in ("replicas", "leaders", "size_bytes")] for node in status["nodes"]]
        scrapes = [get(f"http://{node.options['metrics.listener']}/metrics") for node in self.cluster.running()]
        return {
            "status": [status["status"], status["topics"], status["partitions"], brokers, self.anonymous(json.dumps(status["findings"]))],
            "can-stop": [self.result("cluster", "can-stop", str(id)) for id in (1, SPARE)],
            "plans": [self.result("cluster", *words, "--dry-run") for words in (["rebalance"], ["decommission", str(SPARE)])],
            "reassignments": self.result("reassign", "--list"),
            "gauges": sorted(self.anonymous(line) for scrape in scrapes for line in scrape.splitlines() if GAUGES.match(line)),
            "topics with series": sorted({name for scrape in scrapes for name in re.findall(r'topic="([^"]*)"', scrape)}),
        }


def next_steps(chooser: random.Random, number: int, first: Twin) -> list[Callable[[Twin], object]]:
    """Each step is chosen from the state of the first twin, so that most of them succeed."""
    name, placement = chooser.choice(NAMES), chooser.choice(PLACEMENTS)
    partition = wire.metadata(first.cluster.nodes[1].address).partitions.get((name, 0))
    create = [lambda twin: twin.result("topics", "create", name, "--replica-assignment", placement)]
    delete = [lambda twin: twin.result("topics", "delete", name)]
    if number % 5 == 4:
        return [Twin.toggle_spare]
    if not partition:
        return create
    move = [lambda twin: twin.move(name, placement)]
    if partition.leader < 0:
        return chooser.choice([delete, delete + create])
    write = [lambda twin: twin.write(name)]
    trim = [lambda twin: twin.result("topics", "trim-prefix", name, "--offset", "3")]
    return chooser.choice([write, write + trim, write + delete, write + delete + create, move, move + delete])


def held_twins(context: Context) -> None:
    """The same history runs on a cluster that holds deleted data and on one that does not."""
    twins = [Twin(context, "holding", {}), Twin(context, "erasing", {"milena.undelete.ms": "0"})]
    pool = context.enter_context(ThreadPoolExecutor(len(twins)))

    def play(what: str, step: Callable[[Twin], object]) -> None:
        holding, erasing = pool.map(step, twins)
        check(holding == erasing, f"{what} gave {holding} while holding, and otherwise {erasing}")
        wait_for(f"the replicas after {what}", lambda: all(twin.is_settled() for twin in twins))

    def compare(what: str) -> None:
        differences: dict[str, object] = {}

        def are_equal() -> bool:
            holding, erasing = pool.map(Twin.observe, twins)
            check(holding["gauges"], "no gauge was found")
            differences.clear()
            differences.update({key: (holding[key], erasing[key]) for key in holding if holding[key] != erasing[key]})
            return not differences

        wait_for(lambda: f"equal views after {what}: {differences}", are_equal, 30)

    # Whatever the seed, a deleted topic has its only replica on the broker that stops and leaves.
    play("the first creation", lambda twin: twin.result("topics", "create", "scratch", "--replica-assignment", str(SPARE)))
    play("the first write", lambda twin: twin.write("scratch"))
    play("the first deletion", lambda twin: twin.result("topics", "delete", "scratch"))
    for number in range(3 * context.arguments.rounds):
        for step in next_steps(context.random, number, twins[0]):
            play(f"step {number}", step)
        compare(f"step {number}")
    held = [len(json.loads(twin.run("topics", "deleted", "--output", "json").stdout)) for twin in twins]
    check(held[0] > 0 and held[1] == 0, f"the twins hold {held} topics")
    if twins[0].cluster.nodes[SPARE] not in twins[0].cluster.running():
        play("the last start", Twin.toggle_spare)
    for step in (decommission, Twin.toggle_spare, decommission):
        play("the decommission", step)
        compare("the decommission")


def decommission(twin: Twin) -> None:
    result = twin.run("cluster", "decommission", str(SPARE))
    check(result.returncode == 0, f"the decommission failed: {result.stdout}{result.stderr}")


def runbook(alert: str) -> list[list[str]]:
    """The commands in the alert's section of the manual, without `milena`."""
    section = (REPOSITORY / "docs/manual/monitoring.md").read_text().split(f"### {alert}\n")[1].split("\n### ")[0]
    return [line.split("#")[0].split()[1:] for line in section.splitlines() if line.strip().startswith("milena ")]


def free_share(disk: Path) -> float:
    space = os.statvfs(disk)
    return space.f_bavail / space.f_blocks


def disk_runbook(context: Context) -> None:
    """On a disk that is 90 % full, each of the runbook's remedies ends the condition of MilenaDiskFilling."""
    disk = context.directory / "disk"
    context.enter_context(disks.mounted(disk, "-t", "tmpfs", "-o", "size=256m", "milena-test"))
    cluster = context.enter_context(Cluster(context.program, context.directory, Loopback(), {}))
    node = cluster.create_node(1)
    node.data = disk / "data"
    # The reserve has the share that it has on a disk of 50 GiB, and the broker's waits are seconds instead of minutes.
    node.options = {"listeners": f"PLAINTEXT://{node.endpoint}", "log.dirs": str(node.data), "milena.journal.bytes": str(8 << 20)}
    node.options |= {"milena.disk.reserve.bytes": str(5 << 20), "log.initial.task.delay.ms": "0", "log.retention.check.interval.ms": "500"}
    node.start()
    wait_for("the broker", lambda: wire.metadata(node.address))
    (disk / "other-data").write_bytes(bytes(190 << 20))

    def milena(*words: str) -> str:
        result = subprocess.run([context.program.binary, *words, "--bootstrap-server", node.endpoint], capture_output=True, text=True)
        check(result.returncode == 0, f"`milena {' '.join(words)}` failed: {result.stdout}{result.stderr}")
        return result.stdout + result.stderr

    # `tiered_runbook` tests the first remedy. Each of the others gets the topic that fills the disk here.
    find = ["log-dirs", "--describe"]
    remedies = [["logs" if word in ("events", "scratch") else word for word in words] for words in runbook("MilenaDiskFilling")[1:]]
    check(len(remedies) == 2, f"the runbook has the remedies {remedies}")
    for printed in remedies:
        # Retention counts from a record's arrival, so a second stands for the runbook's day.
        remedy = [word.replace("=86400000", "=1000") for word in printed]
        producer = Producer({"bootstrap.servers": node.endpoint, "log_level": 0})
        while free_share(disk) >= 0.09:
            producer.produce("logs", bytes(900_000))
            check(producer.flush(TIMEOUT_SECONDS) == 0, "the record was not acknowledged")
        check("% full" in milena("cluster", "status") and "logs" in milena(*find), "the filling disk or its topic is not reported")
        milena(*remedy)
        wait_for(lambda r=remedy: f"`milena {' '.join(r)}` to free the disk", lambda: free_share(disk) >= 0.2, 30)
        check("% full" not in milena("cluster", "status"), "the warning has stayed")
        if "--add-config" in remedy:
            milena("configs", "--alter", "--topic", "logs", "--delete-config", "retention.ms")


SCENARIOS: dict[str, Callable[[Context], None]] = {"held_twins": held_twins, "disk_runbook": disk_runbook}
