"""The stand-in brokers and the measurements of `large`."""
import contextlib
import os
import socket
import struct
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rig.cluster import wire
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Milena, Node
from rig.cluster.support import check, wait_for

OPTIONS = {"broker.session.timeout.ms": "40000", "controller.quorum.fetch.timeout.ms": "60000", "min.insync.replicas": "2"}
FEATURES = {
    "eligible.leader.replicas.version": (0, 1),
    "group.version": (0, 1),
    "metadata.version": (7, 30),
    "share.version": (0, 1),
    "streams.version": (0, 1),
    "transaction.version": (0, 2),
    "milena.undelete.version": (0, 1),
}
API_VERSIONS, CREATE_TOPICS, BROKER_REGISTRATION, BROKER_HEARTBEAT = 18, 19, 62, 63
CUTS_TAG = 10_004
HEARTBEAT_SECONDS = 2
PARTITIONS_PER_TOPIC = 500
TIMEOUT_SECONDS = 300


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def compact(text: str) -> bytes:
    return varint(len(text) + 1) + text.encode()


class Connection:
    def __init__(self, controller: Node) -> None:
        host, port = controller.controller_endpoint.split(":")
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_SECONDS)
        self.reader = self.socket.makefile("rb")
        self.lock = threading.Lock()

    def call(self, key: int, version: int, body: bytes, is_flexible: bool) -> bytes:
        frame = struct.pack(">hhih", key, version, 1, -1) + bytes(is_flexible) + body
        with self.lock:
            self.socket.sendall(struct.pack(">i", len(frame)) + frame)
            return self.reader.read(struct.unpack(">i", self.reader.read(4))[0])[4 + is_flexible :]


class StandIn:
    def __init__(self, cluster: Cluster, controller: Node, node_id: int) -> None:
        self.cluster_id = cluster.id
        self.id = node_id
        self.rack = "abc"[node_id % 3]
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.connection = Connection(controller)
        self.epoch = -1
        self.cuts: list[StandIn] = []
        self.is_silent = False

    def register(self) -> None:
        body = struct.pack(">i", self.id) + compact(self.cluster_id) + os.urandom(16)
        body += varint(2) + compact("PLAINTEXT") + compact("127.0.0.1") + struct.pack(">HhB", self.listener.getsockname()[1], 0, 0)
        body += varint(len(FEATURES) + 1) + b"".join(compact(name) + struct.pack(">hhB", *levels, 0) for name, levels in FEATURES.items())
        body += compact(self.rack) + b"\0" + varint(2) + self.id.to_bytes(16, "big") + struct.pack(">qB", self.epoch, 0)
        error, self.epoch = struct.unpack_from(">hq", self.connection.call(BROKER_REGISTRATION, 3, body, True), 4)
        check(error == 0, f"the registration of broker {self.id} failed with error {error}")

    def heartbeat(self, is_stopping: bool = False) -> None:
        cuts = b"".join(struct.pack(">iq", other.id, other.epoch) for other in self.cuts)
        tags = varint(1) + varint(CUTS_TAG) + varint(len(cuts)) + cuts if cuts else varint(0)
        body = struct.pack(">iqq??", self.id, self.epoch, 1 << 40, False, is_stopping) + tags
        (error,) = struct.unpack_from(">h", self.connection.call(BROKER_HEARTBEAT, 0, body, True), 4)
        check(error == 0, f"a heartbeat of broker {self.id} failed with error {error}")

    def run(self, stopping: threading.Event) -> None:
        while not stopping.wait(HEARTBEAT_SECONDS):
            try:
                if not self.is_silent:
                    self.heartbeat()
            except (OSError, struct.error):
                # The end of the run kills the controllers.
                if not stopping.is_set():
                    raise


def start_controllers(cluster: Cluster) -> Node:
    """Returns the active one."""
    cluster.create_voters()
    for node in cluster.nodes.values():
        node.options["process.roles"] = "controller"
        node.options["listeners"] = f"CONTROLLER://{node.controller_endpoint}"
        node.options["metrics.listener"] = node.endpoint
        node.format(cluster.id)
        node.start()
    return wait_for("an active controller", lambda: next((it for it in cluster.running() if "controller_activated" in it.output()), None))


def create_topics(connection: Connection, partitions: int) -> None:
    for first in range(0, partitions, PARTITIONS_PER_TOPIC):
        name = wire.encode(f"topic-{first}")
        body = struct.pack(">i", 1) + name + struct.pack(">ihiii?", min(PARTITIONS_PER_TOPIC, partitions - first), 3, 0, 0, 60_000, False)
        (error,) = struct.unpack_from(">h", connection.call(CREATE_TOPICS, 4, body, False), 8 + len(name))
        check(error == 0, f"the creation of a topic failed with error {error}")


def longest_pause(controller: Node, event: Callable[[], None]) -> float:
    """In seconds, from the start of `event` until a second after its end."""
    connection = Connection(controller)
    longest = 0.0
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(lambda: (event(), time.sleep(1)))
        while not done.done():
            began = time.monotonic()
            connection.call(API_VERSIONS, 0, b"", False)
            longest = max(longest, time.monotonic() - began)
            time.sleep(0.005)
        done.result()
    return longest


def ready_seconds(controller: Node) -> float:
    began = time.monotonic()
    with contextlib.suppress(urllib.error.HTTPError):
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{controller.endpoint}/ready", timeout=60).read()
    return time.monotonic() - began


def measure(cluster: Cluster, brokers: int, replicas: int, stopping: threading.Event) -> None:
    controller = start_controllers(cluster)
    stand_ins = [StandIn(cluster, controller, 101 + number) for number in range(brokers)]
    for broker in stand_ins:
        broker.register()
        broker.heartbeat()
        threading.Thread(target=broker.run, args=(stopping,), daemon=True).start()
    create_topics(Connection(controller), replicas // 3)
    time.sleep(3)
    first = ready_seconds(controller)
    print(f"/ready: {first:.3f} s after a change of the metadata, and then {min(ready_seconds(controller) for _ in range(5)):.3f} s")

    def restart() -> None:
        broker = stand_ins[0]
        broker.is_silent = True
        broker.heartbeat(is_stopping=True)
        broker.register()
        broker.heartbeat()
        broker.is_silent = False

    lost = [broker for broker in stand_ins if broker.rack == stand_ins[0].rack]
    witnesses = [broker for broker in stand_ins if broker not in lost]

    def lose_rack() -> None:
        for broker in lost:
            broker.is_silent = True
        for broker in witnesses:
            broker.cuts = lost
        with ThreadPoolExecutor(len(witnesses)) as pool:
            list(pool.map(StandIn.heartbeat, witnesses))
        wait_for("the fencing", lambda: controller.output().count("broker_fenced") >= len(lost), TIMEOUT_SECONDS)

    events = {"one broker restarts": restart, "a rack falls silent, is reported and is fenced": lose_rack}
    for name, event in events.items():
        print(f"{name}: the longest pause is {longest_pause(controller, event):.3f} s")
    check("controller_resigned" not in controller.output(), "the controller has resigned")


def run(binary: Path, brokers: int, replicas: int) -> None:
    stopping = threading.Event()
    with tempfile.TemporaryDirectory() as directory, Cluster(Milena(binary), Path(directory), Loopback(), OPTIONS) as cluster:
        try:
            measure(cluster, brokers, replicas, stopping)
        finally:
            stopping.set()
