"""Checks that DuckDB or pyarrow, which both trust statistics, find with filters and aggregates what a full scan of each file finds."""
import importlib
import math
import sys
from pathlib import Path

library, directory = sys.argv[1:]
files = sorted(Path(directory).rglob("*.parquet"))
assert files, f"{directory} has no objects"


def check_duckdb(file: Path) -> None:
    # Each library is installed only in the environment that runs this script for it.
    query = importlib.import_module("duckdb").execute
    for column in ("price", "nested.price"):
        values = [value for (value,) in query(f"SELECT {column} FROM '{file}'").fetchall()]
        assert query(f"SELECT min({column}), max({column}) FROM '{file}'").fetchall() == [(min(values), max(values))], (file, column)
        for value in values:
            found = query(f"SELECT count(*) FROM '{file}' WHERE {column} = {value}").fetchall()
            assert found == [(values.count(value),)], (file, column, value)
    assert query(f"SELECT count(*) FROM '{file}' WHERE ratio <> 1").fetchall() == [(1,)], file


def check_pyarrow(file: Path) -> None:
    read = importlib.import_module("pyarrow.parquet").read_table
    values = read(file)["price"].to_pylist()
    for value in values:
        assert read(file, filters=[("price", "=", value)]).num_rows == values.count(value), (file, value)
    [ratio] = read(file, filters=[("ratio", "!=", 1.0)])["ratio"].to_pylist()
    assert math.isnan(ratio)


for file in files:
    {"duckdb": check_duckdb, "pyarrow": check_pyarrow}[library](file)
print(f"  {library} found every value of {len(files)} objects")
