"""Checks of PostgreSQL capture under load: taking over from Debezium, incremental snapshots under kills, and cost beside Debezium."""

import json
import os
import random
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import debezium
from capture import Pipeline
from databases import Postgres
from rig.servers import Rest, Site, stop, until

PLACEHOLDER = "__debezium_unavailable_value"
SIGNALS = "CREATE TABLE signals (id varchar(64) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048))"
SPEED_ROWS = 200_000


def keep_writing(site: Site, database: Postgres, statements: Callable[[random.Random], str]) -> Callable[[], None]:
    """Returns the function that ends the writes. Those that meet a killed database or a duplicate key are lost on purpose."""
    done, choice = threading.Event(), random.Random(1)

    def write() -> None:
        while not done.wait(0.05):
            database.attempt(statements(choice))

    def finish() -> None:
        done.set()
        writer.join()

    writer = threading.Thread(target=write)
    writer.start()
    site.stack.callback(finish)
    return finish


def replay(records: list[debezium.Consumed], columns: list[str]) -> list[str]:
    """The rows that a consumer has in the end if it identifies them by the bytes of their keys, as compaction does."""
    rows: dict[str, dict[str, Any]] = {}
    partitions: dict[str, int] = {}
    for record in records:
        identity = json.dumps(json.loads(record.key)["payload"], sort_keys=True)
        assert partitions.setdefault(identity, record.partition) == record.partition, f"{identity} changed its partition"
        if after := (record.payload() or {}).get("after"):
            rows[record.key] = rows.get(record.key, {}) | {name: value for name, value in after.items() if value != PLACEHOLDER}
        else:
            rows.pop(record.key, None)
    return sorted("|".join(str(row.get(name)) for name in columns) for row in rows.values())


def connector(database: Postgres, prefix: str) -> dict[str, object]:
    options = {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput"}
    return database.login() | options | {"database.dbname": "source", "topic.prefix": prefix, "slot.name": prefix}


def postgres_takeover(site: Site) -> None:
    """Debezium is stopped within a transaction, under writes, and Milena continues from its offset."""
    database, bootstrap, size = Postgres(site), site.broker(), 20_000
    database.sql("""CREATE TABLE big (id serial PRIMARY KEY, v int); CREATE TABLE pairs (a int, b numeric(6, 0), v int, PRIMARY KEY (b, a));
        CREATE TABLE tokens (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), v int); CREATE TABLE marker (id int PRIMARY KEY);
        INSERT INTO big (v) SELECT 0 FROM generate_series(1, 100); INSERT INTO pairs SELECT n, n % 7, 0 FROM generate_series(1, 100) n;
        INSERT INTO tokens (v) SELECT n FROM generate_series(1, 100) n""")
    for table in ("big", "pairs", "tokens"):
        site.tool(bootstrap, f"topics --create --topic db.public.{table} --partitions 6")
    process, rest = debezium.worker(site, "postgres", bootstrap, {})
    assert rest.call("PUT", "/connectors/in/config", connector(database, "db") | {"max.batch.size": 50, "max.queue.size": 100})[0] == 201
    finish = keep_writing(
        site,
        database,
        lambda choice: (
            f"""UPDATE big SET v = v + 1 WHERE id = {choice.randint(1, 100)}; DELETE FROM pairs WHERE a = {choice.randint(1, 300)};
            UPDATE pairs SET b = b + 1 WHERE a = {choice.randint(1, 100)};
            UPDATE tokens SET v = v + 100 WHERE v % 100 = {choice.randint(0, 99)}"""
        ),
    )
    until("Debezium to stream", lambda: site.end_offset(bootstrap, "db.public.big") > 110)
    database.sql(f"INSERT INTO big (v) SELECT -1 FROM generate_series(1, {size})")
    until("a part of the transaction", lambda: site.end_offset(bootstrap, "db.public.big") > 1500)
    stop(process)
    sent = site.end_offset(bootstrap, "db.public.big")
    assert sent < size, "Debezium finished the transaction before it stopped"
    process, rest = debezium.worker(site, "milena", bootstrap, {})
    until("the rest of the transaction", lambda: site.end_offset(bootstrap, "db.public.big") > size)
    finish()
    database.sql("""UPDATE big SET v = v + 1 WHERE id <= 100; UPDATE pairs SET v = v + 1; UPDATE tokens SET v = v + 1;
        DELETE FROM big WHERE id % 10 = 0 AND id < 2000; INSERT INTO marker VALUES (1)""")
    until("the last change", lambda: site.end_offset(bootstrap, "db.public.marker"))
    stop(process)
    for table, columns in (("big", ["id", "v"]), ("pairs", ["a", "v"]), ("tokens", ["id", "v"])):
        records = debezium.consume(site, bootstrap, f"db.public.{table}")
        assert replay(records, columns) == sorted(database.sql(f"SELECT {', '.join(columns)} FROM {table}")), (
            f"the topic differs from {table}"
        )
        events = [(json.loads(record.value)["schema"], record.payload()) for record in records if record.payload()]
        assert len({json.dumps(schema) for schema, _ in events}) == 1 and len({event["source"]["version"] for _, event in events}) == 2
        assert all(event["op"] != "r" or event["source"]["version"] == debezium.VERSION for _, event in events), "Milena took a snapshot"
    print(f"  Debezium stopped after {sent} records; the topics give the tables, and no key changed its partition")


def postgres_incremental(site: Site) -> None:
    """An incremental snapshot under writes and `kill -9` of everything gives exactly the table."""
    database, rows = Postgres(site), 4000
    # The collation orders the keys differently from their bytes, and every twentieth row has a value that is stored out of line.
    database.sql(f"""{SIGNALS}; CREATE TABLE marker (id int PRIMARY KEY);
        CREATE TABLE t (n int, name text COLLATE "und-x-icu", v int, large text, PRIMARY KEY (name, n)); CREATE INDEX ON t (n);
        ALTER TABLE t ALTER large SET STORAGE EXTERNAL;
        INSERT INTO t SELECT n, substr('aBéZ', n % 4 + 1, 1), 0, repeat(n::text, CASE n % 20 WHEN 0 THEN 2100 ELSE 1 END)
        FROM generate_series(1, {rows}) n""")
    pipeline = Pipeline(site, database)
    pipeline.source({"snapshot.mode": "no_data", "signal.data.collection": "public.signals", "incremental.snapshot.chunk.size": 8})
    until("the slot", pipeline.offset)
    finish = keep_writing(
        site,
        database,
        lambda choice: (
            f"""UPDATE t SET v = v + 1 WHERE n % 100 = {choice.randint(0, 9) * 10}; DELETE FROM t WHERE n = {choice.randint(1, rows)};
            UPDATE t SET name = '{choice.choice("aBéZ")}' WHERE n = {choice.randint(1, rows)};
            INSERT INTO t VALUES ({choice.randint(rows, 10**9)}, 'B', 0, 'new')"""
        ),
    )
    database.sql("""INSERT INTO signals VALUES ('1', 'execute-snapshot', '{"data-collections": ["public.t"]}')""")
    for victim in ("worker", "broker", "database", "worker"):
        before = pipeline.offset().get("signals", "")
        until("the next chunk", lambda old=before: "after" in (new := pipeline.offset().get("signals", "")) and new != old)  # type: ignore[misc]
        pipeline.kill(victim)
    until("the end of the snapshot", lambda: (offset := pipeline.offset()) and "signals" not in offset)
    finish()
    database.sql("INSERT INTO marker VALUES (1)")
    until("the last change", lambda: pipeline.events("marker"))
    records = debezium.consume(site, pipeline.bootstrap, pipeline.topic("t"))
    assert replay(records, ["n", "name", "v", "large"]) == sorted(database.sql("SELECT * FROM t")), "the topic differs from the table"
    copied = [record.key for record in records if (record.payload() or {}).get("op") == "r"]
    assert len(copied) == len(set(copied)), "a row was copied twice"
    print(f"  after four kills, {len(copied)} copied rows and {len(records) - len(copied)} other records give the table")
    stop(pipeline.worker)


def cost(process: subprocess.Popen[bytes]) -> tuple[float, int]:
    """CPU seconds so far, and the peak of resident MiB."""
    ticks = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    peak = Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"), int(peak) // 1024


def measure(site: Site, database: Postgres, implementation: str, rows: int) -> tuple[float, float, int]:
    """CPU microseconds per row of a snapshot and of one transaction, without the worker's start, and the peak of resident MiB."""
    name, bootstrap = f"{implementation}{rows}", site.broker()
    select = f"md5(n::text), n / 100.0, now(), repeat('x', 100) FROM generate_series(1, {rows}) n"
    database.sql(f"CREATE TABLE {name} (id bigint PRIMARY KEY, a text, b numeric(12, 2), c timestamptz, d text)")
    database.sql(f"INSERT INTO {name} SELECT n, {select}")
    converters = {"key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false"}
    process, rest = debezium.worker(site, implementation, bootstrap, converters | {"offset.flush.interval.ms": 10_000}, quick_start=False)

    def reach(rest: Rest, count: int) -> float:
        while site.end_offset(bootstrap, f"{name}.public.{name}") < count:
            assert process.poll() is None and all(job["state"] != "FAILED" for job in rest.jobs("in"))
            time.sleep(1)
        return cost(process)[0]

    started = cost(process)[0]
    options = {"table.include.list": f"public.{name}", "producer.override.compression.type": "lz4", "producer.override.batch.size": 65536}
    assert rest.call("PUT", "/connectors/in/config", connector(database, name) | options)[0] == 201
    copied = reach(rest, rows)
    database.sql(f"INSERT INTO {name} SELECT -n, {select}")
    streamed, peak = reach(rest, 2 * rows), cost(process)[1]
    stop(process)
    until("the slot's release", lambda: database.attempt(f"SELECT pg_drop_replication_slot('{name}'); DROP TABLE {name}").returncode == 0)
    result = ((copied - started) * 1e6 / rows, (streamed - copied) * 1e6 / rows, peak)
    print(
        f"  {implementation}, {rows} rows: {result[0]:.1f} CPU µs per copied row, {result[1]:.1f} per streamed row, {peak} MiB", flush=True
    )
    return result


def postgres_speed(site: Site) -> None:
    """CPU per row and peak memory beside Debezium, then memory at ten times the size; use a release binary. The variable SPEED_ROWS sets
    the size, 200,000 by default."""
    database, rows = Postgres(site), int(os.environ.get("SPEED_ROWS", SPEED_ROWS))
    theirs, ours, larger = (measure(site, database, *run) for run in (("postgres", rows), ("milena", rows), ("milena", 10 * rows)))
    assert ours[0] * 3 <= theirs[0] and ours[1] * 3 <= theirs[1], "the target is a third of Debezium's CPU time"
    assert ours[2] * 5 <= theirs[2], "the target is a fifth of Debezium's memory"
    assert larger[2] <= ours[2] * 1.5, "memory grows with the table or the transaction"
