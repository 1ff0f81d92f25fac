"""Two regions for the recovery checks, and the commands of the manual's page as they are printed."""
import json
import re
import shlex
import subprocess
import urllib.error
import urllib.request
from collections.abc import Mapping
from typing import Any

from clusters import HERE, TIMEOUT_SECONDS, Cluster, Site, Switch, broker, properties, until
from sources import AUTHORIZER, GRANTS, certificate_and_store

PAGE = HERE.parents[1] / "docs/manual/disaster-recovery.md"
PASSWORD = "secret-1"
MECHANISM = "SCRAM-SHA-512"
APPLICATION_GRANTS = [f"--operation All --{resource} *" for resource in ("topic", "group", "transactional-id")]


class Security:
    """TLS, SCRAM and ACLs for the users `admin`, `link` and `app`. The test's own set-up and reads use a plaintext listener."""

    def __init__(self, site: Site) -> None:
        self.certificate, store = certificate_and_store(site)
        self.broker_options = AUTHORIZER | {
            "super.users": "User:ANONYMOUS;User:admin",
            "listener.security.protocol.map": "DIRECT:PLAINTEXT,CLIENT:SASL_SSL,CONTROLLER:PLAINTEXT,SECOND:SASL_SSL,LINK:SASL_SSL",
            "sasl.enabled.mechanisms": MECHANISM,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(store),
        }

    def client_options(self, user: str, password: str = PASSWORD) -> dict[str, str]:
        """Both librdkafka and Milena's tools take these."""
        login = {"sasl.mechanism": MECHANISM, "sasl.username": user, "sasl.password": password}
        return {"security.protocol": "SASL_SSL", "ssl.ca.location": str(self.certificate), **login}


class Region:
    """A cluster and its registry. Local clients use `local`, and the other region goes through `wan`."""

    def __init__(
        self,
        site: Site,
        name: str,
        nodes: int,
        *,
        tiered: bool = False,
        options: Mapping[str, object] | None = None,
        security: Security | None = None,
    ) -> None:
        self.security = security
        self.site = site
        self.name = name
        self.wan = Switch(site.stack, nodes)
        own: dict[str, object] = {"milena.journal.bytes": 16 << 20, **(options or {})}
        if tiered:
            store = site.directory / f"{name}-store"
            store.mkdir()
            own |= {"remote.log.storage.system.enable": "true", "rsm.config.storage.root": store}
            own["remote.log.manager.task.interval.ms"] = 1000
        own |= security.broker_options if security else {}
        second_public = [broker.free_port() for _ in range(nodes)] if security else None
        self.cluster = Cluster(site, "milena", self.wan.ports, own, name, second_public=second_public)
        self.local = self.cluster.link_bootstrap if security else self.cluster.bootstrap
        self.wan.point_at(self.cluster)
        self.at = ["-b", self.cluster.bootstrap]
        self.registry_url = f"http://127.0.0.1:{broker.free_port()}"
        self.registry: subprocess.Popen[str] | None = None
        if security:
            for user in ("admin", "link", "app"):
                self.add_user(user)
        # The link copies them to the standby.
        if security and name == "primary":
            for user, grants in ("link", GRANTS), ("app", APPLICATION_GRANTS):
                for grant in grants:
                    site.tool("acls", "--add", "--allow-principal", f"User:{user}", *grant.split(), *self.at)

    def add_user(self, user: str, password: str = PASSWORD) -> None:
        self.site.tool("configs", "--alter", "--user", user, "--add-config", f"{MECHANISM}=[password={password}]", *self.at)

    def client_options(self, user: str, address: str) -> dict[str, str]:
        return {"bootstrap.servers": address, **(self.security.client_options(user) if self.security else {})}

    def client_file(self, user: str, address: str) -> str:
        return properties(self.site.directory / f"{self.name}-{user}.properties", self.client_options(user, address))

    def start_registry(self) -> None:
        listen = self.registry_url.removeprefix("http://")
        self.registry = self.site.start(f"{self.name}-registry", [str(self.site.milena), "registry", *self.at, "--listen", listen])
        until(f"the registry of {self.name}", lambda: self.call("/subjects")[0] == 200)

    def call(self, path: str, body: object = None) -> tuple[int, Any]:
        """The registry's status and response, or 0 if it does not listen."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.registry_url + path, data, {"Content-Type": "application/json"})
        try:
            response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60)
        except urllib.error.HTTPError as error:
            response = error
        except OSError:
            return 0, None
        return response.status, json.load(response)

    def register(self, subject: str, *fields: str) -> int:
        status, response = self.call(f"/subjects/{subject}/versions", {"schema": schema(*fields)})
        assert status == 200, response
        return int(response["id"])

    def has_schema(self, schema_id: int, *fields: str) -> bool:
        status, response = self.call(f"/schemas/ids/{schema_id}")
        return status == 200 and json.loads(response["schema"]) == json.loads(schema(*fields))

    def options(self, topic: str) -> str:
        return self.site.tool("configs", "--describe", "--topic", topic, *self.at)

    def kill(self) -> None:
        for node in self.cluster.processes:
            self.cluster.kill(node)

    def restart(self) -> None:
        self.cluster.start(*self.cluster.processes)
        self.wan.point_at(self.cluster)
        until(f"{self.name} to be healthy", lambda: succeeds(self.site, "cluster", "status", *self.at))


def schema(*fields: str) -> str:
    return json.dumps({"type": "record", "name": "R", "fields": [{"name": field, "type": "int", "default": 0} for field in fields]})


def succeeds(site: Site, *words: str) -> bool:
    return subprocess.run([site.milena, *words], capture_output=True, timeout=TIMEOUT_SECONDS).returncode == 0


class Page:
    """Runs the page's commands with the addresses of the test."""

    def __init__(self, site: Site, primary: Region, standby: Region) -> None:
        self.site = site
        text = PAGE.read_text().replace("\\\n", "")
        self.commands = [" ".join(shlex.split(line, comments=True)) for line in re.findall(r"^ *(?:\$ )?milena (.*)$", text, re.MULTILINE)]
        self.addresses = {"http://primary:8081": primary.registry_url, "http://standby:8081": standby.registry_url}
        for region in (primary, standby):
            for user, address in ("admin", region.local), ("link", region.wan.bootstrap):
                self.addresses[f"{region.name}-{user}.properties"] = region.client_file(user, address)
            self.run(f"profile create {region.name} --from-file {region.name}-admin.properties")

    def words(self, command: str) -> list[str]:
        assert command in self.commands, f"the page does not print `milena {command}`"
        for printed, actual in self.addresses.items():
            command = command.replace(printed, actual)
        return command.split()

    def run(self, command: str, *more: str, succeeds: bool | None = True) -> str:
        return self.site.tool(*self.words(command), *more, succeeds=succeeds)
