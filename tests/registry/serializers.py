"""confluent-kafka's serializers against a registry and a broker that validates payloads. Arguments: bootstrap, URL, milena."""

import importlib
import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

BOOTSTRAP, URL, MILENA = sys.argv[1:]
VALUE = {"name": "first order", "total": {"cents": 5}}
MONEY_PROTO = 'syntax = "proto3"; package shop; message Money { int64 cents = 1; }'
ORDER_PROTO = """syntax = "proto3"; package shop; import "money.proto"; import "google/protobuf/timestamp.proto";
    message Unused { map<string, google.protobuf.Timestamp> times = 1; }
    message Outer { message Order { string name = 1; Money total = 2; } }"""
Options = dict[str, Any]


def client() -> SchemaRegistryClient:
    """A new client, so that nothing is served from its cache."""
    return SchemaRegistryClient({"url": URL})


def milena(line: str, text: str = "") -> str:
    command = [MILENA, *line.split(), "-b", BOOTSTRAP, "-X", f"schema.registry.url={URL}"]
    return subprocess.run(command, input=text, check=True, stdout=subprocess.PIPE, text=True).stdout


def check(topic: str, value: object, serializer: Callable[[Options], Any], deserializer: Callable[[], Any], flags: str = "") -> None:
    milena(f"topics create {topic} -p 1 --config milena.value.payload.validation=true")
    producer, errors = Producer({"bootstrap.servers": BOOTSTRAP}), list[object]()
    for options in ({}, {"schema.id.serializer": header_schema_id_serializer}, {"auto.register.schemas": False}):
        context = SerializationContext(topic, MessageField.VALUE, [])
        payload = serializer(options)(value, context)
        assert bool(context.headers) == ("schema.id.serializer" in options)
        producer.produce(topic, payload, headers=context.headers, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and errors == [None] * 3, errors
    milena(f"produce {topic} --value-schema latest {flags}", json.dumps(VALUE))
    assert [json.loads(line) for line in milena(f"consume {topic} --to-end --decode").splitlines()] == [VALUE] * 4
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": topic, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    records = consumer.consume(4, 60)
    assert [deserializer()(it.value(), SerializationContext(topic, MessageField.VALUE, it.headers())) for it in records] == [value] * 4
    consumer.close()
    assert client().get_versions(f"{topic}-value") == [1]
    print(f"  {topic}")


def referring(kind: str, name: str, referenced: object, text: object) -> Schema:
    client().register_schema(f"money-{kind}", Schema(json.dumps(referenced), kind))
    return Schema(json.dumps(text), kind, [SchemaReference(name, f"money-{kind}", 1)])


def main() -> None:
    money: object = {"type": "record", "name": "shop.Money", "fields": [{"name": "cents", "type": "long"}]}
    fields = [{"name": "name", "type": "string"}, {"name": "total", "type": "shop.Money"}]
    avro = referring("AVRO", "shop.Money", money, {"type": "record", "name": "shop.Order", "fields": fields})
    check("avro", VALUE, lambda options: AvroSerializer(client(), avro, conf=options), lambda: AvroDeserializer(client()))

    money = {"type": "object", "properties": {"cents": {"type": "integer"}}}
    order = {"title": "Order", "type": "object", "properties": {"name": {"type": "string"}, "total": {"$ref": "money.json"}}}
    schema = referring("JSON", "money.json", money, order)
    deserializer = lambda: JSONDeserializer(None, schema_registry_client=client())  # noqa: E731
    check("json", VALUE, lambda options: JSONSerializer(schema, client(), conf=options), deserializer)

    Path("money.proto").write_text(MONEY_PROTO)
    Path("order.proto").write_text(ORDER_PROTO)
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "money.proto", "order.proto"], check=True)
    sys.path.insert(0, ".")
    message = importlib.import_module("order_pb2").Outer.Order
    for topic in ("protobuf", "registered-as-text"):
        if topic == "registered-as-text":
            milena(f"schemas register {topic}-value order.proto --reference money.proto=money.proto:1")
        check(
            topic,
            message(**VALUE),
            lambda options: ProtobufSerializer(message, client(), options),
            lambda: ProtobufDeserializer(message, schema_registry_client=client()),
            "--value-message Outer.Order",
        )


if __name__ == "__main__":
    main()
