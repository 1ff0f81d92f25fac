"""A copy of a database stays equal: through migrations, crashes, unique indexes and foreign keys."""

import json
import re
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor

from capture import Pipeline, series
from capture_reports import wait_for_warnings
from databases import PASSWORD, USER, Database, MariaDb, MySql, Postgres
from formats import committed
from migration import commit_without_stamp, store
from rig import broker
from rig.servers import Rest, Site, stop, until
from sink_cases import produce, wait_for_rows
from sink_exactness import decimal, named, nested, timestamp

SIGNALS = "CREATE TABLE signals (id varchar(64) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048))"


def sink_login(database: Database) -> dict[str, object]:
    login = {"connection.url": database.url(), "connection.username": USER, "connection.password": PASSWORD}
    return {"connector.class": "JdbcSinkConnector", **login}


def start_copy(pipeline: Pipeline, tables: list[str], more: Mapping[str, object] | None = None) -> None:
    """The manual's recipe."""
    namespace = pipeline.database.namespace
    listed = {"table.include.list": ",".join(f"{namespace}.{table}" for table in tables), "signal.data.collection": f"{namespace}.signals"}
    # MySQL's user may not lock tables.
    listed |= {"snapshot.locking.mode": "none"} if isinstance(pipeline.database, MySql) else {}
    pipeline.source({"faithful.copy": "true", "publication.autocreate.mode": None, **listed, **(more or {})})
    topics = ",".join(map(pipeline.topic, tables))
    pipeline.put("copy", sink_login(pipeline.database) | {"faithful.copy": "true", "topics": topics})


def copy_again(pipeline: Pipeline, table: str, condition: str | None = None, *, truncate: bool = False) -> None:
    name = f"{pipeline.database.namespace}.{table}"
    conditions = [{"data-collection": name, "filter": condition}] if condition else []
    data = {"data-collections": [name], "additional-conditions": conditions, "truncate": truncate}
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
    """It could be the dropped one under another name, which only the warning can say."""
    pipeline.database.sql("ALTER TABLE orders DROP plain; ALTER TABLE orders ADD rating int DEFAULT 6; INSERT INTO orders (id) VALUES (11)")
    pipeline.wait_for_copy("SELECT id, rating FROM orders ORDER BY id")
    assert re.search('value_altered schema="orders" field="rating".*renamed', pipeline.log())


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


def report_columns_that_cannot_be_filled(pipeline: Pipeline) -> None:
    """Each row gets another value, or MySQL has lost the default. The warnings' remedy fills the columns."""
    if isinstance(pipeline.database, Postgres):
        migration = "ALTER TABLE unfilled ADD n serial, ADD changed int NOT NULL DEFAULT 1, ADD at float8 DEFAULT random()"
        expected = {"n", "changed", "at"}
    else:
        migration = "ALTER TABLE unfilled ADD n int NOT NULL DEFAULT 4, ADD changed int NOT NULL DEFAULT 1, ADD at datetime DEFAULT now()"
        migration += "; ALTER TABLE unfilled ALTER n DROP DEFAULT"
        expected = {"n", "at"}
    migration += "; ALTER TABLE unfilled ALTER changed SET DEFAULT 2; INSERT INTO unfilled (id, n) VALUES (9, 5)"
    migrate_while_stopped(pipeline, migration)
    wait_for_rows(pipeline, "SELECT count(*), count(at), count(n) FROM unfilled", ["3|1|1"])
    assert set(re.findall(r'value_altered schema="unfilled" field="(\w+)".*with a snapshot', pipeline.log())) == expected
    assert "changed" in expected or re.search("table_changed_outside_log.*unfilled.*the default of the column changed", pipeline.log())
    copy_again(pipeline, "unfilled")
    pipeline.wait_for_copy("SELECT id, n, changed, at IS NULL FROM unfilled ORDER BY id")


def report_a_column_each_time_that_it_is_added(pipeline: Pipeline) -> None:
    """A migration is rolled back and applied again."""
    database = pipeline.database
    column = "qty serial" if isinstance(database, Postgres) else "qty int NOT NULL"
    for count in (1, 2):
        database.sql(f"ALTER TABLE again ADD {column}; INSERT INTO again VALUES ({count + 2}, 0)")
        pipeline.wait_for_copy("SELECT id FROM again ORDER BY id")
        assert len(re.findall('value_altered schema="again" field="qty"', pipeline.log())) == count
        for name in ("source", "target"):
            database.sql("ALTER TABLE again DROP qty", name)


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


def go_on_beside_a_new_table_without_a_key(pipeline: Pipeline) -> None:
    config = pipeline.rest.call("GET", "/connectors/in/config")[1]
    pipeline.database.sql("CREATE TABLE backup AS SELECT 1 AS id")
    pipeline.put("in", config | {"table.include.list": config["table.include.list"] + ",public.backup"})
    wait_for_warnings(pipeline, ["table_not_published.*backup.*give it a primary key"])
    pipeline.database.sql("INSERT INTO again VALUES (20)")
    pipeline.wait_for_copy("SELECT id FROM again ORDER BY id")


def report_a_default_that_only_a_delete_has_sent(pipeline: Pipeline) -> None:
    """The copy takes no column from the delete. MySQL's catalog also shows only one of the other defaults exactly."""
    database = pipeline.database
    added = "ADD plan varchar(9) DEFAULT 'free', ADD mark binary(4) DEFAULT 0xFF00FE01, ADD mood varchar(9) CHARSET utf8mb4 DEFAULT '👍'"
    added += ", ADD since timestamp NOT NULL DEFAULT '2020-06-01 12:00:00', ADD ratio float DEFAULT 3.1415927, ADD half float DEFAULT 0.5"
    database.sql(f"SET time_zone = '+09:00'; ALTER TABLE thinned {added}; DELETE FROM thinned WHERE id = 2")
    pipeline.wait_for_copy("SELECT id FROM thinned")
    database.sql("ALTER TABLE thinned ALTER plan SET DEFAULT 'paid'; INSERT INTO thinned (id) VALUES (3)")
    unfilled = [f'value_altered schema="thinned" field="{name}"' for name in ("mark", "mood", "since", "ratio")]
    wait_for_warnings(pipeline, ["table_changed_outside_log.*thinned.*the default of the column plan", *unfilled])
    pipeline.wait_for_copy("SELECT id, half FROM thinned ORDER BY id")
    copy_again(pipeline, "thinned")
    pipeline.wait_for_copy("SELECT id, plan, hex(mark), hex(mood) FROM thinned ORDER BY id")


def report_migrations_while_capture_is_stopped(pipeline: Pipeline) -> None:
    """Each leaves the earlier rows of the copy wrong, and the records alone show only the rename."""
    tables = {"renamed": "RENAME COLUMN note TO remark"}
    if isinstance(pipeline.database, Postgres):
        tables |= {"readded": "DROP note, ADD note varchar(9)", "retyped": "ALTER note TYPE char(9) USING upper(note)"}
    migration = "".join(f"ALTER TABLE {table} {change}; INSERT INTO {table} VALUES (9, NULL);" for table, change in tables.items())
    migrate_while_stopped(pipeline, migration)
    until("the sink's warning", lambda: re.search('value_altered schema="renamed" field="remark".*a renamed column', pipeline.log()))
    for table in tables:
        wait_for_warnings(pipeline, [f'table_changed_outside_log table="[a-z]+[.]{table}"'])
        copy_again(pipeline, table)
    for table in tables:
        column = "remark" if table == "renamed" else "note"
        pipeline.wait_for_copy(f"SELECT id, trim({column}) FROM {table} ORDER BY id")


def report_a_column_that_returns(pipeline: Pipeline) -> None:
    """No reading of the catalog sees the first column, and the task restarts before its name returns."""
    database, event = pipeline.database, "table_changed_outside_log.*retried"
    database.sql("BEGIN; ALTER TABLE retried ADD coupon text; UPDATE retried SET coupon = 'bad'; ALTER TABLE retried DROP coupon; COMMIT")
    wait_for_warnings(pipeline, [f"{event}.*added and dropped again.*drop the column in the table's copies"])
    migrate_while_stopped(pipeline, "ALTER TABLE retried ADD coupon text; UPDATE retried SET coupon = 'good' WHERE id = 1")
    wait_for_warnings(pipeline, [f"{event}.*the new column coupon.*copy the table again"])
    copy_again(pipeline, "retried")
    pipeline.wait_for_copy("SELECT * FROM retried ORDER BY id")


def report_other_ddl_while_capture_is_stopped(pipeline: Pipeline) -> None:
    """One truncation is sent just before the stop, and one after it. Neither is reported, nor is a vacuum or a new column."""
    database = pipeline.database
    database.sql("VACUUM ANALYZE calm")
    database.sql("TRUNCATE emptied; INSERT INTO emptied VALUES (3)")
    pipeline.wait_for_copy("SELECT id FROM emptied")
    migration = """
        TRUNCATE calm; ALTER TABLE calm ADD n int DEFAULT 1; INSERT INTO calm VALUES (3);
        DROP TABLE low; ALTER TABLE sliced ATTACH PARTITION loose FOR VALUES FROM (5) TO (9);
        CREATE TABLE fresh PARTITION OF sliced FOR VALUES FROM (9) TO (20);
        ALTER TYPE size RENAME VALUE 's' TO 'small'; ALTER TABLE scaled ALTER id TYPE int USING id * 100
    """
    migrate_while_stopped(pipeline, migration)
    changes = ["parted.*low was dropped", "sliced.*loose was attached", "labelled.*s was renamed to small", "scaled.*rewritten"]
    wait_for_warnings(pipeline, [f"table_changed_outside_log.*{change}" for change in changes])
    pipeline.wait_for_copy("SELECT * FROM calm")
    assert not re.findall(r"name=in-0.*table_changed_outside_log.*[.](?:calm|emptied|fresh)\b.*", pipeline.log())


def report_defaults_that_a_rewrite_erases(pipeline: Pipeline) -> None:
    """One column is added together with the rewrite. A reading sees the other one first, but no record has it until after the rewrite."""
    database, event = pipeline.database, "table_changed_outside_log.*"
    added = "ALTER TABLE {0} ADD status text DEFAULT 'active'; ALTER TABLE {0} ALTER status DROP DEFAULT;"
    database.sql(f"BEGIN; {added.format('widened')} {added.format('vacuumed')} ALTER TABLE widened ALTER id TYPE bigint; COMMIT")
    wait_for_warnings(pipeline, [f"{event}widened.*it was rewritten and the type of id.*any column"])
    assert not warnings(pipeline, "vacuumed"), warnings(pipeline, "vacuumed")
    database.sql("VACUUM FULL vacuumed")
    for table in ("widened", "vacuumed"):
        database.sql(f"INSERT INTO {table} VALUES (9, 'new')")
        wait_for_warnings(pipeline, [f'{event}{table}.*the added column status.*remedy="copy the table again'])
        assert "harmless" not in str(warnings(pipeline, table))
        copy_again(pipeline, table)
        pipeline.wait_for_copy(f"SELECT * FROM {table} ORDER BY id")


def report_a_wider_selection(pipeline: Pipeline) -> None:
    """A column and a table are left out for a while. Narrowing the selection is not reported."""
    database, event = pipeline.database, "table_changed_outside_log.*"
    config = pipeline.rest.call("GET", "/connectors/in/config")[1]
    listed = ",".join(name for name in config["table.include.list"].split(",") if not name.endswith(".paused"))
    pipeline.put("in", config | {"table.include.list": listed, "column.exclude.list": ".*[.]hidden[.]consent"})
    until("the narrower selection", lambda: "consent" in json.dumps(pipeline.rest.call("GET", "/connectors/in/offsets")[1]))
    database.sql("DELETE FROM paused WHERE id = 1; ALTER TABLE hidden ADD consent int NOT NULL DEFAULT 1")
    database.sql("UPDATE hidden SET consent = 0 WHERE id = 2; INSERT INTO hidden (id) VALUES (3)")
    pipeline.wait_for_copy("SELECT id FROM hidden ORDER BY id")
    assert not warnings(pipeline, "hidden") + warnings(pipeline, "paused"), pipeline.log()
    pipeline.put("in", config)
    wait_for_warnings(pipeline, [f"{event}hidden.*the column consent until now.*copy the table", f"{event}paused.*set truncate"])
    assert len(re.findall("did not select", pipeline.log())) == 2
    for table in ("hidden", "paused"):
        copy_again(pipeline, table, truncate=table == "paused")
        pipeline.wait_for_copy(f"SELECT * FROM {table} ORDER BY id")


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


def report_a_new_time_zone(pipeline: Pipeline) -> None:
    """In UTC, PostgreSQL changes the type without a rewrite."""
    retype = "SET timezone = 'UTC'; ALTER TABLE zoned ALTER at TYPE timestamptz"
    pipeline.database.sql(f"{retype}; INSERT INTO zoned VALUES (2, '2030-01-02 03:04+05')")
    wait_for_warnings(pipeline, ["table_changed_outside_log.*zoned.*to timestamp with time zone.*give the column the new type"])
    pipeline.database.sql(retype, "target")
    pipeline.wait_for_copy("SELECT * FROM zoned ORDER BY id")


def create_a_key_of_four_texts(pipeline: Pipeline) -> None:
    """Four times `VARCHAR(255)` is too long for MySQL's index."""
    key = {"a": "1", "b": "2", "c": "3", "d": "4", "n": 5}
    pipeline.site.tool(pipeline.bootstrap, "produce --topic wide --reader-property parse.key=true", f"{named('k', key)}\t{named('v', key)}")
    pipeline.put("wide", sink_login(pipeline.database) | {"faithful.copy": "true", "topics": "wide", "collection.name.format": "wide"})
    wait_for_rows(pipeline, "SELECT a, b, c, d, n FROM wide", ["1|2|3|4|5"])
    pipeline.rest.call("DELETE", "/connectors/wide")


def allow_nulls(database: Database, table: str, column: str) -> None:
    change = f"ALTER {column} DROP NOT NULL" if isinstance(database, Postgres) else f"MODIFY {column} int"
    database.sql(f"ALTER TABLE {table} {change}", "target")


def follow_the_remedies_for_former_keys(pipeline: Pipeline) -> None:
    """The copy gets its new key before the records with the old one. Later the source drops the key that it had in between."""
    database = pipeline.database
    drop_key = "DROP CONSTRAINT early_pkey" if isinstance(database, Postgres) else "DROP PRIMARY KEY"
    database.sql("ALTER TABLE early ADD code int; UPDATE early SET code = id + 10", "target")
    change_the_key(database, "early", "code", "target")
    database.sql("INSERT INTO early VALUES (3); ALTER TABLE early ADD code int; UPDATE early SET code = id + 10")
    change_the_key(database, "early", "code")
    database.sql("INSERT INTO early VALUES (4, 14)")
    pipeline.wait_for_failure("copy", "instead replace the primary key with one unique index for each of the two keys")
    database.sql(f"ALTER TABLE early {drop_key}, ADD UNIQUE (id), ADD UNIQUE (code)", "target")
    allow_nulls(database, "early", "code")
    pipeline.wait_for_copy("SELECT id, code FROM early ORDER BY code")
    database.sql("ALTER TABLE early DROP COLUMN id; INSERT INTO early VALUES (15)")
    pipeline.wait_for_failure("copy", "allow nulls in the table's column too")
    allow_nulls(database, "early", "id")
    pipeline.wait_for_copy("SELECT code FROM early ORDER BY code")


def follow_the_remedies_for_other_types(pipeline: Pipeline) -> None:
    """A UUID takes the place of an integer key, and a UUID column then becomes text."""
    database = pipeline.database
    database.sql("""
        BEGIN; ALTER TABLE replaced DROP id, ADD id uuid PRIMARY KEY DEFAULT gen_random_uuid(), ADD other uuid;
        UPDATE replaced SET other = id WHERE ctid = '(0,1)'; COMMIT
    """)
    pipeline.wait_for_failure("copy", "if the source's rows have got new keys, drop the table")
    assert "no plain number" not in str(warnings(pipeline, "replaced"))
    database.sql("DROP TABLE replaced", "target")
    copy_again(pipeline, "replaced")
    pipeline.wait_for_copy("SELECT id, other FROM replaced ORDER BY id")
    database.sql("ALTER TABLE replaced ALTER other TYPE text; INSERT INTO replaced (other) VALUES ('none')")
    pipeline.wait_for_failure("copy", "\"none\" (SQLSTATE 22P02); if the source's column has a new type")
    database.sql("ALTER TABLE replaced ALTER other TYPE text", "target")
    pipeline.wait_for_copy("SELECT id, other FROM replaced ORDER BY id")


def change_the_key(database: Database, table: str, columns: str, name: str = "source") -> None:
    old = f"CONSTRAINT {table}_pkey" if isinstance(database, Postgres) else "PRIMARY KEY"
    database.sql(f"ALTER TABLE {table} DROP {old}, ADD PRIMARY KEY ({columns})", name)


def follow_the_remedies_for_a_changed_key(pipeline: Pipeline) -> None:
    """The copy's rows have the values of the first new key, and lack those of the second. One batch has events with two keys."""
    database = pipeline.database
    tolerant = {"topics": pipeline.topic("rekeyed"), "collection.name.format": "tolerant", "errors.tolerance": "all"}
    pipeline.rest.call("PUT", "/connectors/copy/pause")
    pipeline.rest.wait_for_states("copy", "PAUSED", "PAUSED")
    database.sql("ALTER TABLE rekeyed ADD code int; UPDATE rekeyed SET code = id + 10")
    change_the_key(database, "rekeyed", "code")
    database.sql("INSERT INTO rekeyed VALUES (1, 13)")
    until("the events", lambda: pipeline.site.end_offset(pipeline.bootstrap, pipeline.topic("rekeyed")) == 5)
    pipeline.rest.call("PUT", "/connectors/copy/resume")
    pipeline.sink("tolerant", tolerant)
    for name in ("copy", "tolerant"):
        pipeline.wait_for_failure(name, 'no unique index on the key ["code"], so an upsert would add a second row; make exactly those')
        assert "errors.skip.records" not in json.dumps(pipeline.rest.jobs(name))
    database.sql("INSERT INTO places VALUES (8, 'c', 1)")
    pipeline.wait_for_copy("SELECT id FROM places ORDER BY id")
    for table in ("rekeyed", "tolerant"):
        change_the_key(database, table, "code", "target")
        pipeline.wait_for_copy("SELECT id, code FROM rekeyed ORDER BY code", f"SELECT id, code FROM {table} ORDER BY code")
    pipeline.rest.call("DELETE", "/connectors/tolerant")
    if isinstance(database, Postgres):
        database.sql("ALTER TABLE rekeyed DROP CONSTRAINT rekeyed_pkey, ADD number serial PRIMARY KEY")
    else:
        database.sql("ALTER TABLE rekeyed DROP PRIMARY KEY, ADD number int AUTO_INCREMENT PRIMARY KEY")
    database.sql("INSERT INTO rekeyed (id, code) VALUES (1, 13)")
    pipeline.wait_for_failure("copy", 'the key ["number"]')
    pipeline.wait_for_failure("copy", "drop the table and copy the source's table again with a snapshot")
    database.sql("DROP TABLE rekeyed", "target")
    copy_again(pipeline, "rekeyed")
    pipeline.wait_for_copy("SELECT id, code, number FROM rekeyed ORDER BY number")


def stop_at_a_delete_with_a_new_key_column(pipeline: Pipeline) -> None:
    """The delete is the first change that has the column, so the copy's rows have no value by which it could find its row."""
    database, added = pipeline.database, "ALTER TABLE tenanted ADD tenant int NOT NULL DEFAULT 1"
    database.sql(added)
    change_the_key(database, "tenanted", "tenant, id")
    database.sql("DELETE FROM tenanted WHERE id = 2")
    pipeline.wait_for_failure("copy", 'the key ["tenant", "id"]')
    database.sql(added, "target")
    change_the_key(database, "tenanted", "tenant, id", "target")
    pipeline.wait_for_copy("SELECT id, tenant FROM tenanted")


def follow_the_remedies_while_the_sink_is_behind(pipeline: Pipeline) -> None:
    """The backlog has rows that DDL has removed, and numbers for a column that is text later in the same batch. A new sink reads both."""
    database = pipeline.database
    pipeline.rest.call("PUT", "/connectors/copy/pause")
    pipeline.rest.wait_for_states("copy", "PAUSED", "PAUSED")
    database.sql("ALTER TABLE behind ADD zip int; UPDATE behind SET zip = id; UPDATE behind SET zip = zip + 1")
    database.sql("CREATE TABLE next (id int PRIMARY KEY, zip varchar(9)); INSERT INTO next VALUES (2, '002'), (3, '003')")
    if isinstance(database, Postgres):
        database.sql("DROP TABLE next; ALTER TABLE behind ALTER id TYPE int USING id + 1, ALTER zip TYPE varchar(9) USING '00' || zip")
    else:
        database.sql("DROP TABLE behind; RENAME TABLE next TO behind")
    wait_for_warnings(pipeline, ["table_changed_outside_log.*behind.*a signal that sets truncate"])
    copy_again(pipeline, "behind", truncate=True)
    until("the snapshot", lambda: re.search("incremental_snapshot_completed.*behind", pipeline.log()))
    pipeline.rest.call("PUT", "/connectors/copy/resume")
    names = {"topics": pipeline.topic("behind"), "collection.name.format": "later"}
    pipeline.put("later", sink_login(database) | {"faithful.copy": "true"} | names)
    for table in ("behind", "later"):
        pipeline.wait_for_copy("SELECT id, zip FROM behind ORDER BY id", f"SELECT id, zip FROM {table} ORDER BY id")
    pipeline.rest.call("DELETE", "/connectors/later")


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


def report_moves_between_captured_names(pipeline: Pipeline) -> None:
    """A second connector captures every name. No reading of the catalog sees the table `moved_tmp`, nor the name `moved_away`."""
    database, event = pipeline.database, 'name=every-0.*table_changed_outside_log table="public[.]moved_'
    tables = ("live", "next", "back", "calm")
    database.sql("".join(f"CREATE TABLE moved_{it} (id int PRIMARY KEY); INSERT INTO moved_{it} VALUES (1);" for it in tables))
    database.sql("CREATE TABLE moved_parent (id int PRIMARY KEY) PARTITION BY HASH (id)")
    database.sql("CREATE TABLE moved_part PARTITION OF moved_parent FOR VALUES WITH (MODULUS 1, REMAINDER 0)")
    database.sql("CREATE PUBLICATION every FOR ALL TABLES WITH (publish_via_partition_root = true)")
    names = {"topic.prefix": "every", "slot.name": "every", "publication.name": "every", "table.include.list": "public.moved_.*"}
    pipeline.put("every", database.source_options() | names | {"faithful.copy": "true", "publication.autocreate.mode": "disabled"})
    until("the snapshot", lambda: pipeline.site.end_offset(pipeline.bootstrap, "every.public.moved_next"))
    database.sql("""
        BEGIN; UPDATE moved_live SET id = 2; UPDATE moved_calm SET id = 2; ALTER TABLE moved_parent DETACH PARTITION moved_part;
        ALTER TABLE moved_live RENAME TO moved_old; ALTER TABLE moved_next RENAME TO moved_live;
        CREATE TABLE moved_tmp (id int PRIMARY KEY); INSERT INTO moved_tmp VALUES (1); ALTER TABLE moved_tmp RENAME TO moved_new;
        ALTER TABLE moved_back RENAME TO moved_away; UPDATE moved_away SET id = 2; ALTER TABLE moved_away RENAME TO moved_back; COMMIT
    """)
    moves = ["live.*left it.*renamed", "live.*joined it.*renamed", "old.*joined it", "next.*left it", "parent.*left it.*was detached"]
    moves += ["part.*joined it.*was detached", "new.*its name was public.moved_tmp", "back.*its name was public.moved_away"]
    wait_for_warnings(pipeline, [event + move for move in moves])
    assert len(re.findall(event, pipeline.log())) == len(moves), re.findall(f"{event}.*", pipeline.log())
    pipeline.rest.call("DELETE", "/connectors/every")
    database.sql("DROP PUBLICATION every")


def follow_a_number_into_text(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("ALTER TABLE places ADD zip int NOT NULL DEFAULT 5; INSERT INTO places VALUES (3, 8000)")
    pipeline.wait_for_copy("SELECT * FROM places ORDER BY id")
    change = "ALTER zip TYPE varchar(10)" if isinstance(database, Postgres) else "MODIFY zip varchar(10)"
    database.sql(f"ALTER TABLE places {change}; INSERT INTO places VALUES (4, '01234'), (5, 'SW1A 1AA')")
    pipeline.wait_for_copy("SELECT * FROM places ORDER BY id")
    database.sql("ALTER TABLE places ADD fee decimal(8,2); INSERT INTO places VALUES (6, 'a', 1.5)")
    change = "ALTER fee TYPE decimal(14,4)" if isinstance(database, Postgres) else "MODIFY fee decimal(14,4)"
    database.sql(f"ALTER TABLE places {change}; INSERT INTO places VALUES (7, 'b', 1.2345)")
    pipeline.wait_for_copy("SELECT id, round(fee, 4) FROM places ORDER BY id")


def add_a_column_during_a_snapshot(pipeline: Pipeline) -> None:
    """The filter makes each chunk slow, so that the DDL waits for one, and the next chunk for the DDL."""
    sent = pipeline.metric("snapshot_rows_total")
    copy_again(pipeline, "chunked", "(SELECT pg_sleep(0.3)) IS NOT NULL")
    until("the first chunk", lambda: pipeline.metric("snapshot_rows_total") > sent)
    pipeline.database.sql("BEGIN; ALTER TABLE chunked ADD note text; UPDATE chunked SET note = 'n' || id; SELECT pg_sleep(0.1); COMMIT")
    until("the end of the snapshot", lambda: re.search("incremental_snapshot_completed.*chunked", pipeline.log()))
    pipeline.database.sql("INSERT INTO chunked VALUES (999, 'n999')")
    pipeline.wait_for_copy("SELECT * FROM chunked ORDER BY id")
    last = {event["after"]["id"]: event["after"].get("note") for event in pipeline.events("chunked")}
    assert all(note == f"n{number}" for number, note in last.items()), last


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


def warn_of_a_truncation_in_several_partitions(pipeline: Pipeline) -> None:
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
    wait_for_warnings(pipeline, ['value_altered schema="spread".*a truncation has no order'])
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
    assert re.search('value_altered schema="newer" field="at".*fraction of a second', pipeline.log())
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


def check_copies(site: Site, database: Database) -> None:
    pipeline, tables = Pipeline(site, database, exactly_once=False), ["orders", "unfilled", "places", "chunked", "rekeyed", "redefined"]
    tables += ["early", "replaced", "renamed", "readded", "retyped", "hidden", "paused", "thinned", "tenanted", "behind", "again"]
    database.sql(SIGNALS + "".join(f"; CREATE TABLE {it} (id int PRIMARY KEY); INSERT INTO {it} VALUES (1), (2)" for it in tables))
    database.sql("".join(f"ALTER TABLE {it} ADD note varchar(9); UPDATE {it} SET note = 'n';" for it in ("renamed", "readded", "retyped")))
    cases = [fill_new_columns, report_columns_that_cannot_be_filled, follow_a_number_into_text, follow_the_remedies_for_a_changed_key]
    cases += [report_migrations_while_capture_is_stopped, follow_the_remedies_for_former_keys, report_a_wider_selection]
    cases += [create_a_key_of_four_texts, stop_at_a_delete_with_a_new_key_column, follow_the_remedies_while_the_sink_is_behind]
    cases += [report_a_column_each_time_that_it_is_added, keep_trying_until_the_copy_is_changed]
    if isinstance(database, Postgres):
        database.sql("""
            CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (2);
            CREATE TABLE high PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (1), (2)
        """)
        tables.append("parted")
        database.sql(f"INSERT INTO chunked SELECT seq + 2 FROM {series(database, 48)}")
        cases += [add_a_column_during_a_snapshot, fill_the_values_that_the_rows_have, capture_a_listed_partitioned_table]
        added = ["retried", "calm", "emptied", "labelled", "scaled", "widened", "vacuumed", "awaited"]
        database.sql("".join(f"CREATE TABLE {it} (id int PRIMARY KEY); INSERT INTO {it} VALUES (1), (2);" for it in added))
        database.sql("""
            CREATE TYPE size AS ENUM ('s'); ALTER TABLE labelled ADD size size DEFAULT 's'; CREATE TABLE loose (id int PRIMARY KEY);
            CREATE TABLE sliced (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE slice PARTITION OF sliced FOR VALUES FROM (0) TO (5); INSERT INTO sliced VALUES (1);
            CREATE TABLE zoned (id int PRIMARY KEY, at timestamp); INSERT INTO zoned VALUES (1, '2030-01-01')
        """)
        tables += [*added, "sliced", "zoned"]
        cases += [follow_the_remedies_for_other_types, report_a_column_that_returns, report_other_ddl_while_capture_is_stopped]
        cases += [report_defaults_that_a_rewrite_erases, report_a_new_time_zone, report_moves_between_captured_names]
        cases += [warn_of_a_truncation_in_several_partitions, copy_into_an_identity_column, go_on_beside_a_new_table_without_a_key]
        cases.insert(0, fill_a_column_whose_transaction_is_not_visible_yet)
    else:
        cases += [report_a_default_that_only_a_delete_has_sent, copy_keys_whose_index_has_another_order]
    start_copy(pipeline, tables, {"incremental.snapshot.chunk.size": 10})
    for table in tables:
        pipeline.wait_for_copy(f"SELECT * FROM {table} ORDER BY id")
    cases += [copy_into_foreign_keys, name_the_remedy_for_a_table_without_a_key, round_fractions_and_keep_an_older_sink_rounding]
    for case in [*cases, fill_a_column_after_a_dropped_one, keep_a_standalone_sink_exact, outlast_repeats_with_a_second_unique_index]:
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    if isinstance(database, Postgres):
        assert not re.search("name=in-0.*table_changed_outside_log.*orders.*rewritten", pipeline.log()), "the truncation was sent"
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {
    f"{kind.__name__.lower()}_copies": lambda site, kind=kind: check_copies(site, kind(site))  # type: ignore[misc]
    for kind in (Postgres, MariaDb, MySql)
}
