"""Compares Milena's records for PostgreSQL with those that Debezium wrote for the same tables, options and changes."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import debezium
from databases import Postgres
from postgres_cases import CASES
from rig.servers import Site, stop, until

RECORDED = Path(__file__).resolve().parent / "postgres_records.jsonl"
# The members whose values depend on the run.
VARYING = {"version", "ts_ms", "ts_us", "ts_ns", "sequence", "txId", "lsn"}
# With these, Milena changes values as Debezium does.
AS_DEBEZIUM: dict[str, object] = {"inexact.fields": "*", "value.converter": debezium.JSON_CONVERTER}
AS_DEBEZIUM["value.converter.replace.null.with.default"] = "true"
# The columns of each topic that the reference lists as different. `None` stands for the whole topic.
Differences = Mapping[str, str | None]
DIFFERENCES: Differences = {
    **dict.fromkeys(("types.public.t", "required.public.t"), "c21 c22 c27 c28 c56 c57"),
    **dict.fromkeys(("keys.public.k3", "keys.public.k7", "keys.public.k9")),
    "edges.public.t": "c3 c4 c5 c20 c21 c22 c23 c24 c28 c29 c30 c31 c32 c33 c35",
    "generated.public.t": "g",
    "hashes.public.t": "n",
}


class ManySlots(Postgres):
    def server(self) -> list[str]:
        return [*super().server(), "--max_replication_slots=80", "--max_wal_senders=80", "--max_connections=300", "--fsync=off"]


def stable(value: object) -> object:
    if isinstance(value, dict):
        return {name: stable(member) for name, member in value.items() if name not in VARYING}
    if isinstance(value, list):
        # Debezium names the collection of logical messages after the address of a Java object.
        return [stable(item) for item in value if not re.search(r'collection": "[^"]*[mM]essage', json.dumps(item))]
    return re.sub(r"^\d+:\d+$", "TRANSACTION", value) if isinstance(value, str) else value


def describe(topic: str, record: debezium.Consumed) -> str:
    """The key is compared byte for byte, and the value's schema by its hash. The fields of the row show where a schema differs."""
    headers = re.sub(r"runId:[0-9a-f-]{36}", "runId", record.headers)
    headers = re.sub(r",__milena.unlogged:\[.*?]", "", headers)
    entry = {"topic": topic, "headers": headers, "key": re.sub(r'"\d+:\d+"', '"TRANSACTION"', record.key)}
    if value := json.loads(record.value):
        # Debezium does not state what the earlier rows have in a new column.
        text = re.sub(r',"parameters":\{"milena.earlier.rows":"(\\.|[^"\\])*"}', "", record.value[: record.value.index(',"payload":')])
        schema = hashlib.sha256(text.encode()).hexdigest()[:16]
        entry |= {"fields": value["schema"]["fields"][0].get("fields"), "schema": schema, "value": stable(value["payload"])}
    return json.dumps(entry, ensure_ascii=False, separators=(",", ":"))


def capture_cases(site: Site, implementation: str) -> list[str]:
    database, bootstrap = ManySlots(site), site.broker()
    process, rest = debezium.worker(site, implementation, bootstrap, {})
    common = database.login() | AS_DEBEZIUM
    common |= {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput"}
    # The second row of the table `zz` marks the end of a case.
    for name, case in CASES.items():
        database.sql(f"CREATE DATABASE {name}", "")
        database.sql(f"{case.tables}; CREATE TABLE zz (id int PRIMARY KEY); INSERT INTO zz VALUES (0)", name)
    for name, case in CASES.items():
        config = common | {"database.dbname": name, "topic.prefix": name, "slot.name": name} | case.options
        status, body = rest.call("PUT", f"/connectors/{name}/config", config)
        assert status == 201, body
    streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    until("all connectors to stream", lambda: database.sql(streaming) == [str(len(CASES))])
    for name, case in CASES.items():
        database.sql(f"{case.changes}; INSERT INTO zz VALUES (1)", name)
    ends = {f"{name}.public.zz": 2 for name in CASES} | {"incremental.public.zz": 1, "incremental.public.t": 2, "avro-public-zz": 2}
    for topic, count in (ends | {"avro.public.zz": 0, "transactions.transaction": 4}).items():
        until(f"the end of {topic}", lambda topic=topic, count=count: site.end_offset(bootstrap, topic) >= count)  # type: ignore[misc]
    stop(process)
    # Debezium also writes its watermarks to the signal table.
    topics = [topic for topic in site.tool(bootstrap, "topics --list") if topic.startswith(tuple(CASES)) and "signals" not in topic]
    topics = sorted(topic for topic in topics if not topic.endswith("zz") or topic.startswith("keys"))
    with ThreadPoolExecutor(12) as pool:
        consumed = dict(zip(topics, pool.map(lambda topic: debezium.consume(site, bootstrap, topic), topics), strict=True))
    return [describe(topic, record) for topic, records in consumed.items() for record in records[: 1 if topic == "beats.beats" else None]]


def comparable(lines: Iterable[str], differences: Differences) -> list[str]:
    entries = [entry for entry in map(json.loads, lines) if differences.get(entry["topic"], "") is not None]
    for entry in entries:
        if (columns := (differences.get(entry["topic"]) or "").split()) and "value" in entry:
            entry |= {"schema": None, "fields": [field for field in entry["fields"] if field["field"] not in columns]}
            for side in ("before", "after"):
                row = entry["value"][side]
                entry["value"][side] = row and {name: value for name, value in row.items() if name not in columns}
    return [json.dumps(entry, ensure_ascii=False) for entry in entries]


def assert_equal(lines: list[str], recorded: Path, differences: Differences) -> None:
    ours, theirs = comparable(lines, differences), comparable(recorded.read_text().splitlines(), differences)
    for line, other in zip(ours, theirs, strict=False):
        if line != other:
            start = max(0, next(index for index, pair in enumerate(zip(line, other, strict=False)) if pair[0] != pair[1]) - 100)
            print(f"  {line[:50]}\n    milena   {line[start : start + 300]}\n    debezium {other[start : start + 300]}")
    assert ours == theirs, f"{len(ours)} records against Debezium's {len(theirs)}"
    print(f"  {len(ours)} records equal Debezium's")


def postgres_record(site: Site) -> None:
    """Records Debezium's answers for postgres_records."""
    RECORDED.write_text("".join(f"{line}\n" for line in capture_cases(site, "postgres")))


def postgres_records(site: Site) -> None:
    """Keys, values, schemas and headers for many types and options equal those recorded from Debezium."""
    assert_equal(capture_cases(site, "milena"), RECORDED, DIFFERENCES)
