"""The JDBC source with the converters and sinks that it feeds, behind PgBouncer, and on a replica of MySQL."""

import os
import re
import subprocess
from collections.abc import Callable

from capture import Pipeline
from databases import PASSWORD, USER, MySql, Postgres
from polling import BY_ID, BY_TIME, create, expect, first, poll
from rig import broker
from rig.servers import Site, stop, until
from sink_cases import CONFLUENT, wait_for_rows


def sink(pipeline: Pipeline, topic: str, table: str, more: dict[str, object]) -> None:
    login = {"connector.class": CONFLUENT, "connection.url": pipeline.database.url(), "connection.user": USER}
    modes = {"insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id", "auto.create": "true", "auto.evolve": "true"}
    pipeline.put(f"{table}-sink", {**login, **modes, "connection.password": PASSWORD, "topics": topic, "table.name.format": table, **more})


def send_a_plain_numeric_and_a_new_column_as_avro(pipeline: Pipeline) -> None:
    site, database, address = pipeline.site, pipeline.database, f"127.0.0.1:{broker.free_port()}"
    site.start([str(site.milena), "registry", "-b", pipeline.bootstrap, "--listen", address])
    avro: dict[str, object] = {"value.converter": "io.confluent.connect.avro.AvroConverter"}
    avro["value.converter.schema.registry.url"] = f"http://{address}"
    database.sql("CREATE TABLE bills (id serial PRIMARY KEY, total numeric); INSERT INTO bills (total) VALUES (19.99), (100), (0)")
    poll(pipeline, "avro", BY_ID | avro | {"table.whitelist": "bills"})
    sink(pipeline, "avro.bills", "bills", avro)
    pipeline.wait_for_copy("SELECT * FROM bills ORDER BY id")
    database.sql("ALTER TABLE bills ADD archived boolean NOT NULL DEFAULT false; INSERT INTO bills (total) VALUES (-1e30)")
    pipeline.wait_for_copy("SELECT * FROM bills WHERE id = 4")
    # The remedy of the sinks whose decimals are narrower.
    poll(pipeline, "text", BY_ID | {"table.whitelist": "bills", "decimal.handling.mode": "string"})
    assert first(pipeline, "text.bills", 1)[0]["payload"]["total"] == "19.99"
    unknown = pipeline.rest.call("PATCH", "/connectors/text/config", {"decimal.handling.mode": "double"})
    assert unknown[0] == 400 and "decimal.handling.mode" in unknown[1]["message"], unknown


def copy_local_times(pipeline: Pipeline) -> None:
    columns = "id serial PRIMARY KEY, clock timestamp, instant timestamptz, day date"
    for name in ("source", "target"):
        pipeline.database.sql(f"CREATE TABLE local ({columns})", name)
    pipeline.database.sql("INSERT INTO local VALUES (1, '2025-03-01 00:00', '2025-03-01 00:00+09', '2025-03-01')")
    zone: dict[str, object] = {"db.timezone": "Asia/Seoul"}
    poll(pipeline, "seoul", BY_ID | zone | {"table.whitelist": "local"})
    sink(pipeline, "seoul.local", "local", zone)
    pipeline.wait_for_copy("SELECT * FROM local")


def report_writers_in_another_zone(pipeline: Pipeline) -> None:
    """With the zone that the warning asks for, nothing is reported."""
    pipeline.database.sql("CREATE TABLE west (at timestamp NOT NULL DEFAULT now(), n int)")
    for name, zone in (("wrong", "UTC"), ("right", "America/New_York")):
        poll(pipeline, name, BY_TIME | {"table.whitelist": "west", "db.timezone": zone})
    for count in (1, 2):
        pipeline.database.sql(f"SET TimeZone = 'America/New_York'; INSERT INTO west (n) VALUES ({count})")
        expect(pipeline, ["wrong.west", "right.west"], range(1, count + 1))
    until("the warning", lambda: re.search("name=wrong-0.*late_rows_possible.*long before the previous poll", pipeline.log()))
    assert not re.search("name=right-0.*late_rows_possible", pipeline.log())


def work_behind_a_pooler(pipeline: Pipeline) -> None:
    """Consecutive transactions get different connections of the pool, whose settings and statements stay as they were."""
    site, database, port = pipeline.site, pipeline.database, broker.free_port()
    # The package would start a service.
    subprocess.run(["apt-get", "download", "-qq", "pgbouncer"], cwd=site.directory, check=True)
    subprocess.run(["dpkg", "--extract", next(site.directory.glob("pgbouncer*.deb")), site.directory / "pooler"], check=True)
    subprocess.run(["apt-get", "install", "-y", "-qq", "libevent-2.1-7", "libc-ares2"], check=True, stdout=subprocess.DEVNULL)
    database.sql("CREATE USER pooled SUPERUSER PASSWORD 'pooled'; ALTER USER pooled SET statement_timeout = '30s'")
    options = f"listen_addr=127.0.0.1 listen_port={port} unix_socket_dir= auth_type=any pool_mode=transaction server_round_robin=1"
    options += " user=nobody" * (os.geteuid() == 0)
    server = f"* = host=127.0.0.1 port={database.port} user=pooled password=pooled"
    (site.directory / "pool.ini").write_text("\n".join(["[databases]", server, "[pgbouncer]", *options.split(), ""]))
    site.start([str(site.directory / "pooler/usr/sbin/pgbouncer"), "pool.ini"])

    def sessions(name: str) -> set[str]:
        query = "SELECT current_setting('statement_timeout'), current_setting('IntervalStyle'), current_setting('search_path'), "
        query += "(SELECT count(*) FROM pg_prepared_statements), pg_sleep(0.5)"
        command = [str(port) if word == str(database.port) else word for word in database.client(name)] + ["-c", query]
        clients = [subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) for _ in range(4)]
        return {client.communicate()[0] for client in clients}

    until("the pooler", lambda: "" not in sessions("source"))
    before = sessions("source") | sessions("target")
    for name in ("source", "target"):
        types = "CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN cents AS numeric(9,2)"
        database.sql(f"{types}; CREATE TABLE pooled (id serial PRIMARY KEY, mood mood, price cents, span interval, raw bytea)", name)
    url = f"jdbc:postgresql://127.0.0.1:{port}/{{}}?prepareThreshold=0&currentSchema=public"
    poll(pipeline, "pool", BY_ID | {"table.whitelist": "pooled", "connection.url": url.format("source")})
    sink(pipeline, "pool.pooled", "pooled", {"connection.url": url.format("target").replace("prepareThreshold=0&", "")})
    for _ in range(3):
        database.sql(r"INSERT INTO pooled VALUES (DEFAULT, 'calm', 1.5, '1 day -2 hours', '\x00ff')")
        pipeline.wait_for_copy("SELECT * FROM pooled ORDER BY id")
    assert first(pipeline, "pool.pooled", 1)[0]["schema"]["fields"][2]["parameters"]["scale"] == "2"
    assert not re.search("name=pool.*job_failed", pipeline.log())
    assert sessions("source") | sessions("target") == before


def postgres_polled_copies(site: Site) -> None:
    pipeline = Pipeline(site, Postgres(site), exactly_once=False)
    for case in (send_a_plain_numeric_and_a_new_column_as_avro, copy_local_times, report_writers_in_another_zone, work_behind_a_pooler):
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


def mysql_replica(site: Site) -> None:
    """The replica's applier threads stay listed while they are idle. A year arrives as a date."""
    primary, replica = MySql(site, "primary"), MySql(site, "replica", "--server-id=2")
    for server in (primary, replica):
        server.sql(f"GRANT PROCESS ON *.* TO {USER}@'127.0.0.1'; RESET BINARY LOGS AND GTIDS")
    login = f"SOURCE_USER='{USER}', SOURCE_PASSWORD='{PASSWORD.replace(chr(39), chr(39) * 2)}', SOURCE_SSL=1, SOURCE_AUTO_POSITION=1"
    replica.sql(f"CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={primary.port}, {login}; START REPLICA")
    create(primary, "t")
    primary.sql("ALTER TABLE t ADD made year DEFAULT 2024; INSERT INTO t (n) VALUES (1), (2)")
    until("the replica", lambda: replica.attempt("SELECT count(*) FROM t").stdout.strip() == "2")
    pipeline = Pipeline(site, replica, exactly_once=False)
    for name, mode, remedy in (("id", BY_ID, "late.commit.wait.ms"), ("time", BY_TIME, "timestamp.delay.interval.ms")):
        poll(pipeline, name, mode | {"table.whitelist": "t"})
        pipeline.wait_for_failure(name, remedy)
        poll(pipeline, name, mode | {"table.whitelist": "t", remedy: "1000"})
    expect(pipeline, ["id.t", "time.t"], [1, 2])
    replica.sql("CREATE TABLE t (id int PRIMARY KEY, made year)", "target")
    sink(pipeline, "id.t", "t", {})
    wait_for_rows(pipeline, "SELECT made FROM t", ["2024", "2024"])
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {check.__name__: check for check in (postgres_polled_copies, mysql_replica)}
