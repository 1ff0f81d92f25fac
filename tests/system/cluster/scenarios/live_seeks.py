"""`milena group seek --live` on three nodes, with consumers that have default options.

A consumer program starts a member for each line `CLIENT MODE NAME` of its input. Its group and topic are `CLIENT.MODE`. A record's value is
the seconds that its handler takes, or `poison`, which the handler retries while it goes on polling. The program prints
`GROUP done PARTITION OFFSET`, `GROUP failed PARTITION OFFSET` and `GROUP error TEXT`.

The modes are `auto` and `manual` (commits), `static` (members), and `joining`: each seek begins while a new member joins and a
handler is slow.
"""
import json
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from clients import SOURCES
from confluent_kafka import Producer
from rig.cluster import launch
from rig.cluster.fixture import new_cluster
from rig.cluster.nodes import Milena
from rig.cluster.support import TIMEOUT_SECONDS, Context, Failure, check, wait_for
from rig.cluster.workload import Clients

MODES = ("auto", "manual", "static", "joining")
PARTITIONS, OLD_RECORDS, REWIND_TO = 3, 30, 5
Command = list[str | Path]
Result = subprocess.CompletedProcess[str]


class Site:
    def __init__(self, context: Context, program: Milena | None = None, options: dict[str, str] | None = None) -> None:
        self.context, self.cluster = context, new_cluster(context)
        self.cluster.program = program or context.program
        self.cluster.options = {name: value for name, value in self.cluster.options.items() if not name.startswith("group.")}
        self.cluster.options |= options or {}
        self.create_nodes()
        self.cluster.format_and_start()
        self.clients = context.enter_context(Clients(self.cluster, {}))
        self.producer = Producer(self.clients.options)
        self.events: dict[str, list[list[str]]] = defaultdict(list)

    def create_nodes(self) -> None:
        self.cluster.create_voters()

    def connected(self, command: Command) -> Command:
        return [*command, self.cluster.bootstrap]

    def words(self, line: str) -> Command:
        return [self.context.program.binary, *line.split(), "--bootstrap-server", self.cluster.bootstrap]

    def tool(self, line: str, code: int | None = 0, says: str = "") -> Result:
        result = subprocess.run(self.words(line), capture_output=True, text=True, timeout=3 * TIMEOUT_SECONDS)
        check(code in (None, result.returncode) and says in result.stdout + result.stderr, f"milena {line}: {result}")
        return result

    def start(self, command: Command, **streams: int) -> subprocess.Popen[str]:
        with (self.context.directory / "clients.log").open("ab") as log:
            chosen = {"stdin": subprocess.PIPE, "stderr": log, **streams}
            process = subprocess.Popen(command, text=True, cwd=self.context.directory, **chosen)
        self.context.callback(process.wait)
        self.context.callback(process.kill)
        return process

    def consumers(self, command: Command) -> subprocess.Popen[str]:
        process = self.start(self.connected(command), stdout=subprocess.PIPE)

        def read() -> None:
            for group, *event in filter(None, map(str.split, process.stdout or ())):
                self.events[group].append(event)

        threading.Thread(target=read, daemon=True).start()
        return process

    def describe(self, group: str) -> dict:
        return json.loads(self.tool(f"group describe {group} --members --output json").stdout)[0]


class Group:
    """Two members that read three partitions. Only partition 0 is moved."""

    def __init__(self, site: Site, program: subprocess.Popen[str], client: str, mode: str) -> None:
        self.site, self.program, self.client, self.mode = site, program, client, mode
        self.name, self.members, self.sent, self.lock = f"{client}.{mode}", 0, [0] * PARTITIONS, threading.Lock()
        site.clients.create_topic(self.name, PARTITIONS, 3)
        for partition in list(range(PARTITIONS)) * OLD_RECORDS:
            self.send(partition)
        # With a first commit, the consumers need no auto.offset.reset.
        site.tool(f"group seek {self.name} --to start --topics {self.name}")

    def send(self, partition: int, value: str = "0") -> int:
        with self.lock:
            self.site.producer.produce(self.name, value, partition=partition)
            self.sent[partition] += 1
            return self.sent[partition] - 1

    def add_members(self, count: int) -> None:
        for _ in range(count):
            self.members += 1
            print(self.client, self.mode, f"member-{self.members}", file=self.program.stdin, flush=True)
        admin = self.site.clients.admin
        self.wait_for("its members", lambda: len(admin.describe_consumer_groups([self.name])[self.name].result().members) == self.members)

    def seen(self, kind: str, partition: int) -> Counter[int]:
        return Counter(int(event[2]) for event in list(self.site.events[self.name]) if event[:2] == [kind, str(partition)])

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        wait_for(f"{self.name}: {what}", condition, 2 * TIMEOUT_SECONDS)

    def wait_until_read(self, *skipped: int) -> None:
        due = [set(range(count)) - set(skipped if partition == 0 else ()) for partition, count in enumerate(self.sent)]
        self.wait_for("every record", lambda: all(due[partition] <= set(self.seen("done", partition)) for partition in range(PARTITIONS)))

    def seek(self, flags: str) -> Result:
        return self.site.tool(f"group seek {self.name} --live --topics {self.name}:0 {flags} --output json", code=None)

    def disturb(self) -> None:
        if self.mode == "joining":
            slow = self.send(1, "6")
            self.wait_for("the slow record", lambda: self.seen("done", 1)[slow])
            self.add_members(1)

    def check_moved(self, result: Result, offset: int) -> None:
        check(result.returncode == 0, f"{self.name}: {result}")
        (row,) = json.loads(result.stdout)
        check((row["outcome"], row["offset"]) == ("moved", offset) and row["assigned_to"], f"{self.name}: {row}")

    def rewind(self) -> str:
        self.disturb()
        before, began = self.seen("done", 0), time.monotonic()
        self.check_moved(self.seek(f"--to {REWIND_TO}"), REWIND_TO)
        self.wait_for("the replay", lambda: set(self.seen("done", 0) - before) >= set(range(REWIND_TO, OLD_RECORDS)))
        check(min(self.seen("done", 0) - before) == REWIND_TO, f"{self.name} went back too far")
        return f"{time.monotonic() - began:.0f} s"

    def skip(self) -> tuple[int, str]:
        poison = self.send(0, "poison")
        self.wait_for("the failures", lambda: self.seen("failed", 0)[poison] > 1)
        self.disturb()
        began, result, note = time.monotonic(), self.seek(f"--skip {poison}"), ""
        # A client that has not committed the records before it is refused, with the remedy.
        if remedy := re.search(r"to skip those records too, use (--to \d+)", result.stderr):
            result, note = self.seek(remedy[1]), " (--to)"
        self.check_moved(result, poison + 1)
        self.wait_for("the next record", lambda: self.seen("done", 0)[poison + 1])
        return poison, f"{time.monotonic() - began:.0f} s{note}"

    def run(self) -> str:
        self.add_members(2)
        self.wait_until_read()
        rewound = self.rewind()
        self.wait_until_read()
        poison, skipped = self.skip()
        self.wait_until_read(poison)
        failures = self.seen("failed", 0)
        # Longer than the interval of automatic commits, so that a stale commit would show.
        time.sleep(8)
        offsets = json.loads(self.site.tool(f"group describe {self.name} --output json").stdout)[0]["offsets"]
        check(offsets[0]["offset"] > poison and self.seen("failed", 0) == failures, f"{self.name} is back at the record: {offsets}")
        self.wait_until_read(poison)
        repeated = sum(self.seen("done", partition).total() - len(self.seen("done", partition)) for partition in (1, 2))
        errors = Counter(" ".join(event[1:])[:90] for event in self.site.events[self.name] if event[0] == "error")
        return f"rewind {rewound}, skip {skipped}, {repeated} repeated in other partitions, errors {dict(errors)}"


def run_groups(site: Site, groups: list[Group]) -> None:
    def traffic() -> None:
        while not is_over.wait(1):
            for group in groups:
                for partition in range(PARTITIONS):
                    group.send(partition)
            site.producer.poll(0)

    def run(group: Group) -> bool:
        try:
            print(f"  {group.name}: {group.run()}", flush=True)
        except Failure as failure:
            print(f"  {group.name}: FAILED: {failure}; {site.events[group.name][-5:]}", flush=True)
            return False
        return True

    is_over = threading.Event()
    threading.Thread(target=traffic, daemon=True).start()
    with ThreadPoolExecutor(len(groups)) as pool:
        failed = [group.name for group, passed in zip(groups, pool.map(run, groups), strict=True) if not passed]
    is_over.set()
    check(not failed, f"failed: {failed}")


def python_consumers(site: Site) -> subprocess.Popen[str]:
    return site.consumers([sys.executable, "-B", SOURCES / "seek_consumers.py"])


def live_seek_python(context: Context) -> None:
    """One group of each protocol, with manual commits."""
    site = Site(context)
    python = python_consumers(site)
    run_groups(site, [Group(site, python, client, "manual") for client in ("librdkafka", "librdkafka-cooperative", "librdkafka-848")])


def all_consumers(site: Site) -> dict[str, subprocess.Popen[str]]:
    """The program of each of the ten clients."""
    directory, class_path = site.context.directory, launch.java_class_path("kafka-clients")
    subprocess.run(["javac", "-cp", class_path, "-d", directory, SOURCES / "SeekConsumers.java"], check=True)
    java = site.consumers(["java", "-XX:TieredStopAtLevel=1", "-Xmx512m", "-cp", f"{directory}:{class_path}", "SeekConsumers"])
    programs = dict.fromkeys(("java", "java-cooperative", "java-848"), java)
    for client in ("librdkafka", "librdkafka-cooperative", "librdkafka-848", "kafka-python", "aiokafka"):
        programs[client] = python_consumers(site)
    programs["franz-go"] = site.consumers(launch.packages.go("seeker")[0])
    programs["kafkajs"] = site.consumers(launch.packages.node("seeker.mjs")[0])
    return programs


def live_seek_clients(context: Context) -> None:
    """Rewinds and skips with ten clients in every mode."""
    site = Site(context)
    programs = all_consumers(site)
    # KafkaJS has no static members.
    cases = [(client, mode) for client in programs for mode in MODES if (client, mode) != ("kafkajs", "static")]
    run_groups(site, [Group(site, programs[client], client, mode) for client, mode in cases])


def start_frozen_seek(site: Site, group: Group) -> subprocess.Popen[str]:
    """Freezes the command after its first request. Until then, the members are frozen, so that it cannot finish."""
    group.program.send_signal(signal.SIGSTOP)
    words = site.words(f"group seek {group.name} --live --topics {group.name}:0 --to {REWIND_TO} --output json")
    seek = site.start(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    wait_for("the rebalance", lambda: site.describe(group.name)["rebalances"][0]["cause"] == "live_seek")
    seek.send_signal(signal.SIGSTOP)
    group.program.send_signal(signal.SIGCONT)
    return seek


def live_seek_lost_coordinator(context: Context) -> None:
    """The command is frozen while the partition has no owner, and the coordinator is killed. The next one gives the partition back."""
    # The partition must be released well within the ten seconds for which the coordinator waits for the command.
    site = Site(context, options={f"group.consumer.{it}heartbeat.interval.ms": "500" for it in ("", "min.")})
    python = python_consumers(site)
    for client in ("librdkafka", "librdkafka-848"):
        group = Group(site, python, client, "auto")
        group.add_members(1)
        group.wait_until_read()
        seek = start_frozen_seek(site, group)
        wait_for("the release", lambda name=group.name: site.describe(name)["members"][0]["assignment"] == {name: [1, 2]})
        coordinator = site.cluster.nodes[site.describe(group.name)["coordinator"]]
        coordinator.kill()
        seek.send_signal(signal.SIGCONT)
        output, errors = seek.communicate(timeout=TIMEOUT_SECONDS)
        check(seek.returncode == 1 and json.loads(output)[0]["outcome"] == "not_moved" and "repeat the command" in errors, output + errors)
        group.send(0)
        group.wait_until_read()
        check(group.seen("done", 0)[REWIND_TO] == 1, "the group was moved")
        group.rewind()
        coordinator.start()
        site.cluster.wait_until_healthy()


def live_seek_sink(context: Context) -> None:
    """A sink connector is refused, and the remedy of the message works."""
    site, file = Site(context), context.directory / "lines.txt"
    site.clients.create_topic("lines", 1, 3)
    site.producer.produce("lines", "one")
    site.producer.flush()
    worker = {"bootstrap.servers": site.cluster.bootstrap, "offset.storage.file.filename": "offsets", "value.converter": "StringConverter"}
    worker |= {"key.converter": "StringConverter", "listeners": f"http://127.0.0.1:{site.cluster.network.port()}"}
    sink = {"name": "archive", "connector.class": "FileStreamSink", "file": file, "topics": "lines"}
    for name, options in (("worker", worker), ("sink", sink)):
        (context.directory / f"{name}.properties").write_text("".join(f"{key}={value}\n" for key, value in options.items()))
    site.start([context.program.binary, "connect-standalone", "worker.properties", "sink.properties"])
    wait_for("the line", lambda: file.exists() and file.read_text() == "one\n")
    seek = "group seek connect-archive --live --topics lines --to start"
    site.tool(seek, 1, "run `milena connectors stop NAME`")
    site.tool(f"connectors stop archive --url {worker['listeners']}")
    wait_for("the stop", lambda: site.describe("connect-archive")["state"] == "Empty")
    site.tool(seek)
    site.tool(f"connectors resume archive --url {worker['listeners']}")
    wait_for("the line again", lambda: file.read_text() == "one\none\n")


Scenarios = dict[str, Callable[[Context], None]]
# They run only when they are named. `live_seek_clients` needs Go, Java and Node.js.
SCENARIOS: Scenarios = {
    it.__name__: it for it in (live_seek_python, live_seek_clients, live_seek_lost_coordinator, live_seek_sink)
}
