"""Checks that a library reads from Parquet or Avro objects the rows of the JSON converter's change events, also with filters.

The arguments after the reference are the columns that the worker has reported, which may be absent or differ. With
`null-arrays` among them, a null array may be empty.
"""

import base64
import importlib
import json
import struct
import sys
from collections.abc import Iterator
from decimal import Context, Decimal
from pathlib import Path
from typing import Any

library, directory, reference, *reported = sys.argv[1:]
Row = dict[str, Any]


def meaning(schema: dict[str, Any], value: Any) -> Any:  # noqa: ANN401
    """The Python value of what the JSON converter wrote."""
    if value is None:
        return None
    if schema["type"] == "array":
        return [meaning(schema["items"], item) for item in value]
    if schema["type"] == "struct":
        return {field["field"]: meaning(field, value[field["field"]]) for field in schema["fields"]}
    if schema.get("name", "").endswith("connect.data.Decimal"):
        unscaled = int.from_bytes(base64.b64decode(value), "big", signed=True)
        return Decimal(unscaled).scaleb(-int(schema["parameters"]["scale"]), Context(prec=1000))
    if schema["type"] == "float":
        return struct.unpack("f", struct.pack("f", float(value)))[0]
    return {"bytes": base64.b64decode, "double": float}.get(schema["type"], lambda it: it)(value)


def is_filterable(value: object) -> bool:
    """NaN equals nothing."""
    return isinstance(value, int | float | Decimal | str | bytes) and value == value


# Each library is installed only in the environment that runs this script for it.
def read_avro(file: Path) -> Iterator[Row]:
    datafile, io = importlib.import_module("avro.datafile"), importlib.import_module("avro.io")
    with datafile.DataFileReader(file.open("rb"), io.DatumReader()) as reader:
        yield from (record["after"] for record in reader)


def read_pyarrow(file: Path) -> Iterator[Row]:
    dataset = importlib.import_module("pyarrow.dataset")
    source = dataset.dataset(file)
    table = source.to_table(columns=["after"])["after"].combine_chunks()
    for row in table.to_pylist():
        for name in [name for name, value in row.items() if is_filterable(value)]:
            assert source.count_rows(filter=dataset.field("after", name) == table.field(name)[0]) == 1, (file, name)
        yield row


def read_duckdb(file: Path) -> Iterator[Row]:
    query = importlib.import_module("duckdb").execute
    for (row,) in query(f"SELECT after FROM '{file}'").fetchall():
        values = {name: value for name, value in row.items() if is_filterable(value)}
        extremes = ", ".join(f"min(after.{name}), max(after.{name})" for name in values)
        condition = " AND ".join(f"after.{name} = ?" for name in values)
        assert query(f"SELECT {extremes} FROM '{file}'").fetchone() == tuple(value for value in values.values() for _ in "12"), file
        assert query(f"SELECT count(*) FROM '{file}' WHERE {condition}", list(values.values())).fetchone() == (1,), file
        yield row


def is_equal(found: object, expected: object) -> bool:
    # pyarrow reads a map as a list of pairs.
    if isinstance(expected, dict) and isinstance(found, list):
        found = dict(found)
    if isinstance(expected, list) and isinstance(found, list):
        return len(found) == len(expected) and all(map(is_equal, found, expected))
    if isinstance(expected, dict) and isinstance(found, dict):
        return found.keys() == expected.keys() and all(is_equal(found[name], expected[name]) for name in expected)
    if expected is None and found in ([], {}):
        return "null-arrays" in reported
    # DuckDB's decimals have at most 38 digits, and it reads wider ones as doubles.
    if library == "duckdb" and isinstance(expected, Decimal) and isinstance(found, float):
        return abs(Decimal(found) - expected) <= abs(expected) / 10**12
    return bool(found == expected or (found != found and expected != expected))


events = map(json.loads, Path(reference).read_text().splitlines())
rows = {event["payload"]["after"]["id"]: meaning(event["schema"]["fields"][0], event["payload"]["after"]) for event in events}
read = {"avro": read_avro, "pyarrow": read_pyarrow, "duckdb": read_duckdb}[library]
stored = {row["id"]: row for file in Path(directory).rglob("*.avro" if library == "avro" else "*.parquet") for row in read(file)}
rows = {id: row for id, row in rows.items() if not row.keys() & reported}
assert rows and rows.keys() <= stored.keys(), f"{directory} lacks the rows {rows.keys() - stored.keys()}"
problems = [
    f"{name} of row {id}: {stored[id][name]!r} instead of {value!r}"
    for id, row in rows.items()
    for name, value in row.items()
    if not is_equal(stored[id][name], value)
]
assert not problems, f"{library} in {directory}:\n" + "\n".join(problems)
