"""What the clients of Confluent's and Redpanda's proxies expect."""

import json

from proxies import Node, Response, Site, media, standalone, until


def migration(site: Site) -> None:
    node = Node(site)
    canonical_keys(node)
    schema_ids(node)
    seeks(node)
    redpanda_defaults(node)


def canonical_keys(node: Node) -> None:
    _, verbatim = standalone(node.site, node.bootstrap, "-X", "http.proxy.json.keys=verbatim")
    cluster = verbatim.call("GET", "/v3/clusters").expect()["data"][0]["cluster_id"]
    escaped = rb'"Z\u00fcrich\/R\u0026D\u002B"'
    data = b'{"type":"JSON","data":%b}' % escaped
    for proxy in (verbatim, node.http):
        proxy.call("POST", "/topics/keys", b'{"records":[{"key":%b,"value":%b}]}' % (escaped, escaped), media("json")).expect()
        record = b'{"key":%b,"value":%b}' % (data, data)
        proxy.call("POST", f"/v3/clusters/{cluster}/topics/keys/records", record, "application/json").expect()
    stored = [json.loads(line) for line in node.tool("consume keys --to-end --output json")]
    assert [it["key"] for it in stored] == [escaped.decode()] * 2 + ['"Zürich/R&D+"'] * 2, stored
    assert {it["value"] for it in stored} == {escaped.decode()}


def schema_ids(node: Node) -> None:
    def send(topic: str, **schema: object) -> Response:
        return node.http.call("POST", f"/topics/{topic}", {"records": [{"value": 7}], **schema}, media("avro"))

    until("the registry", lambda: send("payments", value_schema='"int"').status == 200)
    own = [send("payments", value_schema=text).expect()["value_schema_id"] for text in ('"int"', '"long"')]
    other = send("readings", value_schema='"double"').expect()["value_schema_id"]
    # A subject that is no other topic's, and the subject of the topic's own keys.
    for subject, text in ("payments-shop.Refund", '"float"'), ("payments-key", '["int"]'), ("Reading", '["long"]'):
        number = send("readings", value_schema=text, value_subject=subject, records=[{"value": None}]).expect()["value_schema_id"]
        send("payments", value_schema_id=number, records=[{"value": None}]).expect()
        send("payments", value_schema_id=number, value_subject="payments-value").expect(422, 42205)
    for number in own:
        send("payments", value_schema_id=str(number)).expect()
    end = node.site.end_offset(node.bootstrap, "payments")
    send("payments", value_schema_id=other).expect(422, 42205, "value_subject")
    send("payments", value_schema_id=own[0], value_subject="readings-value").expect(422, 42205)
    v3 = f"/v3/clusters/{node.http.call('GET', '/v3/clusters').expect()['data'][0]['cluster_id']}/topics/payments/records"
    node.http.call("POST", v3, {"value": {"schema_id": other, "data": 7}}, "application/json").expect(200, 42205)
    assert node.site.end_offset(node.bootstrap, "payments") == end
    named = {"schema_id": str(other), "subject": "readings-value", "data": 7}
    node.http.call("POST", v3, {"value": named}, "application/json").expect(200, 200)
    send("payments", value_schema_id=other, value_subject="readings-value").expect()
    send("readings", value_schema_id=other).expect()
    assert send("readings", value_subject="readings-value").expect()["value_schema_id"] == other


def seeks(node: Node) -> None:
    node.tool("topics create times -p 1 --config retention.ms=-1")
    for second in range(3):
        node.http.produce("times", second, partition="0", timestamp=str(second * 1000)).expect()
    instance = node.http.instance("times", "a", "times")
    assert instance.values() == [0, 1, 2]
    partition = {"topic": "times", "partition": "0"}
    for route, body, expected in (
        ("", {"timestamps": [{**partition, "timestamp": "1970-01-01T00:00:00.5Z"}]}, [1, 2]),
        ("", {"offsets": [{**partition, "offset": "2"}], "timestamps": []}, [2]),
        ("/beginning", {"partitions": []}, [0, 1, 2]),
    ):
        instance.call("POST", f"/positions{route}", body).expect(204)
        assert instance.values() == expected, body
    for route, body in (("/end", {"partitions": []}), ("", {"timestamps": [{**partition, "timestamp": "2999-01-01T00:00:00Z"}]})):
        instance.call("POST", "/positions/beginning", {"partitions": [partition]}).expect(204)
        instance.call("POST", f"/positions{route}", body).expect(204)
        node.http.produce("times", "new").expect()
        assert instance.values() == ["new"], body


def redpanda_defaults(node: Node) -> None:
    options = ["-X", "http.proxy.client.auto.offset.reset=earliest", "-X", "http.proxy.client.enable.auto.commit=false"]
    _, proxy = standalone(node.site, node.bootstrap, *options)
    proxy.produce("orders", 0, 1).expect()
    for group, commits, committed in (("default", None, None), ("own", "true", 2)):
        instance = proxy.instance(group, "a", "orders", auto_offset_reset=None, auto_commit_enable=commits)
        assert instance.values() == [0, 1]
        instance.call("DELETE").expect(204)
        assert proxy.instance(group, "watcher").committed("orders") == committed
