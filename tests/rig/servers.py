"""Workers and brokers as real processes on loopback, and the calls that the checks make to them."""
import contextlib
import json
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import rig
from rig import broker, packages, reference_kafka

T = TypeVar("T")
TIMEOUT_SECONDS = 120
SOURCE = "org.apache.kafka.connect.file.FileStreamSourceConnector"
SINK = "org.apache.kafka.connect.file.FileStreamSinkConnector"
JAVA_CLASSES = {
    "connect-standalone": "org.apache.kafka.connect.cli.ConnectStandalone",
    "connect-distributed": "org.apache.kafka.connect.cli.ConnectDistributed",
    "connect-mirror-maker": "org.apache.kafka.connect.mirror.MirrorMaker",
}
# Requests go straight to loopback, whatever proxy the environment names.
DIRECT = urllib.request.ProxyHandler({})


def java(*arguments: str | Path, quick_start: bool = True) -> list[str]:
    jars = ":".join(packages.class_path(name, packages.JAVA) for name in ("connect-runtime", "connect-file", "connect-mirror"))
    # Without Log4j, the worker has no /admin/loggers.
    jars += "".join(f":{packages.class_path(name, '2.25.4', 'org.apache.logging.log4j')}" for name in ("log4j-core", "log4j-slf4j-impl"))
    flags = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"] if quick_start else ["-XX:+UseG1GC", "-Xms256m", "-Xmx2g"]
    return ["java", *flags, "-cp", jars, *map(str, arguments)]


def until(what: str, probe: Callable[[], T]) -> T:
    """Repeats `probe` until it returns a true value."""
    return rig.until(what, probe, TIMEOUT_SECONDS, interval=0.1)


@dataclass
class Rest:
    url: str

    def call(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Status 0 means that the worker does not listen."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        try:
            response = urllib.request.build_opener(DIRECT).open(request, timeout=TIMEOUT_SECONDS)
        except urllib.error.HTTPError as error:
            response = error
        except OSError:
            return 0, None
        with response:
            # Java answers with HTML while it starts.
            is_json = response.headers.get_content_type().endswith("json")
            return response.status, json.loads(response.read() or "null") if is_json else None

    def wait_until_healthy(self) -> None:
        until(f"{self.url} to be healthy", lambda: self.call("GET", "/health")[0] == 200)

    def jobs(self, connector: str) -> list[dict[str, Any]]:
        """The statuses of the connector and of its tasks."""
        code, status = self.call("GET", f"/connectors/{connector}/status")
        return [status["connector"], *status["tasks"]] if code == 200 else []

    def wait_for_states(self, connector: str, *states: str) -> None:
        until(f"{connector} to be {states}", lambda: tuple(job["state"] for job in self.jobs(connector)) == states)


@dataclass
class Site:
    """The directory of one check, and the processes that end with it."""

    milena: Path
    directory: Path
    stack: contextlib.ExitStack

    def properties(self, name: str, options: Mapping[str, object]) -> Path:
        return rig.write_properties(self.directory / f"{name}.properties", options)

    def start(self, command: list[str], log: str = "workers.log") -> subprocess.Popen[bytes]:
        process = rig.start(command, self.directory / log, self.directory)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def command(self, implementation: str, name: str, *files: Path) -> list[str]:
        return java(JAVA_CLASSES[name], *files) if implementation == "java" else [str(self.milena), name, *map(str, files)]

    def worker(
        self, implementation: str, bootstrap: str, group: str, more: Mapping[str, object], program: list[str] | None = None
    ) -> tuple[subprocess.Popen[bytes], Rest]:
        """`program` replaces the command that precedes the worker's properties file."""
        port = broker.free_port()
        options: dict[str, object] = {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "listeners": f"http://127.0.0.1:{port}",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "offset.flush.interval.ms": 200,
            "offset.storage.partitions": 2,
            "status.storage.partitions": 2,
            "plugin.discovery": "service_load",
        }
        for kind in ("config", "offset", "status"):
            options |= {f"{kind}.storage.topic": f"{group}-{kind}", f"{kind}.storage.replication.factor": 1}
        file = self.properties(str(port), {**options, **more})
        process = self.start([*program, str(file)] if program else self.command(implementation, "connect-distributed", file))
        rest = Rest(f"http://127.0.0.1:{port}")
        rest.wait_until_healthy()
        return process, rest

    def broker(self, implementation: str = "milena") -> str:
        server = kafka(self.directory / "kafka") if implementation == "java" else broker.Milena(self.milena, "num.partitions=1\n")
        return str(self.stack.enter_context(server))

    def tool(self, bootstrap: str, line: str, text: str = "", check: bool = True) -> list[str]:
        """Runs one of Milena's tools and returns the lines of its output."""
        command = [str(self.milena), *line.split(), "--bootstrap-server", bootstrap]
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        assert not check or done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout.splitlines()

    def end_offset(self, bootstrap: str, topic: str) -> int:
        """Summed over the partitions; 0 if the topic does not exist."""
        return sum(int(line.rsplit(":", 1)[1]) for line in self.tool(bootstrap, f"offsets --topic {topic}", check=False))

    def values(self, bootstrap: str, topic: str) -> list[str]:
        line = f"consume --topic {topic} --partition 0 --offset earliest --isolation-level read_committed --timeout-ms 1500"
        return self.tool(bootstrap, line, check=False)


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    code = process.wait(TIMEOUT_SECONDS)
    assert code in (0, 143), f"exit code {code} after SIGTERM"


@contextlib.contextmanager
def kafka(folder: Path) -> Iterator[str]:
    node, port = folder / "1", broker.free_port()
    reference_kafka.format_node(node, port)
    with open(node / "server.properties", "a") as properties:
        properties.write("offsets.topic.num.partitions=2\n")
    reference_kafka.start(node)
    try:
        yield f"127.0.0.1:{port}"
    finally:
        reference_kafka.stop(node, signal.SIGKILL)
