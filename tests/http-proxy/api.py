"""The routes, the guarantees of consuming, the limits and the origin rule, against one broker."""

import json
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from proxies import V2, Http, Node, Site, broker, media, standalone, until

PLAIN = "application/json"


def producing(site: Site) -> None:
    node = Node(site, {"auto.create.topics.enable": "false"})
    http = node.http
    node.tool("topics create orders -p 2 --config max.message.bytes=2000")
    exact = '{"z":1.10,"a":123456789012345678901234567890}'
    saved = f'\ufeff{{"records": [\r\n {{"key": "k", "partition": 0, "value": {exact.replace(",", " , ")}}}]}}\r\n'.encode()
    assert http.call("POST", "/topics/orders", saved, f"{PLAIN}; charset=utf-8").expect()["offsets"][0]["offset"] == 0
    assert node.tool("consume orders --to-end") == [exact]
    ordered = http.produce("orders", *range(3000), partition=1).expect()["offsets"]
    assert [entry["offset"] for entry in ordered] == list(range(3000))

    mixed = {"records": [{"value": 1}, {"value": "x" * 3000}, {"value": 3}]}
    for kind, status in ((media("json"), 200), (PLAIN, 422)):
        offsets = http.call("POST", "/topics/orders/partitions/0", mixed, kind).expect(status)["offsets"]
        assert [entry["error_code"] for entry in offsets] == [None, 50002, None], offsets
    assert http.metric("failed_records_total") == 2

    end = http.call("GET", "/topics/orders/partitions/0/offsets").expect()
    assert end == {"beginning_offset": 0, "end_offset": 5}
    http.produce("missing", 1).expect(404, 40401)
    http.produce("orders", 1, partition=2).expect(404, 40402)
    http.call("POST", "/topics/orders", {"tea": 2}, PLAIN).expect(422, words="records")
    http.call("POST", "/topics/orders", mixed, "application/x-www-form-urlencoded").expect(415, words=media("json"))
    half = {"records": [{"value": "AA=="}, {"value": "?"}]}
    http.call("POST", "/topics/orders/partitions/0", half, media("binary")).expect(400, words="records[1]")
    http.call("POST", "/topics/orders", mixed, media("avro")).expect(422, 42202)
    assert http.call("GET", "/topics/orders/partitions/0/offsets").expect() == end, "a refused request has stored a record"

    assert "orders" in http.call("GET", "/topics").expect()
    described = http.call("GET", "/topics/orders").expect()
    assert described["configs"]["max.message.bytes"] == "2000"
    assert described["partitions"] == http.call("GET", "/topics/orders/partitions").expect()
    partition = http.call("GET", "/topics/orders/partitions/1").expect()
    assert http.call("GET", "/brokers").expect() == {"brokers": [partition["leader"]]}
    node.tool("topics create prices -p 1")
    schema = json.dumps({"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2})
    for value, status in (("12.34", 400), ("12345678", 400), (12.34, 200), ("\x04\xd2", 200)):
        http.call("POST", "/topics/prices", {"records": [{"value": value}], "value_schema": schema}, media("avro")).expect(status)
    assert [line.strip('"') for line in node.tool(f"consume prices --to-end --decode --registry http://{node.registry}")] == ["12.34"] * 2
    standard_protobuf(http, node)
    produce_with_v3(node)


def standard_protobuf(http: Http, node: Node) -> None:
    node.tool("topics create users -p 1")
    schema = 'syntax = "proto3"; message User { string user_name = 1; int64 order_id = 2; }'
    value = {"userName": "ann", "orderId": "9007199254740993"}
    records = [{"value": value}, {"value": {"user_name": "ann", "order_id": 9007199254740993}}]
    http.call("POST", "/topics/users", {"records": records, "value_schema": schema}, media("protobuf")).expect()
    assert http.instance("users", "a", "users", format="protobuf").values() == [value, value]


def produce_with_v3(node: Node) -> None:
    http = node.http
    node.tool("topics create events -p 1")
    cluster = http.call("GET", "/v3/clusters").expect()["data"][0]["cluster_id"]
    records = [
        {"key": {"type": "STRING", "data": "k"}, "value": {"type": "JSON", "data": [1]}, "timestamp": "2026-03-01T12:00:00Z"},
        {"value": {"type": "BINARY", "data": "?"}},
        {"value": {"type": "AVRO", "schema": '"int"', "data": 7}, "headers": [{"name": "h", "value": "dg=="}]},
        {"value": {"data": 8}},
        {"partition_id": 5},
    ]
    response = http.call("POST", f"/v3/clusters/{cluster}/topics/events/records", "".join(map(json.dumps, records)).encode(), PLAIN)
    results = [json.loads(line) for line in response.text.splitlines()]
    assert [(it["error_code"], it.get("offset")) for it in results] == [(200, 0), (400, None), (200, 1), (200, 2), (40402, None)], results
    assert results[0]["timestamp"] == "2026-03-01T12:00:00.000Z"
    http.call("POST", "/v3/clusters/other/topics/events/records", records[0], PLAIN).expect(404, words=cluster)
    http.call("GET", f"/v3/clusters/{cluster}/topics").expect(404, words="not supported")


def commits(site: Site) -> None:
    node = Node(site)
    http = node.http
    _, brief = standalone(site, node.bootstrap, "-X", "http.proxy.consumer.timeout.ms=2000", "-X", "http.proxy.commit.offset=next")
    http.produce("t", 0, 1, 2, 3).expect()
    watcher = http.instance("g", "watcher")
    for topic, partition, code in (("absent", 0, 40401), ("t", 1, 40402)):
        watcher.call("POST", "/offsets", {"offsets": [{"topic": topic, "partition": partition, "offset": 0}]}).expect(404, code)

    expiring = brief.instance("g", "a", "t")
    assert expiring.values("timeout=30000&max_bytes=1") == [0] and expiring.values("max_bytes=1") == [1]
    until("the expiry", lambda: brief.metric("expired_consumers_total") == 1)
    expiring.fetch().expect(404, 40403)
    until("the instance to leave", lambda: "Empty" in " ".join(node.tool("consumer-groups --describe --group g --state")))
    assert watcher.committed("t") == 1, "the expiry has committed the last response"

    first = http.instance("g", "a", "t")
    assert first.values() == [1, 2, 3]
    # The first instance sends no request, and still takes part in the rebalance.
    second = http.instance("g", "0", "t")
    members = "consumer-groups --describe --group g --members"
    until("the second member", lambda: sum("milena-http-proxy" in line for line in node.tool(members)) == 2)
    until("the rebalance", lambda: "Stable" in " ".join(node.tool("consumer-groups --describe --group g --state")))
    second.call("DELETE").expect(204)
    assert watcher.committed("t") == 1, "the rebalance has committed the last response"
    first.call("DELETE").expect(204)
    assert watcher.committed("t") == 4

    offsets = {"offsets": [{"topic": "t", "partition": 0, "offset": 1}]}
    for proxy, stored in ((http, 2), (brief, 1)):
        manual = proxy.instance("g", "manual", auto_commit_enable="false")
        manual.call("POST", "/offsets", offsets).expect()
        manual.call("POST", "/assignments", {"partitions": [{"topic": "t", "partition": 0}]}).expect(204)
        assert manual.values() == [0, 1, 2, 3][stored:] and manual.values("timeout=0") == []
        manual.call("DELETE").expect(204)
        assert watcher.committed("t") == stored
    watcher.call("POST", "/offsets", {"partitions": [{"topic": "t", "partition": 0, "offset": 3}]}).expect()
    assert watcher.committed("t") == 3, "Redpanda's form of a commit has skipped a record"
    keep_the_start(node, brief)
    overlap_and_seek(node)
    skip_an_undecodable_record(node)


def keep_the_start(node: Node, brief: Http) -> None:
    """A new group starts at the end of a topic only once, whatever happens to its first instance."""
    http = node.http
    http.produce("s", "old").expect()
    first = brief.instance("s", "a", "s", auto_offset_reset="latest")
    with ThreadPoolExecutor() as pool:
        lost = pool.submit(first.values)
        until("the first response", lambda: http.produce("s", "new").expect() and lost.done())
    http.produce("s", "last").expect()
    until("the expiry", lambda: brief.metric("expired_consumers_total") == 2)
    second = http.instance("s", "b", "s", auto_offset_reset="latest")
    again = second.values("timeout=15000")
    assert again[:1] == ["new"] and again[-1] == "last", again

    # An instance without automatic commits leaves no offset behind, as a Kafka consumer does.
    manual = http.instance("tail", "a", "s", auto_commit_enable="false")
    assert manual.values()[0] == "old" and manual.committed("s") is None


def overlap_and_seek(node: Node) -> None:
    http = node.http
    http.produce("o", "old").expect()
    instance = http.instance("o", "a", "o")
    assert instance.values() == ["old"]
    with ThreadPoolExecutor() as pool:
        abandoned = pool.submit(instance.values, "timeout=30000")
        time.sleep(0.5)
        live = pool.submit(instance.values, "timeout=30000")
        assert abandoned.result(10) == [], "a fetch that a newer one has replaced keeps waiting"
        http.produce("o", "a", "b").expect()
        assert live.result() == ["a", "b"]
    assert instance.committed("o") == 1

    # A caller who has lost a response seeks back, and the next fetch must not commit that response.
    instance.call("POST", "/positions", {"offsets": [{"topic": "o", "partition": 0, "offset": 1}]}).expect(204)
    assert instance.values() == ["a", "b"] and instance.committed("o") == 1
    instance.call("POST", "/offsets").expect()
    assert instance.committed("o") == 3

    # A caller who disconnects during a fetch loses nothing.
    with socket.create_connection(("127.0.0.1", http.port)) as connection:
        connection.sendall(f"GET {instance.path}/records?timeout=30000 HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        time.sleep(0.5)
    time.sleep(0.5)
    http.produce("o", "c").expect()
    assert instance.values() == ["c"]
    partitions = {"partitions": [{"topic": "o", "partition": 0}]}
    assert instance.call("GET", "/assignments").expect() == partitions
    instance.call("POST", "/positions/beginning", partitions).expect(204)
    assert instance.values() == ["old", "a", "b", "c"]
    instance.call("POST", "/positions/end", partitions).expect(204)
    http.produce("o", "d").expect()
    assert instance.values() == ["d"]
    instance.call("GET", "/records", Accept=media("avro")).expect(406, 40601, media("json"))
    http.call("POST", "/consumers/o", {"name": "a"}).expect(409, 40902)


def skip_an_undecodable_record(node: Node) -> None:
    node.tool("produce u -K =", "plain=1\nk={broken\nk=3\n")
    instance = node.http.instance("u", "a")
    instance.call("POST", "/subscription", {"topic_pattern": "u"}).expect(204)
    assert [(record["key"], record["value"]) for record in instance.fetch().expect()] == [("plain", 1)]
    for _ in range(2):
        error = instance.fetch().expect(408, 40801)
        assert (error["topic"], error["partition"], error["offset"]) == ("u", 0, 1)
    remedy, _ = json.JSONDecoder().raw_decode(error["message"].partition("POST ")[2])
    instance.call("POST", "/positions", remedy).expect(204)
    assert instance.values() == [3]


def idle(site: Site) -> None:
    metrics = Http(broker.free_port())
    node = Node(site, {"metrics.listener": f"127.0.0.1:{metrics.port}"})
    http = node.http
    http.produce("t", 0, 1, 2).expect()

    def fetched_bytes() -> float:
        lines = metrics.call("GET", "/metrics").text.splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith("milena_topic_fetch_bytes_total{") and '"t"' in line)

    automatic = http.instance("automatic", "a", "t")
    manual = http.instance("manual", "a", "t", auto_commit_enable="false")
    for instance in (automatic, manual):
        while not instance.call("GET", "/assignments").expect()["partitions"]:
            time.sleep(0.2)
    time.sleep(2)
    assert fetched_bytes() == 0, "an instance has fetched records that its caller did not ask for"
    assert automatic.values() == manual.values() == [0, 1, 2]
    assert fetched_bytes() > 0

    # An idle instance commits its start at once, so that its successor skips no record.
    watcher = http.instance("late", "watcher")
    http.instance("late", "a", "t", auto_offset_reset="latest")
    until("the member", lambda: any("late" in line and "Stable" in line for line in node.tool("consumer-groups --list --state")))
    joined = time.monotonic()
    until("the commit of the start", lambda: watcher.committed("t") == 3)
    assert time.monotonic() - joined < 5


def limits(site: Site) -> None:
    node = Node(site, {"http.proxy.max.consumers": 2})
    http = node.http
    http.produce("t", *["x" * 1000] * 8000).expect()
    started = time.monotonic()
    http.produce("t", "x" * (8 << 20)).expect(413)
    http.call("POST", "/topics/t", {"records": [{}] * 50_001}, PLAIN).expect(413, words="50000 records")
    for depth, status in ((128, 200), (129, 422), (1_000_000, 422)):
        http.call("POST", "/topics/t", b'{"records":[{"value":%b%b}]}' % (b"[" * depth, b"]" * depth), PLAIN).expect(status)
    http.call("POST", "/consumers/g", b" " * (1 << 20) + b"{}").expect(413)
    first, second = http.instance("g", "a"), http.instance("g", "b", "empty")
    http.call("POST", "/consumers/g", {}).expect(429, words="http.proxy.max.consumers")
    assert time.monotonic() - started < 20
    first.call("DELETE").expect(204)
    http.instance("g", "c")
    with ThreadPoolExecutor(40) as pool:
        waiting = pool.submit(second.fetch, "timeout=3000")
        time.sleep(0.5)
        statuses = list(pool.map(lambda _: second.fetch("timeout=0").status, range(39)))
    # Each request ends the wait of the fetch before it, so a queue need not form.
    assert waiting.result().json == [] and statuses.count(200) >= 32 and set(statuses) <= {200, 429}, statuses
    # Large bodies beyond the shared memory wait, and none is refused.
    with ThreadPoolExecutor(12) as pool:
        assert set(pool.map(lambda _: http.produce("t", *["x" * 100_000] * 70).status, range(12))) == {200}


def origins(site: Site) -> None:
    node = Node(site)
    http = node.http
    for path, item in http.call("GET", "/openapi.json").expect()["paths"].items():
        for method in (name.upper() for name in item if name != "parameters"):
            target = path.replace("{partition}", "0").replace("{", "").replace("}", "")
            signs = [{"Origin": "https://example.com"}, {"Origin": "null"}, {"Sec_Fetch_Site": "cross-site"}]
            signs += [{"Referer": "http://example.com/"}] if method == "GET" else []
            signs += [{"Host": f"example.com:{http.port}"}] if method == "GET" and path not in ("/", "/health") else []
            for headers in signs:
                http.call(method, target, None, V2, **headers).expect(403, None if method == "HEAD" else 40301)
    for headers in ({"Sec_Fetch_Site": "none"}, {"Sec_Fetch_Mode": "cors"}, {"Host": "localhost:1"}, {"Host": "[::1]:1"}):
        http.call("GET", "/topics", **headers).expect()
    for method in ("GET", "HEAD", "OPTIONS"):
        http.call(method, "/", Host="balancer.example.com").expect()
    # A webhook arrives through a tunnel under its public name.
    http.call("POST", "/topics/t", {"records": [{}]}, PLAIN, Host="hooks.example.com").expect()
    _, named = standalone(site, node.bootstrap, "-X", "http.proxy.advertised.url=https://example.com/kafka/")
    named.call("GET", "/topics", Host="example.com").expect()
    assert named.call("POST", "/consumers/a%20b", {"name": "c"}).expect()["base_uri"] == "https://example.com/kafka/consumers/a%20b/instances/c"
