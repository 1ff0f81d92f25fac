"""A cluster that is secured as in the manual: TLS on every listener, SCRAM for clients, certificates between nodes, and ACLs."""
import secrets
import ssl
import subprocess
from pathlib import Path

from rig.cluster import wire
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Node, Program
from rig.cluster.support import TIMEOUT_SECONDS, check

MECHANISM = "SCRAM-SHA-512"
NEW_CERTIFICATE = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30".split()


class SecuredCluster(Cluster):
    """Only the nodes and `admin` are super users.

    A node's `endpoint` is its client listener. Its `address` is its inter-broker listener, which the harness polls with the certificate
    of `admin`.
    """

    def __init__(self, program: Program, directory: Path, options: dict[str, str], users: list[str]) -> None:
        super().__init__(program, directory, Loopback(), options)
        self.passwords = {user: secrets.token_hex(12) for user in ("admin", *users)}
        for user, password in self.passwords.items():
            self.format_flags += ["--add-scram", f"{MECHANISM}=[name={user},password={password}]"]
        self.authority = directory / "ca.pem"
        self.execute(*NEW_CERTIFICATE, "-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign", "-keyout", "ca.key", "-out", self.authority)
        self.tls = ssl.create_default_context(cafile=self.authority)
        self.tls.load_cert_chain(self.issue("admin"))

    def execute(self, *command: str | Path) -> None:
        result = subprocess.run(command, capture_output=True, text=True, cwd=self.directory, timeout=2 * TIMEOUT_SECONDS)
        check(result.returncode == 0, f"`{' '.join(map(str, command))}` failed: {result.stdout}{result.stderr}")

    def issue(self, name: str, host: str = "IP:127.0.0.1") -> Path:
        """Returns a PEM file with a new key and its certificate."""
        key, certificate, store = (self.directory / f"{name}.{suffix}" for suffix in ("key", "crt", "pem"))
        self.execute(
            *(*NEW_CERTIFICATE, "-subj", f"/CN={name}", "-CA", self.authority, "-CAkey", "ca.key", "-keyout", key, "-out", certificate),
            *("-addext", f"subjectAltName={host}", "-addext", "basicConstraints=CA:FALSE"),
        )
        store.write_text(key.read_text() + certificate.read_text())
        return store

    def configure(self, node: Node, voter: bool) -> None:
        super().configure(node, voter)
        node.address = wire.TlsAddress((node.host, self.network.port()))
        node.address.context = self.tls
        controller = f",CONTROLLER://{node.controller_endpoint}" if voter else ""
        node.options |= {
            "listeners": f"CLIENT://{node.endpoint},BROKER://{node.host}:{node.address[1]}{controller}",
            "listener.security.protocol.map": "CLIENT:SASL_SSL,BROKER:SSL,CONTROLLER:SSL",
            "inter.broker.listener.name": "BROKER",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(self.issue(f"node-{node.id}")),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self.authority),
            "listener.name.broker.ssl.client.auth": "required",
            "listener.name.controller.ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=node-.*$/node/,RULE:^CN=admin$/admin/",
            "sasl.enabled.mechanisms": MECHANISM,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:node;User:admin",
        }

    def allow(self, user: str, *flags: str) -> None:
        """Adds ACLs with `milena acls`."""
        properties = self.directory / "admin.properties"
        properties.write_text("".join(f"{line}\n" for line in self.java_properties("admin")))
        connection = ("--bootstrap-server", self.bootstrap, "--command-config", properties)
        self.execute(self.program.binary, "acls", *connection, "--add", "--allow-principal", f"User:{user}", *flags)

    def java_properties(self, user: str) -> list[str]:
        """Milena's client and tools take these too."""
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        return [
            "security.protocol=SASL_SSL",
            "ssl.truststore.type=PEM",
            f"ssl.truststore.location={self.authority}",
            f"sasl.mechanism={MECHANISM}",
            f'sasl.jaas.config={module} required username="{user}" password="{self.passwords[user]}";',
        ]

    def librdkafka_options(self, user: str) -> dict[str, object]:
        return {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.authority),
            "sasl.mechanism": MECHANISM,
            "sasl.username": user,
            "sasl.password": self.passwords[user],
        }
