"""Replaces the CA of a cluster with mutual TLS while a producer writes, and gives a node certificates that it refuses."""
import json
import re
import socket
import ssl
import struct
import subprocess
from pathlib import Path

import rig
from rig.cluster.fixture import OPTIONS
from rig.cluster.nodes import Node
from rig.cluster.secured import NEW_CERTIFICATE, SecuredCluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import PARTITIONS, SHORT_TIMEOUTS, TOPIC, Clients, NumberProducer, check_record, read_all
from scenarios.diagnosis import fetch
from scenarios.operations import command
from scenarios.restarts import REQUEST_RESTART, roll

LISTENERS = ("CLIENT", "BROKER", "CONTROLLER")
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 0, -1)


class Authority:
    """A CA for nodes, its revocation list, and one key store that it has issued. All of these CAs have the same name."""

    def __init__(self, cluster: SecuredCluster, name: str, days: int = 30) -> None:
        self.cluster = cluster
        self.certificate, self.key, self.issued, self.store, self.revocations, self.config, index = (
            cluster.directory / f"{name}.{suffix}" for suffix in ("crt", "key", "issued", "pem", "crl", "conf", "index")
        )
        usage = "keyUsage=keyCertSign,cRLSign"
        cluster.execute(*NEW_CERTIFICATE, "-subj", "/CN=nodes", "-addext", usage, "-keyout", self.key, "-out", self.certificate)
        cluster.execute(
            *(*NEW_CERTIFICATE[:-1], str(days), "-subj", "/CN=node-any", "-addext", "subjectAltName=IP:127.0.0.1"),
            *("-addext", "basicConstraints=CA:FALSE"),
            *("-CA", self.certificate, "-CAkey", self.key, "-keyout", self.store, "-out", self.issued),
        )
        self.store.write_text(self.store.read_text() + self.issued.read_text())
        index.touch()
        self.config.write_text(f"[ca]\ndefault_ca=it\n[it]\ndatabase={index}\ndefault_md=sha256\ndefault_crl_days=7\n")
        self.write_list()

    def write_list(self, *revoked: Path) -> None:
        command = ("openssl", "ca", "-config", self.config, "-cert", self.certificate, "-keyfile", self.key)
        for certificate in revoked:
            self.cluster.execute(*command, "-revoke", certificate)
        self.cluster.execute(*command, "-gencrl", "-out", self.revocations)


def replace(path: Path, *sources: Path) -> None:
    temporary = path.with_suffix(".new")
    temporary.write_text("".join(source.read_text() for source in sources))
    temporary.replace(path)


def install(cluster: SecuredCluster, files: dict[str, list[Path]]) -> None:
    """Replaces the files of every node one by one, and waits until all listeners have reloaded them. It opens no connection."""

    def reloads(node: Node) -> list[int]:
        return [sum("listener_security_reloaded" in line and name in line for line in node.output().splitlines()) for name in LISTENERS]

    before = {node: reloads(node) for node in cluster.running()}
    for name, sources in files.items():
        replace(cluster.directory / name, *sources)
    wait_for(
        lambda: f"every listener to reload:\n{cluster.nodes[1].log_tail()}",
        lambda: all(new > old for node, counts in before.items() for new, old in zip(reloads(node), counts, strict=True)),
    )


def endpoints(cluster: SecuredCluster) -> list[str]:
    return [it for node in cluster.nodes.values() for it in (node.endpoint, f"{node.host}:{node.address[1]}", node.controller_endpoint)]


def admits(endpoint: str, server: Authority, client: Authority) -> bool:
    """Whether the listener serves a certificate of `client`. It must itself present one of `server`."""
    context = ssl.create_default_context(cafile=server.certificate)
    context.load_cert_chain(client.store)
    host, port = endpoint.split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as plain, context.wrap_socket(plain, server_hostname=host) as stream:
        try:
            stream.sendall(API_VERSIONS)
            return bool(stream.recv(4))
        except (ssl.SSLError, ConnectionError):
            return False


def check_retired(cluster: SecuredCluster, old: Authority, new: Authority, node: Node) -> None:
    """Restarts `node`, which needs new connections in both directions, and then tries both CAs on every listener."""
    node.stop()
    node.start()
    cluster.wait_until_healthy()
    for endpoint in endpoints(cluster):
        check(admits(endpoint, new, new), f"{endpoint} refuses the new CA")
        check(not admits(endpoint, new, old), f"{endpoint} still trusts the old CA")
    refusal = 'was issued by "CN=nodes"'
    wait_for(lambda: f"the reason in the log:\n{node.log_tail()}", lambda: refusal in node.output().replace("\\", ""))


def check_expiry(node: Node) -> None:
    metrics = fetch(node, "/metrics")[1]
    for series in (f'listener="{listener}",store="{store}"' for listener in LISTENERS for store in ("keystore", "truststore", "crl")):
        check(f"milena_tls_expiry_timestamp_seconds{{{series}}}" in metrics, f"the metrics lack the expiry of {series}")
    warnings = [line for line in node.output().splitlines() if "listener_store_expiring" in line]
    check(len(warnings) == len(LISTENERS) and all("CN=node-any" in line for line in warnings), f"the expiry warnings are {warnings}")


def check_revoked(cluster: SecuredCluster, authority: Authority, node: Node) -> None:
    """Revokes the certificate that all nodes have. They load the list anyway, and refuse that certificate in both directions."""
    authority.write_list(authority.issued)
    install(cluster, {"lists.pem": [authority.revocations]})
    for endpoint in endpoints(cluster):
        check(not admits(endpoint, authority, authority), f"{endpoint} admits a revoked certificate")
    node.kill()
    node.start()
    pattern = re.compile(r'peer_authentication_failed.*"CN=node-any" is revoked')
    wait_for(lambda: f"{node} to refuse its peers:\n{node.log_tail()}", lambda: pattern.search(node.output()))


def ca_change(context: Context) -> None:
    """First in the manual's three steps, then in one step, which is what a node sees if it misses the other two."""
    cluster = context.enter_context(SecuredCluster(context.program, context.directory, OPTIONS, []))
    first, second, third = authorities = [Authority(cluster, "first"), Authority(cluster, "second"), Authority(cluster, "third", days=2)]
    cluster.create_voters()
    for node in cluster.nodes.values():
        node.options |= {
            "ssl.keystore.location": str(cluster.directory / "node.pem"),
            "ssl.truststore.location": str(cluster.directory / "trust.pem"),
            "milena.ssl.crl.location": str(cluster.directory / "lists.pem"),
            "listener.name.client.ssl.client.auth": "required",
            "metrics.listener": f"{node.host}:{cluster.network.port()}",
        }
    # The clients' certificate is itself in the nodes' trust store, and the clients trust every CA of the nodes.
    admin, key, known = (cluster.directory / name for name in ("client.crt", "client.key", "known.pem"))
    cluster.execute(*NEW_CERTIFICATE, "-subj", "/CN=admin", "-keyout", key, "-out", admin)
    cluster.tls.load_cert_chain(admin, key)
    replace(known, *(authority.certificate for authority in authorities))
    cluster.tls.load_verify_locations(known)
    tls = {"ssl.ca.location": str(known), "ssl.key.location": str(key), "ssl.certificate.location": str(admin)}
    lists = [authority.revocations for authority in authorities]
    install(cluster, {"node.pem": [first.store], "trust.pem": [admin, first.certificate], "lists.pem": lists})
    cluster.format_and_start()
    clients = context.enter_context(Clients(cluster, SHORT_TIMEOUTS | cluster.librdkafka_options("admin") | tls))
    clients.create_topic(TOPIC, PARTITIONS, 3)
    producer = NumberProducer(clients, TOPIC, PARTITIONS, {"acks": "all", "message.timeout.ms": 30_000}, interval=0.02)
    producer.take_longest_stall()

    both = [admin, first.certificate, second.certificate]
    for step in ({"trust.pem": both}, {"node.pem": [second.store]}, {"trust.pem": [admin, second.certificate]}):
        install(cluster, step)
        producer.wait_for_progress()
    print(f"  the slowest write during the three steps took {producer.take_longest_stall():.2f} s")
    check_retired(cluster, first, second, cluster.nodes[3])
    for node in cluster.nodes.values():
        for event in ("listener_security_reload_failed", "listener_trust_changed_abruptly", "peer_authentication_failed"):
            check(event not in node.output(), f"{node} logged {event}")

    install(cluster, {"node.pem": [third.store], "trust.pem": [admin, third.certificate]})
    check("listener_trust_changed_abruptly" in cluster.nodes[1].output(), "the missing steps were not reported")
    check_retired(cluster, second, third, cluster.nodes[2])
    check_expiry(cluster.nodes[1])

    producer.wait_for_progress()
    producer.finish()
    stored = [check_record(message) for message in read_all(clients, TOPIC, PARTITIONS)]
    check(len(stored) == producer.sent * PARTITIONS, f"{len(stored)} of {producer.sent * PARTITIONS} acknowledged records are stored")
    print(f"  verified {len(stored)} records; no write failed")
    check_revoked(cluster, third, cluster.nodes[3])


def refused_certificate(context: Context) -> None:
    """No command advises or performs a restart with a certificate that has other names, unless the operator accepts the change."""
    cluster = context.enter_context(SecuredCluster(context.program, context.directory, OPTIONS, []))
    cluster.create_voters()
    cluster.format_and_start()
    node, login = cluster.broker_other_than_controller(), cluster.directory / "admin.properties"
    rig.write_properties(login, dict(line.split("=", 1) for line in cluster.java_properties("admin")))
    store, restarted = Path(node.options["ssl.keystore.location"]), []

    def line(*arguments: str) -> list[str]:
        return command(cluster, *arguments, "--command-config", str(login))

    def tool(*arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(line(*arguments), capture_output=True, text=True, timeout=TIMEOUT_SECONDS)

    def refusals() -> list[str]:
        findings = json.loads(tool("status", "--output", "json").stdout)["findings"]
        return [f"{it['message']} {it['remedy']}" for it in findings if it["code"] == "security_reload_refused"]

    def renew(name: str, host: str, reason: str) -> None:
        replace(store, cluster.issue(name, host))
        wait_for(lambda: f"the refusal, but there is {refusals()}", lambda: any(reason in it for it in refusals()))
        check(not any("or restart" in it for it in refusals()), f"the status advises a restart: {refusals()}")
        result = tool("can-stop", str(node.id))
        check(result.returncode == 1 and "--allow-security-change" in result.stdout, f"can-stop printed {result.stdout}")

    def rolling_restart(*flags: str) -> tuple[int, str]:
        arguments = ("--nodes", str(node.id), "--state", str(cluster.directory / "state.json"), *flags)
        restart = ["--", "sh", "-c", REQUEST_RESTART, str(cluster.directory / "restart-{id}")]
        return roll(cluster, [*line("rolling-restart", *arguments), *restart], restarted)

    renew("node-renewed", "IP:127.0.0.1", "the subject would change")
    code, output = rolling_restart("--timeout", "3")
    check(code == 1 and not restarted and "--allow-security-change" in output, f"the rolling restart was not refused:\n{output}")
    code, output = rolling_restart("--allow-security-change")
    check(code == 0 and restarted == [node.id] and not refusals(), f"the intended change failed:\n{output}")

    original = cluster.directory / "original.pem"
    replace(original, store)
    renew("node-renewed", "DNS:elsewhere.invalid", "the new certificate lacks")
    check(tool("can-stop", str(cluster.others(node)[0].id)).returncode == 0, "another node cannot stop")
    result = tool("can-stop", str(node.id), "--allow-security-change")
    check(result.returncode == 0 and "outage" not in result.stdout, f"can-stop printed {result.stdout}")
    replace(store, original)
    wait_for("the corrected files to be accepted", lambda: not refusals() and tool("can-stop", str(node.id)).returncode == 0)
