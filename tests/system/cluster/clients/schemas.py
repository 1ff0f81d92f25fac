"""The schema registry's share of the soak test: every node serves it, and a client registers versions through all of them."""
import base64
import json
import random
import urllib.request

from clients.workers import RECOVERY_SECONDS
from rig.cluster.secured import MECHANISM, SecuredCluster
from rig.cluster.support import check
from rig.cluster.workload import Clients

USER = "registry"
SUBJECTS = 100


class Registries:
    """Call it before the nodes are formatted."""

    def __init__(self, cluster: SecuredCluster) -> None:
        self.cluster, self.urls = cluster, []
        self.registered: dict[int, tuple[str, str]] = {}
        for node in cluster.nodes.values():
            address = f"{node.host}:{cluster.network.port()}"
            self.urls.append(f"http://{address}")
            login = {"mechanism": MECHANISM, "username": USER, "password": cluster.passwords[USER]}
            node.options |= {"registry.listener": address} | {f"registry.client.sasl.{name}": value for name, value in login.items()}

    def allow(self) -> None:
        operations = [f"--operation={name}" for name in ("Create", "Read", "Write", "DescribeConfigs")]
        self.cluster.allow(USER, *operations, "--topic=_schemas")
        self.cluster.allow(USER, "--operation=Write", "--transactional-id=milena-registry-_schemas")

    def call(self, clients: Clients, urls: list[str], path: str, body: dict[str, str] | None = None) -> bytes:
        """Tries the registries until one responds."""
        login = base64.b64encode(f"admin:{self.cluster.passwords['admin']}".encode()).decode()
        headers, data = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}, json.dumps(body).encode() if body else None
        results: list[bytes | OSError] = [OSError("no attempt")]

        def attempt() -> bool:
            request = urllib.request.Request(random.choice(urls) + path, data, headers)
            try:
                with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as response:
                    results[0] = response.read()
            except OSError as error:
                results[0] = error
            return not isinstance(results[0], OSError)

        clients.wait_for(lambda: f"{path}, but got {results[0]}", attempt, RECOVERY_SECONDS)
        assert isinstance(results[0], bytes)
        return results[0]

    def register(self, clients: Clients) -> None:
        number = len(self.registered)
        subject, fields = f"soak-{number % SUBJECTS}-value", [{"name": f"field{number}", "type": "long", "default": 0}]
        schema = json.dumps({"type": "record", "name": "Soak", "fields": fields}, separators=(",", ":"))
        schema_id = json.loads(self.call(clients, self.urls, f"/subjects/{subject}/versions", {"schema": schema}))["id"]
        check(schema_id not in self.registered, f"the schema ID {schema_id} was given twice")
        self.registered[schema_id] = (subject, schema)

    def verify(self, clients: Clients) -> None:
        for url in self.urls:
            listed = json.loads(self.call(clients, [url], f"/schemas?limit={len(self.registered) + 1}"))
            found = {entry["id"]: (entry["subject"], entry["schema"]) for entry in listed}
            check(found == self.registered, f"{url} lists {len(found)} schemas, which differ from the {len(self.registered)} registered")
        print(f"  registry: {len(self.registered)} schemas, the same on every node")
