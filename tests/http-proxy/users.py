"""Callers with different ACLs, passwords and tokens, on a secured broker."""

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from proxies import Http, Instance, Node, Site, broker, media, until

# The registry's checks, which `proxies` has put on the path, have a broker with every mechanism.
from logins import Secured, basic, issue


def users(site: Site) -> None:
    port = broker.free_port()
    # The proxy's own login is the super user's, and no request may fall back to it.
    own = {"http.proxy.client.sasl.username": "registry", "http.proxy.client.sasl.password": "r"}
    options = {"http.proxy.listener": f"127.0.0.1:{port}", "group.initial.rebalance.delay.ms": "0", "connections.max.reauth.ms": "3600000"}
    node = Secured(site, options | own)
    Http(port).wait_until_ready()
    node.tool("topics create orders -p 1")
    node.tool("acls --add --allow-principal User:a --operation Write --topic orders")
    node.tool("acls --add --allow-principal User:b --operation Read --topic orders --group g")
    writer, reader = Http(port, basic("a:a")), Http(port, basic("b:b"))
    for caller in (Http(port), Http(port, basic("a:wrong")), Http(port, "Bearer "), Http(port, node.bearer("a", -600))):
        caller.produce("orders", 1).expect(401, 40101)
        caller.call("POST", "/webhooks/orders", b"event").expect(401, 40101)
        caller.call("GET", "/topics").expect(401, 40101)
    writer.produce("orders", 1).expect()
    writer.produce("other", 1).expect(403, 40301)
    reader.produce("orders", 2).expect(403, 40301)
    reader.call("POST", "/webhooks/orders", b"event").expect(403, 40301)
    reader.call("POST", "/topics/orders", {"records": [{}]}, media("json")).expect(403, 40301)
    assert writer.call("GET", "/topics").expect() == ["orders"] and Http(port, basic("c:c")).call("GET", "/topics").expect() == []

    instance = reader.instance("g", "one", "orders")
    assert instance.values() == [1]
    Instance(writer, instance.path).fetch().expect(404, 40403)
    Instance(writer, instance.path).call("DELETE").expect(404, 40403)
    writer.instance("g", "one").call("POST", "/subscription", {"topics": ["orders"]}).expect(403, 40301)
    instance.call("DELETE").expect(204)

    # The broker closes the connections of a token when the token expires, so the instance needs the new one.
    instance = Http(port, node.bearer("b", 6)).instance("g", "one", "orders")
    assert instance.values("timeout=1000") == []
    renewed = Instance(Http(port, node.bearer("b")), instance.path)
    assert renewed.values("timeout=8000") == []
    writer.produce("orders", 3).expect()
    assert renewed.values() == [3]
    for other in (Http(port, node.bearer("a")), reader):
        Instance(other, instance.path).fetch().expect(404, 40403)

    # A token that expires between two requests is refused at once, and the instance then accepts a new token at once.
    brief = Http(port, node.bearer("a", 3))
    brief.produce("orders", 4).expect()
    instance = Http(port, node.bearer("b", 3)).instance("g", "two", "orders")
    instance.fetch("timeout=500").expect()
    renewed.call("DELETE").expect(204)
    time.sleep(7)
    started = time.monotonic()
    brief.produce("orders", 4).expect(401, 40101)
    assert time.monotonic() - started < 10
    Instance(Http(port, node.bearer("b")), instance.path).fetch("timeout=500").expect()

    # More callers than the proxy keeps logins for are all served.
    tokens = [node.bearer("a", 600 + number) for number in range(270)]
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(lambda token: Http(port, token).produce("orders", 4).status, tokens)) == {200}
    started = time.monotonic()
    with ThreadPoolExecutor(10) as pool:
        statuses = set(pool.map(lambda number: Http(port, basic(f"c:{number}")).call("GET", "/topics").status, range(10)))
    assert statuses == {401, 429} and time.monotonic() - started < 15, statuses
    until("the writer's next record", lambda: writer.produce("orders", 5).status == 200)


def https(site: Site) -> None:
    issue(site, "ca", None)
    issue(site, "localhost", "ca")
    store = site.directory / "proxy.pem"
    store.write_text((site.directory / "localhost.key").read_text() + (site.directory / "localhost.crt").read_text())
    port = broker.free_port()
    flags = ["-X", "http.proxy.ssl.keystore.type=PEM", "-X", f"http.proxy.ssl.keystore.location={store}"]
    site.start([str(site.milena), "http-proxy", "-b", Node(site).bootstrap, "--listen", f"127.0.0.1:{port}", *flags])

    def post(path: str, body: str) -> str:
        command = ["curl", "-s", "--noproxy", "*", "--cacert", site.directory / "ca.crt", f"https://localhost:{port}{path}", "--json", body]
        return subprocess.run(command, capture_output=True, text=True).stdout

    until("a record over HTTPS", lambda: '"offset":0' in post("/topics/t", '{"records":[{"value":1}]}'))
    assert '"base_uri":"https://' in post("/consumers/g", "{}")
    assert Http(port).call("GET", "/topics").status != 200
