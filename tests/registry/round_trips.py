"""Records of generated schemas, written by Confluent's Python and JavaScript serializers and by Milena, decode equally in all three.

Arguments: bootstrap, URL, milena, the JavaScript half of this check, and the number of seeds.
"""

import importlib
import json
import random
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

BOOTSTRAP, URL, MILENA, JAVASCRIPT, SEEDS = sys.argv[1:]
json_format = importlib.import_module("google.protobuf.json_format")
# The names in Avro, JSON Schema and Protobuf, and values other than Protobuf's defaults.
SCALARS: list[tuple[str, str, str, list[Any]]] = [
    ("string", "string", "string", ["é😀", 'a"\\\n']),
    ("int", "integer", "sint32", [-(2**31), 2**31 - 1, 7]),
    ("double", "number", "double", [0.1, -1.5e300]),
    ("boolean", "boolean", "bool", [True]),
]


@dataclass
class Record:
    name: str
    # Each has a container, which is "", "array" or "map", and an index of SCALARS, a nested record, or None for the referenced one.
    fields: list[tuple[str, "int | Record | None"]] = field(default_factory=list)


def generate(chance: random.Random, name: str, depth: int) -> Record:
    record = Record(name)
    for index in range(chance.randint(2, 4)):
        kind = chance.choice(["scalar", "scalar", "reference", *["record"] * (3 if depth < 2 else 0)])
        inner = generate(chance, f"{name}x{index}", depth + 1) if kind == "record" else None
        record.fields.append((chance.choice(["", "array", "map"]), chance.randrange(len(SCALARS)) if kind == "scalar" else inner))
    # Every schema uses its reference, and has a map before a nested record.
    record.fields += [("map", None), ("", generate(chance, f"{name}Last", 1))] if depth == 0 else []
    return record


def value_of(chance: random.Random, kind: "int | Record | None") -> object:
    if not isinstance(kind, Record):
        return {"cents": chance.randint(1, 99)} if kind is None else chance.choice(SCALARS[kind][3])
    items = [(container, value_of(chance, inner)) for container, inner in kind.fields]
    return {f"f{index}": {"": it, "array": [it, it], "map": {"k": it}}[container] for index, (container, it) in enumerate(items)}


def avro(kind: "int | Record | None") -> object:
    if not isinstance(kind, Record):
        return "shop.Money" if kind is None else SCALARS[kind][0]
    items = [(container, avro(inner)) for container, inner in kind.fields]
    types = [{"type": container, "items" if container == "array" else "values": it} if container else it for container, it in items]
    return {"type": "record", "name": f"shop.{kind.name}", "fields": [{"name": f"f{index}", "type": it} for index, it in enumerate(types)]}


def json_schema(kind: "int | Record | None") -> object:
    if not isinstance(kind, Record):
        return {"$ref": "money.json"} if kind is None else {"type": SCALARS[kind][1]}
    items = [(container, json_schema(inner)) for container, inner in kind.fields]
    types = [{"": it, "array": {"type": "array", "items": it}, "map": {"type": "object", "additionalProperties": it}}[c] for c, it in items]
    return {"title": kind.name, "type": "object", "properties": {f"f{index}": it for index, it in enumerate(types)}}


def protobuf(record: Record) -> str:
    body = ""
    for index, (container, inner) in enumerate(record.fields):
        name = inner.name if isinstance(inner, Record) else "Money" if inner is None else SCALARS[inner][2]
        declared = {"": name, "array": f"repeated {name}", "map": f"map<string, {name}>"}[container]
        # Descending numbers give normalization something to sort.
        body += f"{declared} f{index} = {20 - index}; {protobuf(inner) if isinstance(inner, Record) else ''}"
    return f"message {record.name} {{ {body}}} "


def nested(record: Record, path: str) -> list[tuple[str, Record]]:
    inner = [it for _, it in record.fields if isinstance(it, Record)]
    return [(path, record)] + [found for it in inner for found in nested(it, f"{path}.{it.name}")]


def client() -> SchemaRegistryClient:
    return SchemaRegistryClient({"url": URL})


def milena(line: str, text: str = "") -> str:
    command = [MILENA, *line.split(), "-b", BOOTSTRAP, "-X", f"schema.registry.url={URL}"]
    return subprocess.run(command, input=text, check=True, stdout=subprocess.PIPE, text=True).stdout


@dataclass
class Case:
    topic: str
    kind: str
    value: Any
    normalizes: bool
    # Between the value and a record, in Python.
    write: Callable[[Any, SerializationContext], bytes]
    read: Callable[[bytes, SerializationContext], Any]
    # Protobuf's file without its extension, and the message.
    stem: str = ""
    message: str = ""


def cases_of(seed: int) -> list[Case]:
    chance, normalizes = random.Random(seed), seed % 2 == 1
    record, options = generate(chance, f"S{seed}", 0), {"normalize.schemas": normalizes}
    value = value_of(chance, record)
    as_avro = Schema(json.dumps(avro(record)), "AVRO", [SchemaReference("shop.Money", "money-avro", 1)])
    as_json = Schema(json.dumps(json_schema(record)), "JSON", [SchemaReference("money.json", "money-json", 1)])
    read_json = JSONDeserializer(None, schema_registry_client=client())
    cases = [
        Case(f"avro{seed}", "Avro", value, normalizes, AvroSerializer(client(), as_avro, conf=options), AvroDeserializer(client())),
        Case(f"json{seed}", "Json", value, normalizes, JSONSerializer(as_json, client(), conf=options), read_json),
    ]
    stem = f"file{seed}"
    Path(f"{stem}.proto").write_text(f'syntax = "proto3"; package shop; import "money.proto"; {protobuf(record)}')
    outputs = ["--python_out=.", f"--descriptor_set_out={stem}.set", "--include_imports"]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", *outputs, "money.proto", f"{stem}.proto"], check=True)
    path, chosen = chance.choice(nested(record, record.name)[1:])
    message: Any = importlib.import_module(f"{stem}_pb2")
    for name in path.split("."):
        message = getattr(message, name)
    serializer = ProtobufSerializer(message, client(), options)
    deserializer = ProtobufDeserializer(message, schema_registry_client=client())

    def write(value: object, context: SerializationContext) -> bytes:
        return serializer(json_format.ParseDict(value, message()), context)  # type: ignore[no-any-return]

    def read(data: bytes, context: SerializationContext) -> object:
        return json_format.MessageToDict(deserializer(data, context))

    return [*cases, Case(f"protobuf{seed}", "Protobuf", value_of(chance, chosen), normalizes, write, read, stem, path)]


def javascript(action: str, requests: list[dict[str, Any]]) -> list[Any]:
    done = subprocess.run(["node", JAVASCRIPT, URL, action], input=json.dumps(requests), check=True, stdout=subprocess.PIPE, text=True)
    return list(json.loads(done.stdout))


def request(case: Case, **more: object) -> dict[str, Any]:
    return {name: getattr(case, name) for name in ("topic", "kind", "value", "normalizes", "stem", "message")} | more


def message_indexes(data: bytes) -> bytes:
    """They follow the ID and their count, and are all below 64."""
    return data[6 : 6 + data[5] // 2]


def write_everywhere(case: Case, written: list[bytes]) -> list[bytes]:
    """Adds Milena's records to those of the others, in a topic that validates them. Returns all."""
    milena(f"topics create {case.topic} -p 1 --config milena.value.payload.validation=true")
    producer, errors = Producer({"bootstrap.servers": BOOTSTRAP, "log_level": 4}), list[object]()
    for data in written:
        producer.produce(case.topic, data, on_delivery=lambda error, _: errors.append(error and error.str()))
    assert producer.flush(60) == 0 and errors == [None] * len(written), (case, errors, written)
    produce = f"produce {case.topic} --value-schema latest" + f" --value-message {case.message}" * bool(case.message)
    milena(produce, json.dumps(case.value))
    if case.stem:
        # The text numbers its messages otherwise than the descriptor.
        flags = "--reference money.proto=money.proto:1" + " --normalize" * case.normalizes
        milena(f"schemas register {case.topic}-value {case.stem}.proto {flags}")
        milena(produce, json.dumps(case.value))
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": case.topic, "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(case.topic, 0, 0)])
    records = [record.value() for record in consumer.consume(len(written) + 1 + bool(case.stem), 60)]
    consumer.close()
    return records


def main() -> None:
    money = {"type": "record", "name": "shop.Money", "fields": [{"name": "cents", "type": "int"}]}
    client().register_schema("money-avro", Schema(json.dumps(money), "AVRO"))
    client().register_schema("money-json", Schema(json.dumps({"type": "object", "properties": {"cents": {"type": "integer"}}}), "JSON"))
    Path("money.proto").write_text('syntax = "proto3"; package shop; message Money { int32 cents = 1; }')
    sys.path.insert(0, ".")
    cases = [case for seed in range(int(SEEDS)) for case in cases_of(seed)]
    from_python = [case.write(case.value, SerializationContext(case.topic, MessageField.VALUE)) for case in cases]
    from_javascript = map(bytes.fromhex, javascript("write", [request(case) for case in cases]))
    reads, disputed = [], 0
    for case, *written in zip(cases, from_python, from_javascript, strict=True):
        records = write_everywhere(case, written)  # type: ignore[arg-type]
        expected = [case.value] * (3 + bool(case.stem))
        assert [json.loads(line) for line in milena(f"consume {case.topic} --to-end --decode").splitlines()] == expected, case
        assert [case.read(data, SerializationContext(case.topic, MessageField.VALUE)) for data in records] == expected, case
        # JavaScript skips map entries in every descriptor, so it cannot read the indexes of Python, which counts them.
        is_disputed = bool(case.stem) and message_indexes(written[0]) != message_indexes(written[1])
        disputed += is_disputed
        reads += [request(case, data=data.hex()) for data in records[is_disputed:]]
    for asked, read in zip(reads, javascript("read", reads), strict=True):
        assert read == asked["value"], (asked, read)
    print(f"  {len(reads)} records of {len(cases)} schemas; JavaScript did not read {disputed} more of Python's")


if __name__ == "__main__":
    main()
