"""The installed wheel: its settings, its faults and its errors."""
import json
import socket
import subprocess
import urllib.request

import pytest
from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AdminClient
from milena_kafka import Broker, BrokerError

TIMEOUT = 90
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def send(kafka: Broker, value: str, options: dict | None = None) -> KafkaError | None:
    results = []
    producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, **(options or {})})
    producer.produce("orders", value, partition=0, on_delivery=lambda error, _: results.append(error))
    assert producer.flush(TIMEOUT) == 0
    return results[0]


def tool(kafka: Broker, line: str) -> list[str]:
    return subprocess.check_output(["milena", *line.split(), "-b", kafka.bootstrap_servers], text=True, timeout=TIMEOUT).splitlines()


def values(kafka: Broker) -> list[str]:
    return tool(kafka, "consume orders --from-beginning --to-end")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_default_clients_and_the_broker_print_nothing(kafka: Broker, capfd: pytest.CaptureFixture, protocol: str) -> None:
    assert send(kafka, "tea") is None
    options = {"group.id": "g", "group.protocol": protocol, "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap_servers, **options})
    consumer.subscribe(["orders"])
    assert consumer.poll(TIMEOUT).value() == b"tea"
    consumer.close()
    assert capfd.readouterr().err + kafka.log() == ""


@pytest.mark.parametrize("is_idempotent, copies", [(False, 2), (True, 1)])
def test_a_lost_acknowledgement_repeats_only_a_plain_producer(kafka: Broker, is_idempotent: bool, copies: int) -> None:
    kafka.lose_next_ack()
    assert send(kafka, "x" * 2_000_000, {"message.max.bytes": 3_000_000}).code() == KafkaError.MSG_SIZE_TOO_LARGE
    assert send(kafka, "tea", {"enable.idempotence": is_idempotent}) is None
    assert send(kafka, "milk") is None
    assert values(kafka) == ["tea"] * copies + ["milk"]


def test_a_paused_node_is_silent_and_a_crashed_one_refuses_connections(kafka: Broker) -> None:
    with kafka.paused():
        kafka.pause()
        assert send(kafka, "late", {"message.timeout.ms": 300}).code() == KafkaError._MSG_TIMED_OUT
    assert send(kafka, "tea") is None
    kafka.crash()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(tuple(kafka.bootstrap_servers.split(":")))
    kafka.restart()
    assert values(kafka) == ["tea"]


@pytest.mark.kafka(nodes=3, topics={"orders": {"replication.factor": 3}})
def test_a_cluster_outlives_its_leader_and_a_crash_of_all_nodes(kafka: Broker) -> None:
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap_servers})
    leader = admin.list_topics(timeout=TIMEOUT).topics["orders"].partitions[0].leader
    assert send(kafka, "tea", {"enable.idempotence": True}) is None
    kafka.crash(leader)
    assert send(kafka, "milk", {"enable.idempotence": True}) is None
    kafka.crash()
    for node in (1, 2, 3):
        kafka.restart(node)
    assert values(kafka) == ["tea", "milk"]


@pytest.mark.kafka(nodes=2, topics="topics.toml", console=True)
def test_the_manuals_topics_exist_at_once(kafka: Broker) -> None:
    assert tool(kafka, "apply topics.toml --dry-run") == ["No differences."]
    assert HTTP.open(kafka.console_url).status == 200


def test_the_registry_answers_at_once_and_keeps_its_schemas(shared_kafka: Broker) -> None:
    url = f"{shared_kafka.schema_registry_url}/subjects"
    HTTP.open(urllib.request.Request(f"{url}/s/versions", json.dumps({"schema": '"int"'}).encode(), {"Content-Type": "application/json"}))
    shared_kafka.crash_and_restart()
    assert json.load(HTTP.open(url)) == ["s"]


def test_the_applications_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"KAFKA_COMPRESSION_TYPE": "none", "MILENA_NUM_PARTITIONS": "0", "KAFKA_CREATE_TOPICS": "other"}.items():
        monkeypatch.setenv(name, value)
    with Broker(topics=["orders"], options={"auto.create.topics.enable": False}) as kafka:
        assert tool(kafka, "topics --list") == ["orders"]


@pytest.mark.parametrize("settings, message", [
    ({"options": {"num.partitions": 0}}, "num.partitions=0: must be at least 1"),
    ({"options": {"num.partition": 3}}, "did you mean `num.partitions`"),
    ({"options": {"log.dirs": "data"}}, "sets log.dirs itself"),
    ({"topics": {"orders": {"replication.factor": 3}}}, "topic orders: .*replica"),
    ({"topics": ["a b"], "nodes": 3}, "topic a b"),
    ({"topics": "missing.toml"}, "missing.toml: No such file"),
    ({"nodes": 0}, "--nodes"),
])
def test_a_failed_start_has_the_brokers_message(settings: dict, message: str) -> None:
    with pytest.raises(BrokerError, match=message):
        Broker(**settings)


def test_a_wrong_call_is_refused(kafka: Broker) -> None:
    with pytest.raises(BrokerError, match="cannot use port"):
        Broker(port=int(kafka.bootstrap_servers.split(":")[1]))
    with pytest.raises(BrokerError, match="no node 0"):
        kafka.crash(0)
    with pytest.raises(BrokerError, match="crash it first"):
        kafka.restart()
    with pytest.raises(BrokerError, match="ANONYMOUS.*super.users"):
        Broker(nodes=3, options={"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"})
    kafka.stop()
    with pytest.raises(BrokerError, match="has been stopped"):
        kafka.crash()


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_secure_broker_admits_only_what_its_acls_allow(nodes: int) -> None:
    with Broker(secure=True, nodes=nodes, topics=["orders"]) as kafka:
        assert send(kafka, "tea", kafka.client_options) is None
        login = " ".join(f"-X {name}={value}" for name, value in kafka.client_options.items() if name != "bootstrap.servers")
        create = ["milena", "user", "create", "app", "--password-stdin", "-b", kafka.bootstrap_servers, *login.split()]
        subprocess.run(create, input=b"secret\n", check=True, timeout=TIMEOUT)
        app = kafka.client_options | {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "app", "sasl.password": "secret"}
        assert send(kafka, "denied", app).code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
        describe = f"acls add --allow-principal User:app --operation Describe --topic orders {login}"
        tool(kafka, describe)
        produce = ["milena", "produce", "orders", "-b", kafka.bootstrap_servers, *(f"-X{name}={value}" for name, value in app.items())]
        assert "Write permission on the topic orders" in subprocess.run(produce, input="x\n", capture_output=True, text=True).stderr
        assert send(kafka, "anonymous", {"message.timeout.ms": 1000}) is not None
        tool(kafka, f"acls add --allow-principal User:app --producer --topic orders {login}")
        kafka.crash_and_restart()
        assert send(kafka, "milk", app) is None
        assert tool(kafka, f"consume orders --from-beginning --to-end {login}") == ["tea", "milk"]


def test_another_host_and_a_fixed_registry_port_survive_a_crash() -> None:
    with socket.socket() as probe:
        probe.bind(("127.0.0.2", 0))
        port = probe.getsockname()[1]
    with Broker(host="127.0.0.2", registry_port=port) as kafka:
        kafka.crash_and_restart()
        assert send(kafka, "tea") is None
        assert [it.host for it in AdminClient(kafka.client_options).list_topics(timeout=TIMEOUT).brokers.values()] == ["127.0.0.2"]
        assert kafka.schema_registry_url == f"http://127.0.0.2:{port}"
        assert json.load(HTTP.open(f"{kafka.schema_registry_url}/subjects", timeout=TIMEOUT)) == []
    with pytest.raises(BrokerError, match="one IPv4 address"):
        Broker(host="0.0.0.0")


def test_the_http_proxy_serves_the_topics() -> None:
    with Broker(http_proxy=True, topics=["orders"]) as kafka:
        assert json.load(HTTP.open(f"{kafka.http_proxy_url}/topics", timeout=TIMEOUT)) == ["orders"]
