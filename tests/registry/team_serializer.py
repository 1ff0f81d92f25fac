"""Serializes an order of the manual's team with Confluent's default Protobuf serializer. The argument is the registry's URL."""

import importlib
import subprocess
import sys

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-Iteams", "--python_out=.", "shop/order.proto", "shop/money.proto"], check=True)
sys.path.insert(0, ".")
sys.dont_write_bytecode = True
order = importlib.import_module("shop.order_pb2").Order
for options in ({}, {"auto.register.schemas": False}):
    client = SchemaRegistryClient({"url": sys.argv[1], "basic.auth.user.info": "shop-web:shop-web-secret"})
    payload = ProtobufSerializer(order, client, options)(order(id=7), SerializationContext("shop.orders", MessageField.VALUE))
    assert payload and payload.endswith(order(id=7).SerializeToString())
