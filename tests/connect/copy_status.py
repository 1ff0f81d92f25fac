"""What `milena copy` says about its progress is true, `--to-end` ends, and the manual's page works as printed."""

import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from copy_command import Copy, url
from databases import PASSWORD, Database, MariaDb, Postgres
from rig.servers import TIMEOUT_SECONDS, Site, stop, until
from table_readers import Reader

REPOSITORY = Path(__file__).resolve().parents[2]


def hold(site: Site, database: Database, name: str, statements: str) -> subprocess.Popen[str]:
    """Runs statements in a session that lasts until its input is closed."""
    environment = {"PATH": os.environ["PATH"], "PGPASSWORD": PASSWORD}
    command = [*database.client(name), *(["--unbuffered"] if isinstance(database, MariaDb) else [])]
    session = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)
    site.stack.callback(session.kill)
    print(f"{statements}; SELECT 'held';", file=session.stdin, flush=True)
    assert session.stdout.readline() == "held\n"
    return session


def claim_nothing_while_the_target_waits(site: Site, database: Database, copy: Copy) -> None:
    index = hold(site, database, "target", "BEGIN; CREATE INDEX ON orders (state)")
    database.sql("UPDATE orders SET state = 'paid'")
    committed = time.time()
    copy.wait_for(r"Not up to date, with 1 table behind \(public.orders\)")
    assert copy.as_of() <= committed
    index.communicate("COMMIT;")
    copy.wait_until_current()
    assert database.sql("SELECT state FROM orders", "target") == ["paid"]


def end_after_a_long_log_and_an_unflushed_commit(database: Database, copy: Copy) -> None:
    database.sql("ALTER SYSTEM SET wal_writer_delay = '10s'; SELECT pg_reload_conf()")
    database.sql("INSERT INTO audit SELECT generate_series(1, 500000)")
    database.sql("SET synchronous_commit = off; UPDATE orders SET state = 'sent'")
    done = copy.run("--to-end")
    assert done.returncode == 0 and "slot sql remains" in done.stdout and done.stdout.count("Up to date as of") == 1, done.stdout
    assert database.sql("SELECT state FROM orders", "target") == ["sent"]
    database.sql("ALTER SYSTEM RESET wal_writer_delay; SELECT pg_reload_conf()")


def name_the_table_that_needs_an_operator(database: Database, copy: Copy) -> None:
    database.sql("CREATE UNLOGGED TABLE cache (id int PRIMARY KEY); UPDATE orders SET state = 'closed'")
    done = copy.run("--to-end")
    assert done.returncode == 1 and done.stdout.rstrip().endswith("not up to date: public.cache"), done.stdout
    assert database.sql("SELECT state FROM orders", "target") == ["closed"]
    database.sql("ALTER TABLE cache SET LOGGED")
    assert copy.run("--to-end").returncode == 0


def postgres_copy_status(site: Site) -> None:
    database = Postgres(site)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, state text); INSERT INTO orders VALUES (1, 'new'); CREATE TABLE audit (n int)")
    copy = Copy(site, site.broker(), database, database, "sql", "--exclude", "audit")
    writer = hold(site, database, "source", "BEGIN; INSERT INTO audit VALUES (0)")
    copy.start()
    copy.wait_for("waits for its open transactions")
    writer.communicate("COMMIT;")
    copy.wait_until_current()
    next_transaction = "SELECT pg_snapshot_xmax(pg_current_snapshot())"
    before = database.sql(next_transaction)
    copy.wait_until_current()
    assert database.sql(next_transaction) == before, "an idle copy has written to a database"
    claim_nothing_while_the_target_waits(site, database, copy)
    stop(copy.process)
    end_after_a_long_log_and_an_unflushed_commit(database, copy)
    name_the_table_that_needs_an_operator(database, copy)


def postgres_restored_copy(site: Site) -> None:
    """Both kinds of target are restored from a backup: first under a running copy that has no change to write, then under a stopped one."""
    database = Postgres(site)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE idle (id int PRIMARY KEY); INSERT INTO idle VALUES (1)")
    bootstrap = site.broker()
    lake = site.directory / "lake"
    copies = [Copy(site, bootstrap, database, database, "sql"), Copy(site, bootstrap, database, lake, "lake")]
    reader = Reader(site, "duckdb")
    for copy in copies:
        copy.start()
    for number, is_stopped in enumerate((False, True), 1):
        Copy.wait_until_all_current(copies)
        dump = [database.programs / "pg_dump", "--clean", url(database, "target")]
        backup = subprocess.run(dump, capture_output=True, text=True, check=True).stdout
        shutil.copytree(lake, site.directory / "backup")
        database.sql(f"INSERT INTO orders VALUES ({number})")
        Copy.wait_until_all_current(copies)
        for copy in copies * is_stopped:
            stop(copy.process)
        database.sql(f"BEGIN; {backup} COMMIT", "target")
        lake.rename(site.directory / f"lost-{number}")
        (site.directory / "backup").rename(lake)
        for copy in copies * is_stopped:
            copy.start()
        until("new copies", lambda number=number: all(copy.snapshots()["orders"] == number + 1 for copy in copies))
        Copy.wait_until_all_current(copies)
        assert database.sql("SELECT count(*) FROM orders", "target") == [str(number)] and len(reader.rows(lake / "public/orders")) == number
    assert all(copy.snapshots()["idle"] == 1 for copy in copies)


def postgres_copy_manual(site: Site) -> None:
    """Runs the manual's command and the reference's switch-over with this server's addresses. The application then writes to the target."""
    database = Postgres(site)
    database.sql("""
        CREATE TYPE state AS ENUM ('new', 'paid');
        CREATE TABLE customers (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, email varchar(80) NOT NULL UNIQUE);
        CREATE TABLE carts (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY);
        CREATE TABLE a_orders (id serial PRIMARY KEY, customer bigint NOT NULL REFERENCES customers ON DELETE CASCADE,
            state state NOT NULL DEFAULT 'new', price numeric(8, 2), taxed numeric GENERATED ALWAYS AS (price * 1.2) STORED);
        INSERT INTO customers (email) VALUES ('a'), ('b'); INSERT INTO a_orders (customer, price) VALUES (1, 1.5), (2, 2);
        INSERT INTO carts DEFAULT VALUES
    """)
    page = (REPOSITORY / "docs/manual/databases.md").read_text().split("## Capturing changes into topics")[0]
    page += (REPOSITORY / "docs/reference/copy.md").read_text()
    for host, name in (("db-1", "source"), ("db-2", "target")):
        page = page.replace(f"postgres://app@{host}/shop", re.sub(r":[^:/]*@", "@", url(database, name)))
    first, preparation, last = re.findall(r"^```sh\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    variables = {"PATH": f"{site.directory}:{database.programs}:{os.environ['PATH']}", "MILENA_BOOTSTRAP_SERVER": site.broker()}
    (site.directory / "milena").symlink_to(site.milena)
    shell = ["env", *(f"{name}={value}" for name, value in variables.items()), f"PGPASSWORD={PASSWORD}", "bash", "-eo", "pipefail", "-c"]

    def run_until_current(script: str, log: str) -> None:
        *steps, copy = script.splitlines()
        process = site.start([*shell, "\n".join([*steps, f"exec {copy}"])], log)
        until("a current copy", lambda: process.poll() is not None or "Up to date as of" in (site.directory / log).read_text())
        assert process.poll() is None, (site.directory / log).read_text()
        stop(process)

    run_until_current(first, "first.log")
    assert database.sql("SELECT email FROM customers ORDER BY id", "target") == ["a", "b"]
    subprocess.run([*shell, f"{first.strip()} --remove"], check=True, capture_output=True, timeout=TIMEOUT_SECONDS)
    database.sql("DROP TABLE customers, carts, a_orders", "target")

    run_until_current(preparation, "second.log")
    database.sql("INSERT INTO customers (email) VALUES ('c'); DELETE FROM customers WHERE id = 1; UPDATE a_orders SET state = 'paid'")
    database.sql("VACUUM FULL customers, carts")
    database.sql("SELECT setval('a_orders_id_seq', 30, false)")
    done = subprocess.run([*shell, f"{preparation.split('pg_dump')[0]}{last}"], capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    assert database.sql("SELECT count(*) FROM pg_replication_slots") == ["0"]
    database.sql("INSERT INTO customers (email) VALUES ('d'); INSERT INTO a_orders (customer, price) VALUES (4, 10)", "target")
    assert database.sql("SELECT * FROM a_orders ORDER BY id", "target") == ["2|2|paid|2.00|2.400", "30|4|new|10.00|12.000"]


CHECKS: dict[str, Callable[[Site], None]] = {
    check.__name__: check for check in (postgres_copy_status, postgres_restored_copy, postgres_copy_manual)
}
