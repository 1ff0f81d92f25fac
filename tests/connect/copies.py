"""A copy of a database stays equal: through migrations, crashes, unique indexes and foreign keys."""

import json
import re
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor

from capture import Pipeline
from databases import PASSWORD, USER, Database, MariaDb, MySql, Postgres
from formats import committed
from migration import commit_without_stamp, store
from rig import broker
from rig.servers import Rest, Site, stop, until
from sink_cases import produce, wait_for_rows
from sink_exactness import decimal, named, nested, timestamp

SIGNALS = "CREATE TABLE signals (id varchar(64) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048))"
PARTED = """
    CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (2);
    CREATE TABLE high PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (1), (2)
"""


def sink_login(database: Database) -> dict[str, object]:
    login = {"connection.url": database.url(), "connection.username": USER, "connection.password": PASSWORD}
    return {"connector.class": "JdbcSinkConnector", **login}


def start_copy(
    pipeline: Pipeline, tables: list[str], more: Mapping[str, object] | None = None, sink: Mapping[str, object] | None = None
) -> None:
    """The manual's recipe."""
    namespace = pipeline.database.namespace
    listed = {"table.include.list": ",".join(f"{namespace}.{table}" for table in tables), "signal.data.collection": f"{namespace}.signals"}
    # MySQL's user may not lock tables.
    listed |= {"snapshot.locking.mode": "none"} if isinstance(pipeline.database, MySql) else {}
    pipeline.source({"faithful.copy": "true", "repair.delay.ms": 200, "publication.autocreate.mode": None, **listed, **(more or {})})
    topics = ",".join(map(pipeline.topic, tables))
    pipeline.put("copy", sink_login(pipeline.database) | {"faithful.copy": "true", "topics": topics, **(sink or {})})


def copy_again(pipeline: Pipeline, table: str, condition: str | None = None) -> None:
    name = f"{pipeline.database.namespace}.{table}"
    conditions = [{"data-collection": name, "filter": condition}] if condition else []
    data = {"data-collections": [name], "additional-conditions": conditions}
    pipeline.database.sql(f"INSERT INTO signals VALUES ('{time.time_ns()}', 'execute-snapshot', '{json.dumps(data)}')")


def warnings(pipeline: Pipeline, table: str) -> list[str]:
    return re.findall(rf".*(?:WARN|ERROR).*\b{table}\b.*", pipeline.log())


def fill_new_columns(pipeline: Pipeline) -> None:
    """A null stays null beside the defaults, a truncation arrives, and the healthy copy logs nothing."""
    database = pipeline.database
    is_postgres = isinstance(database, Postgres)
    text = "'it''s \\ é; --'" if is_postgres else "'it''s \\\\ é; --'"
    columns = {"status": f"varchar(30) NOT NULL DEFAULT {text}", "score": "int NOT NULL DEFAULT -7"}
    columns["price"] = "decimal(8,2) NOT NULL DEFAULT 1.5"
    columns |= {"is_new": "boolean NOT NULL DEFAULT true", "due": "date NOT NULL DEFAULT '2030-01-02'", "plain": "int"}
    database.sql(f"ALTER TABLE orders {', '.join(f'ADD {name} {it}' for name, it in columns.items())}")
    database.sql("INSERT INTO orders (id) VALUES (9)")
    query = "SELECT id, status, score, round(price, 2), is_new, due, plain FROM orders ORDER BY id"
    pipeline.wait_for_copy(query)
    database.sql("ALTER TABLE orders ALTER plain SET DEFAULT 3; INSERT INTO orders (id, plain) VALUES (8, NULL)")
    pipeline.wait_for_copy(query)
    assert not warnings(pipeline, "orders"), warnings(pipeline, "orders")
    database.sql("TRUNCATE orders; INSERT INTO orders (id) VALUES (10)")
    pipeline.wait_for_copy(query)


def fill_a_column_after_a_dropped_one(pipeline: Pipeline) -> None:
    """It could be the dropped one under another name."""
    pipeline.database.sql("ALTER TABLE orders DROP plain; ALTER TABLE orders ADD rating int DEFAULT 6; INSERT INTO orders (id) VALUES (11)")
    pipeline.wait_for_copy("SELECT id, rating FROM orders ORDER BY id")


def migrate_while_stopped(pipeline: Pipeline, statements: str) -> None:
    """Capture then finds only the table's last definition in the catalog."""
    pipeline.rest.call("PUT", "/connectors/in/stop")
    pipeline.rest.wait_for_states("in", "STOPPED")
    pipeline.database.sql(statements)
    pipeline.rest.call("PUT", "/connectors/in/resume")


def fill_the_values_that_the_rows_have(pipeline: Pipeline) -> None:
    """PostgreSQL keeps the default with which a column was added, also in the partitions of a table."""
    added = "ADD changed int NOT NULL DEFAULT 1, ADD dropped text DEFAULT 'a \"b\"', ADD later int, ADD tags text[] DEFAULT '{a,NULL}'"
    added += ", ADD at timestamptz NOT NULL DEFAULT now(), ADD exact numeric DEFAULT 1.5, ADD other numeric DEFAULT 7"
    altered = "ALTER changed SET DEFAULT 2, ALTER dropped DROP DEFAULT, ALTER later SET DEFAULT 3"
    tables = ("redefined", "parted")
    migration = "ALTER TABLE {0} {1}; ALTER TABLE {0} {2}; INSERT INTO {0} VALUES (9);"
    migrate_while_stopped(pipeline, "".join(migration.format(table, added, altered) for table in tables))
    for table in tables:
        pipeline.wait_for_copy(f"SELECT * FROM {table} ORDER BY id")
        assert not warnings(pipeline, table), warnings(pipeline, table)


def repair_columns_that_cannot_be_filled(pipeline: Pipeline) -> None:
    """Each row gets another value, or MySQL has lost the default."""
    if isinstance(pipeline.database, Postgres):
        migration = "ALTER TABLE unfilled ADD n serial, ADD changed int NOT NULL DEFAULT 1, ADD at float8 DEFAULT random()"
    else:
        migration = "ALTER TABLE unfilled ADD n int NOT NULL DEFAULT 4, ADD changed int NOT NULL DEFAULT 1, ADD at datetime DEFAULT now()"
        migration += "; ALTER TABLE unfilled ALTER n DROP DEFAULT"
    migration += "; ALTER TABLE unfilled ALTER changed SET DEFAULT 2; INSERT INTO unfilled (id, n) VALUES (9, 5)"
    migrate_while_stopped(pipeline, migration)
    pipeline.wait_for_copy("SELECT id, n, changed, at IS NULL FROM unfilled ORDER BY id")


def keep_trying_until_the_copy_is_changed(pipeline: Pipeline) -> None:
    pipeline.database.sql("CREATE TABLE patient (id int PRIMARY KEY, name varchar(9), CONSTRAINT small CHECK (id < 2))", "target")
    change(pipeline, "patient", [(2, "late")])
    options = {"topics": "patient", "collection.name.format": "patient", "errors.restart.backoff.ms": 1, "errors.restart.backoff.max.ms": 9}
    pipeline.put("patient", sink_login(pipeline.database) | {"faithful.copy": "true"} | options)
    until("more tries than the default", lambda: len(re.findall("name=patient-0.*job_failed", pipeline.log())) > 11)
    pipeline.database.sql("ALTER TABLE patient DROP CONSTRAINT small", "target")
    wait_for_rows(pipeline, "SELECT id FROM patient", ["2"])
    pipeline.rest.call("DELETE", "/connectors/patient")


def copy_keys_whose_index_has_another_order(pipeline: Pipeline) -> None:
    """MySQL joins the sorted keys by a hash if it takes the table for tiny, which it also does just after a load."""
    database = pipeline.database
    database.sql("CREATE TABLE sorted_text (id varchar(20) PRIMARY KEY); INSERT INTO sorted_text VALUES ('locale'), ('SMTP_HOST')")
    for table, count in (("sorted_small", 2), ("sorted_large", 4000)):
        rows = ", ".join(f"({number}, {number % 3})" for number in range(2, count + 2))
        database.sql(f"CREATE TABLE {table} (id int, tenant int, PRIMARY KEY (tenant, id)) STATS_AUTO_RECALC = 0")
        database.sql(f"INSERT INTO {table} VALUES {rows}")
    names = {"topic.prefix": "sorted", "database.server.id": "5499", "table.include.list": f"{database.namespace}.sorted_.*"}
    pipeline.put("sorted", database.source_options() | names | {"snapshot.locking.mode": "none"})
    until("the snapshot", lambda: re.search("name=sorted-0.*snapshot_completed", pipeline.log()))
    assert re.findall(r"name=sorted-0.*snapshot_table_copied.*rows=(\d+)", pipeline.log()) == ["4000", "2", "2"]
    assert "out of key order" not in pipeline.log()
    pipeline.rest.call("DELETE", "/connectors/sorted")


def repair_a_default_that_only_a_delete_has_sent(pipeline: Pipeline) -> None:
    """The copy takes no column from the delete. MySQL's catalog also shows only one of the other defaults exactly."""
    database = pipeline.database
    added = "ADD plan varchar(9) DEFAULT 'free', ADD mark binary(4) DEFAULT 0xFF00FE01, ADD mood varchar(9) CHARSET utf8mb4 DEFAULT '👍'"
    added += ", ADD since timestamp NOT NULL DEFAULT '2020-06-01 12:00:00', ADD ratio float DEFAULT 3.1415927, ADD half float DEFAULT 0.5"
    database.sql(f"SET time_zone = '+09:00'; ALTER TABLE thinned {added}; DELETE FROM thinned WHERE id = 2")
    pipeline.wait_for_copy("SELECT id FROM thinned")
    database.sql("ALTER TABLE thinned ALTER plan SET DEFAULT 'paid'; INSERT INTO thinned (id) VALUES (3)")
    pipeline.wait_for_copy("SELECT id, half, plan, hex(mark), hex(mood) FROM thinned ORDER BY id")


def fill_a_column_whose_transaction_is_not_visible_yet(pipeline: Pipeline) -> None:
    """The commit waits for a standby that does not exist, so capture reads it from the log before queries see it."""
    database = pipeline.database
    database.sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
    database.sql("SELECT pg_reload_conf()")
    until("the setting", lambda: database.sql("SHOW synchronous_standby_names") == ["absent"])
    migration = "BEGIN; ALTER TABLE awaited ADD active boolean NOT NULL DEFAULT true; UPDATE awaited SET active = false WHERE id = 1"
    with ThreadPoolExecutor() as pool:
        commit = pool.submit(database.sql, f"{migration}; COMMIT")
        time.sleep(2)
        assert not commit.done()
        database.sql("ALTER SYSTEM RESET synchronous_standby_names")
        database.sql("SELECT pg_reload_conf()")
        commit.result()
    pipeline.wait_for_copy("SELECT * FROM awaited ORDER BY id")


def create_a_key_of_four_texts(pipeline: Pipeline) -> None:
    """Four times `VARCHAR(255)` is too long for MySQL's index."""
    key = {"a": "1", "b": "2", "c": "3", "d": "4", "n": 5}
    pipeline.site.tool(pipeline.bootstrap, "produce --topic wide --reader-property parse.key=true", f"{named('k', key)}\t{named('v', key)}")
    pipeline.put("wide", sink_login(pipeline.database) | {"faithful.copy": "true", "topics": "wide", "collection.name.format": "wide"})
    wait_for_rows(pipeline, "SELECT a, b, c, d, n FROM wide", ["1|2|3|4|5"])
    pipeline.rest.call("DELETE", "/connectors/wide")


def change_the_key(database: Database, table: str, columns: str, name: str = "source") -> None:
    old = f"CONSTRAINT {table}_pkey" if isinstance(database, Postgres) else "PRIMARY KEY"
    database.sql(f"ALTER TABLE {table} DROP {old}, ADD PRIMARY KEY ({columns})", name)


def capture_a_listed_partitioned_table(pipeline: Pipeline) -> None:
    """Also without `faithful.copy`, and with it if the table is listed later."""
    source = pipeline.database.source_options() | {"table.include.list": "public.parted,public.orders"}
    for name, more in (("plain", {}), ("later", {"faithful.copy": "true", "table.include.list": "public.orders"})):
        pipeline.put(name, source | {"topic.prefix": name, "slot.name": name, "publication.name": name} | more)
        until("the snapshot", lambda name=name: pipeline.site.end_offset(pipeline.bootstrap, f"{name}.public.orders"))  # type: ignore[misc]
    until("the rows of the partitions", lambda: pipeline.site.end_offset(pipeline.bootstrap, "plain.public.parted") >= 3)
    pipeline.database.sql("ALTER PUBLICATION later SET (publish_via_partition_root = false)")
    pipeline.put("later", source | {"topic.prefix": "later", "slot.name": "later", "publication.name": "later", "faithful.copy": "true"})
    published = "SELECT 1 FROM pg_publication_tables WHERE (pubname, tablename) = ('later', 'parted')"
    until("the publication", lambda: pipeline.database.sql(published))
    pipeline.database.sql("INSERT INTO parted VALUES (20)")
    until("the new row", lambda: pipeline.site.end_offset(pipeline.bootstrap, "later.public.parted"))
    for name in ("plain", "later"):
        pipeline.rest.call("DELETE", f"/connectors/{name}")


def change(pipeline: Pipeline, topic: str, rows: list[tuple[int, str | None]]) -> None:
    """A row without a name is a delete."""
    events = [{"op": "d"} if name is None else {"op": "c", "after": nested({"id": key, "name": name})} for key, name in rows]
    lines = [f"{named('k', {'id': key})}\t{named('db.t.Envelope', event)}" for (key, _), event in zip(rows, events, strict=True)]
    pipeline.site.tool(pipeline.bootstrap, f"produce --topic {topic} --reader-property parse.key=true", "\n".join(lines))


def outlast_repeats_with_a_second_unique_index(pipeline: Pipeline) -> None:
    """The repeated insert of row 1 meets row 2, and its delete comes in a later batch. A lasting duplicate stops the sink."""
    pipeline.database.sql("CREATE TABLE options (id int PRIMARY KEY, name varchar(9) UNIQUE)", "target")
    options = {"topics": "options", "consumer.override.max.poll.records": 1}
    history: list[tuple[int, str | None]] = [(1, "cache"), (1, None), (2, "cache")]
    change(pipeline, "options", [*history, *history, (3, "cache"), (2, "moved")])
    pipeline.sink("options", options)
    wait_for_rows(pipeline, "SELECT * FROM options ORDER BY id", ["2|moved", "3|cache"])
    assert not warnings(pipeline, "options-0"), warnings(pipeline, "options-0")
    change(pipeline, "options", [(4, "cache"), (5, "last")])
    pipeline.wait_for_failure("options", "add options-0@8 to errors.skip.records")
    pipeline.wait_for_failure("options", "the task was restarted")
    # The next try has taken the event again, and has written the row after it.
    pipeline.database.sql("DELETE FROM options WHERE id = 5", "target")
    change(pipeline, "options", [(5, "last")])
    wait_for_rows(pipeline, "SELECT count(*) FROM options WHERE id = 5", ["1"])
    for _ in range(5):
        assert "options-0@8" in pipeline.rest.jobs("options")[1].get("trace", ""), "the task is shown as simply running"
        time.sleep(0.3)
    offsets = pipeline.rest.call("GET", "/connectors/options/offsets")[1]["offsets"]
    assert [it["offset"]["kafka_offset"] for it in offsets] == [8], offsets
    pipeline.sink("options", options | {"errors.skip.records": "options-0@8"})
    until("the commit", lambda: '"kafka_offset": 11' in json.dumps(pipeline.rest.call("GET", "/connectors/options/offsets")[1]))
    wait_for_rows(pipeline, "SELECT id FROM options ORDER BY id", ["2", "3", "5"])
    until("a healthy task", lambda: "trace" not in pipeline.rest.jobs("options")[1])


def copy_into_foreign_keys(pipeline: Pipeline) -> None:
    """With the manual's parameter, an item can arrive before its cart."""
    database = pipeline.database
    items = "CREATE TABLE items (id int PRIMARY KEY, cart int, FOREIGN KEY (cart) REFERENCES carts (id))"
    database.sql(f"CREATE TABLE carts (id int PRIMARY KEY); {items}", "target")
    is_postgres = isinstance(database, Postgres)
    parameter = "options=-c%20session_replication_role=replica" if is_postgres else "sessionVariables=foreign_key_checks=0"
    produce(pipeline, "items", [{"id": 1, "cart": 7}])
    pipeline.sink("items", {"topics": "items", "connection.url": f"{database.url()}&{parameter}"})
    wait_for_rows(pipeline, "SELECT * FROM items", ["1|7"])


def refuse_a_truncation_in_several_partitions(pipeline: Pipeline) -> None:
    """The sink does not create its topic, which would get the broker's number of partitions."""
    site, bootstrap = pipeline.site, pipeline.bootstrap
    names = {"topics": "spread", "collection.name.format": "spread"}
    pipeline.put("spread", sink_login(pipeline.database) | {"faithful.copy": "true"} | names)
    pipeline.rest.wait_for_states("spread", "RUNNING", "RUNNING")
    until("the group", lambda: re.search('group="connect-spread"', pipeline.log()))
    site.tool(bootstrap, "topics --create --topic spread --partitions 2")
    change(pipeline, "spread", [(1, "row")])
    wait_for_rows(pipeline, "SELECT id FROM spread", ["1"])
    site.tool(bootstrap, "produce --topic spread", named("db.t.Envelope", {"op": "t"}))
    pipeline.wait_for_failure("spread", "the truncation has no order")
    pipeline.rest.call("DELETE", "/connectors/spread")


def copy_into_an_identity_column(pipeline: Pipeline) -> None:
    pipeline.database.sql("CREATE TABLE dumped (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY)", "target")
    produce(pipeline, "dumped", [{"id": 7, "n": 1}])
    pipeline.sink("dumped", {"topics": "dumped"})
    pipeline.wait_for_failure("dumped", "or an identity BY DEFAULT")
    pipeline.database.sql("ALTER TABLE dumped ALTER id SET GENERATED BY DEFAULT", "target")
    pipeline.rest.call("POST", "/connectors/dumped/restart?includeTasks=true")
    wait_for_rows(pipeline, "SELECT id FROM dumped", ["7"])


def name_the_remedy_for_a_table_without_a_key(pipeline: Pipeline) -> None:
    pipeline.site.tool(pipeline.bootstrap, "produce --topic keyless", named("db.keyless.Envelope", {"op": "c", "after": nested({"n": 1})}))
    pipeline.sink("keyless", {"topics": "keyless"})
    pipeline.wait_for_failure("keyless", "set faithful.copy=true")
    assert "errors.skip.records" not in json.dumps(pipeline.rest.jobs("keyless"))
    pipeline.sink("keyless", {"topics": "keyless", "faithful.copy": "true", "collection.name.format": "keyless"})
    wait_for_rows(pipeline, "SELECT n FROM keyless", ["1"])
    pipeline.rest.call("DELETE", "/connectors/keyless")


def round_fractions_and_keep_an_older_sink_rounding(pipeline: Pipeline) -> None:
    """Every sink rounds a fraction of a second. Only the one that was stored with the mark `rounds` also rounds a number."""
    moment = "timestamp(0)" if isinstance(pipeline.database, Postgres) else "datetime"
    rows = [{"id": 1, "at": timestamp("2024-05-06 17:30:00.123456")}, {"id": 2, "price": decimal("0.26")}]
    for name in ("newer", "older"):
        pipeline.database.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, at {moment}, price decimal(5,1))", "target")
        produce(pipeline, name, rows)
    config = sink_login(pipeline.database) | {"insert.mode": "upsert", "primary.key.mode": "record_key", "errors.tolerance": "all"}
    store(pipeline, "older", config | {"topics": "older"}, {"version": 2, "rounds": True})
    pipeline.sink("newer", {"topics": "newer"})
    wait_for_rows(pipeline, "SELECT id FROM older WHERE at = '2024-05-06 17:30:00' OR price = 0.3 ORDER BY id", ["1", "2"])
    pipeline.wait_for_failure("newer", "add price to inexact.fields")
    wait_for_rows(pipeline, "SELECT id FROM newer", ["1"])
    pipeline.rest.call("DELETE", "/connectors/newer")


def keep_a_standalone_sink_exact(pipeline: Pipeline) -> None:
    """The older sink's offsets have no stamp, and it refuses to round all the same."""
    site, rest = pipeline.site, Rest(f"http://127.0.0.1:{broker.free_port()}")
    worker = {"bootstrap.servers": pipeline.bootstrap, "key.converter": "Json", "value.converter": "Json", "listeners": rest.url}
    files = [site.properties("standalone", worker | {"offset.storage.file.filename": "offsets"})]
    for name in ("alone_older", "alone_newer"):
        pipeline.database.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, price decimal(5,1))", "target")
        produce(pipeline, name, [{"id": 1, "price": decimal("0.2")}])
        files.append(site.properties(name, sink_login(pipeline.database) | {"name": name, "topics": name}))
    commit_without_stamp(pipeline, "alone_older")
    process = site.start(site.command("milena", "connect-standalone", *files))
    until("the commits", lambda: committed(rest, "alone_older") == committed(rest, "alone_newer") == 1)
    stop(process)
    for name in ("alone_older", "alone_newer"):
        produce(pipeline, name, [{"id": 2, "price": decimal("0.26")}])
    process = site.start(site.command("milena", "connect-standalone", *files))
    for name in ("alone_older", "alone_newer"):
        until("the refusal", lambda name=name: "add price to inexact.fields" in json.dumps(rest.jobs(name)))
        wait_for_rows(pipeline, f"SELECT price FROM {name}", ["0.2"])
    stop(process)


def create_tables(database: Database, tables: list[str]) -> None:
    database.sql("".join(f"CREATE TABLE {it} (id int PRIMARY KEY); INSERT INTO {it} VALUES (1), (2);" for it in tables))


def check_copies(site: Site, database: Database) -> None:
    pipeline, tables = Pipeline(site, database, exactly_once=False), ["orders", "unfilled", "redefined", "thinned", "awaited"]
    database.sql(SIGNALS)
    create_tables(database, tables)
    cases = [fill_new_columns, repair_columns_that_cannot_be_filled, create_a_key_of_four_texts, keep_trying_until_the_copy_is_changed]
    if isinstance(database, Postgres):
        database.sql(PARTED)
        tables.append("parted")
        cases += [fill_the_values_that_the_rows_have, capture_a_listed_partitioned_table]
        cases += [refuse_a_truncation_in_several_partitions, copy_into_an_identity_column]
        cases.insert(0, fill_a_column_whose_transaction_is_not_visible_yet)
    else:
        cases += [repair_a_default_that_only_a_delete_has_sent, copy_keys_whose_index_has_another_order]
    start_copy(pipeline, tables)
    for table in tables:
        pipeline.wait_for_copy(f"SELECT * FROM {table} ORDER BY id")
    cases += [copy_into_foreign_keys, name_the_remedy_for_a_table_without_a_key, round_fractions_and_keep_an_older_sink_rounding]
    for case in [*cases, fill_a_column_after_a_dropped_one, keep_a_standalone_sink_exact, outlast_repeats_with_a_second_unique_index]:
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {
    f"{kind.__name__.lower()}_copies": lambda site, kind=kind: check_copies(site, kind(site))  # type: ignore[misc]
    for kind in (Postgres, MariaDb, MySql)
}
