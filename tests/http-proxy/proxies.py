"""HTTP proxies as real processes, and calls to them."""

import http.client
import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "registry"))
from nodes import Site, broker, packages, until  # noqa: E402

__all__ = ["V2", "Http", "Instance", "Node", "Response", "Site", "broker", "media", "packages", "standalone", "until"]

Json = Any
V2 = "application/vnd.kafka.v2+json"


def media(name: str) -> str:
    return f"application/vnd.kafka.{name}.v2+json"


@dataclass
class Response:
    """Status 0 means that there was no response."""

    status: int
    text: str

    @property
    def json(self) -> Json:
        return json.loads(self.text)

    def expect(self, status: int = 200, code: int | None = None, words: str = "") -> Json:
        assert self.status == status and words in self.text and (code is None or self.json["error_code"] == code), self
        return self.json if self.text else None


@dataclass
class Http:
    port: int
    authorization: str | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def call(self, method: str, path: str, body: object = None, kind: str = V2, **headers: str) -> Response:
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        headers = {name.replace("_", "-"): value for name, value in headers.items()} | {"Content-Type": kind}
        if self.authorization:
            headers["Authorization"] = self.authorization
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=90)
        try:
            connection.request(method, path, data, headers)
            response = connection.getresponse()
            return Response(response.status, response.read().decode())
        except (OSError, http.client.HTTPException) as error:
            return Response(0, str(error))
        finally:
            connection.close()

    def produce(self, topic: str, *values: object, **fields: object) -> Response:
        return self.call("POST", f"/topics/{topic}", {"records": [{"value": it, **fields} for it in values]}, "application/json")

    def instance(self, group: str, name: str, *topics: str, **options: object) -> "Instance":
        body = {"name": name, "format": "json", "auto.offset.reset": "earliest"}
        self.call("POST", f"/consumers/{group}", body | {key.replace("_", "."): value for key, value in options.items()}).expect()
        instance = Instance(self, f"/consumers/{group}/instances/{name}")
        if topics:
            instance.call("POST", "/subscription", {"topics": topics}).expect(204)
        return instance

    def metric(self, name: str) -> float:
        lines = self.call("GET", "/metrics").text.splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(f"milena_http_proxy_{name} "))

    def wait_until_ready(self) -> None:
        until(f"{self.url} to be ready", lambda: self.call("GET", "/").status == 200)


@dataclass
class Instance:
    http: Http
    path: str

    def call(self, method: str, suffix: str = "", body: object = None, **headers: str) -> Response:
        return self.http.call(method, self.path + suffix, body, **headers)

    def fetch(self, query: str = "timeout=30000") -> Response:
        return self.call("GET", f"/records?{query}")

    def values(self, query: str = "timeout=30000") -> list[Any]:
        return [record["value"] for record in self.fetch(query).expect()]

    def committed(self, topic: str) -> int | None:
        offsets = self.call("GET", "/offsets", {"partitions": [{"topic": topic, "partition": 0}]}).expect()["offsets"]
        return offsets[0]["offset"] if offsets else None


class Node:
    """A broker with a registry and a proxy."""

    def __init__(self, site: Site, more: dict[str, object] | None = None) -> None:
        self.site = site
        self.bootstrap = f"127.0.0.1:{broker.free_port()}"
        self.registry = f"127.0.0.1:{broker.free_port()}"
        self.http = Http(broker.free_port())
        options: dict[str, object] = {"listeners": f"PLAINTEXT://{self.bootstrap}", "log.dirs": f"data-{self.http.port}"}
        options |= {"registry.listener": self.registry, "http.proxy.listener": f"127.0.0.1:{self.http.port}"}
        options |= {"group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 2, **(more or {})}
        self.command = [str(site.milena), "server", str(site.properties(str(self.http.port), options))]
        self.start()

    def start(self) -> None:
        self.process = self.site.start(self.command)
        self.http.wait_until_ready()

    def tool(self, line: str, text: str = "") -> list[str]:
        return self.site.tool(self.bootstrap, line, text)


def standalone(site: Site, bootstrap: str, *flags: str, port: int = 0) -> tuple[subprocess.Popen[bytes], Http]:
    proxy = Http(port or broker.free_port())
    process = site.start([str(site.milena), "http-proxy", "-b", bootstrap, "--listen", f"127.0.0.1:{proxy.port}", *flags])
    proxy.wait_until_ready()
    return process, proxy
