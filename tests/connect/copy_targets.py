"""`milena copy` changes no row in silence, gives way to the target's readers, and refuses at its start what it cannot do."""

import re
import shlex
import subprocess
import time
from collections.abc import Callable

from capture import series
from capture_changes import Postgres18
from copy_command import Copy, url
from copy_repairs import QUICK, STAGES, assert_equal
from copy_status import hold
from databases import Database, MariaDb, MySql, Postgres, for_each
from rig.servers import TIMEOUT_SECONDS, Site, stop, until
from table_readers import Reader

SLOTS = "SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication"


def removed_copy(site: Site, database: Database) -> None:
    """After `--remove`, the same command refuses the tables. Another copy keeps its claim."""
    database.sql("""
        CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE notes (line int); CREATE TABLE other (id int PRIMARY KEY);
        INSERT INTO orders VALUES (1); INSERT INTO notes VALUES (1), (2); INSERT INTO other VALUES (1)
    """)
    bootstrap = site.broker()
    copy = Copy(site, bootstrap, database, database, "sql", "--exclude", "other", *QUICK)
    other = Copy(site, bootstrap, database, database, "other", "--tables", "other", *QUICK)
    indexes = "SELECT indexname FROM pg_indexes" if isinstance(database, Postgres) else "SHOW INDEX FROM notes"
    copy.finish()
    other.finish()
    database.sql("DELETE FROM notes WHERE line = 1")
    copy.finish()
    assert "milena_rows_" in str(database.sql(indexes, "target"))
    assert copy.run("--remove").returncode == 0
    assert "milena_rows_" not in str(database.sql(indexes, "target"))
    assert database.sql("SELECT table_name FROM milena_copies", "target") == ["other"]
    assert other.run("--remove").returncode == 0
    assert database.attempt("SELECT 1 FROM milena_copies", "target").returncode != 0
    database.sql("INSERT INTO orders VALUES (2)", "target")
    assert "rename or drop notes, orders" in copy.refusal()
    assert database.sql("SELECT id FROM orders ORDER BY id", "target") == ["1", "2"]


def postgres_removed_iceberg_copy(site: Site) -> None:
    """After `--remove`, the same command refuses its Iceberg tables. A key that Iceberg cannot have is refused too."""
    database = Postgres(site)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1); CREATE TABLE levels (at float PRIMARY KEY)")
    lake = site.directory / "lake"
    copy = Copy(site, site.broker(), database, lake, "lake", *QUICK)
    refusal = copy.refusal()
    assert "column at of public.levels" in refusal, refusal
    copy.command += advised_flags(refusal)
    copy.finish()
    assert copy.run("--remove").returncode == 0
    assert "drop the Iceberg tables of public.orders" in copy.refusal()
    assert database.sql(SLOTS) == []
    (lake / "public/orders").rename(site.directory / "earlier")
    copy.finish()


def advised_flags(output: str) -> list[str]:
    [flags] = re.findall(r"--exclude '[^']*'", output)
    return shlex.split(flags)


def respelled_keys(site: Site, database: Database) -> None:
    """A repair corrects a key that the target takes for equal, also in a table that has only its key."""
    kind = "citext" if isinstance(database, Postgres) else "varchar(40)"
    schema = "CREATE EXTENSION citext;" * isinstance(database, Postgres)
    schema += f"CREATE TABLE tags (name {kind} PRIMARY KEY); CREATE TABLE uses (post int, tag {kind}, n int, PRIMARY KEY (post, tag));"
    database.sql(schema, "target")
    database.sql(f"{schema} INSERT INTO tags VALUES ('MySQL'); INSERT INTO uses VALUES (1, 'MySQL', 1)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.finish()
    database.sql("UPDATE tags SET name = 'mysql'; UPDATE uses SET tag = 'mysql'", "target")
    copy.finish("--again", "tags,uses")
    assert database.sql("SELECT name FROM tags UNION ALL SELECT tag FROM uses", "target") == ["MySQL", "MySQL"]


def postgres_large_values(site: Site) -> None:
    """An update that omits a large value writes no null: not before the snapshot has its row, nor if the row is deleted meanwhile."""
    database = Postgres(site)
    schema = """
        CREATE TABLE articles (id int PRIMARY KEY, views int NOT NULL, body text NOT NULL);
        CREATE TABLE series (id int PRIMARY KEY, n int, points int[] NOT NULL);
        ALTER TABLE articles ALTER body SET STORAGE EXTERNAL; ALTER TABLE series ALTER points SET STORAGE EXTERNAL;
    """
    database.sql(schema, "target")
    database.sql(f"""{schema}
        INSERT INTO articles SELECT n, 0, repeat('a', CASE n WHEN 400 THEN 9000 ELSE 1 END) FROM generate_series(1, 400) n;
        INSERT INTO series SELECT n, 0, ARRAY (SELECT generate_series(1, 3000)) FROM generate_series(1, 3) n
    """)
    bootstrap = site.broker()
    lake = site.directory / "lake"
    slow = ("--source-option", "incremental.snapshot.chunk.size=2")
    copies = [Copy(site, bootstrap, database, target, name, *QUICK, *slow) for name, target in (("sql", database), ("lake", lake))]
    for copy in copies:
        copy.start()
    view = "UPDATE articles SET views = views + 1 WHERE id = 400"
    until("the first copies", lambda: not database.sql(view) and all(copy.snapshots()["articles"] for copy in copies))
    Copy.wait_until_all_current(copies)
    database.sql("""BEGIN;
        UPDATE series SET n = 1; DELETE FROM series WHERE id = 1;
        UPDATE series SET id = 20 WHERE id = 2; UPDATE series SET id = 21 WHERE id = 20;
        UPDATE articles SET id = 401 WHERE id = 400; UPDATE articles SET id = 402 WHERE id = 401; COMMIT
    """)
    assert_equal(database, copies[0], "SELECT id, views, md5(body) FROM articles ORDER BY id", "SELECT * FROM series ORDER BY id")
    copies[1].wait_until_current()
    reader = Reader(site, "duckdb")
    assert [(row["id"], len(row["body"])) for row in reader.rows(lake / "public/articles", "id >= 400")] == [(402, 9000)]
    assert sorted((row["id"], len(row["points"])) for row in reader.rows(lake / "public/series")) == [(3, 3000), (21, 3000)]
    for copy in copies:
        log = copy.log.read_text()
        assert copy.snapshots() == {"articles": 1, "series": 1} and "Retrying" not in log and "without a large value" not in log


def locked_target(site: Site, database: Database) -> None:
    """A reader's open transaction delays a new column, a wider one and a repair of its table, but no other reader or table."""
    is_postgres = isinstance(database, Postgres)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, old int, n smallint)", "target")
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, old int, n int); CREATE TABLE visits (id int PRIMARY KEY)")
    database.sql("INSERT INTO orders VALUES (0, 0, 0)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK, "--target-option", "errors.restart.backoff.max.ms=1000")
    copy.start()
    copy.wait_until_current()
    changes = [
        "ALTER TABLE orders ADD note text; INSERT INTO orders VALUES (1, 1, 1, 'a')",
        "UPDATE orders SET n = 100000",
        "ALTER TABLE orders DROP COLUMN old",
    ]
    lock = r"process ID \d+ holds the lock AccessShareLock" if is_postgres else "another session holds a lock"
    for number, change in enumerate(changes, 1):
        reader = hold(site, database, "target", "BEGIN; SELECT 1 FROM orders WHERE id < 0")
        printed = len(copy.log.read_text())
        database.sql(change)
        until("the lock's name", lambda start=printed: re.search(f'Retrying: target: .*{lock} on "orders"', copy.log.read_text()[start:]))
        database.sql(f"INSERT INTO visits VALUES ({number})")
        until("the other table", lambda count=number: len(database.sql("SELECT id FROM visits", "target")) == count)
        assert database.sql("SELECT id FROM orders WHERE id = 0", "target") == ["0"]
        # The repair's stage now waits for an end marker that capture has sent. That is no reason to copy the table again.
        if change == changes[-1]:
            stop(copy.process)
            copy.start()
        reader.communicate("COMMIT;")
        assert_equal(database, copy, "SELECT * FROM orders ORDER BY id")
    assert copy.snapshots() == {"orders": 2, "visits": 1}, copy.snapshots()


def busy_target(site: Site, database: Database) -> None:
    """Overlapping queries of a second delay no migration. An open transaction keeps a search index at `--remove`, but no claim."""
    database.sql("CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE notes (line int)")
    database.sql("INSERT INTO orders VALUES (1); INSERT INTO notes VALUES (1), (2)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.start()
    copy.wait_until_current()
    query = f"SELECT {'pg_sleep' if isinstance(database, Postgres) else 'sleep'}(1), count(*) FROM orders;"
    readers = []
    for _ in range(3):
        readers.append(hold(site, database, "target", "BEGIN; COMMIT"))
        print(query * 300, file=readers[-1].stdin, flush=True)
        time.sleep(0.33)
    database.sql("ALTER TABLE orders ADD note text; INSERT INTO orders VALUES (2, 'gift'); DELETE FROM notes WHERE line = 1")
    assert_equal(database, copy, "SELECT * FROM orders ORDER BY id")
    assert "Retrying" not in copy.log.read_text()
    assert_equal(database, copy, "SELECT * FROM notes")
    for reader in readers:
        reader.kill()
    stop(copy.process)

    database.sql("ALTER TABLE orders RENAME COLUMN id TO number")
    assert "cannot upsert" not in copy.finish()

    hold(site, database, "target", "BEGIN; SELECT 1 FROM notes WHERE line < 0")
    removal = copy.run("--remove")
    assert removal.returncode == 0 and "except that on notes" in removal.stdout, removal
    assert database.attempt("SELECT 1 FROM milena_copies", "target").returncode != 0


def unprivileged_repair(site: Site, database: Database) -> None:
    """The table keeps its rows while the user may not create or drop a stage."""
    database.add_user("writer")
    if isinstance(database, Postgres):
        table = "staff.orders"
        schema = "CREATE SCHEMA staff; CREATE TABLE staff.orders (id int PRIMARY KEY, old int);"
        grants = "ALTER TABLE staff.orders OWNER TO writer; GRANT USAGE ON SCHEMA staff TO writer; GRANT CREATE ON SCHEMA public TO writer"
        database.sql(schema + grants, "target")
    else:
        table = "orders"
        schema = "CREATE TABLE orders (id int PRIMARY KEY, old int);"
        database.sql("GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, INDEX ON target.* TO writer@'127.0.0.1'")
    database.sql(f"{schema} INSERT INTO {table} VALUES (1, 1)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.log_in("target", "writer")
    copy.finish()
    database.sql(f"ALTER TABLE {table} DROP COLUMN old; INSERT INTO {table} VALUES (2)")
    assert "needs the right to create and drop tables" in copy.run("--to-end").stdout
    assert database.sql(f"SELECT concat(id, '|', old) FROM {table}", "target") == ["1|1"]
    if isinstance(database, Postgres):
        database.sql("GRANT CREATE ON SCHEMA staff TO writer", "target")
    else:
        database.sql("GRANT DROP ON target.* TO writer@'127.0.0.1'")
    copy.finish()
    assert database.sql(f"SELECT * FROM {table} ORDER BY id", "target") == ["1", "2"] and database.sql(STAGES, "target") == []


def postgres_excluded_truncation(site: Site) -> None:
    """The sink keeps an excluded column, at a repair and at the source's own truncation."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY, hidden int); INSERT INTO t VALUES (1, 1)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.finish()
    for number in (2, 3):
        database.sql(f"TRUNCATE t; INSERT INTO t VALUES ({number}, 1)")
        copy.finish("--source-option", "column.exclude.list=.*hidden")
        assert database.sql("SELECT id, hidden FROM t", "target") == [f"{number}|"]


def postgres_refused_copies(site: Site) -> None:
    """A new copy names each column and key that it cannot write, and each remedy works. A copy with an offset only gets a warning."""
    database = Postgres(site)
    values = {"line": "{1,2,3}", "lseg": "[(0,0),(1,1)]", "box": "(1,1),(0,0)", "path": "[(0,0),(1,1)]", "circle": "<(1,1),2>"}
    values |= {"polygon": "((0,0),(1,1),(2,0))", "hstore[]": '{"a=>1"}'}
    accepted = {"point": "(1,2)", "hstore": "a=>1", "polygon[]": '{"((0,0),(1,1),(2,0))"}', "int4range": "[1,3)", "tsvector": "a b"}
    schema = "CREATE EXTENSION hstore; CREATE TABLE members (id int PRIMARY KEY); INSERT INTO members VALUES (1);"
    rows = ""
    for table, kinds in (("shapes", values), ("plain", accepted)):
        schema += f"CREATE TABLE {table} (id int PRIMARY KEY, {', '.join(f'c{index} {kind}' for index, kind in enumerate(kinds))});"
        rows += f"INSERT INTO {table} VALUES (1, {', '.join(map(repr, kinds.values()))});"
    database.sql(f"{schema} {rows} CREATE TABLE keyed (a int, b int, PRIMARY KEY (a, b)); INSERT INTO keyed VALUES (1, 1)")
    database.sql(f"{schema} ALTER EXTENSION hstore ADD TABLE members", "target")
    database.sql("CREATE TABLE keyed (a int, b int, UNIQUE (a, b) DEFERRABLE)", "target")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    refusal = copy.refusal()
    assert "members belongs to the extension hstore" in refusal and "empty" not in refusal, refusal
    copy.command += advised_flags(refusal)
    refusal = copy.refusal()
    assert all(f"column c{index} in public.shapes" in refusal for index in range(len(values))), refusal
    assert "table keyed, which has no plain unique index on (a, b)" in refusal and "public.plain" not in refusal, refusal
    assert database.sql(SLOTS) == []

    database.sql("ALTER TABLE keyed DROP CONSTRAINT keyed_a_b_key; CREATE UNIQUE INDEX ON keyed (b, a)", "target")
    database.sql("ALTER TABLE shapes " + ", ".join(f"DROP c{index}" for index in range(2, len(values))), "target")
    database.sql('CREATE UNLOGGED TABLE "it\'s, a cache" (id int PRIMARY KEY)')
    exclusions = ["--source-option", "column.exclude.list=public.shapes.c0"]
    exclusions += ["--target-option", "field.exclude.list=sql.public.shapes:c1"]
    # As `bytea`, a box, a path and a polygon lose the extension that names their type.
    exclusions += ["--target-option", "inexact.fields=c2,c3,c5"]
    copy.start(*exclusions)
    copy.wait_for("Warning: these tables are unlogged")
    copy.wait_for("Copying ")
    stop(copy.process)
    copy.command += advised_flags(copy.log.read_text())
    assert "Warning" not in copy.finish(*exclusions)
    copied = database.sql("SELECT * FROM plain", "target")
    assert copied == database.sql("SELECT * FROM plain"), copied
    assert database.sql("SELECT num_nonnulls(c0, c1), num_nonnulls(c2, c3, c4, c5, c6) FROM shapes", "target") == ["0|5"]
    copy.start()
    copy.wait_for("Warning: the copy cannot write the type line")


def postgres18_temporal_key(site: Site) -> None:
    """A key `WITHOUT OVERLAPS` in the target is refused, and both remedies work. It installs PostgreSQL 18 with micromamba."""
    database = Postgres18(site)
    tables = ("rents", "leases")
    schema = "CREATE EXTENSION btree_gist;"
    for table in tables:
        schema += f"CREATE TABLE {table} (flat int, during daterange, PRIMARY KEY (flat, during WITHOUT OVERLAPS));"
    database.sql(schema, "target")
    database.sql(schema + "".join(f"INSERT INTO {table} VALUES (1, '[2026-01-01,2027-01-01)');" for table in tables))
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    assert "rents, which has no plain unique index on (flat, during)" in copy.refusal()
    assert database.sql(SLOTS) == []
    database.sql("CREATE UNIQUE INDEX ON rents (flat, during); DROP TABLE leases", "target")
    copy.finish()
    for table in tables:
        assert database.sql(f"SELECT flat, during FROM {table}", "target")[0].startswith("1|[")


def postgres_invalid_text(site: Site) -> None:
    """A `SQL_ASCII` source gets a warning, and the remedy for a byte that is not UTF-8 works."""
    database = Postgres(site)
    database.sql("DROP DATABASE source; CREATE DATABASE source ENCODING 'SQL_ASCII' TEMPLATE template0", "")
    database.sql("CREATE TABLE names (id int PRIMARY KEY, name text); CREATE TABLE orders (id int PRIMARY KEY)")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.start()
    copy.wait_for("Warning: the source has the encoding SQL_ASCII")
    copy.wait_until_current()
    database.sql(r"INSERT INTO names VALUES (1, E'M\374ller'); INSERT INTO orders VALUES (1)")
    advice = until("the remedy", lambda: re.search(r"Retrying: source: .*`pg_dump (.*) DATABASE`", copy.log.read_text()))
    dump = [database.programs / "pg_dump", *advice[1].split(), url(database, "source")]
    assert '"names"' in subprocess.run(dump, capture_output=True, text=True, timeout=TIMEOUT_SECONDS).stderr
    database.sql("UPDATE names SET name = 'Müller'")
    stop(copy.process)
    until("the slot", lambda: database.attempt("SELECT pg_drop_replication_slot('sql')").returncode == 0)
    copy.finish()
    assert database.sql("SELECT name FROM names, orders", "target") == ["Müller"]


def postgres_libpq_variables(site: Site) -> None:
    """A copy follows libpq's variables, also when it resumes."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
    copy = Copy(site, site.broker(), database, database, "sql")
    copy.command = [word.replace(f":{database.port}/", "/") for word in copy.command]
    port = {"PGPORT": str(database.port)}
    for _ in range(2):
        assert "certificate" in copy.refusal(**port, PGCHANNELBINDING="require")
        assert "Warning" not in copy.finish(**port, PGCHANNELBINDING="require", PGSSLROOTCERT=str(database.ca))
    assert copy.run("--verify", **port).returncode == 0


def retyped_during_repair(site: Site, database: Database) -> None:
    """A repair does not undo a change of a column's type in the target."""
    is_postgres = isinstance(database, Postgres)
    retype = "ALTER TABLE t ALTER n TYPE" if is_postgres else "ALTER TABLE t MODIFY n"
    declared = "SELECT data_type FROM information_schema.columns WHERE table_name = 't' AND column_name = 'n' AND table_schema <> 'source'"
    database.sql("CREATE TABLE t (id int PRIMARY KEY, n int, a int, b int)")
    database.sql(f"INSERT INTO t SELECT seq, seq, 0, 0 FROM {series(database, 1000)}")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    copy.finish()
    copy.start("--source-option", "incremental.snapshot.chunk.size=1")
    copy.wait_until_current()
    database.sql("ALTER TABLE t DROP COLUMN a")
    until("the stage", lambda: database.sql(STAGES, "target"))
    database.sql(f"{retype} bigint", "target")
    copy.wait_for('column "n" was changed during the repair; change it back')
    assert database.sql(declared, "target") == ["bigint"]
    database.sql(f"{retype} int", "target")
    assert_equal(database, copy, "SELECT * FROM t ORDER BY id")

    # A change between two repairs stays.
    database.sql(f"{retype} bigint", "target")
    database.sql("DELETE FROM t WHERE id > 1; ALTER TABLE t DROP COLUMN b")
    assert_equal(database, copy, "SELECT * FROM t ORDER BY id")
    assert database.sql(declared, "target") == ["bigint"]


def copied_timestamps(site: Site, database: Database) -> None:
    """A `TIMESTAMP` stays one, so it reads as in the source in any time zone. No write sets it, even with the server's former default."""
    query = "SET time_zone = '-08:00'; SELECT * FROM t ORDER BY id"
    database.sql("""CREATE TABLE t (id int, since timestamp(6) NOT NULL, at timestamp(6) NULL, plain datetime(6), n int,
            PRIMARY KEY (id, since));
        INSERT INTO t VALUES (1, '2020-01-01', '2030-01-01 10:00:00.5', '2030-01-01', 0), (2, '2020-01-01', NULL, NULL, 0);
        SET GLOBAL explicit_defaults_for_timestamp = OFF""")
    copy = Copy(site, site.broker(), database, database, "sql", *QUICK)
    added = "ALTER TABLE t ADD later timestamp(6) NULL; UPDATE t SET later = '2031-01-01' WHERE id = 1"
    for change in ("SELECT 1", "UPDATE t SET n = 1", added, "ALTER TABLE t MODIFY plain timestamp(6) NULL"):
        database.sql(change)
        copy.finish()
        assert database.sql(query, "target") == database.sql(query), change

    # The copy as release 0.11.0 has created it keeps its type until it is copied again.
    former = "REPLACE(layout, '\"at\":\"TIMESTAMP', '\"at\":\"DATETIME')"
    database.sql(f"SET time_zone = '+00:00'; ALTER TABLE t MODIFY at datetime(6); UPDATE milena_copies SET layout = {former}", "target")
    database.sql("ALTER TABLE t ADD m int; UPDATE t SET m = 1")
    copy.finish()
    assert copy.run("--verify").returncode == 0
    copy.finish("--again", "t")
    assert database.sql(query, "target") == database.sql(query)


CHECKS: dict[str, Callable[[Site], None]] = {
    check.__name__: check
    for check in (
        postgres_removed_iceberg_copy,
        postgres_large_values,
        postgres_excluded_truncation,
        postgres_refused_copies,
        postgres18_temporal_key,
        postgres_invalid_text,
        postgres_libpq_variables,
    )
}
for check in (removed_copy, respelled_keys, locked_target, busy_target, unprivileged_repair, retyped_during_repair):
    CHECKS |= for_each(check, Postgres, MariaDb)
CHECKS |= for_each(copied_timestamps, MariaDb, MySql)
