"""The SQL sink stores each value exactly, or refuses it and names the column. The server's own text of the column is the judge."""
import base64
import json
import re
import struct as binary
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

from capture import Pipeline
from databases import Database, MariaDb, MySql, Postgres
from rig.servers import Site, stop, until
from sink_cases import TOLERANT, Column, produce, struct, wait_for_rows

EPOCH = datetime(1970, 1, 1)
# The most by which a time may change in a column with fewer digits.
ROUNDING = timedelta(microseconds=999_999)
POSTGRES_TYPES = """smallint; integer; bigint; numeric; numeric(10,2); numeric(5,-2); cents; money; real; double precision; date; timestamp;
    timestamp(0); timestamptz(3); time; time(0); text; varchar(3); name; "char"; numeric(10,2)[]"""
MYSQL_TYPES = """tinyint; int; int unsigned; bigint; decimal(10,2); decimal(65,30); float; float(7,2); double; year; date; datetime;
    datetime(6); timestamp(3) null; time; time(6); longtext; varchar(3); binary(3); enum('1','0','abc'); bit(8)"""


@dataclass
class Sample:
    field: Column
    # A Decimal, datetime, timedelta, str or list.
    meaning: Any
    # The types that must store it, in whichever database has them.
    homes: str


def decimal(text: str) -> Column:
    scale = len(text.partition(".")[2])
    unscaled = int(text.replace(".", ""))
    schema = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": str(scale)}}
    return schema, base64.b64encode(unscaled.to_bytes(unscaled.bit_length() // 8 + 1, "big", signed=True)).decode()


def timestamp(text: str) -> Column:
    return {"type": "int64", "name": "io.debezium.time.MicroTimestamp"}, (datetime.fromisoformat(text) - EPOCH) // timedelta(microseconds=1)


def samples() -> list[Sample]:
    integers = {1: "tinyint; smallint; bit(8); enum('1','0','abc')", 24: "int; real; float", -129: "integer", 1500: "numeric(5,-2)"}
    integers |= {2024: "year", 10101: "money", 2**24 + 1: "double; double precision", 2**53 + 1: "bigint; numeric"}
    decimals = {"12.00": "int; integer", "0.25": "cents; float(7,2)", "0.0049": "numeric; decimal(65,30)", "123456789.5": "double"}
    decimals |= {f"0.{'0' * 30}1": "numeric"}
    doubles = {0.1: "real; float; numeric(10,2)", 0.1 + 0.2: "double", 52.520008123456: "double precision", 1e300: "double; numeric"}
    moments = {"2024-05-06": "date", "2024-05-06 17:30:00": "datetime; timestamp(0)", "2024-05-06 17:30:00.123456": "timestamp"}
    moments |= {"2024-05-06 23:59:59.999": "timestamptz(3); timestamp(3) null; datetime(6)"}
    clocks = {43_810_000_000: "time; time(0)", 43_810_500_000: "time(6)"}
    texts = {"abc": "varchar(3); binary(3)", "ABC": "text", "ab": "name", "abc ": "longtext", "x" * 64: "text"}
    zoned = "2024-05-06T17:30:00+02:00"
    found = [Sample(({"type": "int64"}, number), Decimal(number), homes) for number, homes in integers.items()]
    found += [Sample(decimal(text), Decimal(text), homes) for text, homes in decimals.items()]
    found += [Sample(({"type": "string"}, text), Decimal(text), homes) for text, homes in decimals.items() if text != "12.00"]
    found += [Sample(({"type": "double"}, number), Decimal(repr(number)), homes) for number, homes in doubles.items()]
    found += [Sample(({"type": "float"}, 0.1), Decimal("0.1"), "real; float; decimal(10,2)")]
    found += [Sample(timestamp(text), datetime.fromisoformat(text), homes) for text, homes in moments.items()]
    found += [Sample(({"type": "string"}, zoned), datetime(2024, 5, 6, 15, 30), "timestamptz(3)")]
    micro_time = {"type": "int64", "name": "io.debezium.time.MicroTime"}
    found += [Sample((micro_time, micros), timedelta(microseconds=micros), homes) for micros, homes in clocks.items()]
    found += [Sample(({"type": "string"}, text), text, homes) for text, homes in texts.items()]
    array = {"type": "array", "items": {"type": "double"}}
    found += [Sample((array, [1.5]), [Decimal("1.5")], "numeric(10,2)[]"), Sample((array, [1.555]), [Decimal("1.555")], "text")]
    return found


def is_exact(sample: Sample, column_type: str, stored: str, rounding: timedelta) -> bool:
    meaning = sample.meaning
    if isinstance(meaning, list):
        return [Decimal(item) for item in re.findall(r"[\d.]+", stored)] == meaning
    if isinstance(meaning, datetime):
        moment = datetime.fromisoformat(stored)
        return abs((moment.astimezone(UTC).replace(tzinfo=None) if moment.tzinfo else moment) - meaning) <= rounding
    if isinstance(meaning, timedelta):
        return abs(datetime.fromisoformat(f"1970-01-01 {stored}") - EPOCH - meaning) <= rounding
    if isinstance(meaning, str) or not re.fullmatch(r"[-+$,.e\d]+", stored) or re.search(r"\d-", stored):
        return stored == meaning
    number = Decimal(re.sub("[$,]", "", stored))
    if column_type.startswith("float") or sample.field[0]["type"] == "float":
        # MySQL prints a float with the digits of a double. A float is exact if its shortest form is the value.
        single = binary.pack("f", number)
        return number == meaning or meaning == next(it for n in range(9) if binary.pack("f", it := Decimal(f"{number:.{n}e}")) == single)
    return number == meaning


def read_back(database: Database, column_type: str, column: str) -> str:
    if isinstance(database, Postgres):
        return f"{column}::text"
    if column_type.startswith(("float", "bit")):
        return f"{column} + 0e0"
    return f"CONVERT({column} USING utf8mb4)"


def write_every_value_to_every_type(pipeline: Pipeline) -> None:
    database = pipeline.database
    is_postgres = isinstance(database, Postgres)
    types = [name.strip() for name in (POSTGRES_TYPES if is_postgres else MYSQL_TYPES).split(";")]
    domains = "CREATE DOMAIN amount AS numeric(10,2); CREATE DOMAIN cents AS amount;" * is_postgres
    columns = ", ".join(f"c{index} {name}" for index, name in enumerate(types))
    database.sql(f"{domains} CREATE TABLE matrix (id int PRIMARY KEY, {columns})", "target")
    cases = [(index, sample) for index in range(len(types)) for sample in samples()]
    produce(pipeline, "matrix", [{"id": number, f"c{index}": sample.field} for number, (index, sample) in enumerate(cases)])
    dead_letters = {"errors.deadletterqueue.topic.name": "inexact", "errors.deadletterqueue.context.headers.enable": "true"}
    pipeline.sink("matrix", {"topics": "matrix", **dead_letters, **TOLERANT})

    def count() -> int:
        return int(database.sql("SELECT count(*) FROM matrix", "target")[0]) + pipeline.site.end_offset(pipeline.bootstrap, "inexact")

    until("every record to be stored or refused", lambda: count() == len(cases))
    session = "SET DateStyle = ISO; SET TimeZone = 'UTC';" if is_postgres else "SET time_zone = '+00:00';"
    texts = [read_back(database, name, f"c{index}") for index, name in enumerate(types)]
    queries = [f"SELECT concat(id, '=', {text}) FROM matrix WHERE c{index} IS NOT NULL;" for index, text in enumerate(texts)]
    stored = dict(line.split("=", 1) for line in database.sql(session + "".join(queries), "target"))
    consume = f"consume --topic inexact --from-beginning --max-messages {len(cases) - len(stored)} --formatter-property print.headers=true"
    letters = "\n".join(pipeline.site.tool(pipeline.bootstrap, consume))
    refused = dict(re.findall(r"errors\.offset:(\d+),.*?exception\.message:([^\t]*)\t", letters))
    problems = []
    for number, (index, sample) in enumerate(cases):
        text = stored.get(str(number))
        case = f"{sample.field} in {types[index]}"
        if text is not None and not is_exact(sample, types[index], text, ROUNDING):
            problems.append(f"{case} became {text!r}")
        elif text is None and types[index] in sample.homes.split("; "):
            problems.append(f"{case} was refused: {refused[str(number)]}")
        elif text is None and not re.search(rf"\bc{index}\b", refused[str(number)]):
            problems.append(f"{case} was refused without its column: {refused[str(number)]}")
    assert not problems, "\n".join(problems)
    print(f"  {len(stored)} values were stored exactly, and {len(refused)} refused")


def widen_columns(pipeline: Pipeline) -> None:
    """The sink stops at the first value that does not fit, and `widen.columns` lets it continue. A column keeps its other attributes."""
    database = pipeline.database
    is_postgres = isinstance(database, Postgres)
    columns = f"price decimal(10,2) NOT NULL DEFAULT 7 CHECK (price > 0), weight int, lat {'real' if is_postgres else 'float'}, due date"
    database.sql(f"CREATE TABLE grown (id int PRIMARY KEY, {columns})", "target")
    first = {"id": 1, "price": decimal("1.50"), "weight": 1, "lat": ({"type": "float"}, 1.5), "due": timestamp("2024-01-01")}
    second = {"id": ({"type": "int64"}, 2**40), "price": decimal("0.0049"), "weight": decimal("0.250")}
    second |= {"lat": ({"type": "double"}, 52.520008123456), "due": timestamp("2024-05-06 17:30:00")}
    produce(pipeline, "grown", [first, second])
    pipeline.sink("grown", {"topics": "grown"})
    pipeline.wait_for_failure("grown", 'the column "price" of "grown" has the type')
    wait_for_rows(pipeline, "SELECT id FROM grown", ["1"])
    pipeline.sink("grown", {"topics": "grown", "widen.columns": "true"})
    condition = "(price, weight, lat, due) IN ((1.5, 1, 1.5, '2024-01-01'), (0.0049, 0.25, 52.520008123456, '2024-05-06 17:30:00'))"
    wait_for_rows(pipeline, f"SELECT id FROM grown WHERE {condition} ORDER BY 1", ["1", str(2**40)])
    assert database.sql("INSERT INTO grown (id) VALUES (3); SELECT id FROM grown WHERE price = 7", "target") == ["3"]
    for price in ("NULL", "-1"):
        assert database.attempt(f"INSERT INTO grown (id, price) VALUES (4, {price})", "target").returncode, f"the column took {price}"


def widen_floats(pipeline: Pipeline) -> None:
    """A float is the same double whether it was written before or after the widening. A key is not widened."""
    kind = "real" if isinstance(pipeline.database, Postgres) else "float"
    single, double = ({"type": "float"}, 19.99), ({"type": "double"}, 52.520008123456)
    pipeline.database.sql(f"CREATE TABLE floats (id int PRIMARY KEY, v {kind}); CREATE TABLE float_keys (id {kind} PRIMARY KEY)", "target")
    produce(pipeline, "floats", [{"id": 1, "v": single}, {"id": 2, "v": double}, {"id": 3, "v": single}])
    produce(pipeline, "float_keys", [{"id": single}, {"id": double}])
    for table in ("floats", "float_keys"):
        pipeline.sink(table, {"topics": table, "widen.columns": "true"})
    wait_for_rows(pipeline, "SELECT count(*), count(DISTINCT v) FROM floats", ["3|2"])
    pipeline.wait_for_failure("float_keys", 'the column "id" of "float_keys" has the type')


def round_only_listed_fields(pipeline: Pipeline) -> None:
    pipeline.database.sql("CREATE TABLE rounded (id int PRIMARY KEY, a decimal(5,1), b decimal(5,1))", "target")
    produce(pipeline, "rounded", [{"id": 1, "a": decimal("0.26")}, {"id": 2, "b": decimal("0.26")}])
    pipeline.sink("rounded", {"topics": "rounded", "inexact.fields": "rounded:a"})
    pipeline.wait_for_failure("rounded", "add b to inexact.fields")
    wait_for_rows(pipeline, "SELECT id, a FROM rounded", ["1|0.3"])


def refuse_new_rows_with_missing_values(pipeline: Pipeline) -> None:
    pipeline.database.sql("CREATE TABLE docs (id int PRIMARY KEY, views int, body text, summary text)", "target")
    unavailable = "__debezium_unavailable_value"
    produce(pipeline, "docs", [{"id": 1, "views": 1, "body": unavailable}, {"id": 2, "summary": unavailable}])
    pipeline.sink("docs", {"topics": "docs"})
    pipeline.wait_for_failure("docs", "adding body to inexact.fields")
    pipeline.sink("docs", {"topics": "docs", "inexact.fields": "body"})
    pipeline.wait_for_failure("docs", "adding summary to inexact.fields")
    wait_for_rows(pipeline, "SELECT id FROM docs WHERE body IS NULL", ["1"])


def named(name: str, fields: dict[str, Any]) -> str:
    record = json.loads(struct(fields))
    record["schema"]["name"] = name
    return json.dumps(record)


def nested(fields: dict[str, Any]) -> Column:
    record = json.loads(struct(fields))
    return record["schema"], record["payload"]


def report_a_shared_table(pipeline: Pipeline) -> None:
    """The names of the topics differ only in case."""
    assert "sink_table_shared" not in pipeline.log()
    produce(pipeline, "Items", [{"id": 1, "n": 1}])
    produce(pipeline, "items", [{"id": 1, "n": 2}])
    pipeline.sink("items", {"topics": "Items,items", "tasks.max": "1"})
    pipeline.wait_for_failure("items", "both lead to the table")
    pipeline.sink("merged", {"topics": "Items,items", "tasks.max": "1", "collection.name.format": "merged"})
    until("the warning", lambda: re.search("sink_table_shared table=.*merged.* topics=.*Items", pipeline.log()))


def refuse_duplicate_keys(pipeline: Pipeline) -> None:
    pairs = {"type": "map", "keys": {"type": "int32"}, "values": {"type": "string"}}, [[1, "a"], [1, "b"]]
    produce(pipeline, "pairs", [{"id": 1, "v": pairs}])
    pipeline.sink("pairs", {"topics": "pairs"})
    pipeline.wait_for_failure("pairs", "field v: the map has one key twice")


def append_events_on_request(pipeline: Pipeline) -> None:
    events = [named("db.keyless.Envelope", {"op": op, "after": nested({"id": 1})}) for op in "cdtu"]
    pipeline.site.tool(pipeline.bootstrap, "produce --topic keyless", "\n".join(events))
    pipeline.sink("keyless", {"topics": "keyless", "insert.mode": "insert", "primary.key.mode": "none", "delete.enabled": "false"})
    wait_for_rows(pipeline, "SELECT id FROM keyless", ["1", "1"])


def apply_a_compacted_delete(pipeline: Pipeline) -> None:
    """Only the tombstone of row 2 is left, and nothing names the table of the other key schema."""
    pipeline.database.sql("CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (2), (4)", "target")
    event = named("db.users.Envelope", {"op": "c", "after": nested({"id": 3}), "source": nested({"table": "users"})})
    lines = [f"{named('db.users.Key', {'id': 3})}\t{event}"]
    lines += [f"{named('db.users.Key', {'id': 2})}\tnull", f"{named('other.Key', {'id': 4})}\tnull"]
    command = "produce --topic compacted --reader-property parse.key=true --reader-property null.marker=null"
    pipeline.site.tool(pipeline.bootstrap, command, "\n".join(lines))
    pipeline.sink("compacted", {"topics": "compacted", "collection.name.format": "${source.table}"})
    wait_for_rows(pipeline, "SELECT id FROM users ORDER BY 1", ["3", "4"])
    pipeline.wait_for_failure("compacted", "add compacted-0@2 to errors.skip.records")


def refuse(pipeline: Pipeline, table: str, columns: str, rows: list[dict[str, Any]]) -> None:
    """The sink stops at the last row, and names its last column."""
    pipeline.database.sql(f"CREATE TABLE {table} ({columns})", "target")
    produce(pipeline, table, rows)
    pipeline.sink(table, {"topics": table})
    pipeline.wait_for_failure(table, f'the column "{list(rows[-1])[-1]}" of "{table}" has the type')
    wait_for_rows(pipeline, f"SELECT count(*) FROM {table}", [str(len(rows) - 1)])


def check_inner_values(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("CREATE DOMAIN tenth AS numeric(4,1); CREATE TYPE pair AS (label text, amounts tenth[])", "target")
    cases = {"pair": ('("a,""b",{1.2})', '(,"{1.2,1.26}")'), "daterange": ("[2020-01-01,)", "[2020-01-01 10:00,)")}
    cases |= {"bytea": ("a", r"a\101"), "interval": ("12 s", "12"), "cidr": ("12.0.0.0/8", "12")}
    for kind, values in cases.items():
        refuse(pipeline, f"of_{kind}", f"id int PRIMARY KEY, v {kind}", [{"id": number, "v": it} for number, it in enumerate(values)])


def accept_in_turn(pipeline: Pipeline, table: str, fields: list[str]) -> None:
    """The sink stops at each of the fields until it is listed."""
    accepted: list[str] = []

    def next_field() -> list[str]:
        named_fields = re.findall(r"adding (\w+) to inexact.fields", json.dumps(pipeline.rest.jobs(table)))
        return [field for field in named_fields if field not in accepted]

    for _ in fields:
        pipeline.sink(table, {"topics": table, "inexact.fields": ",".join(accepted)})
        accepted.append(until("the next refusal", next_field)[0])
    assert sorted(accepted) == sorted(fields) and pipeline.database.sql(f"SELECT count(*) FROM {table}", "target") == ["0"]
    pipeline.sink(table, {"topics": table, "inexact.fields": ",".join(accepted)})


def refuse_other_notations(pipeline: Pipeline) -> None:
    pipeline.database.sql("CREATE TABLE notes (id int PRIMARY KEY, raw text, at text)", "target")
    zoned = {"type": "string", "name": "io.debezium.time.ZonedTimestamp"}, "2020-01-01T00:00:00+02:00"
    line = f"{struct({'id': 1})}\t{struct({'id': 2, 'raw': ({'type': 'bytes'}, 'aGk='), 'at': zoned})}"
    pipeline.site.tool(pipeline.bootstrap, "produce --topic notes --reader-property parse.key=true", line)
    accept_in_turn(pipeline, "notes", ["id", "raw", "at"])
    wait_for_rows(pipeline, "SELECT * FROM notes", [r"1|\x6869|2019-12-31 22:00:00.000000"])


def refuse_what_the_database_guesses(pipeline: Pipeline) -> None:
    is_postgres = isinstance(pipeline.database, Postgres)
    own = "leap timestamp" if is_postgres else "counter int AUTO_INCREMENT, KEY (counter)"
    pipeline.database.sql(f"CREATE TABLE guessed (id int PRIMARY KEY, day date, kept_number int, kept_day date, {own})", "target")
    row: dict[str, Any] = {"id": "007", "day": "01/02/03", "kept_number": "70", "kept_day": "2003-01-02"}
    row |= {"leap": "2016-12-31 23:59:60"} if is_postgres else {"counter": ({"type": "int32"}, None)}
    produce(pipeline, "guessed", [row])
    accept_in_turn(pipeline, "guessed", [name for name in row if "kept" not in name])
    wait_for_rows(pipeline, "SELECT id FROM guessed", ["7"])


def refuse_a_delete_that_a_policy_filters(pipeline: Pipeline) -> None:
    pipeline.database.sql(
        """CREATE USER limited PASSWORD 'limited'; CREATE TABLE guarded (id int PRIMARY KEY); INSERT INTO guarded VALUES (1), (2);
        GRANT ALL ON guarded TO limited; ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
        CREATE POLICY reads ON guarded FOR SELECT USING (id = 2)""",
        "target",
    )
    produce(pipeline, "guarded", [{"id": 1}, {"id": 2}])
    limited = {"topics": "guarded", "connection.username": "limited", "connection.password": "limited"}
    pipeline.sink("guarded", limited)
    pipeline.wait_for_failure("guarded", "row security may hide rows from the delete")
    pipeline.sink("guarded", limited | {"inexact.fields": "op"})
    pipeline.wait_for_failure("guarded", "a row security policy does not allow the delete")


def refuse_what_mysql_misreads(pipeline: Pipeline) -> None:
    for table, key in (("worded", "abc"), ("grouped", "0,001")):
        refuse(pipeline, table, "id bigint PRIMARY KEY, n int", [{"id": 0, "n": 1}, {"id": key}])
    no_time = timestamp("2020-01-01")[0], None
    refuse(pipeline, "stamped", "id int PRIMARY KEY, at timestamp NOT NULL DEFAULT current_timestamp", [{"id": 1, "at": no_time}])
    refuse(pipeline, "tiny", "id int PRIMARY KEY, v tinytext", [{"id": 1, "v": "é" * 127 + " "}, {"id": 2, "v": "é" * 127 + "  "}])


def keep_padded_keys_apart(pipeline: Pipeline) -> None:
    produce(pipeline, "padded", [{"id": "a", "n": 1}, {"id": "a ", "n": 2}, {"id": "A", "n": 3}, {"id": "A  "}])
    pipeline.sink("padded", {"topics": "padded"})
    wait_for_rows(pipeline, "SELECT n FROM padded ORDER BY n", ["1", "2", "3"])


def never_merge_rows(pipeline: Pipeline) -> None:
    """MySQL's upsert overwrites a row that matches in any unique index. The first two records of each table have the same key."""
    tables = {
        "shorter": "id int AUTO_INCREMENT PRIMARY KEY, region char(2), n int",
        "second": "id int, region char(2), n int, PRIMARY KEY (id, region), UNIQUE (n)",
        "prefix": "id int, region char(2), n int, PRIMARY KEY (id, region(1))",
        "longer": "id int, region char(2), n int, PRIMARY KEY (id, region, n)",
    }
    rows = [{"id": 1, "region": "eu", "n": 1}, {"id": 1, "region": "eu", "n": 2}, {"id": 1, "region": "es", "n": 2}]
    options = {"primary.key.mode": "record_value", "primary.key.fields": "id,region", "delete.enabled": "false"}
    for table, columns in tables.items():
        pipeline.database.sql(f'CREATE TABLE "{table}" ({columns})', "target")
        produce(pipeline, table, rows)
        pipeline.sink(table, {"topics": table, **options})
    for table in ("shorter", "second", "prefix"):
        pipeline.wait_for_failure(table, 'would overwrite one with another key ["id", "region"]')
        wait_for_rows(pipeline, f'SELECT * FROM "{table}"', ["1|eu|2"])
    pipeline.wait_for_failure("longer", 'has no unique index on the key ["id", "region"]')


def check_exactness(site: Site, database: Database) -> None:
    pipeline = Pipeline(site, database)
    cases = [write_every_value_to_every_type, widen_columns, widen_floats, round_only_listed_fields, refuse_new_rows_with_missing_values]
    cases += [refuse_what_the_database_guesses, append_events_on_request, refuse_duplicate_keys]
    if isinstance(database, Postgres):
        cases += [apply_a_compacted_delete, check_inner_values, refuse_other_notations, refuse_a_delete_that_a_policy_filters]
        cases += [report_a_shared_table]
    else:
        cases += [never_merge_rows, refuse_what_mysql_misreads, keep_padded_keys_apart]
    for case in cases:
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {
    f"{kind.__name__.lower()}_exactness": lambda site, kind=kind: check_exactness(site, kind(site))  # type: ignore[misc]
    for kind in (Postgres, MariaDb, MySql)
}
