"""The manual's configurations of nginx and HAProxy, in front of a secured broker and a registry and two proxies of their own."""

import gzip
import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

from proxies import Http, Site, broker, packages, standalone, until

# The registry's checks, which `proxies` has put on the path, have a broker with every mechanism.
from logins import Secured, basic, issue

PAGE = (Path(__file__).resolve().parents[2] / "docs/manual/http-proxy.md").read_text().partition("## Behind a gateway")[2]
GATEWAY, ALLOWED, DENIED = "127.0.0.1", "127.0.0.6", "127.0.0.7"
NGINX = "daemon off; pid nginx.pid; error_log stderr; events {{}} http {{ access_log off; {paths} {block} }}"


def printed(language: str, addresses: dict[str, str]) -> str:
    text = re.findall(rf"^```{language}\n(.*?)^```", PAGE, re.M | re.S)[0]
    for example, own in addresses.items():
        text = text.replace(example, own)
    return text


def nginx(site: Site, addresses: dict[str, str]) -> list[str]:
    packages.install("/usr/sbin/nginx", "nginx-light")
    paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (site.directory / "nginx.conf").write_text(NGINX.format(paths=paths, block=printed("nginx", addresses)))
    return ["/usr/sbin/nginx", "-p", str(site.directory), "-c", "nginx.conf", "-g", "master_process off;"]


def haproxy(site: Site, addresses: dict[str, str]) -> list[str]:
    packages.install("/usr/sbin/haproxy", "haproxy")
    (site.directory / "haproxy.cfg").write_text(printed("haproxy", addresses))
    return ["/usr/sbin/haproxy", "-db", "-f", str(site.directory / "haproxy.cfg")]


def gateways(site: Site) -> None:
    issue(site, "ca", None)
    issue(site, "localhost", "ca")
    store = site.directory / "gateway.pem"
    store.write_text((site.directory / "localhost.key").read_text() + (site.directory / "localhost.crt").read_text())
    ports = [broker.free_port() for _ in range(3)]
    outer_registry, outer_proxy = broker.free_port(), broker.free_port()

    def options(number: int) -> dict[str, str]:
        text = printed("properties", {"10.0.0.9": GATEWAY, "gateway.example.com:8082/node-1": f"localhost:{outer_proxy}/node-{number}"})
        return dict(line.split("=") for line in text.splitlines())

    node = Secured(site, options(1) | {"http.proxy.listener": f"127.0.0.1:{ports[0]}", "group.initial.rebalance.delay.ms": "0"})
    registry = broker.free_port()
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    own = login | {"sasl.username": "registry", "sasl.password": "r", "http.trusted.gateways": GATEWAY}
    file = str(site.properties("registry", own))
    site.start([str(site.milena), "registry", "-b", node.bootstrap, "--listen", f"127.0.0.1:{registry}", "--command-config", file])
    for number in (2, 3):
        flags = [word for name, value in (options(number) | login).items() for word in ("-X", f"{name}={value}")]
        standalone(site, node.bootstrap, *flags, port=ports[number - 1])
    Http(ports[0]).wait_until_ready()
    node.tool("topics create orders -p 1")
    node.tool("acls --add --allow-principal User:a --operation All --topic * --group *")
    node.tool(f"acls --add --deny-principal User:* --deny-host {DENIED} --topic *")

    def call(url: str, *flags: str, source: str = ALLOWED) -> tuple[int, str]:
        command = ["curl", "-s", "--noproxy", "*", "--cacert", str(site.directory / "ca.crt"), "--interface", source, "--ipv4"]
        command += ["--header", f"Authorization: {basic('a:a')}", "--write-out", "\n%{http_code}", *flags, url]
        body, _, status = subprocess.run(command, capture_output=True, text=True).stdout.rpartition("\n")
        return int(status), body

    direct(call, f"http://127.0.0.1:{ports[1]}", site)
    addresses = {"10.0.0.9:8081": f"{GATEWAY}:{outer_registry}", "10.0.0.9:8082": f"{GATEWAY}:{outer_proxy}"}
    addresses["/etc/milena/gateway.pem"] = str(store)
    for number, port in enumerate(ports, 1):
        addresses |= {f"node-{number}:8081": f"127.0.0.1:{registry}", f"node-{number}:8082": f"127.0.0.1:{port}"}
    for gateway in (nginx, haproxy):
        process = site.start(gateway(site, addresses))
        behind(call, f"https://localhost:{outer_registry}", f"https://localhost:{outer_proxy}", gateway.__name__)
        process.terminate()
        process.wait(10)


def direct(call: Callable[..., tuple[int, str]], proxy: str, site: Site) -> None:
    """Nobody but a gateway can claim an address."""
    record = '{"records":[{"value":1}]}'
    claim = ("--header", f"X-Forwarded-For: {ALLOWED}")
    assert call(f"{proxy}/topics/orders", "--json", record, *claim, source=DENIED)[0] == 403
    assert call(f"{proxy}/webhooks/orders", "--json", record, source=DENIED)[0] == 403
    assert call(f"{proxy}/topics", source=DENIED) == (200, "[]")
    (site.directory / "record.gz").write_bytes(gzip.compress(record.encode()))
    assert call(f"{proxy}/topics/orders", "--json", f"@{site.directory}/record.gz", "--header", "Content-Encoding: gzip")[0] == 200


def behind(call: Callable[..., tuple[int, str]], registry: str, proxy: str, name: str) -> None:
    until(name, lambda: call(f"{proxy}/health")[0] == call(f"{registry}/health")[0] == 200)
    schema = ("--json", json.dumps({"schema": '"long"'}))
    subject = f"{registry}/subjects/shop%2F{name}-value/versions"
    assert (call(subject, *schema, source=DENIED)[0], call(subject, *schema)[0]) == (403, 200)
    assert f"shop/{name}-value" in json.loads(call(f"{registry}/subjects")[1])

    nodes = set()
    for number in range(3):
        status, body = call(f"{proxy}/consumers/{name}-{number}", "--json", '{"auto.offset.reset":"earliest"}')
        assert status == 200, body
        instance = json.loads(body)["base_uri"]
        nodes.add(instance.split("/")[3])
        assert call(f"{instance}/subscription", "--json", '{"topics":["orders"]}')[0] == 204
        assert call(f"{instance}/records?timeout=30000", source=DENIED)[0] == 403
        assert json.loads(call(f"{instance}/records?timeout=30000")[1])[0]["value"] == 1
    assert len(nodes) > 1, nodes
    claim = ("--header", f"X-Forwarded-For: {ALLOWED}")
    assert call(f"{proxy}/webhooks/orders", "--json", "1", *claim, source=DENIED)[0] == 403
    assert call(f"{proxy}/webhooks/orders", "--json", "1")[0] == 200
