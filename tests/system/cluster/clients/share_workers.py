"""Java share consumers (ShareWorkers.java), the deliveries that they log, and the administration of their group."""
import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

from clients.workers import Worker
from rig.cluster import launch
from rig.cluster.support import TIMEOUT_SECONDS, check

SOURCE = Path(__file__).with_name("ShareWorkers.java")


@dataclass
class Delivery:
    """One record in the hands of one consumer. Times are monotonic nanoseconds, except `wall_ms`."""

    consumer: str
    at: int
    partition: int
    offset: int
    count: int
    wall_ms: int
    # The client may have buffered the record, but not for longer than this.
    acquired_after: int
    acknowledgement: str | None = None
    acknowledged_at: int = 0
    confirmed_at: int | None = None


class ShareWorkers:
    """Processes that log to one file. Leaving the context kills them."""

    def __init__(self, directory: Path, bootstrap: str, group: str, topic: str) -> None:
        class_path = launch.java_class_path("kafka-clients")
        if not (directory / f"{SOURCE.stem}.class").exists():
            subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-cp", class_path, "-d", directory, SOURCE], check=True)
        self.command = ["-cp", f"{directory}:{class_path}", SOURCE.stem, bootstrap, group, topic]
        self.events = directory / f"{group}.events"
        self.events.touch()
        self.processes: list[Worker] = []
        self.deliveries: dict[str, Delivery] = {}
        self.consumers: set[str] = set()
        self.confirmed = 0
        self.position = 0

    def __enter__(self) -> "ShareWorkers":
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()

    def add(self, threads: int, work_ms: int) -> None:
        log = self.events.with_suffix(f".{len(self.processes)}.log")
        self.processes.append(Worker([*self.command, str(threads), str(work_ms), self.events], log))

    def working(self) -> int:
        """How many consumers of the running processes have received a record."""
        running = {str(process.process.pid) for process in self.processes}
        return sum(consumer.split("-")[0] in running for consumer in self.consumers)

    def refresh(self) -> int:
        """Reads the new events, and returns the number of confirmed acknowledgements. A consumer must not fail by itself."""
        for process in self.processes:
            check(process.process.poll() is None, f"a share consumer has failed; see {process.log}")
        with self.events.open("rb") as file:
            file.seek(self.position)
            text = file.read()
        text = text[: text.rfind(b"\n") + 1]
        self.position += len(text)
        for event, name, *fields in map(str.split, text.decode().splitlines()):
            if event == "delivered":
                self.deliveries[name] = Delivery(name.split("/")[0], *map(int, fields))
                self.consumers.add(self.deliveries[name].consumer)
            elif event == "confirmed":
                self.deliveries[name].confirmed_at = int(fields[0])
                self.confirmed += 1
            else:
                self.deliveries[name].acknowledgement, self.deliveries[name].acknowledged_at = event, int(fields[0])
        return self.confirmed


@dataclass(frozen=True)
class Tools:
    """Milena's command-line tools, which also work with Kafka."""

    binary: Path
    bootstrap: str

    def run(self, line: str, seconds: float = 2 * TIMEOUT_SECONDS) -> str:
        command = [self.binary, *line.split(), "--bootstrap-server", self.bootstrap]
        result = subprocess.run(command, capture_output=True, text=True, timeout=seconds)
        check(result.returncode == 0, f"milena {line} failed: {result.stderr}")
        return result.stdout

    def configure(self, group: str, options: dict[str, object]) -> None:
        """The group starts at the first record."""
        pairs = ",".join(f"{name}={value}" for name, value in {"share.auto.offset.reset": "earliest", **options}.items())
        self.run(f"configs --alter --group {group} --add-config {pairs}")

    def describe(self, group: str) -> dict:
        return json.loads(self.run(f"share-groups --describe --group {group} --output json"))[0]
