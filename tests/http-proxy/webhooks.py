"""The route for webhooks, with signed requests and with a real sender."""

import base64
import gzip
import hmac
import json
import time
from concurrent.futures import ThreadPoolExecutor

from proxies import Http, Node, Site, broker, media, packages, until

PLAIN = "application/json"
FORM = "application/x-www-form-urlencoded"
EVENT = b'\xef\xbb\xbf {"records": [{"id": 12.50}], "shop": {"city": "Z\\u00fcrich"}, "none": null}\r\n'


def signature(body: bytes) -> str:
    return hmac.new(b"shared secret", body, "sha256").hexdigest()


def webhooks(site: Site) -> None:
    node = Node(site, {"http.proxy.webhook.excluded.headers": "X-Own, x_other", "http.proxy.webhook.headers": "X-Tenant"})
    signed_bodies(node)
    keys(node)
    refusals(node)
    neighbours(node)


def signed_bodies(node: Node) -> None:
    names = "Authorization Proxy-Authorization Cookie X-Api-Key X-Gitlab-Token Keep-Alive TE X-Own X-Other X-Hop X-Original-URI".split()
    hidden = dict.fromkeys(names, "hidden") | {"Connection": "close, X-Hop", "X-Tenant": "shown"}
    bodies = [(PLAIN, "identity", EVENT), (FORM, "identity", b"text=a+b%21&x=")]
    bodies += [(PLAIN, "gzip", gzip.compress(EVENT)), ("", "identity", b"")]
    for offset, (kind, encoding, body) in enumerate(bodies):
        response = node.http.call("POST", "/webhooks/signed", body, kind, X_Signature=signature(body), Content_Encoding=encoding, **hidden)
        assert response.expect() == {"topic": "signed", "partition": 0, "offset": offset}
    records = node.http.instance("g", "a", "signed", format="binary").fetch().expect()
    for record, (kind, _, body) in zip(records, bodies, strict=True):
        value = base64.b64decode(record["value"])
        headers = {it["key"]: base64.b64decode(it["value"]).decode() for it in record["headers"]}
        assert value == body and headers["x-signature"] == signature(value) and headers["content-type"] == kind
        assert set(headers) == {"content-length", "content-type", "content-encoding", "x-signature", "x-tenant"}, headers


def keys(node: Node) -> None:
    expected = {"key=a%20b&sender=1": "a b", "key_header=X-Shop": "tea"}
    expected |= {"key_field=shop.city": "Zürich", "key_field=records[0].id": "12.50"}
    expected["key_field=$.shop.city"] = "Zürich"
    keyless = ["key_field=absent", "key_field=none", "key_field=shop", "key_header=X-Absent"]
    for query in [*expected, *keyless]:
        response = node.http.call("POST", f"/webhooks/keyed?{query}", EVENT, PLAIN, X_Shop="tea").expect()
        assert ("warning" in response) == (query in keyless), query
    stored = [json.loads(line)["key"] for line in node.tool("consume keyed --to-end --output json")]
    assert stored == [*expected.values(), *[None] * len(keyless)], stored
    assert node.http.metric("missing_keys_total") == len(keyless)


def refusals(node: Node) -> None:
    http = node.http
    node.tool("topics create strict -p 1 --config max.message.bytes=2000 --config cleanup.policy=compact")
    for query in ("key_header=Authorization", "key_header=x-own", "key=a&key_field=b", "keyField=a", "key_field=a,key", "key=%ff"):
        http.call("POST", f"/webhooks/strict?{query}", EVENT, PLAIN).expect(400)
    for size in (3000, 2 << 20, 9 << 20):
        http.call("POST", "/webhooks/strict?key=a", b"x" * size).expect(413)
    http.call("POST", "/webhooks/strict", EVENT).expect(422)
    v3 = f"/v3/clusters/{http.call('GET', '/v3/clusters').expect()['data'][0]['cluster_id']}/topics/strict/records"
    for path, kind, status in (("/topics/strict", PLAIN, 422), ("/topics/strict", FORM, 415), (v3, PLAIN, 200), (v3, FORM, 415)):
        http.call("POST", path, {"status": "firing"}, kind).expect(status, words="/webhooks/strict")
    assert http.metric("failed_records_total") == 14
    assert node.site.end_offset(node.bootstrap, "strict") == 0


def neighbours(node: Node) -> None:
    """A compacted topic refuses a record without a key, which shares its batch with the records of other requests."""
    node.tool("topics create compacted -p 1 --config cleanup.policy=compact")
    http = node.http
    queries = ["" if number % 10 == 0 else f"?key={number}" for number in range(200)]
    with ThreadPoolExecutor(8) as pool:
        statuses = list(pool.map(lambda query: http.call("POST", f"/webhooks/compacted{query}", b"event").status, queries))
    assert statuses == [200 if query else 422 for query in queries], statuses
    keys = ["a", None, "b", None, None, "c"]
    results = http.call("POST", "/topics/compacted", {"records": [{"key": key, "value": 1} for key in keys]}, media("json")).json["offsets"]
    assert [it["offset"] for it in results] == [180, None, 181, None, None, 182], results
    v3 = f"/v3/clusters/{http.call('GET', '/v3/clusters').expect()['data'][0]['cluster_id']}/topics/compacted/records"
    records = [{"key": key and {"type": "STRING", "data": key}, "value": {"type": "JSON", "data": 1}} for key in keys]
    lines = http.call("POST", v3, "".join(map(json.dumps, records)).encode(), PLAIN).text.splitlines()
    assert [json.loads(line)["error_code"] == 200 for line in lines] == [bool(key) for key in keys], lines
    assert node.site.end_offset(node.bootstrap, "compacted") == 186
    logged = [line for log in node.site.directory.rglob("*.log") for line in log.read_text(errors="replace").splitlines()]
    refused = [line for line in logged if "http_proxy_webhook_refused" in line and "status=422" in line]
    assert 1 <= len(refused) <= 10 and "/webhooks/strict" in refused[0], refused


def alertmanager(site: Site) -> None:
    packages.install("prometheus-alertmanager", "prometheus-alertmanager")
    node = Node(site)
    sender = Http(broker.free_port())
    hook = {"url": f"{node.http.url}/webhooks/alerts?key_field=groupLabels.alertname", "http_config": {"bearer_token": "hidden"}}
    route = {"receiver": "milena", "group_by": ["alertname"], "group_wait": "0s"}
    (site.directory / "alerts.yml").write_text(json.dumps({"route": route, "receivers": [{"name": "milena", "webhook_configs": [hook]}]}))
    flags = ["--config.file=alerts.yml", "--storage.path=alerts", "--cluster.listen-address="]
    flags.append(f"--web.listen-address=127.0.0.1:{sender.port}")
    site.start(["prometheus-alertmanager", *flags])
    until("Alertmanager", lambda: sender.call("GET", "/-/ready").status == 200)
    names = [f"alert-{number}" for number in range(60)]
    for number, name in enumerate(names):
        sender.call("POST", "/api/v2/alerts", [{"labels": {"alertname": name}}], PLAIN).expect()
        time.sleep(0.05)
        if number == 20:
            node.process.terminate()
        if number == 40:
            assert node.process.wait(60) == 0
            node.start()
    until("every alert", lambda: set(node.tool("consume alerts --to-end --fields key")) == set(names))
    records = node.tool("consume alerts --to-end --output json")
    assert len(records) == len(names) and all("application/json" in it and "hidden" not in it for it in records), records
