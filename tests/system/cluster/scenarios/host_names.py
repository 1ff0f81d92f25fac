"""Nodes that address each other by name, with the C library's resolver and two name servers that can fall silent."""
import contextlib
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable

from confluent_kafka import KafkaError, Producer
from rig.cluster import launch
from rig.cluster.fixture import new_cluster, start_workload
from rig.cluster.nodes import Cluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, Skipped, check, wait_for
from rig.cluster.workload import TOPIC
from scenarios.operations import command

NAME_SERVERS = ["127.0.0.53", "127.0.0.54"]
TYPE_A = 1
# Well below the 5 s for which the resolver waits for a silent name server.
STALL_SECONDS = 4


class NameServer(contextlib.AbstractContextManager["NameServer"]):
    """Answers every query for an IPv4 address with 127.0.0.1, unless it is silent."""

    def __init__(self, address: str) -> None:
        self.is_silent = False
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((address, 53))
        self.socket.settimeout(0.2)
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.serve)
        self.thread.start()

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.thread.join()
        self.socket.close()

    def serve(self) -> None:
        while not self.stopping.is_set():
            with contextlib.suppress(TimeoutError):
                query, sender = self.socket.recvfrom(512)
                if not self.is_silent:
                    self.socket.sendto(answer(query), sender)


def answer(query: bytes) -> bytes:
    name_end = query.index(0, 12) + 1
    has_address = int.from_bytes(query[name_end : name_end + 2], "big") == TYPE_A
    header = query[:2] + struct.pack(">5H", 0x8180, 1, has_address, 0, 0)
    record = struct.pack(">HHHIH", 0xC00C, TYPE_A, 1, 30, 4) + socket.inet_aton("127.0.0.1")
    return header + query[12 : name_end + 4] + record * has_address


def named_cluster(context: Context) -> tuple[Cluster, list[NameServer]]:
    """Clients use addresses. Each node has a mount namespace with its own /etc/resolv.conf."""
    if not (launch.is_isolated() and launch.succeeds("unshare", "--mount", "true")):
        raise Skipped("this process may not create network and mount namespaces")
    servers = [context.enter_context(NameServer(address)) for address in NAME_SERVERS]
    resolver = context.directory / "resolv.conf"
    resolver.write_text("".join(f"nameserver {address}\n" for address in NAME_SERVERS))
    cluster = new_cluster(context)
    cluster.create_voters()
    controllers = {node.id: node.controller_endpoint.replace(node.host, f"node{node.id}.example.test") for node in cluster.nodes.values()}
    for node in cluster.nodes.values():
        port = cluster.network.port()
        node.prefix = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/resolv.conf; exec "$@"', str(resolver)]
        node.options["listeners"] += f",INTERNAL://{node.host}:{port}"
        node.options["listener.security.protocol.map"] += ",INTERNAL:PLAINTEXT"
        node.options["inter.broker.listener.name"] = "INTERNAL"
        node.options["advertised.listeners"] = (
            f"PLAINTEXT://{node.endpoint},CONTROLLER://{controllers[node.id]},INTERNAL://node{node.id}.example.test:{port}"
        )
        node.options["controller.quorum.voters"] = ",".join(f"{voter}@{endpoint}" for voter, endpoint in controllers.items())
    cluster.format_and_start()
    return cluster, servers


def burst(cluster: Cluster, topic: str) -> None:
    """Writes 40 MB at once."""
    errors: list[KafkaError | None] = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    for _ in range(400):
        producer.produce(topic, bytes(100_000), partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(15)
    check(errors == [None] * 400, f"only {errors.count(None)} records of the burst were acknowledged in time")


def silent_name_servers(context: Context) -> None:
    cluster, servers = named_cluster(context)
    workload = start_workload(context, cluster)
    create = [cluster.program.binary, "topics", "--create", "--topic", "burst", "--replication-factor", "3", "-b", cluster.bootstrap]
    subprocess.run(create, check=True, capture_output=True)
    cluster.wait_until_healthy()
    for server in servers:
        server.is_silent = True
    status = subprocess.run(command(cluster, "status"), capture_output=True, text=True)
    check(status.returncode == 0, f"the status of a working cluster is:\n{status.stdout}{status.stderr}")

    before = cluster.metadata().partitions
    burst(cluster, "burst")
    time.sleep(3)
    check(cluster.metadata().partitions == before, f"the burst has changed the partitions to {cluster.metadata().partitions}")

    lost = cluster.controller()
    workload.producer.take_longest_stall()
    lost.kill()
    workload.producer.wait_for_progress()
    stall = workload.producer.take_longest_stall()
    check(stall < STALL_SECONDS, f"writes to {TOPIC} stalled for {stall:.1f} s after the loss of the active controller")
    check(all("name_lookup_slow" in node.output() for node in cluster.running()), "a node has not logged its slow lookups")

    # Each lookup now takes 5 s.
    servers[1].is_silent = False
    lost.start()
    workload.verify()


def restart_without_names(context: Context) -> None:
    cluster, servers = named_cluster(context)

    def answer_of(*words: str) -> str:
        return subprocess.run(command(cluster, *words), capture_output=True, text=True).stdout

    for server in servers:
        server.is_silent = True
    wait_for("the warning", lambda: "node 1 cannot resolve node2.example.test" in answer_of("status"), 2 * TIMEOUT_SECONDS)
    check("may not rejoin" in answer_of("can-stop", "1", "--allow-security-change"), "the restart is approved without DNS")
    # Each lookup now takes 5 s, and succeeds.
    servers[1].is_silent = False
    wait_for("the approval", lambda: "can be stopped" in answer_of("can-stop", "1"))
    cluster.nodes[1].stop()
    cluster.nodes[1].start()
    cluster.wait_until_healthy(2 * TIMEOUT_SECONDS)


SCENARIOS: dict[str, Callable[[Context], None]] = {it.__name__: it for it in (silent_name_servers, restart_without_names)}
