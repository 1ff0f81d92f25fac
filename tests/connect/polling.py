"""The JDBC source: transactions that commit late, rows that share a cursor, Confluent's offsets and types, and what it cannot know."""

import json
import os
import random
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from capture import Pipeline
from capture_changes import Postgres18
from databases import PASSWORD, USER, Database, MariaDb, MySql, Postgres
from rig.servers import TIMEOUT_SECONDS, Site, stop, until

SOURCE = "io.confluent.connect.jdbc.JdbcSourceConnector"
BY_ID: dict[str, object] = {"mode": "incrementing", "incrementing.column.name": "id"}
BY_TIME: dict[str, object] = {"mode": "timestamp", "timestamp.column.name": "at"}
BY_BOTH: dict[str, object] = BY_ID | BY_TIME | {"mode": "timestamp+incrementing"}
# It may only read.
READER: dict[str, object] = {"connection.user": "reader"}


class Session:
    """A client that keeps its connection between statements."""

    def __init__(self, database: Database) -> None:
        command = database.client("source") + ["--unbuffered"] * (not isinstance(database, Postgres))
        environment = {"PATH": os.environ["PATH"], "PGPASSWORD": PASSWORD}
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)
        database.site.stack.callback(self.close)

    def send(self, statements: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{statements};\n")
        self.process.stdin.flush()

    def run(self, statements: str) -> None:
        assert self.process.stdout
        self.send(f"{statements}; SELECT 'done'")
        assert "done\n" in iter(self.process.stdout.readline, ""), f"{statements} failed"

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


def create(database: Database, table: str, digits: int = 6) -> None:
    columns = f"id serial PRIMARY KEY, at timestamptz({digits}) NOT NULL DEFAULT now()"
    if not isinstance(database, Postgres):
        columns = f"id int AUTO_INCREMENT PRIMARY KEY, at timestamp({digits}) NOT NULL DEFAULT current_timestamp({digits})"
    database.sql(f"CREATE TABLE {table} ({columns}, n int)")


def poll(pipeline: Pipeline, name: str, options: Mapping[str, object]) -> None:
    """The topic of a table is `name.table`, and that of a query is `name.`."""
    url = pipeline.database.url().replace("/target", "/source") + str(options.get("parameters", ""))
    login = {"connector.class": SOURCE, "connection.url": url, "connection.user": USER, "connection.password": PASSWORD}
    own = {option: value for option, value in options.items() if option != "parameters"}
    pipeline.put(name, {**login, "topic.prefix": f"{name}.", "poll.interval.ms": 200, **own})


def first(pipeline: Pipeline, topic: str, count: int) -> list[Any]:
    """Waits for `count` records."""
    until(f"the topic {topic}", lambda: pipeline.site.end_offset(pipeline.bootstrap, topic))
    line = f"consume --topic {topic} --partition 0 --offset earliest --isolation-level read_committed --max-messages {count}"
    lines = pipeline.site.tool(pipeline.bootstrap, f"{line} --timeout-ms {TIMEOUT_SECONDS * 500}", check=False)
    assert len(lines) == count, f"{topic} has {len(lines)} of {count} records: {lines[-3:]}"
    return [json.loads(line) for line in lines]


def numbers(records: Iterable[Any]) -> list[int]:
    return sorted(record["payload"]["n"] for record in records)


def expect(pipeline: Pipeline, topics: Iterable[str], expected: Iterable[int]) -> None:
    """Each topic gets exactly these values of the column `n`."""
    wanted = sorted(expected)

    def check(topic: str) -> None:
        first(pipeline, topic, len(wanted))
        found = numbers(pipeline.records(topic))
        assert found == wanted, f"{topic} has {len(found)} of {len(wanted)} rows, and differs in {sorted(set(found) ^ set(wanted))[:9]}"

    with ThreadPoolExecutor() as pool:
        list(pool.map(check, topics))


def delete_all(pipeline: Pipeline) -> None:
    for name in pipeline.rest.call("GET", "/connectors")[1]:
        assert pipeline.rest.call("DELETE", f"/connectors/{name}")[0] == 204


def doubts(pipeline: Pipeline, name: str) -> str:
    return "\n".join(line for line in pipeline.log().splitlines() if "late_rows_possible" in line and re.search(rf"\b{name}-0\b", line))


def delays(database: Database) -> dict[str, tuple[str, str]]:
    """Ways to commit the row `{n}` late: what a session runs before a later row commits, and what it runs afterwards."""
    insert = "INSERT INTO late (n) VALUES ({n})"
    if isinstance(database, Postgres):
        return {
            "open": (f"BEGIN; {insert}", "COMMIT"),
            "prepared": (f"BEGIN; {insert}; PREPARE TRANSACTION 'x'", "COMMIT PREPARED 'x'"),
            "reads first": ("BEGIN; SELECT 1", f"{insert}; COMMIT"),
            "number first": ("BEGIN; SELECT nextval('late_id_seq')", "INSERT INTO late (id, n) VALUES (lastval(), {n}); COMMIT"),
        }
    return {"open": (f"BEGIN; {insert}", "COMMIT"), "prepared": (f"XA START 'x'; {insert}; XA END 'x'; XA PREPARE 'x'", "XA COMMIT 'x'")}


def commit_late(pipeline: Pipeline) -> None:
    """The connector `hasty` does not wait, as Confluent's does not. It shows when the others would have skipped the row."""
    database = pipeline.database
    create(database, "late")
    table = {"table.whitelist": "late"}
    connectors = {"id": BY_ID | table, "time": BY_TIME | table, "both": BY_BOTH | table}
    if isinstance(database, Postgres):
        connectors |= {"reader-id": BY_ID | table | READER, "reader-time": BY_TIME | table | READER}
    for name, options in connectors.items():
        poll(pipeline, name, options)
    poll(pipeline, "query", BY_BOTH | {"query": "SELECT * FROM late WHERE n >= 0 -- all\n;"})
    poll(pipeline, "hasty", BY_BOTH | table | {"late.commit.wait.ms": 0, "timestamp.delay.interval.ms": 500})
    topics = ["query.", *(f"{name}.late" for name in connectors)]
    session = Session(database)
    count = 0

    def overtake() -> None:
        nonlocal count
        count += 2
        database.sql(f"INSERT INTO late (n) VALUES ({count - 1})")
        assert numbers(first(pipeline, "hasty.late", count // 2)) == list(range(1, count, 2))

    for before, after in delays(database).values():
        session.run(before.format(n=count))
        overtake()
        session.run(after.format(n=count - 2))
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda topic, count=count: first(pipeline, topic, count), topics))  # type: ignore[misc]
    if not isinstance(database, Postgres):
        # The statement has its time, but InnoDB does not know it yet.
        holder = Session(database)
        holder.run("SELECT GET_LOCK('gate', 0)")
        session.send(f"INSERT INTO late (n) VALUES ({count} * GET_LOCK('gate', 100))")
        until("the statement to wait", lambda: database.sql("SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE = 'User lock'"))
        overtake()
        holder.close()
    expect(pipeline, topics, range(count))
    assert "late.commit.wait.ms" in doubts(pipeline, "hasty") and "query or view" in doubts(pipeline, "query")
    assert not doubts(pipeline, "(?<!-)(id|time|both)"), "a source that can see everything has a doubt"


def write_concurrently(pipeline: Pipeline) -> None:
    """Transactions overlap without a pause, so the source must advance while some are open. The column rounds to seconds."""
    database = pipeline.database
    create(database, "busy", digits=0)
    connectors = {"busy-id": BY_ID, "busy-time": BY_TIME, "busy-both": BY_BOTH}
    for name, options in connectors.items():
        poll(pipeline, name, options | {"table.whitelist": "busy", "batch.max.rows": 3, "exactly.once.support": "required"})
    done = threading.Event()

    def write(writer: int) -> None:
        session, choice = Session(database), random.Random(writer)
        for number in range(writer, 10**6, 4):
            session.run(f"BEGIN; INSERT INTO busy (n) VALUES ({number})")
            done.wait(choice.choice([0, 0, 0.05, 0.3, 3]))
            session.run(choice.choice(["COMMIT"] * 9 + ["ROLLBACK"]))
            if done.is_set():
                return

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, writer) for writer in range(4)]
        try:
            for count, victim in ((15, "worker"), (45, "broker"), (75, None)):
                for name in connectors:
                    first(pipeline, f"{name}.busy", count)
                if victim:
                    pipeline.kill(victim)
        finally:
            done.set()
        for writer in writers:
            writer.result()
    pipeline.kill("database")
    database.sql("INSERT INTO busy (n) VALUES (-1)")
    expect(pipeline, [f"{name}.busy" for name in connectors], map(int, database.sql("SELECT n FROM busy")))


def share_a_timestamp(pipeline: Pipeline) -> None:
    """Neither a batch, a limit nor a failure may leave an offset among the rows of one timestamp."""
    database = pipeline.database
    time_of = "to_timestamp" if isinstance(database, Postgres) else "FROM_UNIXTIME"
    create(database, "ties")
    database.sql(f"""
        ALTER TABLE ties ADD span time;
        INSERT INTO ties (at, n) VALUES {", ".join(f"({time_of}({1 + n // 7}), {n})" for n in range(1, 31))};
        UPDATE ties SET span = '24:00:00' WHERE n = 19;
    """)
    options = BY_TIME | {"table.whitelist": "ties", "batch.max.rows": 2}
    poll(pipeline, "ties", options)
    poll(pipeline, "limited", options | {"query.suffix": "LIMIT 3"})
    for name in ("ties", "limited"):
        pipeline.wait_for_failure(name, 'column "span": the time is not within a day')
    database.sql("UPDATE ties SET span = NULL")
    expect(pipeline, ["ties.ties", "limited.ties"], range(1, 31))


def take_over_from_confluent(pipeline: Pipeline) -> None:
    """The offset is that of the row 2, in a column without a time zone."""
    database = pipeline.database
    kind = "timestamp" if isinstance(database, Postgres) else "datetime(6)"
    database.sql(f"""
        CREATE TABLE taken (id int PRIMARY KEY, at {kind} NOT NULL, changed {kind}, n int);
        INSERT INTO taken VALUES (1, '2020-01-01 05:30:00.123456', NULL, 1), (2, '2020-01-01 05:30:00.123456', NULL, 2),
            (3, '2020-01-01 05:30:00.123456', NULL, 3), (-4, '2019-01-01', '2020-01-01 05:30:00.123457', 4);
    """)
    partition = json.dumps(["taken", {"protocol": "1", "table": f"{database.namespace}.taken"}], separators=(",", ":"))
    offset = json.dumps({"timestamp_nanos": 123456000, "incrementing": 2, "timestamp": 1577836800123})
    pipeline.site.tool(pipeline.bootstrap, "produce --topic workers-offset --reader-property parse.key=true", f"{partition}\t{offset}")
    options = BY_BOTH | {"table.whitelist": "taken", "timestamp.column.name": "changed,at", "db.timezone": "Asia/Kolkata"}
    poll(pipeline, "taken", options)
    poll(pipeline, "fresh", options | {"timestamp.initial": -1})
    until("the initial offset", lambda: pipeline.rest.call("GET", "/connectors/fresh/offsets")[1].get("offsets"))
    database.sql("UPDATE taken SET n = 5, changed = now() WHERE id = 1")
    expect(pipeline, ["taken.taken"], [3, 4, 5])
    expect(pipeline, ["fresh.taken"], [5])
    assert first(pipeline, "taken.taken", 1)[0]["payload"]["at"] == 1577836800123
    assert "db.timezone" not in doubts(pipeline, "taken")
    poll(pipeline, "taken", options | {"timestamp.column.name": "at"})
    pipeline.wait_for_failure("taken", "the offset is for the columns")


def say_what_is_unknown(pipeline: Pipeline) -> None:
    database = pipeline.database
    is_postgres = isinstance(database, Postgres)
    create(database, "known")
    database.sql(f"CREATE TABLE handmade (id int PRIMARY KEY, at {'timestamp' if is_postgres else 'datetime'}, n int)")
    database.sql("CREATE VIEW seen AS SELECT * FROM known; INSERT INTO known (id, n) VALUES (9, 1)")
    lax = BY_TIME | {"table.whitelist": "handmade", "validate.non.null": "false"}
    poll(pipeline, "zoneless", lax)
    pipeline.wait_for_failure("zoneless", "set db.timezone")
    cases = {
        "numbered": (BY_ID | {"table.whitelist": "handmade"}, ["does not assign the incrementing"]),
        "stamped": (lax | {"db.timezone": "UTC"}, ["does not assign the timestamp", "can be null"]),
        "view": (BY_ID | {"table.whitelist": "seen", "table.types": "VIEW"}, ["query or view"]),
        "blind": (BY_TIME | READER | {"table.whitelist": "known"}, ["pg_read_all_stats" if is_postgres else "grant PROCESS"]),
    }
    if is_postgres:
        database.sql("CREATE TABLE cached (id int GENERATED ALWAYS AS IDENTITY (CACHE 20))")
        cases["cached"] = ({"mode": "incrementing", "table.whitelist": "cached"}, ["CACHE 1"])
    refused = "cached" if is_postgres else "blind"
    poll(pipeline, refused, cases[refused][0])
    pipeline.wait_for_failure(refused, "accept that by setting late.commit.wait.ms")
    cases[refused][0].update({"late.commit.wait.ms": "1000"})
    for name, (options, _) in cases.items():
        poll(pipeline, name, options)
    poll(pipeline, "nullable", BY_TIME | {"table.whitelist": "handmade", "db.timezone": "UTC"})
    poll(pipeline, "absent", BY_ID | {"table.whitelist": "Known"})
    poll(pipeline, "reset", {"mode": "incrementing", "table.whitelist": "known"})
    for name, (_, reasons) in cases.items():
        until(f"the doubts of {name}", lambda name=name, reasons=reasons: all(it in doubts(pipeline, name) for it in reasons))  # type: ignore[misc]
    pipeline.wait_for_failure("nullable", "validate.non.null=false")
    pipeline.wait_for_failure("absent", "no table is selected")
    first(pipeline, "reset.known", 1)
    database.sql("DELETE FROM known")
    until("the empty table", lambda: "highest_left" in json.dumps(pipeline.rest.call("GET", "/connectors/reset/offsets")[1]))
    database.sql("INSERT INTO known (id, n) VALUES (1, 1)")
    pipeline.wait_for_failure("reset", "the IDs have started again")


def notice_other_rows(pipeline: Pipeline) -> None:
    database = pipeline.database
    for table in ("replaced", "steady"):
        create(database, table)
        database.sql(f"INSERT INTO {table} (n) VALUES (1)")
    poll(pipeline, "tables", BY_ID | {"table.whitelist": "replaced,steady"})
    poll(pipeline, "asked", BY_ID | {"query": "SELECT * FROM steady", "incrementing.column.name": "id"})
    expect(pipeline, ["tables.replaced", "asked."], [1])
    until("the offset", lambda: pipeline.rest.call("GET", "/connectors/asked/offsets")[1].get("offsets"))
    if isinstance(database, Postgres):
        database.sql("TRUNCATE replaced RESTART IDENTITY; INSERT INTO replaced (n) VALUES (2), (3)")
        database.sql("""CREATE USER narrow PASSWORD 'narrow'; GRANT SELECT ON steady TO narrow;
            ALTER TABLE steady ENABLE ROW LEVEL SECURITY; CREATE POLICY few ON steady USING (n > 1)""")
        login = {"connection.user": "narrow", "connection.password": "narrow"}
    else:
        # The time of creation has whole seconds.
        database.sql("DO SLEEP(1); CREATE TABLE newer LIKE replaced; INSERT INTO newer (n) VALUES (2), (3)")
        database.sql("ALTER TABLE newer ADD secret int INVISIBLE; RENAME TABLE replaced TO older, newer TO replaced")
        login = {"table.whitelist": "replaced"}
    poll(pipeline, "asked", BY_ID | {"query": "SELECT * FROM replaced", "incrementing.column.name": "id"})
    poll(pipeline, "partly", {"mode": "bulk", "table.whitelist": "steady"} | login)
    for warning in ("tables-0.*source_origin_changed.*replaced", "asked-0.*source_origin_changed", "partly-0.*source_data_hidden"):
        until(warning, lambda warning=warning: re.search(warning, pipeline.log()))  # type: ignore[misc]
    assert not re.search("tables-0.*(source_origin_changed|source_data_hidden).*steady", pipeline.log())


def copy_in_bulk(pipeline: Pipeline) -> None:
    """Each value is the column's type, the row's value, and the field's type or name and its value."""
    database = pipeline.database
    logical = "org.apache.kafka.connect.data."
    values = [
        ("smallint", "-32768", "int16", -32768),
        ("bigint", "9223372036854775807", "int64", 2**63 - 1),
        ("decimal(10,2)", "12.34", f"{logical}Decimal", "BNI="),
        ("double precision", "0.30000000000000004", "double", 0.1 + 0.2),
        ("text", "'é ''; --'", "string", "é '; --"),
        ("date", "'1969-12-31'", f"{logical}Date", -1),
        ("time(3)", "'00:00:01.5'", f"{logical}Time", 1500),
    ]
    if isinstance(database, Postgres):
        values += [("boolean", "true", "boolean", True), ("bytea", r"'\x00ff'", "bytes", "AP8=")]
        values += [("int[]", "'{1,NULL}'", "string", "{1,NULL}")]
        values += [("money", "-12.34", f"{logical}Decimal", "+y4="), ("real", "1.2345678", "float", 1.2345678)]
    else:
        values += [("boolean", "true", "int8", 1), ("blob", "x'00ff'", "bytes", "AP8="), ("int unsigned", "4294967295", "int64", 2**32 - 1)]
        values += [("year", "1971", f"{logical}Date", 365), ("float", "1.2345678", "float", 1.2345678), ("json", "'[1]'", "string", "[1]")]
        values += [("datetime NOT NULL", "'0000-00-00'", f"{logical}Timestamp", None), ("bit(9)", "257", "bytes", "AQE=")]
    columns = ", ".join(f'"c ""{index}" {kind}' for index, (kind, *_) in enumerate(values))
    database.sql(f"CREATE TABLE bulk_a ({columns}); INSERT INTO bulk_a VALUES ({', '.join(value[1] for value in values)})")
    options = {"mode": "bulk", "table.include.list": r".*\.bulk_.*", "table.poll.interval.ms": 300, "tasks.max": 2}
    poll(pipeline, "bulk", options | {"parameters": "&zeroDateTimeBehavior=CONVERT_TO_NULL"})
    record, again = first(pipeline, "bulk.bulk_a", 2)
    found = [(field.get("name", field["type"]), record["payload"][field["field"]]) for field in record["schema"]["fields"]]
    assert found == [value[2:] for value in values] and record == again and record["schema"]["name"] == "bulk_a", found
    database.sql("CREATE TABLE bulk_b AS SELECT 7 AS n")
    assert numbers(first(pipeline, "bulk.bulk_b", 1)) == [7]
    pipeline.rest.wait_for_states("bulk", "RUNNING", "RUNNING", "RUNNING")
    poll(pipeline, "writer", {"mode": "bulk", "query": "DELETE FROM bulk_b"})
    pipeline.wait_for_failure("writer", "the query")
    assert database.sql("SELECT n FROM bulk_b") == ["7"]


def show_a_frozen_server(pipeline: Pipeline) -> None:
    def trace() -> str:
        return "".join(job.get("trace", "") for job in pipeline.rest.jobs("frozen"))

    database = pipeline.database
    create(database, "quiet")
    database.sql("INSERT INTO quiet (n) VALUES (1)")
    poll(pipeline, "frozen", {"mode": "incrementing", "incrementing.column.name": "id", "table.whitelist": "quiet"})
    first(pipeline, "frozen.quiet", 1)
    pid = database.process.pid
    processes = [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]
    try:
        for process in processes:
            os.kill(process, signal.SIGSTOP)
        until("the cause", lambda: "has not answered" in trace())
    finally:
        for process in processes:
            os.kill(process, signal.SIGCONT)
    until("the recovery", lambda: not trace())


def run(site: Site, kind: type[Database], cases: list[Callable[[Pipeline], None]]) -> None:
    password = PASSWORD.replace("'", "''")
    if issubclass(kind, Postgres):
        database: Database = kind(site, "database", "--max_prepared_transactions=2")
        database.sql(f"CREATE USER reader PASSWORD '{password}'; GRANT pg_read_all_data TO reader")
    else:
        database = kind(site)
        database.sql(f"GRANT PROCESS ON *.* TO {USER}@'127.0.0.1'; GRANT DELETE ON source.* TO {USER}@'127.0.0.1'")
        database.sql(f"CREATE USER reader@'127.0.0.1' IDENTIFIED BY '{password}'; GRANT SELECT ON source.* TO reader@'127.0.0.1'")
    pipeline = Pipeline(site, database)
    for case in cases:
        started = time.monotonic()
        case(pipeline)
        delete_all(pipeline)
        print(f"  {case.__name__} ({time.monotonic() - started:.0f} s)", flush=True)
    stop(pipeline.worker)


LATE = [commit_late]
REST = [share_a_timestamp, take_over_from_confluent, say_what_is_unknown, notice_other_rows, copy_in_bulk, write_concurrently]
CHECKS: dict[str, Callable[[Site], None]] = {
    "postgres_late_commits": lambda site: run(site, Postgres, LATE),
    "postgres_frozen": lambda site: run(site, Postgres, [show_a_frozen_server]),
    "mariadb_late_commits": lambda site: run(site, MariaDb, LATE),
    "postgres_polling": lambda site: run(site, Postgres, REST),
    "mariadb_polling": lambda site: run(site, MariaDb, REST),
    "postgres18_polling": lambda site: run(site, Postgres18, LATE + REST),
    "mysql_polling": lambda site: run(site, MySql, LATE + REST),
}
