#!/usr/bin/env python3
"""Checks that Kafka's tools print the same for tiered topics on Milena as on Apache Kafka.

Starts one node of each, both tiered to a directory, writes the same batches to both, and runs each command against both. Compares the
exit code, standard output and standard error. MASKS, EXPLANATION and ACCEPTED list what may differ, and why. Any other difference fails
the check, and so does an accepted difference that no longer occurs.
"""
import argparse
import contextlib
import dataclasses
import difflib
import functools
import hashlib
import importlib.machinery
import importlib.util
import json
import re
import shlex
import signal
import socket
import struct
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType

from rig import packages, reference_kafka
from rig.broker import free_port

# Three batches fill a segment. A full topic has closed segments at offsets 0, 15 and 30, and an active one with offsets 45 to 49.
SEGMENT_BYTES = 1 << 20
VALUE_BYTES = 60_000
BATCH_RECORDS = 5
RECORDS = 50
FIRST_TIMESTAMP = 1_700_000_000_000
TASK_INTERVAL_MS = 500
TIMEOUT_SECONDS = 60
POSITIONS = ("earliest", "latest", "earliest-local", "latest-tiered", "earliest-pending-upload", "max-timestamp")
TIERED = "remote.storage.enable=true"
EVICTED = f"{TIERED},local.retention.bytes=1"
# One topic for each way that records are distributed over the tiers. See `fill`.
LAYOUTS = ("evicted", "peak", "drained", "overlap", "kept", "paused", "plain", "short", "empty")

COMMON_OPTIONS = [
    "remote.log.storage.system.enable=true",
    f"remote.log.manager.task.interval.ms={TASK_INTERVAL_MS}",
    f"log.retention.check.interval.ms={TASK_INTERVAL_MS}",
    "log.initial.task.delay.ms=0",
    f"log.segment.bytes={SEGMENT_BYTES}",
    # The records have old timestamps.
    "log.retention.ms=-1",
    "offsets.topic.num.partitions=1",
]
KAFKA_OPTIONS = [
    "remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    "remote.log.metadata.manager.listener.name=PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.num.partitions=1",
    "rlmm.config.remote.log.metadata.topic.replication.factor=1",
    "rlmm.config.remote.log.metadata.topic.min.isr=1",
]
# Unlike Kafka, Milena uploads from the active segment after a deadline. A long one keeps the results independent of the run time.
MILENA_OPTIONS = ["milena.tier.upload.deadline.ms=86400000"]

# Applied to the output from both brokers: pattern, replacement.
MASKS = [
    # Topic IDs are random.
    (r"TopicId: [\w-]{22}", "TopicId: ID"),
    # Each broker has its own port and log directory.
    (r"--bootstrap-server 127\.0\.0\.1:\d+", "--bootstrap-server BROKER"),
    (r'"logDir":"[^"]*"', '"logDir":"DATA"'),
    # The stack frames of a tool depend on which of its threads completes a future.
    (r"^\s+(at .*|\.\.\. \d+ more)\n", ""),
    # The logging library warns once per JVM, so only the first command prints this.
    (r"^SLF4J.*\n", ""),
]
# Each broker explains a refusal in its own words. Both explanations must name the cause that the case expects, and both are printed.
# The exit code and the exception class are compared.
EXPLANATION = re.compile(r"(?:(?<=Error while executing topic command : )|(?<=InvalidConfigurationException: ))(?!org\.apache).+")


@dataclasses.dataclass(frozen=True)
class Accepted:
    """The exact lines that only one broker's output has, in the comparison with this name."""

    name: str
    reason: str
    kafka: tuple[str, ...] = ()
    milena: tuple[str, ...] = ()


ACCEPTED = [
    Accepted(
        f"layout: kafka-get-offsets --topic {'|'.join(LAYOUTS)} --time max-timestamp",
        "Kafka searches only its local segments, so its result changes when it removes one; Milena searches both tiers",
        kafka=("peak:0:49",),
        milena=("drained:0:49", "peak:0:17"),
    ),
    Accepted(
        "layout: kafka-configs --describe --topic evicted --all",
        "only Milena has this topic option",
        milena=("  durability=power-safe sensitive=false synonyms={DEFAULT_CONFIG:durability=power-safe}",),
    ),
    Accepted(
        "deleted to 47: kafka-get-offsets --topic trimmed --time latest-tiered",
        "Kafka still reports a tiered offset after all tiered records are deleted, and Milena reports none",
        kafka=("trimmed:0:44",),
    ),
    Accepted(
        "layout: kafka-topics --list",
        "Kafka lists its remote segments in a topic, and Milena in manifests in the store",
        kafka=("__remote_log_metadata",),
    ),
]


def timestamp(offset: int) -> int:
    """One record per second, except that offset 21 is older than offset 20."""
    return FIRST_TIMESTAMP + (18_500 if offset == 21 else offset * 1000)


def timestamp_with_peak(offset: int) -> int:
    """The largest timestamp is in the second segment."""
    return timestamp(1000 if offset == 17 else offset)


def crc32c(data: bytes) -> int:
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ (0x82F63B78 if entry & 1 else 0) for entry in table]
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    rest, encoded = number << 1 ^ number >> 63, bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


@functools.cache
def batch(base: int, timestamps: tuple[int, ...]) -> bytes:
    """An uncompressed record batch without a producer ID. Kafka's console producer can set neither timestamps nor batch boundaries."""
    count = len(timestamps)
    body = struct.pack(">hiqqqhii", 0, count - 1, timestamps[0], max(timestamps), -1, -1, -1, count)
    for delta, created in enumerate(timestamps):
        key = f"key-{base + delta}".encode()
        value = hashlib.shake_128(key).hexdigest(VALUE_BYTES // 2).encode()
        record = b"\0" + varint(created - timestamps[0]) + varint(delta) + varint(len(key)) + key + varint(len(value)) + value + varint(0)
        body += varint(len(record)) + record
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


def append(address: str, topic: str, records: bytes) -> int:
    """Sends one batch to partition 0 with Produce version 3, and returns its offset."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    request = struct.pack(">hhihhhii", 0, 3, 0, -1, -1, -1, TIMEOUT_SECONDS * 1000, 1) + name + struct.pack(">iii", 1, 0, len(records))
    host, port = address.split(":")
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as responses:
        while True:
            connection.sendall(struct.pack(">i", len(request) + len(records)) + request + records)
            response = responses.read(int.from_bytes(responses.read(4)))
            error, offset = struct.unpack_from(">hq", response, 16 + len(name))
            if error == 0:
                return int(offset)
            # A new topic returns UNKNOWN_TOPIC_OR_PARTITION or NOT_LEADER_OR_FOLLOWER until its log exists.
            if error not in (3, 6) or time.monotonic() > deadline:
                sys.exit(f"producing to {topic} at {address} failed with error {error}")
            time.sleep(0.1)


@functools.cache
def tool_runner() -> ModuleType:
    """Imports tools/run, which runs Kafka's tools in one JVM."""
    directory = packages.COMPAT / "tools"
    sys.path.append(str(directory))
    loader = importlib.machinery.SourceFileLoader("tool_runner", str(directory / "run"))
    spec = importlib.util.spec_from_loader(loader.name, loader)
    assert spec
    module = importlib.util.module_from_spec(spec)
    loader.exec_module(module)
    return module


def normalize(text: str) -> str:
    for pattern, replacement in MASKS:
        text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
    # Record values are long, so their digests are compared.
    text = re.sub(r"[0-9a-f]{1000,}", lambda value: f"sha256:{hashlib.sha256(value[0].encode()).hexdigest()[:16]}", text)
    # kafka-topics prints options in hash order, and kafka-log-dirs does so with partitions, all on one line.
    text = re.sub(r"(?<=\tConfigs: ).+", lambda options: ",".join(sorted(options[0].split(","))), text)
    lines = [tool_runner().in_order(line).replace('{"partition":', '\n{"partition":') for line in text.splitlines()]
    return "".join(f"{line}\n" for line in lines)


def show(label: str, text: str) -> None:
    print("".join(f"    {label}{line}\n" for line in text.splitlines()), end="", flush=True)


class Comparison:
    """Runs each step against Kafka and then Milena, and counts the results."""

    def __init__(self, addresses: dict[str, str], directory: Path, verbose: bool) -> None:
        self.addresses, self.directory, self.verbose = addresses, directory, verbose
        self.jvm = tool_runner().Jvm(directory)
        self.stage = ""
        self.counts: Counter[str] = Counter()
        self.unused = {accepted.name: accepted for accepted in ACCEPTED}

    def close(self) -> None:
        self.jvm.process.kill()
        self.jvm.process.wait()

    def run(self, address: str, command: str) -> str:
        tool, *arguments = shlex.split(command)
        code, out, err = self.jvm.run(tool, ["--bootstrap-server", address, *arguments], "")
        return f"exit {code}\n-- stdout\n{normalize(out)}-- stderr\n{normalize(err)}"

    def error(self, message: str, output: str = "") -> None:
        self.counts["errors"] += 1
        print(f"ERROR {self.stage}: {message}", flush=True)
        show("", output)

    def compare(self, command: str, *, refused: str = "", expect: str = "exit 0\n") -> None:
        """`refused` is a pattern for the cause of an expected refusal. Kafka's output must contain `expect` otherwise, so that a
        command that fails in the same way on both brokers does not pass."""
        name = f"{self.stage}: {command}"
        kafka, milena = (self.run(address, command) for address in self.addresses.values())
        explanations = ["".join(EXPLANATION.findall(output)[:1]) for output in (kafka, milena)]
        reworded = bool(refused) and explanations[0] != explanations[1] and all(re.search(refused, text) for text in explanations)
        if reworded:
            kafka, milena = (EXPLANATION.sub("EXPLANATION", output) for output in (kafka, milena))
        changes = list(difflib.unified_diff(kafka.splitlines(), milena.splitlines(), n=0))[2:]
        only = tuple(tuple(line[1:] for line in changes if line.startswith(sign)) for sign in "-+")
        accepted = self.unused.pop(name, None)
        if accepted:
            verdict = "accepted" if only == (accepted.kafka, accepted.milena) else "FAIL"
        else:
            verdict = "FAIL" if changes else "reworded" if reworded else "same"
        self.counts[verdict] += 1
        print(f"{verdict} {name}", flush=True)
        if accepted:
            show("reason: " if verdict == "accepted" else "does not match the accepted difference: ", accepted.reason)
        if reworded:
            show("Kafka:  ", explanations[0])
            show("Milena: ", explanations[1])
        show("only Kafka:  ", "\n".join(only[0]))
        show("only Milena: ", "\n".join(only[1]))
        if self.verbose or verdict == "FAIL":
            show("Kafka | ", kafka)
        if verdict == "FAIL":
            show("Milena | ", milena)
        if not (re.search(refused, explanations[0]) if refused else expect in kafka):
            self.error(f"Kafka's output lacks {refused or expect!r}", kafka)

    def wait(self, command: str, is_ready: Callable[[str], bool]) -> None:
        for broker, address in self.addresses.items():
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not is_ready(output := self.run(address, command)):
                if time.monotonic() > deadline:
                    self.error(f"{broker} did not reach the expected state in {TIMEOUT_SECONDS} s: {command}", output)
                    break
                time.sleep(0.3)

    def wait_for_offsets(self, position: str, **offsets: int) -> None:
        expected = {f"{topic}:0:{offset}" for topic, offset in offsets.items()}
        self.wait(f"kafka-get-offsets --topic {'|'.join(offsets)} --time {position}", lambda output: expected <= set(output.splitlines()))

    def create(self, topic: str, options: str, refused: str = "") -> None:
        configs = "".join(f" --config {option}" for option in re.split(r",(?=[\w.]+=)", options) if option)
        self.compare(f"kafka-topics --create --topic {topic}{configs}", refused=refused)

    def alter(self, topic: str, options: str, refused: str = "") -> None:
        self.compare(f"kafka-configs --alter --topic {topic} --add-config {options}", refused=refused)
        if not refused:
            # A broker applies the change after the controller has acknowledged it.
            lines = [f"  {option} " for option in options.split(",")]
            self.wait(f"kafka-configs --describe --topic {topic}", lambda output: all(line in output for line in lines))

    def produce(self, topic: str, start: int, end: int, clock: Callable[[int], int] = timestamp) -> None:
        for broker, address in self.addresses.items():
            for base in range(start, end, BATCH_RECORDS):
                offset = append(address, topic, batch(base, tuple(map(clock, range(base, base + BATCH_RECORDS)))))
                if offset != base:
                    sys.exit(f"{broker} appended to {topic} at offset {offset} instead of {base}")

    def offsets(self, topics: str, *times: int) -> None:
        for position in (*POSITIONS, *times):
            self.compare(f"kafka-get-offsets --topic {topics} --time {position}")

    def consume(self, topic: str, count: int, start: str = "--from-beginning") -> None:
        command = f"kafka-console-consumer --topic {topic} {start} --max-messages {count} --command-config consumer.properties"
        fields = "".join(f" --formatter-property print.{field}=true" for field in ("timestamp", "offset", "key"))
        self.compare(f"{command} --timeout-ms 30000{fields}", expect=f"Processed a total of {count} messages")

    def delete_records(self, topic: str, offset: int, expect: str) -> None:
        file = self.directory / f"{topic}-{offset}.json"
        file.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": offset}]}))
        self.compare(f"kafka-delete-records --offset-json-file {file.name}", expect=expect)

    def describe(self, topic: str) -> None:
        self.compare(f"kafka-topics --describe --topic {topic}")
        self.compare(f"kafka-configs --describe --topic {topic}")

    def log_dirs(self, *topics: str) -> None:
        self.compare(f"kafka-log-dirs --describe --topic-list {','.join(topics)}", expect=f'"{topics[0]}-0"')


def let_tasks_run() -> None:
    """Gives the upload and retention tasks time to act, where no offset shows that they have."""
    time.sleep(4 * TASK_INTERVAL_MS / 1000)


def fill(both: Comparison) -> None:
    both.stage = "setup"
    full = {
        **dict.fromkeys(("evicted", "peak", "drained", "trimmed", "bounded", "disabled", "frozen"), EVICTED),
        "overlap": f"{TIERED},local.retention.bytes={SEGMENT_BYTES}",
        "kept": TIERED,
        "paused": f"{TIERED},remote.log.copy.disable=true",
        "plain": "",
    }
    for topic, options in {**full, "short": EVICTED, "empty": EVICTED}.items():
        both.create(topic, options)
    for topic in full:
        both.produce(topic, 0, RECORDS, timestamp_with_peak if topic == "peak" else timestamp)
    both.produce("short", 0, BATCH_RECORDS)
    evicted = [topic for topic, options in full.items() if options == EVICTED]
    both.wait_for_offsets("latest-tiered", **dict.fromkeys(evicted, 44), overlap=44, kept=44)
    both.wait_for_offsets("earliest-local", **dict.fromkeys(evicted, 45), overlap=30)
    # The active segment is past this retention, so the broker rolls, uploads and removes it.
    both.alter("drained", "local.retention.ms=1000")
    both.wait_for_offsets("earliest-local", drained=RECORDS)
    let_tasks_run()


def check_reads(both: Comparison) -> None:
    both.stage = "layout"
    # The first record, inside a batch, between records, segment boundaries, around the late record, the local log, and past the end.
    times = [FIRST_TIMESTAMP + ms for ms in (-1, 0, 7000, 7001, 14_000, 14_001, 18_500, 20_001, 30_000, 44_000, 44_001, 49_000, 49_001)]
    both.offsets("|".join(LAYOUTS), *times)
    both.log_dirs(*LAYOUTS)
    for topic in ("evicted", "peak", "drained", "overlap"):
        both.consume(topic, RECORDS)
    for offset in (7, 44):
        both.consume("evicted", RECORDS - offset, f"--partition 0 --offset {offset}")
    both.describe("evicted")
    both.describe("paused")
    both.compare("kafka-configs --describe --topic evicted --all")
    both.compare("kafka-topics --list")


def check_deletion(both: Comparison) -> None:
    # Inside a remote batch, at a segment boundary, and in the local log.
    for offset in (7, 30, 47):
        both.stage = f"deleted to {offset}"
        both.delete_records("trimmed", offset, f"low_watermark: {offset}")
        let_tasks_run()
        both.offsets("trimmed", timestamp(0), timestamp(offset + 1))
        both.consume("trimmed", RECORDS - offset)
        both.consume("trimmed", 1, f"--partition 0 --offset {offset - 1}")
        both.delete_records("trimmed", 3, f"low_watermark: {offset}")
        both.log_dirs("trimmed")
    both.delete_records("trimmed", RECORDS + 1, "OffsetOutOfRangeException")

    both.stage = "total retention"
    both.alter("bounded", f"retention.bytes={SEGMENT_BYTES}")
    both.wait_for_offsets("earliest", bounded=30)
    let_tasks_run()
    both.offsets("bounded", timestamp(0))
    both.consume("bounded", RECORDS - 30)


def check_refusals(both: Comparison) -> None:
    both.stage = "refusals"
    for options, cause in (
        ("cleanup.policy=compact", r"cleanup\.policy|compact"),
        ("retention.ms=1000,local.retention.ms=1001", r"local\.retention\.ms"),
        ("retention.ms=1000,local.retention.ms=-1", r"local\.retention\.ms"),
        ("retention.bytes=1000,local.retention.bytes=1001", r"local\.retention\.bytes"),
        ("retention.bytes=1000,local.retention.bytes=-1", r"local\.retention\.bytes"),
        ("local.retention.ms=-3", r"local\.retention\.ms"),
        ("remote.log.copy.disable=true,retention.ms=2000,local.retention.ms=1000", r"remote\.log\.copy\.disable"),
        ("remote.log.copy.disable=true,retention.bytes=2000,local.retention.bytes=1000", r"remote\.log\.copy\.disable"),
    ):
        both.create("refused", f"{TIERED},{options}", refused=cause)
        both.alter("kept", options, refused=cause)
    both.create("refused", f"{TIERED},cleanup.policy=compact,delete", refused=r"cleanup\.policy|compact")
    both.create("compacted", "cleanup.policy=compact")
    both.alter("compacted", TIERED, refused=r"cleanup\.policy|compact")
    both.describe("kept")
    # The limits allow equal values, and do not apply without tiering.
    both.create("equal", f"{TIERED},remote.log.copy.disable=true,retention.ms=1000,local.retention.ms=1000")
    both.create("untiered", "retention.ms=1000,local.retention.ms=1001")
    both.alter("untiered", TIERED, refused=r"local\.retention\.ms")


def check_copy_disable(both: Comparison) -> None:
    both.stage = "copy disabled"
    both.alter("frozen", "remote.log.copy.disable=true", refused=r"remote\.log\.copy\.disable")
    both.alter("frozen", "remote.log.copy.disable=true,local.retention.bytes=-2")
    let_tasks_run()
    both.produce("frozen", RECORDS, 80)
    let_tasks_run()
    both.offsets("frozen", timestamp(7), timestamp(62))
    both.consume("frozen", 80)
    both.describe("frozen")
    both.log_dirs("frozen")

    both.stage = "copy resumed"
    both.alter("frozen", "remote.log.copy.disable=false,local.retention.bytes=1")
    both.wait_for_offsets("earliest-local", frozen=75)
    both.offsets("frozen", timestamp(62))
    both.consume("frozen", 80)


def check_switching(both: Comparison) -> None:
    both.stage = "tiering off"
    for options in ("remote.storage.enable=false", "remote.storage.enable=false,remote.log.delete.on.disable=false"):
        both.alter("disabled", options, refused=r"remote\.log\.delete\.on\.disable")
    both.consume("disabled", RECORDS)
    both.alter("disabled", "remote.storage.enable=false,remote.log.delete.on.disable=true")
    both.wait_for_offsets("earliest", disabled=45)
    let_tasks_run()
    both.offsets("disabled", timestamp(0))
    both.consume("disabled", RECORDS - 45)
    both.describe("disabled")
    both.log_dirs("disabled")

    both.stage = "tiering on"
    both.alter("disabled", TIERED)
    both.alter("plain", EVICTED)
    both.produce("disabled", RECORDS, 80)
    both.wait_for_offsets("earliest-local", disabled=75, plain=45)
    both.offsets("disabled|plain", timestamp(0), timestamp(62))
    both.consume("disabled", 80 - 45)
    both.consume("plain", RECORDS)
    both.log_dirs("disabled", "plain")

    # Without the option, a topic has the default, which is no tiering.
    both.stage = "option removed"
    both.compare("kafka-configs --alter --topic overlap --delete-config remote.storage.enable", refused=r"remote\.log\.delete\.on\.disable")
    let_tasks_run()
    both.describe("overlap")


@contextlib.contextmanager
def tiered_kafka(directory: Path) -> Iterator[str]:
    node, store = directory / "kafka", directory / "kafka-store"
    store.mkdir()
    plugin = packages.test_jar("kafka-storage", packages.JAVA)
    options = [*COMMON_OPTIONS, *KAFKA_OPTIONS, f"remote.log.storage.manager.class.path={plugin}", f"rsm.config.dir={store}"]
    reference_kafka.format_node(node, free_port())
    with (node / "server.properties").open("a") as properties:
        properties.writelines(f"{option}\n" for option in options)
    reference_kafka.start(node)
    try:
        yield (node / "address").read_text()
    finally:
        reference_kafka.stop(node, signal.SIGKILL)


@contextlib.contextmanager
def tiered_milena(directory: Path, binary: Path) -> Iterator[str]:
    store = directory / "milena-store"
    store.mkdir()
    with tool_runner().Milena(binary, [*COMMON_OPTIONS, *MILENA_OPTIONS, f"rsm.config.storage.root={store}"]) as milena:
        yield milena.address


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--milena", required=True, type=Path, metavar="FILE", help="the binary to start")
    parser.add_argument("--verbose", action="store_true", help="also print Kafka's output where it is the same")
    arguments = parser.parse_args()
    # Stop the brokers on SIGTERM too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="milena-tiered-")))
        (directory / "consumer.properties").write_text("auto.offset.reset=earliest\n")
        milena = stack.enter_context(tiered_milena(directory, arguments.milena.resolve()))
        kafka = stack.enter_context(tiered_kafka(directory))
        both = Comparison({"Kafka": kafka, "Milena": milena}, directory, arguments.verbose)
        stack.callback(both.close)
        for step in (fill, check_reads, check_deletion, check_refusals, check_copy_disable, check_switching):
            step(both)
    both.stage = "end"
    for name in both.unused:
        both.error(f"no comparison has the name of the accepted difference `{name}`")
    for problem in tool_runner().Milena.wrong:
        both.error(problem)
    counts = both.counts
    print(
        f"{counts.total() - counts['errors']} comparisons in {time.monotonic() - began:.0f} s: {counts['same']} same, "
        f"{counts['reworded']} reworded refusals, {counts['accepted']} accepted, {counts['FAIL']} failed; {counts['errors']} other errors"
    )
    sys.exit(1 if counts["FAIL"] or counts["errors"] else 0)


if __name__ == "__main__":
    main()
