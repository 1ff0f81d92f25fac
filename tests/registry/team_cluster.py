"""Nodes with SCRAM, ACLs and a registry, whose logins come from the manual. The password of each user is NAME-secret."""

import base64
import contextlib
import http.client
import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any

from nodes import Site, broker, until

MANUAL = Path(__file__).resolve().parents[2] / "docs/manual"
RESTRICTED = {"registry.restrict.registration": "true"}
PASSWORDS = {f"{name.upper()}_PASSWORD": f"{name}-secret" for name in ("registry", "ci", "preview")}
Done = subprocess.CompletedProcess[str]


def files_of(page: str) -> dict[str, str]:
    """The blocks that follow the name of a file."""
    return dict(re.findall(r"`([^`\n]+\.\w+)`:\n\n```\w+\n(.*?)^```", (MANUAL / page).read_text(), re.MULTILINE | re.DOTALL))


class TeamCluster:
    def __init__(self, site: Site, size: int = 1, more: dict[str, str] | None = None) -> None:
        self.site = site
        self.environment = os.environ | PASSWORDS | {"XDG_CONFIG_HOME": str(site.directory)}
        kinds = ("client", "broker", "controller", "registry", "metrics")
        self.ports = {node: {kind: broker.free_port() for kind in kinds} for node in range(1, size + 1)}
        self.processes = {node: self.start(node, more or {}) for node in self.ports}
        for node in self.ports:
            until("the login of admin", lambda node=node: self.logs_in("admin", node=node))  # type: ignore[misc]
        self.write("registry.toml", files_of("schemas.md")["registry.toml"])
        self.write("platform.toml", files_of("apply.md")["platform.toml"])
        self.expect("apply registry.toml platform.toml")
        until("the registries", lambda: all(self.http("GET", "/health", node=node)[0] == 200 for node in self.ports))

    def start(self, node: int, more: dict[str, str]) -> subprocess.Popen[bytes]:
        ports, size = self.ports[node], len(self.ports)
        options = {
            "node.id": node,
            "process.roles": "broker,controller",
            "log.dirs": f"node-{node}",
            "listeners": ",".join(f"{kind.upper()}://127.0.0.1:{ports[kind]}" for kind in ("client", "broker", "controller")),
            "listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "BROKER",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{other}@127.0.0.1:{its['controller']}" for other, its in self.ports.items()),
            "default.replication.factor": size,
            "transaction.state.log.num.partitions": 1,
            "milena.journal.bytes": 8 << 20,
            "metrics.listener": f"127.0.0.1:{ports['metrics']}",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "super.users": "User:ANONYMOUS;User:admin",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "registry.listener": f"127.0.0.1:{ports['registry']}",
            "registry.client.sasl.username": "registry",
            "registry.client.sasl.password": "registry-secret",
        }
        file = str(self.site.properties(f"node-{node}", options | more))
        formatting = ["storage", "format", "--cluster-id", "bWlsZW5hLXJlZ2lzdHJ5MQ", "--config", file]
        admin = ["--add-scram", "SCRAM-SHA-512=[name=admin,password=admin-secret]"]
        subprocess.run([str(self.site.milena), *formatting, *admin], check=True, cwd=self.site.directory, capture_output=True)
        return self.site.start([str(self.site.milena), "server", file])

    def write(self, name: str, text: str) -> None:
        path = self.site.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def user(self, name: str, *acls: str) -> str:
        """The section of a user with a password."""
        variable = name.upper().replace("-", "_")
        self.environment[variable] = f"{name}-secret"
        return f'[users.{name}]\npassword.env = "{variable}"\nacls = [{", ".join(f"{{ {acl} }}" for acl in acls)}]\n'

    def url(self, node: int = 1) -> str:
        return f"http://127.0.0.1:{self.ports[node]['registry']}"

    def login(self, user: str, password: str = "", node: int = 1) -> Path:
        """Writes USER.properties."""
        password = password or f"{user}-secret"
        options = {"bootstrap.servers": f"127.0.0.1:{self.ports[node]['client']}", "security.protocol": "SASL_PLAINTEXT"}
        options |= {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}
        return self.site.properties(user, options | {"schema.registry.url": self.url(node), "basic.auth.user.info": f"{user}:{password}"})

    def run(self, command: list[str]) -> Done:
        return subprocess.run(command, input="", capture_output=True, text=True, timeout=120, cwd=self.site.directory, env=self.environment)

    def tool(self, line: str, user: str = "admin", password: str = "", node: int = 1) -> Done:
        return self.run([str(self.site.milena), *line.split(), "--command-config", str(self.login(user, password, node))])

    def expect(self, line: str, code: int = 0, words: str = "", user: str = "admin") -> str:
        done = self.tool(line, user)
        output = done.stdout + done.stderr
        assert done.returncode == code and words in output and "-secret" not in output, f"{line}: {done}"
        return output

    def apply(self, text: str, flags: str = "", code: int = 0, words: str = "", user: str = "admin") -> str:
        self.write("access.toml", text)
        return self.expect(f"apply access.toml {flags}", code, words, user)

    def logs_in(self, user: str, password: str = "", node: int = 1) -> bool:
        return self.tool("topics list", user, password, node).returncode == 0

    def http(
        self, method: str, path: str, user: str = "admin", body: object = None, node: int = 1, source: str = "127.0.0.1"
    ) -> tuple[int, Any]:
        """Status 0 means that there was no response."""
        login = base64.b64encode(f"{user}:{user}-secret".encode()).decode()
        headers = {"Content-Type": "application/json", "Authorization": f"Basic {login}"}
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[node]["registry"], timeout=60, source_address=(source, 0))
        with contextlib.closing(connection):
            try:
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                return response.status, json.loads(response.read())
            except OSError:
                return 0, None

    def versions(self) -> set[tuple[str, int]]:
        return {(entry["subject"], entry["version"]) for entry in self.http("GET", "/schemas?subjectPrefix=:*:")[1]}
