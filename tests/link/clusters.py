"""Starts Kafka and Milena clusters on loopback, and a switch that moves the clients' addresses from one to the other."""
import contextlib
import json
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import rig
from rig import broker, packages

HERE = Path(__file__).resolve().parent
TIMEOUT_SECONDS = 300
JVM = ["java", "-Xmx400m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.io.tmpdir=."]
INTERNAL_TOPICS = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
T = TypeVar("T")


def until(what: str, probe: Callable[[], T | None]) -> T:
    return rig.until(what, probe, TIMEOUT_SECONDS, interval=0.3)


def properties(path: Path, options: Mapping[str, object]) -> str:
    return str(rig.write_properties(path, options))


class Site:
    """A scratch directory, and the processes that run in it."""

    def __init__(self, milena: Path, directory: Path, stack: contextlib.ExitStack) -> None:
        self.milena, self.directory, self.stack = milena, directory, stack

    def start(self, name: str, command: list[str], *, piped: bool = False) -> subprocess.Popen[str]:
        output = subprocess.PIPE if piped else None
        process = rig.start(command, self.directory / f"{name}.log", self.directory, stdin=subprocess.PIPE, stdout=output)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def tool(self, *words: str, text: str = "", succeeds: bool | None = True) -> str:
        """Returns the output of a `milena` command, with its errors if it is expected to fail."""
        done = subprocess.run([str(self.milena), *words], input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        assert succeeds in (None, done.returncode == 0), f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout + (done.stderr if succeeds is False else "")

    def status(self, target: str, name: str) -> dict[str, Any]:
        """Empty if the cluster does not respond."""
        links = self.tool("link", "status", name, "-b", target, "--output", "json", succeeds=None)
        return dict(json.loads(links)[0]) if links else {}

    def caught_up(self, target: str, name: str) -> dict[str, Any]:
        def probe() -> dict[str, Any] | None:
            link = self.status(target, name)
            return link if link.get("partitions") and all(row["lag_ms"] == 0 for row in link["partitions"]) else None

        return until("the link to catch up", probe)


class Cluster:
    """Nodes from ID 1. The listener CLIENT advertises `public`, and DIRECT its own ports.

    With `second_public`, the listener SECOND advertises those ports, and LINK its own.
    """

    def __init__(
        self,
        site: Site,
        kind: str,
        public: list[int],
        options: Mapping[str, object],
        name: str = "",
        is_switched: bool = True,
        second_public: list[int] | None = None,
        kafka_version: str = packages.JAVA,
    ) -> None:
        self.site, self.name, self.processes = site, name or kind, dict[int, subprocess.Popen[str]]()
        self.direct, self.behind, controllers = ([broker.free_port() for _ in public] for _ in range(3))
        self.behind = self.behind if is_switched else public
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.direct)
        self.second_behind, link = ([broker.free_port() for _ in second_public or ()] for _ in range(2))
        self.link_bootstrap = ",".join(f"127.0.0.1:{port}" for port in link)
        java = [*JVM, "-cp", packages.class_path("kafka_2.13", kafka_version)] if kind == "kafka" else []
        self.server = [*java, "kafka.Kafka"] if java else [str(site.milena), "server"]
        storage = [*java, "kafka.tools.StorageTool"] if java else [str(site.milena), "storage"]
        cluster_id = f"{self.name}-cluster".ljust(21, "0") + "A"
        for index, port in enumerate(public):
            own = f"DIRECT://127.0.0.1:{self.direct[index]}"
            bound, advertised = own, own
            if second_public:
                bound += f",LINK://127.0.0.1:{link[index]},SECOND://127.0.0.1:{self.second_behind[index]}"
                advertised += f",LINK://127.0.0.1:{link[index]},SECOND://127.0.0.1:{second_public[index]}"
            file = properties(site.directory / f"{self.name}-{index + 1}.properties", {
                "process.roles": "broker,controller",
                "node.id": index + 1,
                "log.dirs": site.directory / f"{self.name}-{index + 1}",
                "listeners": f"{bound},CLIENT://127.0.0.1:{self.behind[index]},CONTROLLER://127.0.0.1:{controllers[index]}",
                "advertised.listeners": f"{advertised},CLIENT://127.0.0.1:{port}",
                "listener.security.protocol.map": "DIRECT:PLAINTEXT,CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT",
                "inter.broker.listener.name": "DIRECT",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{at + 1}@127.0.0.1:{it}" for at, it in enumerate(controllers)),
                "default.replication.factor": len(public),
                "min.insync.replicas": min(2, len(public)),
                "group.initial.rebalance.delay.ms": 0,
                "auto.create.topics.enable": "false",
                **{f"{topic}.num.partitions": 3 for topic in INTERNAL_TOPICS},
                **{f"{topic}.replication.factor": len(public) for topic in INTERNAL_TOPICS},
                **{f"{topic}.min.isr": min(2, len(public)) for topic in INTERNAL_TOPICS[1:]},
                **({} if java else {"metrics.listener": ""}),
                **options,
            })
            subprocess.run([*storage, "format", "-t", cluster_id, "-c", file], check=True, capture_output=True)
        self.start(*range(1, len(public) + 1))

    def start(self, *nodes: int) -> None:
        for node in nodes:
            self.processes[node] = self.site.start(f"{self.name}-{node}", [*self.server, f"{self.name}-{node}.properties"])
        for node in nodes:
            assert broker.listens(self.processes[node], f"127.0.0.1:{self.direct[node - 1]}", TIMEOUT_SECONDS), f"{self.name} {node}"

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()


class Switch:
    """Forwards each public port to one cluster's broker, like a load balancer. It holds each request back for `delay` seconds."""

    def __init__(self, stack: contextlib.ExitStack, count: int, delay: float = 0, response_delay: float = 0) -> None:
        self.delay, self.response_delay, self.returned_bytes = delay, response_delay, 0
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        self.ports = [int(server.getsockname()[1]) for server in servers]
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        self.behind, self.open, self.lock = list[int](), set[socket.socket](), threading.Lock()
        for index, server in enumerate(servers):
            threading.Thread(target=self.accept, args=(index, server), daemon=True).start()

    def point_at(self, cluster: Cluster) -> None:
        self.point_at_ports(cluster.behind)

    def point_at_ports(self, ports: list[int]) -> None:
        with self.lock:
            self.behind, cut, self.open = ports, self.open, set()
        for connection in cut:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def accept(self, index: int, server: socket.socket) -> None:
        while server.fileno() >= 0:
            # A client whose broker is down is dropped, which closes it.
            with contextlib.suppress(OSError, IndexError):
                self.connect(index, server.accept()[0])

    def connect(self, index: int, client: socket.socket) -> None:
        with self.lock:
            backend = socket.create_connection(("127.0.0.1", self.behind[index]))
            self.open |= {client, backend}
        threading.Thread(target=self.forward, args=(client, backend, self.delay), daemon=True).start()
        respond = self.respond_late if self.response_delay else self.forward
        threading.Thread(target=respond, args=(backend, client, self.response_delay), daemon=True).start()

    def respond_late(self, backend: socket.socket, client: socket.socket, delay: float) -> None:
        """Delays each response once, however large it is, and counts its bytes."""
        with contextlib.suppress(OSError), backend.makefile("rb") as responses:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while size := responses.read(4):
                time.sleep(delay)
                client.sendall(size + responses.read(int.from_bytes(size)))
                self.returned_bytes += int.from_bytes(size)

    def forward(self, source: socket.socket, sink: socket.socket, delay: float) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 20):
                time.sleep(delay)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
        with self.lock:
            self.open.discard(source)
