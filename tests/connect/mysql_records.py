"""Compares Milena's records for MySQL and MariaDB with those that Debezium wrote for the same tables, options and changes."""

import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import debezium
from databases import MariaDb, MySql
from mysql_capture import ACCOUNT
from mysql_cases import CASES
from postgres_records import AS_DEBEZIUM, Differences, assert_equal, describe
from rig.servers import Site, stop, until

# The members whose values depend on the run. Only whether they are null is compared.
PLACES = re.compile(r'"(gtid|pos|thread)":("[^"]*"|\d+)|"(id)":"(?:[0-9a-f-]{36}:\d+|0-1-\d+)"')
DIFFERENCES: Differences = {"zeros.zeros.t": "id a b c d"}


def capture_cases(site: Site, kind: type[MariaDb], implementation: str) -> list[str]:
    # Debezium reads a snapshot's timestamps correctly only in UTC. Its incremental snapshots write to the signal table.
    database, bootstrap, name = kind(site, "database", "--default-time-zone=+00:00"), site.broker(), kind.__name__
    database.sql(f"GRANT ALL ON *.* TO {ACCOUNT}")
    process, rest = debezium.worker(site, implementation, bootstrap, {})
    common = database.login() | AS_DEBEZIUM | {
        "connector.class": f"io.debezium.connector.{name.lower()}.{name}Connector",
        "include.schema.changes": False,
    }
    common["schema.history.internal"] = "io.debezium.relational.history.MemorySchemaHistory"
    cases = {label: case for label, case in CASES.items() if kind is MySql or label != "query"}
    for label, case in cases.items():
        database.sql(
            f'CREATE DATABASE "{label}"; USE "{label}"; {case.tables}; CREATE TABLE zz (id int PRIMARY KEY); INSERT INTO zz VALUES (0)'
        )
    for number, (label, case) in enumerate(cases.items()):
        config = common | {"database.include.list": label, "topic.prefix": label, "database.server.id": 100 + number} | case.options
        status, body = rest.call("PUT", f"/connectors/{label}/config", config)
        assert status == 201, body
    ends = {f"{label}.{label}.zz": int(label != "incremental") for label in cases}
    until("all snapshots", lambda: all(site.end_offset(bootstrap, topic) == count for topic, count in ends.items()))
    until("all connectors to stream", lambda: sum("Binlog Dump" in row for row in database.sql("SHOW PROCESSLIST")) >= len(cases))
    # The last row of the table `zz` marks the end of a case.
    for label, case in cases.items():
        database.sql(f"{case.changes}; INSERT INTO zz VALUES (1)", label)
    for topic, count in ({topic: count + 1 for topic, count in ends.items()} | {"incremental.incremental.t": 2}).items():
        until(f"the end of {topic}", lambda topic=topic, count=count: site.end_offset(bootstrap, topic) >= count)  # type: ignore[misc]
    stop(process)
    topics = sorted(topic for topic in site.tool(bootstrap, "topics --list") if topic.startswith(tuple(cases)))
    topics = [topic for topic in topics if not topic.endswith(("zz", "signals"))]
    with ThreadPoolExecutor(12) as pool:
        consumed = dict(zip(topics, pool.map(lambda topic: debezium.consume(site, bootstrap, topic), topics), strict=True))
    consumed["transactions.transaction"] = [record for record in consumed["transactions.transaction"] if '"transactions.t"' in record.value]
    for topic, records in consumed.items():
        for record in records:
            record.key, record.value = (PLACES.sub(r'"\1\3":"PLACE"', text) for text in (record.key, record.value))
            # Debezium gives a row of an incremental snapshot the source of its watermark.
            if topic.startswith("incremental"):
                record.value = re.sub(r'"(server_id|gtid|thread)":("PLACE"|\d+|null)', r'"\1":0', record.value)
    return [describe(topic, record) for topic, records in consumed.items() for record in records]


def recorded(kind: type[MariaDb]) -> Path:
    return Path(__file__).resolve().parent / f"{kind.__name__.lower()}_records.jsonl"


def record(site: Site, kind: type[MariaDb]) -> None:
    recorded(kind).write_text("".join(f"{line}\n" for line in capture_cases(site, kind, kind.__name__.lower())))


def compare(site: Site, kind: type[MariaDb]) -> None:
    assert_equal(capture_cases(site, kind, "milena"), recorded(kind), DIFFERENCES)


CHECKS: dict[str, Callable[[Site], None]] = {
    f"{kind.__name__.lower()}_{suffix}": lambda site, check=check, kind=kind: check(site, kind)  # type: ignore[misc]
    for kind in (MySql, MariaDb)
    for suffix, check in (("record", record), ("records", compare))
}
