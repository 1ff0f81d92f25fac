"""The health model on real processes: `milena doctor` names the cause of each fault, and `status`, `can-stop` and `/ready` agree."""
import http.client
import json
import signal
import subprocess
import time
from collections.abc import Callable

from rig.cluster import disks
from rig.cluster.fixture import new_cluster
from rig.cluster.nodes import Cluster, Node
from rig.cluster.secured import NEW_CERTIFICATE, SecuredCluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import SHORT_TIMEOUTS, TOPIC, Clients
from scenarios import damage
from scenarios.operations import command, run

# What `cluster status` may take while nodes are frozen or the quorum is lost: about three seconds, and a margin for slow machines.
STATUS_SECONDS = 6


def doctor(cluster: Cluster, *flags: str) -> tuple[int, list[dict]]:
    """The exit code and the findings. It bootstraps from the nodes that run."""
    bootstrap = ",".join(node.endpoint for node in cluster.running())
    arguments = [cluster.program.binary, "doctor", "--bootstrap-server", bootstrap, "--timeout", "2000", "--output", "json", *flags]
    result = subprocess.run(arguments, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)
    check(result.stdout, f"doctor printed nothing: {result.stderr}")
    return result.returncode, [entry["finding"] for entry in json.loads(result.stdout) if "finding" in entry]


def diagnose(cluster: Cluster, code: str, node: Node | None, words: str, *flags: str, exit_code: int = 1) -> list[dict]:
    """Waits until doctor reports `code` about `node`, with `words` in the message or the remedy. Returns all findings."""
    last: list[tuple[int, list[dict]]] = []

    def is_named() -> bool:
        last[:] = [doctor(cluster, *flags)]
        result, findings = last[0]
        about = [finding for finding in findings if (finding["code"], finding["node"]) == (code, node and node.id)]
        return result == exit_code and any(words in f"{finding['message']} {finding['remedy']}" for finding in about)

    wait_for(lambda: f"doctor to report {code} with '{words}', but it reports {last}", is_named)
    print(f"  doctor names {code}")
    return last[0][1]


def wait_until_clean(cluster: Cluster, *flags: str) -> None:
    wait_for(lambda: f"doctor to pass, but it reports {doctor(cluster, *flags)}", lambda: doctor(cluster, *flags)[0] == 0)


def status(cluster: Cluster) -> dict:
    began = time.monotonic()
    result = subprocess.run(command(cluster, "status", "--output", "json"), capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    check(time.monotonic() - began < STATUS_SECONDS, f"status took {time.monotonic() - began:.1f} s")
    document = json.loads(result.stdout)
    check(result.returncode == (document["status"] != "healthy"), f"status exited with code {result.returncode}: {document}")
    return document


def fetch(node: Node, path: str) -> tuple[int, str]:
    """The status is 0 if nothing listens."""
    connection = http.client.HTTPConnection(node.options["metrics.listener"], timeout=TIMEOUT_SECONDS)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except OSError as error:
        return 0, str(error)
    finally:
        connection.close()


def wait_for_readiness(node: Node, code: int, words: str = "") -> None:
    def has_changed() -> bool:
        found, body = fetch(node, "/ready")
        return found == code and words in body

    wait_for(lambda: f"/ready of {node} to be {code}, but it is {fetch(node, '/ready')}", has_changed)


def three_nodes(context: Context) -> Cluster:
    """Configured with metrics listeners, and not started."""
    cluster = new_cluster(context)
    cluster.create_voters()
    for node in cluster.nodes.values():
        node.options["metrics.listener"] = f"{node.host}:{cluster.network.port()}"
    return cluster


def start_with_topic(context: Context, cluster: Cluster) -> Clients:
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, SHORT_TIMEOUTS))
    clients.create_topic(TOPIC, 3, 3)
    wait_until_clean(cluster)
    return clients


def diagnose_lost_nodes(context: Context) -> None:
    """A frozen node, a killed one, and then a lost majority."""
    cluster = three_nodes(context)
    start_with_topic(context, cluster)
    survivor = cluster.controller()
    first, second = cluster.others(survivor)
    incarnation = status(cluster)["nodes"][first.id - 1]["incarnation"]
    for node in cluster.nodes.values():
        run(cluster, "can-stop", str(node.id))
        wait_for_readiness(node, 200)
    check("neither a registered broker nor a voter" in run(cluster, "can-stop", "9", code=1), "an unknown node is not named")

    first.signal(signal.SIGSTOP)
    check(status(cluster)["status"] != "healthy", "the frozen node was not noticed at once")
    diagnose(cluster, "voter_down", first, "no response")
    first.kill()
    diagnose(cluster, "broker_down", first, f"broker {first.id} is down")
    check("quorum" in run(cluster, "can-stop", str(second.id), "--allow-downtime", code=1), "the quorum is not named")
    run(cluster, "can-stop", str(first.id))
    wait_for_readiness(survivor, 200)

    second.kill()
    diagnose(cluster, "quorum_lost", None, "no active controller")
    document = status(cluster)
    states = {node["id"]: node["state"] for node in document["nodes"]}
    check((document["status"], document["active_controller"]) == ("unavailable", None), f"status reports {document}")
    check([node for node, state in states.items() if state == "up"] == [survivor.id], f"the states are {states}")
    text = run(cluster, "status", code=1)
    down = [node for node in cluster.nodes if f"broker {node} is down" in text]
    check(sorted(down) == sorted([first.id, second.id]), f"status blames the wrong brokers: {text}")
    wait_for_readiness(survivor, 503, "no_controller")
    check(fetch(survivor, "/health")[0] == 200, "/health depends on the quorum")
    metrics = fetch(survivor, "/metrics")[1]
    for line in ("milena_node_ready 0", 'milena_health_findings{code="no_controller",severity="problem"} 1'):
        check(line in metrics.splitlines(), f"the metrics lack {line}")

    for node in (first, second):
        node.start()
    wait_until_clean(cluster)
    for node in cluster.nodes.values():
        wait_for_readiness(node, 200)
    check(status(cluster)["nodes"][first.id - 1]["incarnation"] not in (None, incarnation), "the restart kept the incarnation")


def diagnose_dedicated_controller(context: Context) -> None:
    """No broker is affected when a dedicated controller dies, but the quorum cannot lose another voter."""
    cluster = three_nodes(context)
    dedicated = cluster.nodes.pop(3)
    dedicated.options |= {"process.roles": "controller", "listeners": f"CONTROLLER://{dedicated.controller_endpoint}"}
    for node in cluster.nodes.values():
        node.options |= {"offsets.topic.replication.factor": "2", "milena.audit.enable": "true"}
    dedicated.format(cluster.id)
    dedicated.start()
    cluster.format_and_start()
    diagnose(cluster, "audit_incomplete", None, "through node 3,")
    remedy = "configs --alter --entity-type brokers --entity-default --add-config milena.audit.enable=true".split()
    subprocess.run([cluster.program.binary, *remedy, "--bootstrap-server", cluster.bootstrap], check=True, capture_output=True)
    wait_until_clean(cluster)
    wait_for_readiness(dedicated, 200)
    check(status(cluster)["nodes"][2]["incarnation"], "the dedicated controller has no incarnation")
    dedicated.kill()
    diagnose(cluster, "voter_down", dedicated, "voter 3 is down")
    check("voter 3 is down" in run(cluster, "status", code=1), "status ignores the dead voter")
    run(cluster, "can-stop", "1", code=1)
    run(cluster, "can-stop", "3")


def diagnose_replaced_disk(context: Context) -> None:
    """In a dynamic quorum without auto-join, a node with a new disk is only an observer."""
    cluster = new_cluster(context)
    cluster.nodes = {node_id: cluster.create_node(node_id) for node_id in (1, 2, 3)}
    servers = ",".join(node.controller_endpoint for node in cluster.nodes.values())
    cluster.quorum_options = {"controller.quorum.bootstrap.servers": servers, "controller.quorum.auto.join.enable": "true"}
    for node in cluster.nodes.values():
        cluster.configure(node, voter=True)
        node.format(cluster.id, "--standalone" if node.id == 1 else "--no-initial-controllers")
        node.start()
    cluster.wait_until_healthy()
    wait_for(lambda: f"three voters in {cluster.quorum()}", lambda: len(cluster.quorum().voters) == 3)
    wait_until_clean(cluster)
    node = cluster.nodes[3]
    node.kill()
    node.wipe()
    node.options["controller.quorum.auto.join.enable"] = "false"
    node.format(cluster.id, "--no-initial-controllers")
    node.start()
    diagnose(cluster, "voter_replaced", node, "milena cluster replace-voter 3")
    run(cluster, "can-stop", "2", code=1)


def diagnose_advertised_address(context: Context) -> None:
    """A broker advertises a port where nothing listens, and then the address of another broker."""
    cluster = three_nodes(context)
    cluster.format_and_start()
    node = cluster.nodes[3]
    unused = f"{node.host}:{cluster.network.port()}"
    for address, words in ((unused, "is unreachable at"), (cluster.nodes[1].endpoint, "broker 1 responds")):
        node.stop()
        node.options["advertised.listeners"] = f"PLAINTEXT://{address}"
        node.start()
        wait_for_readiness(node, 200)
        findings = diagnose(cluster, "broker_unreachable", node, words)
        check(all(finding["code"] != "broker_down" for finding in findings), f"the running broker is called down: {findings}")
        check(any("advertised.listeners" in finding["message"] for finding in findings), f"the option is not named: {findings}")


def diagnose_replication(context: Context) -> None:
    """Topics that cannot spare a broker, before and after it stops."""
    cluster = three_nodes(context)
    clients = start_with_topic(context, cluster)
    clients.create_topic("lax", 1, 3, {"min.insync.replicas": "1"})
    diagnose(cluster, "min_isr_one", None, "(lax)", exit_code=0)
    clients.create_topic("strict", 1, 3, {"min.insync.replicas": "3"})
    clients.create_topic("single", 1, 1)
    node = cluster.leader("single", 0)
    wait_until_clean(cluster)
    output = run(cluster, "can-stop", str(node.id), code=1)
    check(all(words in output for words in ("single-0", "strict-0", "--allow-downtime")), f"can-stop printed {output}")
    run(cluster, "can-stop", str(node.id), "--allow-downtime")
    node.stop()
    diagnose(cluster, "partitions_offline", None, "(single-0)")
    diagnose(cluster, "partitions_under_min_isr", None, "(strict-0)")


def diagnose_offsets_topic(context: Context) -> None:
    cluster = new_cluster(context)
    cluster.options["offsets.topic.replication.factor"] = "3"
    cluster.create_voters(1)
    cluster.format_and_start()
    diagnose(cluster, "offsets_topic_impossible", None, "offsets.topic.replication.factor=3 on 1 live broker")


def diagnose_damaged_replica(context: Context) -> None:
    cluster = three_nodes(context)
    damage.write(start_with_topic(context, cluster), range(20))
    for node in cluster.nodes.values():
        segment = damage.first_segment(node, 0)
        damage.flip_bit(segment, segment.read_bytes().index(b"record 0007"))
    run(cluster, "scrub", code=1)
    diagnose(cluster, "replica_damaged", cluster.nodes[2], "offsets 7 to 7")
    wait_for_readiness(cluster.nodes[2], 503, "replica_damaged")
    check(f"{TOPIC}-0" in run(cluster, "can-stop", "1", code=1), "the damaged partition is not named")


def diagnose_full_disk(context: Context) -> None:
    cluster = three_nodes(context)
    node, disk = cluster.nodes[1], context.directory / "disk"
    context.enter_context(disks.memory_disk(disk))
    context.callback(node.kill)
    node.data = disk / "data"
    node.options["log.dirs"] = str(node.data)
    start_with_topic(context, cluster)
    with disks.full(disk):
        diagnose(cluster, "disk_full", node, "broker 1 refuses writes")
        wait_for_readiness(node, 503, "disk_full")
        run(cluster, "can-stop", "2", code=1)
    wait_until_clean(cluster)


def diagnose_secured_cluster(context: Context) -> None:
    """A missing permission does not fail doctor, and a certificate that expires soon is a warning."""
    cluster = context.enter_context(SecuredCluster(context.program, context.directory, {"min.insync.replicas": "2"}, ["application"]))
    cluster.create_voters()
    node, store = cluster.nodes[2], context.directory / "short.pem"
    cluster.execute(
        *(*NEW_CERTIFICATE[:-1], "2", "-subj", "/CN=node-2", "-CA", cluster.authority, "-CAkey", "ca.key", "-keyout", "short.key"),
        *("-out", "short.crt", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"),
    )
    store.write_text("".join(store.with_suffix(suffix).read_text() for suffix in (".key", ".crt")))
    node.options["ssl.keystore.location"] = str(store)
    cluster.format_and_start()

    def login(user: str) -> tuple[str, str]:
        properties = context.directory / f"{user}.properties"
        properties.write_text("".join(f"{line}\n" for line in cluster.java_properties(user)))
        return "--command-config", str(properties)

    diagnose(cluster, "certificate_expiring", node, "listener CLIENT", *login("admin"), exit_code=0)
    diagnose(cluster, "not_authorized", cluster.nodes[1], "Describe", *login("application"), exit_code=0)
    check("Unknown:" in run(cluster, "status", *login("application"), code=1), "status does not say what it could not check")
    cluster.allow("application", "--operation", "Describe", "--cluster")
    allowed = command(cluster, "status", *login("application"))
    wait_for("status to pass with Describe alone", lambda: subprocess.run(allowed, capture_output=True).returncode == 0)


SCENARIOS: dict[str, Callable[[Context], None]] = {
    scenario.__name__: scenario
    for scenario in (
        diagnose_lost_nodes,
        diagnose_dedicated_controller,
        diagnose_replaced_disk,
        diagnose_advertised_address,
        diagnose_replication,
        diagnose_offsets_topic,
        diagnose_damaged_replica,
        diagnose_full_disk,
        diagnose_secured_cluster,
    )
}
