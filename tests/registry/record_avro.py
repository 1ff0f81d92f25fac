#!/usr/bin/env python3
"""Prints 1,000 generated pairs of Avro schemas with the verdicts of Apache Avro (PyPI `avro` 1.12.2).

Usage: record_avro.py > crates/schema/tests/golden/avro_pairs.jsonl
"""

import copy
import json
import random
import warnings
from typing import Any

import avro.compatibility
import avro.errors
import avro.schema

Schema = str | list[Any] | dict[str, Any]
PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
DEFAULTS: dict[str, Any] = {"null": None, "boolean": True, "int": 1, "long": 1, "float": 1.5, "double": 1.5, "bytes": "", "string": ""}
RANDOM = random.Random(1)


def new_field(name: str, depth: int) -> dict[str, Any]:
    field: dict[str, Any] = {"name": name, "type": new_schema(depth)}
    if isinstance(field["type"], str) and RANDOM.random() < 0.5:
        field["default"] = DEFAULTS[field["type"]]
    return field


def new_schema(depth: int) -> Schema:
    kind = RANDOM.choice(["record", "record", "union", "array", "map", "enum", "fixed", "primitive"] if depth else ["primitive"])
    name = f"N{RANDOM.randrange(99)}"
    if kind == "record":
        record = {"type": kind, "name": name, "fields": [new_field(field, depth - 1) for field in "abc"[: RANDOM.randint(1, 3)]]}
        recursive = [{"name": "next", "type": ["null", name], "default": None}] if RANDOM.random() < 0.15 else []
        return {**record, "fields": [*record["fields"], *recursive]}
    if kind == "union":
        return [new_schema(depth - 1) for _ in range(RANDOM.randint(1, 3))]
    if kind in ("array", "map"):
        return {"type": kind, "items" if kind == "array" else "values": new_schema(depth - 1)}
    if kind == "enum":
        return {"type": kind, "name": name, "symbols": RANDOM.sample("ABCD", RANDOM.randint(1, 3))}
    if kind == "fixed":
        return {"type": kind, "name": name, "size": RANDOM.randint(1, 2)}
    return RANDOM.choice(PRIMITIVES)


def change_record(record: dict[str, Any]) -> None:
    fields = record["fields"]
    field, choice = RANDOM.choice(fields), RANDOM.randrange(6)
    if choice == 0:
        fields.append(new_field("d", 0))
    elif choice == 1 and len(fields) > 1:
        fields.remove(field)
    elif choice == 2:
        field.update(aliases=[field["name"]] * RANDOM.randint(0, 1), name="z")
    else:
        field.pop("default", None)
        field["type"] = changed(field["type"])


def changed(schema: Schema) -> Schema:
    if isinstance(schema, str) or RANDOM.random() < 0.1:
        return RANDOM.choice([new_schema(0), new_schema(0), new_schema(1), ["null", schema], "double", "long"])
    if isinstance(schema, list):
        return RANDOM.choice([schema[1:] or schema[0], [*schema, new_schema(0)], [changed(copy.deepcopy(schema[0])), *schema[1:]]])
    if "name" in schema and RANDOM.random() < 0.25:
        renamed = {"name": "Other", "aliases": [schema["name"]] * RANDOM.randint(0, 1)}
        schema.update(RANDOM.choice([renamed, {"namespace": "n"}]))
    elif schema["type"] == "record":
        change_record(schema)
    elif schema["type"] == "enum":
        schema["symbols"] = RANDOM.sample("ABCD", RANDOM.randint(1, 4))
        schema.update(RANDOM.choice([{}, {"default": schema["symbols"][0]}]))
    elif schema["type"] == "fixed":
        schema["size"] = RANDOM.randint(1, 2)
    else:
        member = "items" if schema["type"] == "array" else "values"
        schema[member] = changed(schema[member])
    return schema


def can_read(reader: Schema, writer: Schema) -> bool:
    schemas = [avro.schema.parse(json.dumps(schema)) for schema in (reader, writer)]
    result = avro.compatibility.ReaderWriterCompatibilityChecker().get_compatibility(*schemas)
    return bool(result.compatibility is avro.compatibility.SchemaCompatibilityType.compatible)


def main() -> None:
    warnings.simplefilter("ignore")
    seen: set[str] = set()
    while len(seen) < 1000:
        old = new_schema(2)
        new = changed(copy.deepcopy(old))
        try:
            line = json.dumps([old, new, can_read(new, old), can_read(old, new)], separators=(",", ":"))
        except avro.errors.AvroException:
            continue
        if old != new and line not in seen:
            seen.add(line)
            print(line)


if __name__ == "__main__":
    main()
