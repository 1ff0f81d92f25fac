"""`milena copy` and capture take sources as they are: any names, PostgreSQL 18's generated columns, and shared publications."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from capture import Pipeline
from capture_changes import Postgres18
from copy_command import Copy, allow_snapshots, url
from copy_repairs import QUICK, assert_equal
from databases import PASSWORD, Database, MariaDb, MySql, Postgres
from rig.servers import TIMEOUT_SECONDS, Site, stop, until
from table_readers import Reader

NAMES = ["用户", "订单", "Orders", "orders", "a.b", "a b"]


def postgres_copied_names(site: Site) -> None:
    database = Postgres(site)
    for name in NAMES:
        database.sql(f"""CREATE TABLE "{name}" (name text PRIMARY KEY); INSERT INTO "{name}" VALUES ('{name}')""")
    bootstrap = site.broker()
    lake = site.directory / "lake"
    copies = [Copy(site, bootstrap, database, database, "sql"), Copy(site, bootstrap, database, lake, "lake")]
    for flags in ([], ["--again", "订单"]):
        for copy in copies:
            done = copy.run("--to-end", *flags)
            assert done.returncode == 0 and "6 tables." in done.stdout, done.stdout
        assert copies[0].run("--verify").returncode == 0
        reader = Reader(site, "pyiceberg")
        assert sorted(row["name"] for table in lake.glob("public/*") for row in reader.rows(table)) == sorted(NAMES)
    for variables, is_trusted in (({}, False), ({"PGSSLROOTCERT": str(database.ca)}, True)):
        environment = os.environ | {"PGSSLMODE": "verify-full"} | variables
        done = subprocess.run([*copies[0].command, "--to-end"], env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        assert (done.returncode == 0) == is_trusted and ("certificate" in done.stderr) != is_trusted, done.stderr


def postgres18_generated_columns(site: Site) -> None:
    database = Postgres18(site)
    database.sql("""
        CREATE TABLE posts (id int PRIMARY KEY, n int, twice int GENERATED ALWAYS AS (n * 2) STORED);
        CREATE TABLE views (id int PRIMARY KEY, n int, twice int GENERATED ALWAYS AS (n * 2) VIRTUAL);
        CREATE TABLE keys (n int, id int GENERATED ALWAYS AS (n * 2) STORED PRIMARY KEY); CREATE TABLE logs (n int);
        ALTER TABLE posts REPLICA IDENTITY FULL; ALTER TABLE views REPLICA IDENTITY FULL;
        INSERT INTO posts VALUES (1, 1); INSERT INTO views VALUES (1, 1); INSERT INTO keys VALUES (1); INSERT INTO logs VALUES (1)
    """)
    updates = "".join(f"UPDATE {table} SET n = n + 1;" for table in ("posts", "views", "keys", "logs"))
    queries = [f"SELECT n FROM {table}" for table in ("posts", "views", "keys", "logs")]
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.start()
    copy.wait_for("Out of date: public.views.*REPLICA IDENTITY DEFAULT")
    database.sql(f"{updates} ALTER TABLE logs ADD twice int GENERATED ALWAYS AS (n * 2) STORED; {updates}")
    database.sql(f"ALTER TABLE views REPLICA IDENTITY DEFAULT; {updates}")
    assert_equal(database, copy, *queries)
    database.sql("ALTER TABLE logs ADD thrice int GENERATED ALWAYS AS (n * 3) VIRTUAL")
    copy.wait_for("Out of date: public.logs.*generated column")
    database.sql(f"{updates} ALTER TABLE logs DROP thrice")
    assert_equal(database, copy, *queries)
    stop(copy.process)
    assert copy.run("--to-end", "--exclude", "posts").returncode == 0
    assert database.sql("SELECT tablename FROM pg_publication_tables ORDER BY 1") == ["keys", "logs", "views"]


class FoldingMySql(MySql):
    def storage(self) -> list[str]:
        return [*super().storage(), "--lower-case-table-names=1"]


def mysql_folded_names(site: Site) -> None:
    database = FoldingMySql(site)
    tables = ["Carts", "Prices", "Left1", "Right1", "Plans"]
    for number, table in enumerate(tables):
        database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, price decimal(4, 2)); INSERT INTO {table} VALUES ({number}, 1.25)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.start()
    copy.wait_until_current()
    database.sql("""
        TRUNCATE TABLE Carts; ALTER TABLE Source.Prices MODIFY price decimal(4, 1); ALTER TABLE Plans ADD free int DEFAULT 1;
        RENAME TABLE Left1 TO Spare, Right1 TO Left1, Spare TO Right1
    """)
    assert_equal(database, copy, *(f"SELECT * FROM {table}" for table in tables))


def mysql_prepared_copy(site: Site) -> None:
    """The target has the source's own schema, as before a switch-over."""
    database = MySql(site, "mysql")
    table = "CREATE TABLE t (id int PRIMARY KEY, n int, a int AS (n + 1) STORED, b int AS (n + 2) VIRTUAL, c int DEFAULT (n + 3))"
    database.sql(table, "target")
    database.sql(f"{table}; INSERT INTO t (id, n, c) VALUES (1, 1, 0), (2, 2, 0)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    for flags in ([], [], ["--again", "t"]):
        done = copy.run("--to-end", *flags)
        assert done.returncode == 0, done.stdout
        assert database.sql("SELECT * FROM t", "target") == database.sql("SELECT * FROM t")
        database.sql("UPDATE t SET n = n * 10")


def postgres_prepared_copy(site: Site) -> None:
    """The target has the source's own schema, as before a switch-over."""
    database = Postgres(site)
    schema = """
        CREATE TABLE t (id int PRIMARY KEY, number int GENERATED ALWAYS AS IDENTITY, opens timetz, large text);
        ALTER TABLE t ALTER large SET STORAGE EXTERNAL;
        CREATE TABLE documents (id int PRIMARY KEY, slug text UNIQUE, body oid);
        CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE heir (PRIMARY KEY (id)) INHERITS (parent);
    """
    database.sql(schema, "target")
    database.sql(f"{schema} INSERT INTO parent VALUES (1); INSERT INTO heir VALUES (1)")
    database.sql("INSERT INTO t OVERRIDING SYSTEM VALUE VALUES (1, 7, '12:00+02', 'a'), (2, 8, '24:00-05:30', repeat('b', 9000))")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.start()
    copy.wait_for("ALTER TABLE heir NO INHERIT parent")
    database.sql("ALTER TABLE heir NO INHERIT parent", "target")
    queries = ["SELECT id, number, opens, md5(large) FROM t ORDER BY id", "SELECT * FROM ONLY parent", "SELECT * FROM heir"]
    assert_equal(database, copy, *queries)
    database.sql("UPDATE t SET opens = '10:00+00'; DELETE FROM ONLY parent")
    assert_equal(database, copy, *queries)
    database.sql("UPDATE t SET number = DEFAULT")
    copy.wait_for("make that column GENERATED BY DEFAULT")
    database.sql("ALTER TABLE t ALTER number SET GENERATED BY DEFAULT", "target")
    assert_equal(database, copy, *queries)

    database.sql("INSERT INTO documents VALUES (1, 'a', lo_from_bytea(0, 'hello')), (2, 'b', NULL)")
    assert_equal(database, copy, "SELECT * FROM documents ORDER BY id")
    stop(copy.process)
    database.sql("UPDATE documents SET slug = 'c' WHERE id = 1; UPDATE documents SET slug = 'a' WHERE id = 2", "target")
    database.sql("UPDATE documents SET slug = 'b' WHERE id = 1", "target")
    done = copy.run("--to-end", "--again", "documents")
    assert done.returncode == 0 and "large objects" in done.stdout, done.stdout
    assert "may refer to large objects" in copy.run("--verify").stdout
    source, target = (re.sub(r":[^:/]*@", "@", url(database, name)) for name in ("source", "target"))
    variables = os.environ | {"PATH": f"{database.programs}:{os.environ['PATH']}", "PGPASSWORD": PASSWORD}
    subprocess.run(f"pg_dump --data-only --blobs --exclude-table='*.*' {source} | psql -q {target}", shell=True, env=variables, check=True)
    assert copy.run("--verify").returncode == 0
    database.sql("UPDATE t SET opens = '12:00+02'", "target")
    assert "opens" in copy.run("--verify").stdout.split("DIFFERENT")[1]


def postgres_copied_scales(site: Site) -> None:
    """A `numeric` without a declared scale keeps its trailing zeros, and the verification sees when it has lost them."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id numeric PRIMARY KEY, amount numeric, amounts numeric[]); INSERT INTO t VALUES (1.0, 19.90, '{1.50}')")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    for _ in range(2):
        assert copy.run("--to-end").returncode == 0
        assert database.sql("SELECT * FROM t ORDER BY id", "target") == database.sql("SELECT * FROM t ORDER BY id")
        assert copy.run("--verify").returncode == 0
        database.sql("UPDATE t SET amount = amount * 1.0; INSERT INTO t SELECT max(id) + 1, 100.00, '{0.00,NULL}' FROM t")
    assert copy.run("--to-end").returncode == 0
    for column, value in (("amount", "trim_scale(amount)"), ("amounts", "'{1.5}'")):
        database.sql(f"UPDATE t SET {column} = {value} WHERE id = 1", "target")
        assert column in copy.run("--verify").stdout.split("DIFFERENT")[1]


def postgres_idle_iceberg_repair(site: Site) -> None:
    """The status sees a published repair at once, although no further record arrives."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)")
    copy = Copy(site, site.broker(), database, site.directory / "lake", "lake", *QUICK)
    assert copy.run("--to-end").returncode == 0
    database.sql("ALTER TABLE t RENAME v TO w")
    started = time.monotonic()
    assert copy.run("--to-end").returncode == 0
    assert time.monotonic() - started < 50, "it has waited for a worker's default flush interval"


def excluded_columns(site: Site, database: Postgres | MySql) -> None:
    """A repair drops the column that the source has dropped, but not one that either side only excludes."""
    table = "CREATE TABLE t (id int PRIMARY KEY, n int, by_sink int, by_capture int, dropped int)"
    database.sql(table, "target")
    database.sql(f"{table}; INSERT INTO t VALUES (1, 1, 1, 1, 1)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    assert copy.run("--to-end").returncode == 0
    database.sql("ALTER TABLE t DROP dropped")
    exclusions = ["--target-option", "field.exclude.list=by_sink", "--source-option", "column.exclude.list=.*by_capture"]
    database.sql("UPDATE t SET n = 2, by_sink = 2, by_capture = 2")
    copy.finish("--again", "t", *exclusions)
    assert database.sql("SELECT * FROM t", "target") == database.sql("SELECT id, n, 1, 1 FROM t")
    assert copy.run("--to-end", "--again", "t").returncode == 0
    assert database.sql("SELECT * FROM t", "target") == database.sql("SELECT * FROM t")

    # The sink alone excludes a field for a while. The table is out of date from then on, with or without further changes.
    database.sql("UPDATE t SET by_sink = 3")
    copy.finish(*exclusions[:2])
    for change in ("SELECT 1", "INSERT INTO t (id) VALUES (2)"):
        database.sql(change)
        done = copy.run("--to-end")
        assert done.returncode == 1 and "while the field by_sink was excluded; start the copy with --again" in done.stdout, done.stdout
    copy.finish("--again", "t")
    copy.finish()
    assert database.sql("SELECT * FROM t ORDER BY id", "target") == database.sql("SELECT * FROM t ORDER BY id")


def postgres_excluded_columns(site: Site) -> None:
    excluded_columns(site, Postgres(site))


def mysql_excluded_columns(site: Site) -> None:
    excluded_columns(site, MySql(site, "mysql"))


def retyped_keyless_table(site: Site, database: Postgres | MySql) -> None:
    """The sink's own index on a table without a key does not refuse a column's new type, and the user's index stays."""
    allow_snapshots(database)
    is_postgres = isinstance(database, Postgres)
    indexes = "SELECT indexname FROM pg_indexes WHERE tablename = 't'"
    if not is_postgres:
        indexes = "SELECT DISTINCT index_name FROM information_schema.statistics WHERE table_schema = 'target' AND table_name = 't'"
    database.sql("CREATE TABLE t (id int, a int, b int, c int); INSERT INTO t VALUES (1, 1, 1, 1)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    assert copy.run("--to-end").returncode == 0
    database.sql("CREATE INDEX own ON t (id)", "target")
    for column in ("a", "b"):
        retype = f"ALTER {column} TYPE json USING to_json({column})" if is_postgres else f"MODIFY {column} text"
        for change in ("INSERT INTO t (id) VALUES (2); DELETE FROM t WHERE id = 2", f"ALTER TABLE t {retype}"):
            database.sql(change)
            done = copy.run("--to-end")
            assert done.returncode == 0, done.stdout
            assert database.sql("SELECT * FROM t", "target") == database.sql("SELECT * FROM t")
            found = str(database.sql(indexes, "target"))
            assert "own" in found and ("milena_rows_" in found or change.startswith("ALTER")), found


def postgres_retyped_keyless_table(site: Site) -> None:
    retyped_keyless_table(site, Postgres(site))


def mysql_retyped_keyless_table(site: Site) -> None:
    retyped_keyless_table(site, MySql(site, "mysql"))


def rename_during_snapshot(site: Site, database: Database) -> None:
    """A rename waits for the snapshot's lock while it holds a name that the stream has to look up. The copy gives way."""
    allow_snapshots(database)
    database.sql("CREATE TABLE keyless (n int); CREATE TABLE busy (id int PRIMARY KEY AUTO_INCREMENT); CREATE TABLE gone (id int)")
    database.sql("CREATE TABLE digits (n int PRIMARY KEY); INSERT INTO digits VALUES " + ", ".join(f"({n})" for n in range(20)))
    database.sql("INSERT INTO keyless VALUES (1); INSERT INTO busy VALUES (1)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    assert copy.run("--to-end").returncode == 0
    # The stream reads this backlog while the snapshot for `keyless` is open.
    backlog = "INSERT INTO busy SELECT NULL FROM digits a, digits b;" * 300
    database.sql(f"ALTER TABLE keyless MODIFY n text; {backlog} DROP TABLE gone")
    copy.start()
    snapshots = "SELECT trx_id FROM information_schema.innodb_trx WHERE trx_is_read_only = 1"

    def has_open_snapshot() -> bool:
        before = database.sql(snapshots)
        time.sleep(0.15)
        return bool(set(before) & set(database.sql(snapshots)))

    until("the snapshot", has_open_snapshot)
    copy.process.send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor() as pool:
        renaming = pool.submit(database.attempt, "SET lock_wait_timeout = 60; ALTER TABLE keyless RENAME TO gone")
        waiters = "SELECT id FROM information_schema.processlist WHERE info LIKE 'ALTER%' AND state LIKE 'Waiting for%lock'"
        until("the rename to wait", lambda: database.sql(waiters) or renaming.done())
        copy.process.send_signal(signal.SIGCONT)
    assert renaming.result().returncode == 0, renaming.result().stderr
    copy.wait_for("Lock wait timeout")
    until("the copy of the renamed table", lambda: database.attempt("SELECT n FROM gone", "target").stdout.split() == ["1"])


def mysql_rename_during_snapshot(site: Site) -> None:
    rename_during_snapshot(site, MySql(site, "mysql"))


def mariadb_rename_during_snapshot(site: Site) -> None:
    rename_during_snapshot(site, MariaDb(site))


def mysql_copy_to_postgres(site: Site) -> None:
    source = MySql(site, "mysql")
    target = Postgres(site)
    source.sql("""
        CREATE TABLE shapes (id int PRIMARY KEY, flags bit(12), place point, route linestring, span time); CREATE TABLE notes (note text);
        INSERT INTO shapes VALUES (1, b'101', POINT(1.5, -2), ST_GeomFromText('LINESTRING(0 0, 1 1)'), '10:00:00')
    """)
    copy = Copy(site, site.broker(), source, target, "sql", *QUICK)
    assert "GRANT LOCK TABLES" in copy.run("--to-end").stdout
    source.sql("GRANT LOCK TABLES ON source.* TO capture@'127.0.0.1'")
    assert copy.run("--to-end").returncode == 0
    verified = copy.run("--verify")
    assert verified.returncode == 0, verified.stdout
    for change in ("flags = B'000000000110'", "place = '(1.5,2)'", "route = '\\x00'"):
        target.sql(f"UPDATE shapes SET {change}", "target")
        assert change.split()[0] in copy.run("--verify").stdout.split("DIFFERENT")[1]
    allow_snapshots(source)
    source.sql("UPDATE shapes SET span = '25:30:00'; INSERT INTO notes VALUES ('a\\0')")
    copy.start()
    copy.wait_for("needs a column of the type interval")
    copy.wait_for("cannot store the character NUL")
    stop(copy.process)
    target.sql("ALTER TABLE shapes ALTER span TYPE interval", "target")
    source.sql("UPDATE notes SET note = 'a'")
    assert copy.run("--to-end", "--again", "notes").returncode == 0
    assert target.sql("SELECT span FROM shapes UNION ALL SELECT NULL FROM notes WHERE note = 'a'", "target") == ["25:30:00", ""]


def postgres_shared_publication(site: Site) -> None:
    """Three connectors share the default publication, or have their own."""
    database = Postgres(site)
    pipeline = Pipeline(site, database, exactly_once=False)
    database.sql("""
        CREATE TABLE orders (id int PRIMARY KEY); CREATE SCHEMA hr; CREATE TABLE hr.staff (id int PRIMARY KEY); CREATE SCHEMA logs;
        CREATE TABLE logs.events (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE logs.rest PARTITION OF logs.events DEFAULT;
        INSERT INTO orders VALUES (1); INSERT INTO hr.staff VALUES (1); INSERT INTO logs.events VALUES (1)
    """)
    default_mode = {name: value for name, value in database.source_options().items() if name != "publication.autocreate.mode"}

    def start(name: str, options: dict[str, str]) -> None:
        pipeline.put(name, default_mode | {"topic.prefix": name, "slot.name": name} | options)

    def wait_for_ids(topic: str, count: int) -> None:
        def ids() -> set[int]:
            # The markers of a faithful copy have no row.
            return {row["id"] for record in pipeline.records(topic) if record and (row := record["payload"]["after"])}

        until(topic, lambda: len(ids()) == count)

    start("shop", {"faithful.copy": "true", "schema.include.list": "public"})
    wait_for_ids("shop.public.orders", 1)
    start("hr", {"schema.include.list": "hr"})
    start("logs", {"table.include.list": r"logs\..*", "publication.name": "logs"})
    wait_for_ids("hr.hr.staff", 1)
    wait_for_ids("logs.logs.rest", 1)
    database.sql("INSERT INTO hr.staff VALUES (2); CREATE TABLE visits (id int); INSERT INTO visits VALUES (1), (2)")
    wait_for_ids("hr.hr.staff", 2)
    wait_for_ids("shop.public.orders", 1)
    assert [job.get("trace") for name in ("hr", "logs") for job in pipeline.rest.jobs(name)] == [None] * 4
    stop(pipeline.worker)
    database.sql("ALTER TABLE visits ADD PRIMARY KEY (id)")
    pipeline.start_worker()
    wait_for_ids("shop.public.visits", 2)


CHECKS: dict[str, Callable[[Site], None]] = {
    check.__name__: check
    for check in (
        postgres_copied_names,
        postgres18_generated_columns,
        mysql_folded_names,
        mysql_prepared_copy,
        postgres_prepared_copy,
        postgres_copied_scales,
        postgres_idle_iceberg_repair,
        postgres_excluded_columns,
        mysql_excluded_columns,
        postgres_retyped_keyless_table,
        mysql_retyped_keyless_table,
        mysql_rename_during_snapshot,
        mariadb_rename_during_snapshot,
        mysql_copy_to_postgres,
        postgres_shared_publication,
    )
}
