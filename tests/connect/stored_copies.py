"""A `milena copy` that a release has started continues without a new snapshot, also in the middle of a repair.

A sample has a stopped broker, the Iceberg tables, and MariaDB's binary log with the statements that rebuild both databases. Before a
format changes, run `stored_copy_record` and `stored_backlog_record` with the last release as `--milena`. A replication slot cannot be
stored, so `postgres_upgraded_copy` runs the release that the variable RELEASE_BINARY names.
"""
import dataclasses
import itertools
import json
import os
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from copy_command import Copy, allow_snapshots
from copy_repairs import STAGES
from copy_status import hold
from databases import USER, Database, MariaDb, Postgres
from rig import broker
from rig.servers import Site, stop, until
from stored_state import BROKER, SAMPLES, WAREHOUSE
from table_readers import Reader

REPAIRED_ROWS = 1500
BUSY_ROWS = 1000
BUSY_TOPIC = "sql.source.orders"
TABLES = {"orders": "id, item", "notes": "line, note", "repaired": "id", "größe": "id"}


def start_broker(site: Site) -> tuple[subprocess.Popen[bytes], str]:
    bootstrap = f"127.0.0.1:{broker.free_port()}"
    options = BROKER | {"listeners": f"PLAINTEXT://{bootstrap}", "transaction.state.log.num.partitions": 1}
    return site.start(site.command("milena", "server", site.properties("server", options))), bootstrap


class Copies:
    """A copy into SQL and one into Iceberg, with their broker."""

    def __init__(self, site: Site, database: Database, *flags: str) -> None:
        self.site = site
        self.database = database
        self.server, bootstrap = start_broker(site)
        self.sql = Copy(site, bootstrap, database, database, "sql", *flags)
        self.lake = Copy(site, bootstrap, database, Path(WAREHOUSE), "lake", *flags)
        for copy in (self.sql, self.lake):
            copy.log.write_text("")
            copy.start()

    def wait_until_current(self) -> None:
        until("current copies", lambda: self.sql.is_up_to_date() and self.lake.is_up_to_date())

    def stop(self) -> None:
        for process in (self.sql.process, self.lake.process, self.server):
            stop(process)


def is_being_repaired(database: Database) -> bool:
    """Release 0.6.0 refills the table itself, and later releases fill a stage."""
    table = next(iter(database.sql(STAGES, "target")), "repaired")
    return 0 < int(database.sql(f'SELECT count(*) FROM "{table}"', "target")[0]) < REPAIRED_ROWS


def start_and_interrupt(site: Site, database: Database) -> None:
    database.sql("""
        CREATE TABLE orders (id int PRIMARY KEY, item varchar(9)); INSERT INTO orders VALUES (1, 'tea'), (2, 'milk');
        CREATE TABLE notes (line int, note varchar(9)); INSERT INTO notes VALUES (1, 'a'), (1, 'a');
        CREATE TABLE größe (id int PRIMARY KEY); INSERT INTO größe VALUES (1);
        CREATE TABLE repaired (id int PRIMARY KEY, old int); INSERT INTO repaired VALUES (0, 0)
    """)
    allow_snapshots(database)
    copies = Copies(site, database, "--source-option", "repair.delay.ms=200", "--source-option", "incremental.snapshot.chunk.size=2")
    copies.wait_until_current()
    rows = ", ".join(f"({number}, 0)" for number in range(1, REPAIRED_ROWS))
    database.sql(f"INSERT INTO repaired VALUES {rows}; UPDATE orders SET item = 'rice' WHERE id = 2; INSERT INTO notes VALUES (2, 'b')")
    until("the rows", lambda: database.sql("SELECT count(*) FROM repaired", "target") == [str(REPAIRED_ROWS)])
    database.sql("ALTER TABLE repaired DROP COLUMN old")
    until("the repair", lambda: is_being_repaired(database))
    copies.stop()
    assert copies.sql.snapshots()["repaired"] == 1, "the repair has ended"


def continue_copies(site: Site, database: Database) -> None:
    database.sql("DELETE FROM orders WHERE id = 1; INSERT INTO notes VALUES (3, 'c'); DELETE FROM repaired WHERE id = 0")
    database.sql("INSERT INTO größe VALUES (2)")
    copies = Copies(site, database)
    copies.wait_until_current()
    reader = Reader(site, "duckdb")
    for table, columns in TABLES.items():
        query = f"SELECT concat_ws(' ', {columns}) FROM {table}"
        expected = sorted(database.sql(query))
        assert sorted(database.sql(query, "target")) == expected, table
        # The releases spell other letters differently, and a copy keeps the name that it began with.
        [directory] = (site.directory / "lake" / database.namespace).glob(table.replace("öß", "*"))
        rows = reader.rows(directory.relative_to(site.directory))
        assert sorted(" ".join(str(row[column]) for column in columns.split(", ")) for row in rows) == expected, table
    copies.stop()
    assert database.sql(STAGES, "target") == []
    for copy in (copies.sql, copies.lake):
        assert set(copy.snapshots()) <= {"repaired"}, copy.snapshots()


def dump(database: MariaDb, name: str) -> str:
    statements = [f"USE {name}"]
    for table in database.sql("SHOW TABLES", name):
        statements.append(database.sql(f'SHOW CREATE TABLE "{table}"', name)[0].split("\t")[1].replace("\\n", "\n"))
        columns = [row.split("\t")[0] for row in database.sql(f'SHOW COLUMNS FROM "{table}"', name)]
        values = ", ".join(f'quote("{column}")' for column in columns)
        rows = database.sql(f"""SELECT concat_ws(',', {values}) FROM "{table}" """, name)
        if rows:
            statements.append(f'INSERT INTO "{table}" VALUES ({"), (".join(rows)})')
    return ";\n".join(statements) + ";\n"


def keep_sample(site: Site, database: MariaDb, kind: str) -> None:
    (site.directory / "databases.sql").write_text(dump(database, "source") + dump(database, "target"))
    database.shut_down(60)
    release = subprocess.check_output([site.milena, "--version"], text=True).split()[1]
    with tarfile.open(SAMPLES / f"{kind}-{release}.tar.xz", "w:xz") as archive:
        for name in ("data", "lake", "databases.sql"):
            if (site.directory / name).exists():
                archive.add(site.directory / name, name)
        for log in database.directory.glob("data/binlog.*"):
            archive.add(log, f"binlog/{log.name}")


def open_samples(site: Site, kind: str) -> Iterator[tuple[Site, MariaDb]]:
    """Yields the directory of each sample, and its running database."""
    samples = sorted(SAMPLES.glob(f"{kind}-*.tar.xz"))
    assert samples
    for file in samples:
        own = dataclasses.replace(site, directory=site.directory / file.name.removesuffix(".tar.xz"))
        with tarfile.open(file) as archive:
            archive.extractall(own.directory)
        database = MariaDb(own)
        database.sql((own.directory / "databases.sql").read_text(), "")
        database.sql(f"GRANT RELOAD ON *.* TO {USER}@'127.0.0.1'")
        database.shut_down(60)
        for log in database.directory.glob("data/binlog.*"):
            log.unlink()
        shutil.copytree(own.directory / "binlog", database.directory / "data", dirs_exist_ok=True)
        database.start()
        yield own, database
        database.shut_down(60)


def stored_copy_record(site: Site) -> None:
    database = MariaDb(site)
    start_and_interrupt(site, database)
    keep_sample(site, database, "copy")


def stored_copies(site: Site) -> None:
    """A `milena copy` that a release has stored continues without a new snapshot; `stored_copy_record` adds a sample."""
    for own, database in open_samples(site, "copy"):
        continue_copies(own, database)


def last_value(site: Site, bootstrap: str) -> dict[str, Any]:
    # A broker that is still starting returns nothing.
    values = until(f"a record of {BUSY_TOPIC}", lambda: site.values(bootstrap, BUSY_TOPIC))
    return dict(json.loads(values[-1]))


def stored_backlog_record(site: Site) -> None:
    """Kills a busy copy whose target lacks the last records, which have only the ID of their schema."""
    database = MariaDb(site)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, total decimal(10, 2)); INSERT INTO orders VALUES (0, 1.50)")
    server, bootstrap = start_broker(site)
    copy = Copy(site, bootstrap, database, database, "sql")
    copy.start()
    copy.wait_until_current()
    batches = itertools.count()

    def insert() -> dict[str, Any]:
        first = 1 + next(batches) * BUSY_ROWS
        database.sql("INSERT INTO orders VALUES " + ", ".join(f"({key}, {key / 100})" for key in range(first, first + BUSY_ROWS)))
        until("the rows", lambda: last_value(site, bootstrap)["payload"]["after"]["id"] == first + BUSY_ROWS - 1)
        return last_value(site, bootstrap)

    until("a record without its schema", lambda: "schemaId" in insert())
    copy.wait_until_current()
    session = hold(site, database, "target", "LOCK TABLES orders READ")
    insert()
    copy.process.kill()
    copy.process.wait()
    session.communicate("UNLOCK TABLES;")
    stop(server)
    keep_sample(site, database, "backlog")


def stored_backlogs(site: Site) -> None:
    """The records of a busy copy that a release has stored reach the target; `stored_backlog_record` adds a sample."""
    rows = "SELECT id, total FROM orders ORDER BY id"
    for own, database in open_samples(site, "backlog"):
        server, bootstrap = start_broker(own)
        assert "schemaId" in last_value(own, bootstrap)
        assert len(database.sql(rows, "target")) == len(database.sql(rows)) - BUSY_ROWS
        copy = Copy(own, bootstrap, database, database, "sql")
        copy.start()
        copy.wait_until_current()
        assert database.sql(rows, "target") == database.sql(rows)
        assert not copy.snapshots(), copy.snapshots()
        stop(copy.process)
        stop(server)


def postgres_upgraded_copy(site: Site) -> None:
    """A copy of PostgreSQL continues that the release in the variable RELEASE_BINARY has started."""
    database = Postgres(site)
    start_and_interrupt(dataclasses.replace(site, milena=Path(os.environ["RELEASE_BINARY"])), database)
    continue_copies(site, database)


CHECKS = {
    check.__name__: check for check in (stored_copy_record, stored_copies, stored_backlog_record, stored_backlogs, postgres_upgraded_copy)
}
