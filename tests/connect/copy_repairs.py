"""The repairs of `milena copy` keep what the user has added to a copy, and what capture cannot read stops no other table."""

import json
import time
from collections.abc import Callable
from pathlib import Path

from capture import series
from copy_command import Copy, allow_snapshots
from copy_status import hold
from databases import Database, MariaDb, MySql, Postgres
from rig.servers import Site, stop, until
from table_readers import Reader

QUICK = ("--source-option", "repair.delay.ms=200")
NUMBERS = "(WITH RECURSIVE s (seq) AS (SELECT 1 UNION ALL SELECT seq + 1 FROM s WHERE seq < 5000) SELECT seq FROM s) numbers"
STAGES = "SELECT table_name FROM information_schema.tables WHERE table_name LIKE 'milena_stage%'"


def assert_equal(database: Database, copy: Copy, *queries: str) -> None:
    copy.wait_until_current()
    for query in queries:
        assert database.sql(query, "target") == database.sql(query), query
    assert database.sql(STAGES, "target") == []


def keep_the_users_objects(database: Database, copy: Copy) -> None:
    is_postgres = isinstance(database, Postgres)
    database.sql("CREATE INDEX own ON parents (name); CREATE VIEW names AS SELECT name FROM parents", "target")
    database.sql("ALTER TABLE children ADD CONSTRAINT link FOREIGN KEY (parent) REFERENCES parents (id) ON DELETE CASCADE", "target")
    database.sql("ALTER TABLE parents DROP COLUMN old; DELETE FROM parents WHERE id = 3; UPDATE parents SET name = name + 10")
    assert_equal(database, copy, "SELECT * FROM parents ORDER BY id", "SELECT * FROM children")
    assert database.sql("SELECT name FROM names ORDER BY 1", "target") == ["11", "12"]

    # All rows must be replaced, which would cascade to the children.
    drop_key = "DROP CONSTRAINT parents_pkey" if is_postgres else "DROP PRIMARY KEY"
    database.sql(f"ALTER TABLE parents {drop_key}, ADD PRIMARY KEY (name); DELETE FROM parents WHERE id = 2; INSERT INTO other VALUES (1)")
    copy.wait_for("parents.* keeps its earlier rows.*link")
    assert database.sql("SELECT count(*) FROM parents UNION ALL SELECT count(*) FROM children", "target") == ["2", "1"]
    until("the other table", lambda: database.sql("SELECT id FROM other", "target") == ["1"])
    database.sql(f"ALTER TABLE children DROP {'CONSTRAINT' if is_postgres else 'FOREIGN KEY'} link", "target")
    assert_equal(database, copy, "SELECT * FROM parents", "SELECT * FROM children")
    assert database.sql("SELECT name FROM names", "target") == ["11"]
    database.sql("DROP INDEX own" if is_postgres else "DROP INDEX own ON parents", "target")

    # The earlier values do not fit the new type.
    database.sql("ALTER TABLE children DROP COLUMN note; ALTER TABLE children ADD note int DEFAULT 7")
    assert_equal(database, copy, "SELECT id, note FROM children")


def leave_nothing_of_an_unfinished_repair(site: Site, database: Database, copy: Copy, tables: Copy) -> None:
    lake = site.directory / "lake" / database.namespace
    slow = ("--source-option", "incremental.snapshot.chunk.size=1")
    for each in (copy, tables):
        stop(each.process)
        each.start(*slow)
    database.sql("ALTER TABLE large DROP COLUMN old")
    until("the stages", lambda: database.sql(STAGES, "target") and stages(lake / "large"))
    for each in (copy, tables):
        each.process.kill()
        each.start(*slow)
    database.sql("DROP TABLE large")
    assert_equal(database, copy)
    tables.wait_until_current()
    until("no stage", lambda: not database.sql(STAGES, "target") and not stages(lake / "large"))
    assert database.sql("SELECT count(old) FROM large", "target") == ["5000"]
    assert len(Reader(site, "duckdb").rows(lake / "large", "old = 0")) == 5000


def stages(table: Path) -> list[Path]:
    return [file for file in table.glob("metadata/*.json") if not file.name.endswith(".metadata.json")]


def assert_no_required_column_was_added(table: Path) -> None:
    newest = max(table.glob("metadata/v*.metadata.json"), key=lambda file: int(file.name[1:].split(".")[0]))
    schemas = json.loads(newest.read_text())["schemas"]
    known = {field["id"] for field in schemas[0]["fields"]}
    for schema in schemas:
        assert not [field for field in schema["fields"] if field["required"] and field["id"] not in known], schemas
        known |= {field["id"] for field in schema["fields"]}
    assert schemas[-1]["identifier-field-ids"], schemas


def repair_atomically(site: Site, database: Database) -> None:
    allow_snapshots(database)
    database.sql(f"""
        CREATE TABLE parents (id int PRIMARY KEY, name int NOT NULL, old int); INSERT INTO parents VALUES (1, 1, 0), (2, 2, 0), (3, 3, 0);
        CREATE TABLE children (id int PRIMARY KEY, parent int, note text); INSERT INTO children VALUES (1, 1, 'a');
        CREATE TABLE other (id int PRIMARY KEY); CREATE TABLE large (id int PRIMARY KEY, old int);
        INSERT INTO large SELECT seq, 0 FROM {NUMBERS if isinstance(database, MySql) else series(database, 5000)}
    """)
    bootstrap = site.broker()
    lake = site.directory / "lake"
    copy = Copy(site, bootstrap, database, database, "sql", *QUICK)
    tables = Copy(site, bootstrap, database, lake, "lake", *QUICK)
    copy.start()
    tables.start()
    Copy.wait_until_all_current([copy, tables])
    keep_the_users_objects(database, copy)
    for kind in ("bigint", "varchar(9)"):
        database.sql(f"ALTER TABLE other {'ALTER id TYPE' if isinstance(database, Postgres) else 'MODIFY id'} {kind}")
        assert_equal(database, copy, "SELECT * FROM other")
        tables.wait_until_current()
    assert_no_required_column_was_added(lake / database.namespace / "other")
    assert Reader(site, "pyiceberg").rows(lake / database.namespace / "other") == [{"id": "1"}]
    if isinstance(database, Postgres):
        reader = hold(site, database, "target", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM other LIMIT 0")
        database.sql("VACUUM FULL large")
        assert_equal(database, copy)
        assert reader.communicate("SELECT count(*) FROM large;")[0] == "5000\n"
    leave_nothing_of_an_unfinished_repair(site, database, copy, tables)


def mysql_interrupted_exchange(site: Site) -> None:
    """The copy is killed between the exchange of a table and the ledger's update, and the table is then copied through a new topic."""
    database = MySql(site, "mysql")
    allow_snapshots(database)
    database.sql("CREATE TABLE t (id int NOT NULL, n int); INSERT INTO t VALUES (1, 1)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.start()
    copy.wait_until_current()
    # This holds the ledger back after the exchange.
    is_exchanged = "EXISTS (SELECT 1 FROM information_schema.tables WHERE table_name LIKE 'milena_stage%old')"
    pause = f"SET @held = IF({is_exchanged}, GET_LOCK('pause', 100), 0)"
    database.sql(f"CREATE TRIGGER pause BEFORE UPDATE ON milena_copies FOR EACH ROW {pause}", "target")
    locker = hold(site, database, "target", "DO GET_LOCK('pause', 0)")
    database.sql("ALTER TABLE t ADD PRIMARY KEY (id)")
    until("the exchange", lambda: any(name.endswith("_old") for name in database.sql(STAGES, "target")))
    copy.process.kill()
    copy.process.wait()
    locker.communicate()
    # A position that has gone back makes the command replace the topic.
    database.sql("DROP TRIGGER pause; UPDATE milena_copies SET written_offset = 0", "target")
    copy.start()
    copy.wait_for("a new copy was requested")
    database.sql("INSERT INTO t VALUES (2, 2)")
    assert_equal(database, copy, "SELECT * FROM t")


def postgres_unreadable_copy(site: Site) -> None:
    database = Postgres(site)
    database.sql(f"""
        CREATE TABLE rates (id int PRIMARY KEY, rate numeric); CREATE TABLE samples (n int, rate numeric);
        CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO rates VALUES (1, 1), (2, 1); INSERT INTO samples VALUES (1, 1), (2, 1);
        CREATE TABLE visits (n int, note text); INSERT INTO visits SELECT seq, 'a' FROM {series(database, 20000)}
    """)
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.start()
    copy.wait_until_current()
    queries = ["SELECT * FROM rates ORDER BY 1", "SELECT * FROM samples ORDER BY 1", "SELECT * FROM orders"]
    database.sql("BEGIN; UPDATE rates SET rate = 'NaN'; UPDATE rates SET rate = 2; COMMIT; INSERT INTO orders VALUES (1)")
    assert_equal(database, copy, *queries)

    database.sql("UPDATE rates SET rate = 'NaN' WHERE id = 2; UPDATE samples SET rate = 'NaN' WHERE n = 2")
    for table in ("rates", "samples"):
        copy.wait_for(f"Out of date: public.{table}.*correct that row")
    database.sql("INSERT INTO rates VALUES (3, 3); INSERT INTO samples VALUES (3, 3); INSERT INTO orders VALUES (2)")
    counts = "SELECT count(*) FROM rates UNION ALL SELECT count(*) FROM samples UNION ALL SELECT count(*) FROM orders"
    until("the other changes", lambda: database.sql(counts, "target") == ["3", "3", "2"])
    database.sql("UPDATE rates SET rate = 4 WHERE id = 2; UPDATE samples SET rate = 4 WHERE n = 2")
    assert_equal(database, copy, *queries)

    # Each delete from a table without a key looks for its row.
    database.sql("DELETE FROM visits WHERE n > 19000")
    assert_equal(database, copy, "SELECT count(*) FROM visits")
    read_rows = "SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'visits' AND n_tup_del = 1000"
    assert int(until("the statistics", lambda: database.sql(read_rows, "target"))[0]) < 100_000

    stop(copy.process)
    database.sql("UPDATE rates SET rate = 'NaN' WHERE id = 1")
    before = copy.snapshots()
    copy.start("--source-option", "event.processing.failure.handling.mode=skip")
    copy.wait_until_current()
    assert "change_skipped" in copy.log.read_text() and copy.snapshots() == before


def follow_cascades(site: Site, database: Database, logs_cascades: bool = False) -> None:
    database.sql("""
        CREATE TABLE shops (id int PRIMARY KEY, name text); INSERT INTO shops VALUES (1, 'a'), (2, 'b'), (3, 'c');
        CREATE TABLE orders (id int PRIMARY KEY, shop int, FOREIGN KEY (shop) REFERENCES shops (id) ON DELETE CASCADE ON UPDATE CASCADE);
        CREATE TABLE items (id int PRIMARY KEY, owner int, FOREIGN KEY (owner) REFERENCES orders (id) ON DELETE SET NULL);
        INSERT INTO orders VALUES (1, 1), (2, 2), (3, 3); INSERT INTO items VALUES (1, 1), (2, 2), (3, 3)
    """)
    copy = Copy(site, site.broker(), database, database, "sql", "--exclude", "shops", *QUICK)
    copy.start()
    copy.wait_until_current()
    steps = {
        "UPDATE shops SET name = 'x'; UPDATE orders SET shop = 2 WHERE id = 2; DELETE FROM items WHERE id = 2": {},
        "UPDATE shops SET id = 20 WHERE id = 2": {"orders": 1},
        "DELETE FROM shops WHERE id = 1": {"orders": 1, "items": 1},
    }
    for statements, snapshots in steps.items():
        before = copy.snapshots()
        database.sql(statements)
        assert_equal(database, copy, "SELECT * FROM orders ORDER BY id", "SELECT * FROM items ORDER BY id")
        assert copy.snapshots() - before == ({} if logs_cascades else snapshots), (statements, copy.snapshots() - before)

    # Under cascades that never pause, each snapshot is still published, and the time advances.
    started = time.time()
    cascade = "INSERT INTO shops VALUES (9, 'z'); INSERT INTO orders VALUES (9, 9); DELETE FROM shops WHERE id = 9"
    until("a later time", lambda: not database.sql(cascade) and copy.as_of() > started + 2)
    assert_equal(database, copy, "SELECT * FROM orders ORDER BY id")
    stop(copy.process)
    database.sql("DELETE FROM shops WHERE id = 3; ALTER TABLE orders DROP FOREIGN KEY orders_ibfk_1")
    copy.start()
    assert_equal(database, copy, "SELECT * FROM orders ORDER BY id", "SELECT * FROM items ORDER BY id")


class MySql9(MySql):
    version = "9.6.0"


CHECKS: dict[str, Callable[[Site], None]] = {"postgres_unreadable_copy": postgres_unreadable_copy}
CHECKS["mysql_interrupted_exchange"] = mysql_interrupted_exchange
CHECKS["mysql9_cascades"] = lambda site: follow_cascades(site, MySql9(site), logs_cascades=True)
for kind in (Postgres, MariaDb, MySql):
    CHECKS[f"{kind.__name__.lower()}_atomic_repairs"] = lambda site, kind=kind: repair_atomically(site, kind(site))  # type: ignore[misc]
for kind in (MariaDb, MySql):
    CHECKS[f"{kind.__name__.lower()}_cascades"] = lambda site, kind=kind: follow_cascades(site, kind(site))  # type: ignore[misc]
