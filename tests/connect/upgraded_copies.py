"""Copies and stored connectors with unusual options continue after an upgrade, with no upgrade step.

The variable RELEASE_BINARY names the binary of 0.6.0 or a later release, which `tests/system/cluster/build-release` builds.
"""

import dataclasses
import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

from capture import Pipeline
from copy_command import Copy
from copy_repairs import QUICK, STAGES, stages
from databases import MariaDb, Postgres
from rig.servers import Site, stop, until
from table_readers import Reader


def released(site: Site) -> Site:
    return dataclasses.replace(site, milena=Path(os.environ["RELEASE_BINARY"]))


def is_0_6(site: Site) -> bool:
    return subprocess.check_output([site.milena, "--version"], text=True).split()[1] == "0.6.0"


def run_release(site: Site, copies: list[Copy], *flags: str, is_done: Callable[[Copy], object] = Copy.is_up_to_date) -> None:
    """Runs the copies on the release until each `is_done`. Their logs are empty afterwards."""
    for copy in copies:
        copy.log.write_text("")
        copy.command[0] = str(released(site).milena)
        copy.start(*flags)
        copy.command[0] = str(site.milena)
    until("the release's copies", lambda: all(map(is_done, copies)))
    for copy in copies:
        stop(copy.process)
        copy.log.write_text("")


def share_publications(site: Site, bootstrap: str, database: Postgres) -> None:
    database.add_user("reader")
    database.sql("""
        CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE payments (id int PRIMARY KEY); CREATE PUBLICATION cdc FOR TABLE orders;
        CREATE TABLE stock (id int PRIMARY KEY); CREATE PUBLICATION granted FOR TABLE stock;
        ALTER USER reader REPLICATION; GRANT SELECT ON stock TO reader
    """)
    sharing = Copy(site, bootstrap, database, database, "sharing", "--tables", "orders", "--source-option", "publication.name=cdc")
    options = ["--source-option", "publication.name=granted", "--source-option", "publication.autocreate.mode=disabled"]
    reading = Copy(site, bootstrap, database, database, "reading", "--tables", "stock", *options)
    reading.log_in("source", "reader")
    # Release 0.7.0 refuses the second copy without this option, and would remove `payments` from the publication.
    run_release(site, [sharing, reading], *([] if is_0_6(released(site)) else ["--source-option", "publication.managed=false"]))
    database.sql("ALTER PUBLICATION cdc ADD TABLE payments; INSERT INTO orders VALUES (1); INSERT INTO stock VALUES (1)")
    for copy in (sharing, reading):
        copy.finish()
        assert "stays, because others may read it" in copy.run("--remove").stdout
    assert database.sql("SELECT id FROM orders UNION ALL SELECT id FROM stock", "target") == ["1", "1"]
    assert database.sql("SELECT tablename FROM pg_publication_tables ORDER BY 1") == ["orders", "payments", "stock"]


def keep_the_forms_of_values(site: Site, bootstrap: str, database: Postgres) -> None:
    database.sql("""
        CREATE TABLE slots (starts timetz PRIMARY KEY, guest text); INSERT INTO slots VALUES ('09:00+01', 'a'), ('10:00+01', 'b');
        CREATE TABLE prices (amount numeric PRIMARY KEY); INSERT INTO prices VALUES (19.90); CREATE TABLE plain (id int PRIMARY KEY)
    """)
    lake = site.directory / "lake"
    flags = ["--tables", "slots,prices,plain", *QUICK]
    sql = Copy(site, bootstrap, database, database, "sql", *flags)
    tables = Copy(site, bootstrap, database, lake, "lake", *flags)
    run_release(site, [sql, tables])
    database.sql("UPDATE slots SET guest = 'z' WHERE guest = 'a'; DELETE FROM slots WHERE guest = 'b'")
    for copy, repaired in ((sql, {"slots": 1, "prices": 1}), (tables, {"slots": 1})):
        copy.log.write_text(copy.finish("--log-level", "info"))
        assert copy.snapshots() == (repaired if is_0_6(released(site)) else {}), copy.snapshots()
    assert [row["guest"] for row in Reader(site, "duckdb").rows(lake / "public/slots")] == ["z"]
    assert sql.run("--verify").returncode == 0
    # A new copy would refuse this server, whose certificate the system does not trust.
    output = sql.finish("--log-level", "info", PGCHANNELBINDING="require")
    assert "less strictly than a new copy" in output and "incremental_snapshot_completed" not in output, output


def repair_without_drop(site: Site, bootstrap: str, database: MariaDb) -> None:
    database.add_user("writer")
    database.sql("GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, INDEX ON target.* TO writer@'127.0.0.1'")
    database.sql("CREATE TABLE notes (id int PRIMARY KEY, old int); INSERT INTO notes VALUES (1, 0)")
    copy = Copy(site, bootstrap, database, database, "writing", "--tables", "notes", *QUICK)
    copy.log_in("target", "writer")
    run_release(site, [copy])
    database.sql("ALTER TABLE notes DROP COLUMN old; INSERT INTO notes VALUES (2)")
    copy.finish()
    assert database.sql("SELECT * FROM notes ORDER BY id", "target") == ["1", "2"]
    assert copy.run("--remove").returncode == 0


def upgraded_options(site: Site) -> None:
    """Shared and granted publications, `timetz` and `numeric` keys, a target without `DROP`, and an earlier reading of the URL."""
    bootstrap = site.broker()
    database = Postgres(site)
    share_publications(site, bootstrap, database)
    keep_the_forms_of_values(site, bootstrap, database)
    repair_without_drop(site, bootstrap, MariaDb(site, "mariadb"))


def upgraded_connectors(site: Site) -> None:
    """Stored capture without `repair.atomic` keeps its schema with an excluded column, and follows cascades only if it has before."""
    postgres = Postgres(site)
    mariadb = MariaDb(site, "mariadb")
    postgres.sql("CREATE TABLE users (id int PRIMARY KEY, hash text); INSERT INTO users VALUES (1, 'x')")
    mariadb.sql("""
        CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1), (2), (3);
        CREATE TABLE items (id int PRIMARY KEY, owner int, FOREIGN KEY (owner) REFERENCES orders (id) ON DELETE CASCADE);
        INSERT INTO items VALUES (1, 1), (2, 2), (3, 3)
    """)
    pipeline = Pipeline(released(site), mariadb)
    repairs = {"faithful.copy": "true", "repair.enabled": "true", "repair.delay.ms": "200"}
    pipeline.put("shop", postgres.source_options() | repairs | {"topic.prefix": "shop", "column.exclude.list": "public.users.hash"})
    pipeline.source(repairs)

    def rows(topic: str, count: int) -> list[dict[str, object]]:
        records = pipeline.records(topic)
        return records if sum(1 for record in records if record and record["payload"]["after"]) >= count else []

    def truncations() -> int:
        return sum(event["op"] == "t" for event in pipeline.events("items"))

    until("the snapshots", lambda: rows("shop.public.users", 1) and rows(pipeline.topic("items"), 3))
    pipeline.site = site
    for number in (2, 3):
        stop(pipeline.worker)
        pipeline.start_worker()
        postgres.sql(f"INSERT INTO users VALUES ({number}, 'x')")
        records = until("the next row", lambda count=number: rows("shop.public.users", count))
        assert len({json.dumps(record["schema"]) for record in records}) == 1
    mariadb.sql("DELETE FROM orders WHERE id = 2; INSERT INTO items VALUES (4, 1)")
    if is_0_6(released(site)):
        pipeline.wait_for_failure("in", "set repair.atomic=true")
        until("the later row", lambda: rows(pipeline.topic("items"), 4))
        assert truncations() == 1
        pipeline.source(repairs | {"repair.atomic": "true"})
    until("the repair", lambda: truncations() == 2)
    until("a clean status", lambda: ["trace" in job for job in pipeline.rest.jobs("in")] == [False, False])


def postgres_downgraded_copy(site: Site) -> None:
    """A copy runs on the release in the middle of a repair. Afterwards its table gets all changes again, in SQL and in Iceberg."""
    database = Postgres(site)
    database.sql("CREATE TABLE stock (id int PRIMARY KEY, count int); INSERT INTO stock SELECT n, 0 FROM generate_series(1, 2000) n")
    bootstrap = site.broker()
    lake = site.directory / "lake"
    copies = [Copy(site, bootstrap, database, database, "sql", *QUICK), Copy(site, bootstrap, database, lake, "lake", *QUICK)]
    for copy in copies:
        copy.finish()
    database.sql("ALTER TABLE stock ALTER count TYPE int USING count + 1")
    for copy, has_stage in zip(copies, (lambda: database.sql(STAGES, "target"), lambda: stages(lake / "public/stock")), strict=True):
        copy.start("--source-option", "incremental.snapshot.chunk.size=1")
        until("the stage", has_stage)
        stop(copy.process)
        assert not copy.snapshots(), "the repair has ended"
    # The Iceberg sink of 0.6.0 refuses a table whose stage has taken records, but its capture goes on.
    run_release(site, copies, is_done=Copy.snapshots)
    for number in (2001, 2002):
        database.sql(f"INSERT INTO stock VALUES ({number}, 1)")
        for copy in copies:
            copy.finish()
        assert database.sql("SELECT sum(count) FROM stock", "target") == [str(number)]
        assert sum(row["count"] for row in Reader(site, "duckdb").rows(lake / "public/stock")) == number
    assert database.sql(STAGES, "target") == []


CHECKS: dict[str, Callable[[Site], None]] = {
    check.__name__: check for check in (upgraded_options, upgraded_connectors, postgres_downgraded_copy)
}
