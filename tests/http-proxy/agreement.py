"""Compares what the proxy stores and returns with ordinary clients. Arguments: the brokers, the registry's URL and the proxy's port."""

import asyncio
import base64
import decimal
import json
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from kafka_bridge_client import KafkaBridgeConsumer, KafkaBridgeProducer
from proxies import Http, media

BOOTSTRAP, REGISTRY, HTTP = sys.argv[1], SchemaRegistryClient({"url": sys.argv[2]}), Http(int(sys.argv[3]))
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}
FIELDS = {"id": "long", "note": ["null", "string"], "price": PRICE, "raw": "bytes"}
AVRO = json.dumps({"type": "record", "name": "Order", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]})
JSON_SCHEMA = json.dumps({"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}}})
EVERY_BYTE = bytes(range(256))


def order_message() -> type:
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", syntax="proto3")
    file.message_type.add(name="Order").field.add(name="id", number=1, type=descriptor_pb2.FieldDescriptorProto.TYPE_INT32, label=1)
    return message_factory.GetMessageClass(descriptor_pool.DescriptorPool().Add(file).message_types_by_name["Order"])


def stored(topic: str, count: int) -> list:
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "ordinary", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    messages = consumer.consume(count, 60)
    consumer.close()
    assert len(messages) == count, topic
    return messages


def agree(name: str, expected: bytes, value: object, **schema: str) -> None:
    """Writes `value` over HTTP and `expected` with an ordinary producer, and reads both records both ways."""
    record = {"value": value, "headers": [{"key": "h", "value": "AP8="}, {"key": "none", "value": None}]}
    HTTP.call("POST", f"/topics/{name}", {"records": [record], **schema}, media(name)).expect()
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    producer.produce(name, expected, headers=[("h", b"\x00\xff"), ("none", None)])
    assert producer.flush(60) == 0
    ours, theirs = stored(name, 2)
    assert (ours.key(), ours.value(), ours.headers()) == (None, theirs.value(), theirs.headers()), (name, ours.value(), theirs.value())
    instance, fetched = HTTP.instance(name, "a", name, format=name), []
    while len(fetched) < 2:
        fetched += instance.call("GET", "/records?timeout=30000", Accept=media(name)).expect() or [None, None]
    assert fetched == [{"topic": name, "key": None, "partition": 0, "offset": offset, **record} for offset in (0, 1)], fetched
    instance.call("DELETE").expect(204)


async def read_with_the_bridge_client() -> None:
    options = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "proxy": "confluent"}
    consumer = KafkaBridgeConsumer("bridge", bootstrap_server=HTTP.url, group_id="bridge", consumer_name="a", **options)
    values = []
    async with consumer:
        async for record in consumer.get_records(max_bytes=100_000):
            values.append(base64.b64decode(record["value"]))
            if len(values) == 2:
                await consumer.commit()
                break
    assert values == [message.value() for message in stored("bridge", 2)] == [EVERY_BYTE, b'{"tea":2}'], values
    assert HTTP.instance("bridge", "b").committed("bridge") == 2


def main() -> None:
    def context(topic: str) -> SerializationContext:
        return SerializationContext(topic, MessageField.VALUE)

    agree("binary", EVERY_BYTE, base64.b64encode(EVERY_BYTE).decode())
    agree("json", b'{"z":[1,null],"a":"\\u00e9"}', {"z": [1, None], "a": "é"})
    # The bytes of this decimal are the characters "1z".
    order = {"id": 2**62, "note": "é", "price": decimal.Decimal("126.66"), "raw": b"\xff"}
    standard = {"id": 2**62, "note": {"string": "é"}, "price": "1z", "raw": "\xff"}
    agree("avro", AvroSerializer(REGISTRY, AVRO)(order, context("avro")), standard, value_schema=AVRO)
    serializer = JSONSerializer(JSON_SCHEMA, REGISTRY, json_encode=lambda value: json.dumps(value, separators=(",", ":")))
    agree("jsonschema", serializer({"id": 7}, context("jsonschema")), {"id": 7}, value_schema=JSON_SCHEMA)
    message = order_message()
    encoded = ProtobufSerializer(message, REGISTRY)(message(id=7), context("protobuf"))
    agree("protobuf", encoded, {"id": 7}, value_schema_id=int.from_bytes(encoded[1:5]))

    producer = KafkaBridgeProducer(HTTP.url, timeout=60)
    producer.send("bridge", {"key": "k", "value": EVERY_BYTE}, binary=True)
    producer.send("bridge", {"key": "k", "value": {"tea": 2}})
    asyncio.run(asyncio.wait_for(read_with_the_bridge_client(), 90))


main()
