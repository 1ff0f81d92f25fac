"""Checks that replaying a topic gives exactly its MySQL or MariaDB table, although the table changes all the time."""

import contextlib
import json
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import debezium
from capture import Pipeline
from databases import Database, MariaDb, MySql
from mysql_capture import ACCOUNT, UNLOCKED, series, wait_for_stream
from rig.servers import Site, stop, until

ROWS, BULK_ROWS = 3000, 10_000
# The key is not in table order, has a default, and orders its text by a collation.
SCHEMA = f"""
    CREATE TABLE items (n int NOT NULL DEFAULT 0, kind varchar(4) NOT NULL, version int NOT NULL, PRIMARY KEY (kind, n));
    CREATE TABLE signals (id varchar(64) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048));
    CREATE TABLE target.running (id int); SET max_recursive_iterations = 100000;
    INSERT INTO items SELECT seq, substr('aBéZ', seq % 4 + 1, 1), 0 FROM {series(ROWS)};
    DELIMITER //
    CREATE PROCEDURE churn(pause double) BEGIN
        DECLARE i int;
        DECLARE k varchar(4);
        DECLARE CONTINUE HANDLER FOR 1062, 1213 BEGIN END;
        WHILE EXISTS (SELECT 1 FROM target.running) DO
            SET i = 1 + floor(rand() * {ROWS}); SET k = substr('aBéZ', i % 4 + 1, 1);
            START TRANSACTION;
            UPDATE items SET version = version + 1 WHERE kind = k AND n BETWEEN i AND i + 40;
            DELETE FROM items WHERE kind = k AND n = i + 4 AND i % 3 = 0;
            UPDATE items SET n = -n WHERE kind = k AND n = i + 8 AND i % 5 = 0;
            INSERT INTO items VALUES (i, k, 0);
            COMMIT;
            DO sleep(pause);
        END WHILE;
    END//
    CREATE PROCEDURE fill() BEGIN
        DECLARE i int DEFAULT 1;
        START TRANSACTION;
        WHILE i <= {BULK_ROWS} DO INSERT INTO items VALUES (i, 'bulk', 0); SET i = i + 1; END WHILE;
        COMMIT;
    END//
"""


def create_tables(database: Database) -> None:
    database.sql(SCHEMA.replace("SET max_recursive_iterations = 100000;", "") if isinstance(database, MySql) else SCHEMA)


@contextlib.contextmanager
def churning(database: Database, pause: float, sessions: int = 1) -> Iterator[None]:
    """The sessions call the procedure again after a restart of the database."""
    database.sql("INSERT INTO target.running VALUES (1)")
    loop = ["sh", "-c", 'until "$@"; do sleep 0.2; done', "sh", *database.client("source"), "-e", f"CALL churn({pause})"]
    writers = [database.site.start(loop, "writers.log") for _ in range(sessions)]
    yield
    database.sql("DELETE FROM target.running")
    for writer in writers:
        if writer.wait(120):
            raise subprocess.CalledProcessError(writer.returncode, loop)


def replay(site: Site, bootstrap: str, database: Database) -> list[debezium.Consumed]:
    """Waits for a last change in each partition. Returns the topic's records, after comparing their result with the table."""
    database.sql(f"INSERT INTO items SELECT seq, 'last', 0 FROM {series(60)}")
    records: list[debezium.Consumed] = []

    def is_complete() -> bool:
        records[:] = debezium.consume(site, bootstrap, "db.source.items")
        return len({record.key for record in records if '"kind":"last"' in record.key}) == 60

    until("the last changes", is_complete)
    rows: dict[str, Any] = {}
    places: dict[str, set[tuple[int, str]]] = {}
    for record in records:
        rows[record.key] = (record.payload() or {}).get("after")
        places.setdefault(json.dumps(json.loads(record.key)["payload"], sort_keys=True), set()).add((record.partition, record.key))
    assert all(len(found) == 1 for found in places.values()), "a key has changed its bytes or its partition"
    found, expected = {"\t".join(map(str, row.values())) for row in rows.values() if row}, set(database.sql("SELECT * FROM items"))
    assert found == expected, (
        f"{len(expected - found)} rows are missing and {len(found - expected)} are wrong: {sorted(found ^ expected)[:8]}"
    )
    return records


def take_over(site: Site, database: Database) -> None:
    create_tables(database)
    database.sql(f"GRANT RELOAD ON *.* TO {ACCOUNT}")
    bootstrap, name = site.broker(), type(database).__name__
    site.tool(bootstrap, "topics --create --topic db.source.items --partitions 6")
    worker, rest = debezium.worker(site, name.lower(), bootstrap, {})
    options = database.login() | {"connector.class": f"io.debezium.connector.{name.lower()}.{name}Connector", "topic.prefix": "db"}
    options |= {"database.server.id": 77, "table.include.list": "source.items", "max.batch.size": 100, "max.queue.size": 200}
    options |= {"schema.history.internal.kafka.bootstrap.servers": bootstrap, "schema.history.internal.kafka.topic": "history"}
    assert rest.call("PUT", "/connectors/in/config", options)[0] == 201
    with churning(database, 0.05):
        until("Debezium's stream", lambda: site.end_offset(bootstrap, "db.source.items") > ROWS + 100)
        database.sql("CALL fill()")
        until(
            "the middle of the transaction",
            lambda: any(it["offset"].get("event", 0) > 1000 for it in rest.call("GET", "/connectors/in/offsets")[1]["offsets"]),
        )
        stop(worker)
        before = site.end_offset(bootstrap, "db.source.items")
        worker, rest = debezium.worker(site, "milena", bootstrap, {})
        until("the rest of the transaction", lambda: site.end_offset(bootstrap, "db.source.items") > before + BULK_ROWS)
    records = replay(site, bootstrap, database)
    theirs = sum('"kind":"bulk"' in record.key and debezium.VERSION in record.value for record in records)
    assert 0 < theirs < BULK_ROWS, f"Debezium sent {theirs} rows of the transaction"
    print(f"  Debezium stopped after {theirs} of {BULK_ROWS} rows; {len(records)} records give the table")
    stop(worker)


def snapshot_incrementally(site: Site, database: Database) -> None:
    create_tables(database)
    pipeline = Pipeline(site, database)
    signals = {"signal.data.collection": "source.signals", "incremental.snapshot.chunk.size": 5, "provide.transaction.metadata": "true"}
    pipeline.source({"snapshot.mode": "no_data", "table.include.list": "source.items", **signals})
    wait_for_stream(pipeline)

    def cursor() -> str:
        return str(pipeline.offset().get("signals", ""))

    with churning(database, 0.1, sessions=2):
        database.sql("""INSERT INTO signals VALUES ('1', 'execute-snapshot', '{"data-collections": ["source.items"]}')""")
        for victim in ("worker", "database", "broker", "worker"):
            before = cursor()
            until(f"a place to kill the {victim}", lambda before=before: "cursor" in (now := cursor()) and now != before)  # type: ignore[misc]
            pipeline.kill(victim)
        until("the end of the snapshot", lambda: (offset := pipeline.offset()) and "signals" not in offset)
    payloads = [payload for record in replay(site, pipeline.bootstrap, database) if (payload := record.payload())]
    versions: dict[tuple[str, int], int] = {}
    for payload in payloads:
        row = payload["after"] or payload["before"]
        known = versions.pop((row["kind"], row["n"]), None)
        assert known in (None, row["version"] - (payload["op"] == "u")), f"{payload} follows version {known}"
        versions |= {(row["kind"], row["n"]): row["version"]} if payload["after"] else {}
    boundaries = [record["payload"] for record in pipeline.records("db.transaction")]
    assert [it["status"] for it in boundaries] == ["BEGIN", "END"] * (len(boundaries) // 2)
    counted = sum(
        part["event_count"] for it in boundaries for part in it["data_collections"] or [] if part["data_collection"] == "source.items"
    )
    copied = sum(payload["op"] == "r" for payload in payloads)
    assert counted == len(payloads) - copied
    print(f"  {copied} rows and {counted} changes give the table")
    stop(pipeline.worker)


def snapshot_under_writes(site: Site, database: Database, options: dict[str, str]) -> None:
    """With locks, no change may repeat one that the snapshot has. Each transaction is in the log for 0.3 s before queries see it."""
    create_tables(database)
    database.sql("SET GLOBAL binlog_group_commit_sync_delay = 300000")
    pipeline = Pipeline(site, database)
    with churning(database, 0.02, sessions=3):
        pipeline.source({"table.include.list": "source.items", "max.batch.size": 20, **options})
        until("the first rows", lambda: pipeline.progress() > ("items", []))
        pipeline.kill("worker")
        wait_for_stream(pipeline)
    versions: dict[str, int] = {}
    for record in replay(site, pipeline.bootstrap, database) * (not options):
        if payload := record.payload():
            assert versions.pop(record.key, None) == (payload["before"] or {}).get("version"), payload
            versions |= {record.key: payload["after"]["version"]} if payload["after"] else {}
    stop(pipeline.worker)


def snapshot_without_global_lock(site: Site) -> None:
    anonymous = ["--gtid-mode=OFF"]
    for name, grant, options, more in (
        ("tables", "LOCK TABLES", {}, []),
        ("gtids", "SELECT", UNLOCKED, []),
        ("anonymous", "SELECT", UNLOCKED, anonymous),
    ):
        with contextlib.ExitStack() as stack:
            own = Site(site.milena, site.directory / name, stack)
            own.directory.mkdir()
            (own.directory / "workers.log").symlink_to(site.directory / "workers.log")
            database = MySql(own, "database", *more)
            database.sql(f"GRANT {grant} ON source.* TO {ACCOUNT}")
            snapshot_under_writes(own, database, options)


CHECKS: dict[str, Callable[[Site], None]] = {"mysql_unlocked": snapshot_without_global_lock} | {
    f"{kind.__name__.lower()}_{suffix}": lambda site, check=check, kind=kind: check(site, kind(site))  # type: ignore[misc]
    for kind in (MySql, MariaDb)
    for suffix, check in (("takeover", take_over), ("incremental", snapshot_incrementally))
}
