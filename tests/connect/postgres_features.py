"""Checks of the PostgreSQL source that need no Debezium: offsets, skipping, signals, connections and the slot."""

import contextlib
import json
import socket
import subprocess
import threading
from collections.abc import Callable
from typing import Any

import debezium
from capture import Pipeline, while_stopped
from databases import USER, Postgres
from postgres_records import postgres_record, postgres_records
from postgres_switch import SIGNALS, postgres_incremental, postgres_speed, postgres_takeover
from rig import broker, packages
from rig.servers import Site, stop, until


def wait_for(pipeline: Pipeline, table: str, expected: str) -> None:
    """`expected` has the operation and the ID of each event, such as `r1 d1`."""
    found = [""]

    def is_equal() -> bool:
        found[0] = " ".join(f"{event['op']}{(event['after'] or event['before'])['id']}" for event in pipeline.events(table))
        assert expected.startswith(found[0]), f"{found[0]} instead of {expected}"
        return found[0] == expected

    until(f"{expected} in {table}", is_equal)


def wait_for_stream(pipeline: Pipeline) -> None:
    until("the stream", lambda: pipeline.database.sql("SELECT state FROM pg_stat_replication") == ["streaming"])


def offsets(pipeline: Pipeline, offset: dict[str, Any] | None) -> bool:
    body = {"offsets": [{"partition": {"server": "db"}, "offset": offset}]}
    return pipeline.rest.call("PATCH", "/connectors/in/offsets", body)[0] == 200


def postgres_upgrade(site: Site) -> None:
    """An offset in the first release's form, in the middle of a transaction that also has a logical message."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id serial, b numeric(4, 0), at point NOT NULL DEFAULT '(1,2)', PRIMARY KEY (b, id))")
    database.sql("CREATE PUBLICATION dbz_publication FOR ALL TABLES; SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')")
    database.sql("BEGIN; SELECT pg_logical_emit_message(true, 'p', 'x'); INSERT INTO t (b) VALUES (1), (2), (3); COMMIT")
    peek = "pg_logical_slot_peek_binary_changes('debezium', NULL, NULL, 'proto_version', '1', 'publication_names', 'dbz_publication')"
    commit_lsn = int(database.sql(f"SELECT encode(substr(data, 2, 8), 'hex') FROM {peek} LIMIT 1")[0], 16)
    system = database.sql("SELECT system_identifier FROM pg_control_system()")[0]
    pipeline = Pipeline(site, database)
    config = database.source_options() | {"topic.prefix": "db", "errors.tolerance": "all"}
    assert pipeline.rest.call("POST", "/connectors", {"name": "in", "config": config, "initial_state": "STOPPED"})[0] == 201
    # Later releases added the format to such an offset.
    for mark in ({"format": "legacy"}, {}):
        pipeline.rest.call("PUT", "/connectors/in/stop")
        pipeline.rest.wait_for_states("in", "STOPPED")
        offset = {"lsn": commit_lsn, "changes": 1, "system": system} | mark
        until("the offset", lambda offset=offset: offsets(pipeline, offset))
        pipeline.rest.call("PUT", "/connectors/in/resume")
        pipeline.wait_for_failure("in", "set record.format=debezium")
        assert pipeline.offset() == offset and not site.end_offset(pipeline.bootstrap, pipeline.topic("t"))
    pipeline.source({"record.format": "debezium"})
    wait_for(pipeline, "t", "c2 c3")
    until("the new format", lambda: pipeline.offset().get("format") == "debezium")
    pipeline.source({})
    pipeline.kill("worker")
    database.sql("INSERT INTO t (b) VALUES (4)")
    wait_for(pipeline, "t", "c2 c3 c4")
    *_, last = debezium.consume(site, pipeline.bootstrap, pipeline.topic("t"))
    assert last.key.endswith('"payload":{"b":"BA==","id":4}}') and last.payload()["after"]["at"]["y"] == 2
    stop(pipeline.worker)


def postgres_skipping(site: Site) -> None:
    """Each way to skip an unreadable change skips only that change, and reports it."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY, n numeric); INSERT INTO t VALUES (1, 1), (2, 'NaN'), (3, 3)")
    database.sql(
        "CREATE TABLE g (n int, id int GENERATED ALWAYS AS (n * 10) STORED PRIMARY KEY, qty int); ALTER TABLE g REPLICA IDENTITY FULL"
    )
    pipeline, skipped = Pipeline(site, database), list[str]()

    def skip() -> None:
        def reported() -> set[str]:
            traces = [job["trace"] for job in pipeline.rest.jobs("in") if " to skip.changes" in job.get("trace", "")]
            return {trace.split(" to skip.changes")[0].split()[-1] for trace in traces} - set(skipped)

        skipped.extend(until("the ID of the change", reported))
        pipeline.source({"skip.changes": ",".join(skipped)})

    pipeline.source({})
    skip()
    wait_for(pipeline, "t", "r1 r3")
    database.sql("INSERT INTO t VALUES (4, 4), (5, 'NaN'), (6, 6), (7, 'NaN')")
    skip()
    wait_for(pipeline, "t", "r1 r3 c4 c6")
    pipeline.source({"event.converting.failure.handling.mode": "warn"})
    wait_for(pipeline, "t", "r1 r3 c4 c6 c7")
    assert pipeline.events("t")[-1]["after"]["n"] is None and pipeline.metric("values_dropped_total") == 1
    pipeline.source({"event.processing.failure.handling.mode": "warn"})
    until("the next task", lambda: pipeline.metric("values_dropped_total") == 0)
    database.sql("INSERT INTO g (n, qty) VALUES (2, 7); DELETE FROM g; INSERT INTO t VALUES (8, 'NaN'), (9, 9)")
    wait_for(pipeline, "t", "r1 r3 c4 c6 c7 c9")
    assert pipeline.metric("changes_skipped_total") == 1 and pipeline.log().count("change_skipped") >= 3
    assert {record.key for record in debezium.consume(site, pipeline.bootstrap, pipeline.topic("g"))} == {"null"}
    stop(pipeline.worker)


def postgres_signals(site: Site) -> None:
    """Signals from a table and a topic, bad signals, and the heartbeat query."""
    database = Postgres(site)
    database.sql(
        f"{SIGNALS}; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3); CREATE TABLE beats (id serial PRIMARY KEY)"
    )
    database.sql("CREATE TABLE keyless (id int); ALTER TABLE keyless REPLICA IDENTITY FULL")
    pipeline = Pipeline(site, database)
    options: dict[str, object] = {
        "snapshot.mode": "no_data",
        "signal.data.collection": "public.signals",
        "incremental.snapshot.chunk.size": 1,
    }
    options |= {"signal.enabled.channels": "source,kafka", "signal.kafka.bootstrap.servers": pipeline.bootstrap}
    site.tool(pipeline.bootstrap, "topics --create --topic db-signal")
    pipeline.source(options | {"heartbeat.interval.ms": 500, "heartbeat.action.query": "INSERT INTO beats DEFAULT VALUES"})
    until("the heartbeat query", lambda: site.end_offset(pipeline.bootstrap, pipeline.topic("beats")))

    def signal(kind: str, table: str = "public.t", condition: str = "true") -> str:
        data = json.dumps({"data-collections": [table], "additional-conditions": [{"data-collection": table, "filter": condition}]})
        return f"INSERT INTO signals VALUES (gen_random_uuid(), '{kind}-snapshot', $${data}$$);"

    bad = [signal("execute", "public.none"), signal("execute", "public.keyless"), signal("execute", condition="nonsense"), signal("other")]
    bad += [signal("execute", condition="nextval('beats_id_seq') > 0"), "INSERT INTO signals VALUES ('x', 'execute-snapshot', '{');"]
    database.sql("".join(bad))
    until("the bad signals to fail", lambda: pipeline.metric("signals_failed_total") == len(bad))
    database.sql(f"BEGIN; {signal('execute')} {signal('stop')} COMMIT; {signal('execute', condition='id = 2 -- comment')}")
    wait_for(pipeline, "t", "r2")
    assert pipeline.metric("signals_failed_total") == len(bad)
    database.sql(f"BEGIN; {signal('execute', condition='id = 3')} {signal('pause')} COMMIT; INSERT INTO t VALUES (4)")
    wait_for(pipeline, "t", "r2 c4")
    assert pipeline.metric("incremental_tables_remaining") == 1
    database.sql(signal("resume"))
    wait_for(pipeline, "t", "r2 c4 r3")
    record = json.dumps({"type": "execute-snapshot", "data": {"data-collections": ["public.t"], "type": "INCREMENTAL"}})
    site.tool(pipeline.bootstrap, "produce --topic db-signal --reader-property parse.key=true", f"other\t{record}\ndb\t{record}")
    wait_for(pipeline, "t", "r2 c4 r3 r1 r2 r3 r4")
    pipeline.kill("worker")
    database.sql("INSERT INTO t VALUES (5)")
    wait_for(pipeline, "t", "r2 c4 r3 r1 r2 r3 r4 c5")
    # A locked table delays only its own snapshot.
    holder = threading.Thread(target=database.attempt, args=("BEGIN; LOCK TABLE t; SELECT pg_sleep(100)",))
    holder.start()
    sleeper = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    until("the lock", lambda: database.sql(f"SELECT pid {sleeper}"))
    database.sql(signal("execute", condition="id = 1"))
    until("the signal", lambda: pipeline.metric("incremental_tables_remaining") == 1)
    database.sql("INSERT INTO keyless VALUES (1)")
    wait_for(pipeline, "keyless", "c1")
    assert database.sql(f"SELECT pg_cancel_backend(pid) {sleeper}") == ["t"]
    holder.join()
    wait_for(pipeline, "t", "r2 c4 r3 r1 r2 r3 r4 c5 r1")
    # The position in one signal topic says nothing about another.
    site.tool(pipeline.bootstrap, "topics --create --topic other-signal")
    first = json.dumps({"type": "other"})
    site.tool(pipeline.bootstrap, "produce --topic other-signal --reader-property parse.key=true", f"db\t{first}")
    rejected = pipeline.log().count("signal_rejected")
    pipeline.source(options | {"signal.kafka.topic": "other-signal"})
    until("the first signal of the other topic", lambda: pipeline.log().count("signal_rejected") > rejected)
    stop(pipeline.worker)


def postgres_slot(site: Site) -> None:
    """Deletes in an existing slot, the warning about its size, a value above 128 MiB, when_needed and always."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); CREATE PUBLICATION dbz_publication FOR ALL TABLES")
    database.sql("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput'); DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (3)")
    pipeline = Pipeline(site, database)
    pipeline.source({"snapshot.mode": "when_needed", "slot.retained.warning.bytes": 50_000_000})
    wait_for(pipeline, "t", "d1 r2 r3")
    assert (pipeline.metric("snapshot_rows_total"), pipeline.metric("snapshot_running")) == (2, 0)
    pipeline.rest.call("PUT", "/connectors/in/pause")
    pipeline.rest.wait_for_states("in", "PAUSED", "PAUSED")
    # As text, the value exceeds 128 MiB.
    database.sql("""CREATE SCHEMA other; CREATE TABLE other.files (id int PRIMARY KEY, body bytea);
        ALTER TABLE other.files ALTER body SET STORAGE EXTERNAL;
        INSERT INTO other.files VALUES (1, convert_to(repeat('x', 68000000), 'UTF8'))""")
    until("the warning", lambda: "replication_slot_growing" in pipeline.log() and pipeline.metric("slot_retained_bytes") > 68_000_000)
    assert pipeline.metric("log_lag_bytes") > 68_000_000
    pipeline.source({"snapshot.mode": "when_needed", "schema.include.list": "public"})
    pipeline.rest.call("PUT", "/connectors/in/resume")
    database.sql("INSERT INTO t VALUES (4)")
    wait_for(pipeline, "t", "d1 r2 r3 c4")
    while_stopped(
        pipeline, lambda: database.attempt("SELECT pg_drop_replication_slot('debezium'); DELETE FROM t WHERE id < 4").returncode == 0
    )
    wait_for(pipeline, "t", "d1 r2 r3 c4 r4")
    pipeline.source({"snapshot.mode": "always", "schema.include.list": "public"})
    wait_for(pipeline, "t", "d1 r2 r3 c4 r4 r4")
    while_stopped(pipeline, lambda: database.sql("INSERT INTO t VALUES (5); DELETE FROM t WHERE id = 5; SELECT 1"))
    wait_for(pipeline, "t", "d1 r2 r3 c4 r4 r4 c5 d5 r4")
    assert "snapshot_needed" in pipeline.log()
    stop(pipeline.worker)


class Proxy:
    """Forwards connections on loopback. After `stall`, those that exist stay open but forward nothing."""

    def __init__(self, site: Site, target: int) -> None:
        self.listener, self.target, self.generation = site.stack.enter_context(socket.create_server(("127.0.0.1", 0))), target, 0
        self.port, self.sockets = self.listener.getsockname()[1], list[socket.socket]()
        threading.Thread(target=self.accept, daemon=True).start()

    def stall(self) -> None:
        self.generation += 1

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                pair = (self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.target)))
                self.sockets += pair
                for source, sink in (pair, pair[::-1]):
                    threading.Thread(target=self.forward, args=(source, sink, self.generation), daemon=True).start()

    def forward(self, source: socket.socket, sink: socket.socket, generation: int) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(65536)) and generation == self.generation:
                sink.sendall(data)
            if generation == self.generation:
                sink.shutdown(socket.SHUT_WR)


def postgres_connections(site: Site) -> None:
    """Unusual server certificates, client certificates, a proxy that stalls, and validation."""
    database = Postgres(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY); ALTER SYSTEM SET wal_sender_timeout = '8s'")
    database.sql("ALTER SYSTEM SET ssl_ca_file = '../ca.pem'; CREATE ROLE holder SUPERUSER LOGIN")
    (database.directory / "data" / "pg_hba.conf").write_text(
        f"hostssl all holder 127.0.0.1/32 cert\nhost all {USER} 127.0.0.1/32 scram-sha-256\n"
    )
    (database.directory / "v3.conf").write_text("subjectAltName=IP:127.0.0.1\n")

    def openssl(*commands: str) -> None:
        for command in commands:
            subprocess.run(["openssl", *command.split()], cwd=database.directory, check=True, capture_output=True)

    request, sign = "req -new -newkey rsa:2048 -nodes", "x509 -req -CA ca.pem -CAkey ca.key -sha384"
    openssl(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:secp384r1 -nodes -subj /CN=ca -keyout ca.key -out ca.pem",
        f"{request} -subj /CN=database -keyout server.key -out server.csr",
        f"{request} -subj /CN=holder -keyout holder.key -out holder.csr",
        f"{sign} -in holder.csr -out holder.pem",
        "pkcs8 -topk8 -nocrypt -in holder.key -outform DER -out holder.pk8",
    )
    pipeline, proxy, rows = Pipeline(site, database), Proxy(site, database.port), list[str]()

    def capture(options: dict[str, object]) -> None:
        pipeline.source({"database.sslmode": None, "database.sslrootcert": None, "status.update.interval.ms": 500, **options})
        wait_for_stream(pipeline)
        insert()

    def insert() -> None:
        rows.append(f"c{len(rows)}")
        database.sql(f"INSERT INTO t VALUES ({len(rows) - 1})")
        wait_for(pipeline, "t", " ".join(rows))

    def restart(extensions: str) -> None:
        database.kill()
        openssl(f"{sign} -in server.csr -out server.pem {extensions}")
        database.start()

    # An RSA key in a certificate that a P-384 key has signed: first of X.509 version 1, as OpenSSL 3.0 creates it, then of version 3.
    for extensions in ("", "-extfile v3.conf"):
        restart(extensions)
        capture({})
    holder: dict[str, object] = {"database.user": "holder", "database.password": None}
    pipeline.source(holder | {"database.sslrootcert": str(database.directory / "ca.pem")})
    pipeline.wait_for_failure("in", "valid client certificate")
    for key in ("holder.key", "holder.pk8"):
        capture(holder | {"database.sslcert": str(database.directory / "holder.pem"), "database.sslkey": str(database.directory / key)})
    capture({"database.port": proxy.port})
    until("the stream through the proxy", lambda: len(proxy.sockets) >= 6)
    insert()
    proxy.stall()
    insert()
    assert "no response on the replication connection" in pipeline.log()
    config = database.source_options(database.directory / "ca.pem") | {"name": "in", "topic.prefix": "db"}
    for port, errors in ((database.port, 0), (broker.free_port(), 1)):
        report = pipeline.rest.call("PUT", "/connector-plugins/PostgresConnector/config/validate", config | {"database.port": port})[1]
        assert report["error_count"] == errors, report
    stop(pipeline.worker)


def postgres_money(site: Site) -> None:
    """A currency without decimals; installs Debian's locales."""
    packages.install("/usr/sbin/locale-gen", "locales")
    subprocess.run(["localedef", "-i", "ja_JP", "-f", "UTF-8", site.directory / "ja_JP.UTF-8"], check=True)

    class Japanese(Postgres):
        def server(self) -> list[str]:
            return ["env", f"LOCPATH={site.directory}", *super().server(), "--lc_monetary=ja_JP.UTF-8"]

    database = Japanese(site)
    database.sql("CREATE TABLE t (id int PRIMARY KEY, m money); INSERT INTO t VALUES (1, 1000)")
    pipeline = Pipeline(site, database)
    pipeline.source({"money.fraction.digits": 0, "decimal.handling.mode": "string"})
    wait_for_stream(pipeline)
    database.sql("INSERT INTO t VALUES (2, -1234567)")
    wait_for(pipeline, "t", "r1 c2")
    assert [event["after"]["m"] for event in pipeline.events("t")] == ["1000", "-1234567"]
    stop(pipeline.worker)


def postgres_configurations(site: Site) -> None:
    """The options of public configurations, rewritten for these tables. Each works, or is refused with what to do."""
    database = Postgres(site)
    database.sql("""CREATE EXTENSION hstore; CREATE TABLE beats (id int PRIMARY KEY, at timestamptz);
        CREATE TABLE t (id int PRIMARY KEY, n numeric(5, 2), b bytea, i interval, h hstore);
        INSERT INTO t VALUES (1, 1.5, 'a', '1 day', 'k=>v')""")
    pipeline, query = Pipeline(site, database), "INSERT INTO beats VALUES (1, now()) ON CONFLICT (id) DO UPDATE SET at = excluded.at"
    beats = {"heartbeat.interval.ms": "200", "heartbeat.action.query": query, "plugin.name": "pgoutput", "database.server.name": "old"}
    hosted = {"snapshot.mode": "when_needed", "snapshot.isolation.mode": "read_committed", "publication.autocreate.mode": "filtered"}
    modes = {
        "decimal.handling.mode": "string",
        "binary.handling.mode": "base64",
        "interval.handling.mode": "string",
        "hstore.handling.mode": "map",
    }
    tuned = {"slot.drop.on.stop": "false", "poll.interval.ms": "500", "max.batch.size": "8192", "max.queue.size": "32768"}
    tuned |= {"include.schema.changes": "false", "database.sslmode": "require", "schema.include.list": "public"}
    tuned |= {"database.include.list": "source"}
    precise = {"id": 1, "n": "AJY=", "b": "YQ==", "i": 86_400_000_000, "h": '{"k":"v"}'}
    working = [(hosted, precise), (modes, precise | {"n": "1.50", "i": "P0Y0M1DT0H0M0S", "h": {"k": "v"}}), (tuned, precise)]
    common = (
        database.login() | {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "database.dbname": "source"} | beats
    )
    for number, (options, row) in enumerate(working):
        name = f"public{number}"
        pipeline.put(name, common | {"topic.prefix": name, "slot.name": name, "publication.name": name} | options)
        until("the heartbeat query", lambda name=name: site.end_offset(pipeline.bootstrap, f"{name}.public.beats") > 3)  # type: ignore[misc]
        assert [record["payload"]["after"] for record in pipeline.records(f"{name}.public.t")] == [row]
    refused = [
        ({"table.whitelist": "public.t", "snapshot.mode": "never"}, "rename it to table.include.list"),
        ({"value.converter": "io.confluent.connect.avro.AvroConverter", "tombstones.on.delete": "false"}, "schema.registry.url"),
        ({"plugin.name": "wal2json"}, "pgoutput"),
        (
            {"database.tcpKeepAlives": "true", "snapshot.isolation.mode": "read_uncommitted"},
            "there is no JDBC driver to pass it to; remove it",
        ),
    ]
    for options, remedy in refused:
        status, body = pipeline.rest.call("PUT", "/connectors/refused/config", common | {"topic.prefix": "refused"} | options)
        assert status == 400 and remedy in body["message"], body
    database.sql("CREATE TABLE keyless (id int)")
    pipeline.put("all", common | {"topic.prefix": "all", "slot.name": "every", "publication.name": "every"})
    pipeline.wait_for_failure("all", "publishing public.keyless would make its updates and deletes fail")
    stop(pipeline.worker)


class Postgres17(Postgres):
    version = 17

    def initialize(self) -> None:
        # The programs have their prefix built in, and the account that runs them may be unable to reach the cache.
        prefix = self.directory / "programs"
        subprocess.run(["micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", f"postgresql={self.version}"], check=True)
        self.initdb = prefix / "bin" / "initdb"
        super().initialize()


def postgres_timeouts(site: Site) -> None:
    """A snapshot and an idle stream outlast the timeouts of the connector's user."""
    database, rows = Postgres17(site), 5000
    database.sql(f"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, {rows})")
    names = ("statement_timeout", "transaction_timeout", "idle_session_timeout", "idle_in_transaction_session_timeout")
    database.sql("".join(f"ALTER DATABASE source SET {name} = '2s';" for name in names), "")
    pipeline = Pipeline(site, database)
    pipeline.source({"max.batch.size": 10})
    until("the snapshot", lambda: pipeline.metric("snapshot_rows_total") > 0)
    pipeline.rest.call("PUT", "/connectors/in/pause")
    sessions = "SELECT pid FROM pg_stat_activity WHERE application_name = 'milena-connect' AND"
    until("a long transaction", lambda: database.sql(f"{sessions} xact_start < now() - interval '3s'", ""))
    pipeline.rest.call("PUT", "/connectors/in/resume")
    wait_for_stream(pipeline)
    until("an idle session", lambda: database.sql(f"{sessions} state = 'idle' AND state_change < now() - interval '3s'", ""))
    database.sql(f"INSERT INTO t VALUES ({rows + 1})")
    wait_for(pipeline, "t", " ".join([*(f"r{number + 1}" for number in range(rows)), f"c{rows + 1}"]))
    assert pipeline.metric("snapshot_rows_total") == rows, "the task has restarted"
    stop(pipeline.worker)


def postgres_failover(site: Site) -> None:
    """Capture continues on a promoted standby; installs PostgreSQL 17 with micromamba."""
    primary = Postgres17(site)
    primary.sql("CREATE TABLE t (id int PRIMARY KEY); SELECT pg_create_physical_replication_slot('standby')")
    pipeline, port = Pipeline(site, primary), broker.free_port()
    pipeline.source({})
    wait_for_stream(pipeline)
    pipeline.source({"slot.failover": "true"})
    until("the slot to change", lambda: primary.sql("SELECT failover FROM pg_replication_slots WHERE slot_name = 'debezium'") == ["t"])
    environment = {"PGPASSWORD": str(primary.login()["database.password"])}
    backup = [primary.programs / "pg_basebackup", "-d", f"host=127.0.0.1 port={primary.port} user={USER} dbname=source"]
    subprocess.run(
        [*backup, *"-D standby -R -S standby -c fast -N".split()], cwd=primary.directory, user=primary.account, env=environment, check=True
    )
    command = [*primary.server(), "-D", "standby", f"--port={port}", "--sync_replication_slots=on", "--hot_standby_feedback=on"]
    standby = subprocess.Popen(command, cwd=primary.directory, user=primary.account, stderr=subprocess.DEVNULL)
    site.stack.callback(standby.wait)
    site.stack.callback(standby.send_signal, 3)

    def on_standby(statements: str) -> list[str]:
        client = [str(port) if word == str(primary.port) else word for word in primary.client("source")]
        return subprocess.run(client, input=statements, capture_output=True, text=True, env=environment).stdout.split()

    is_ready = "SELECT synced AND NOT temporary FROM pg_replication_slots WHERE slot_name = 'debezium'"
    until("the copy of the slot", lambda: primary.sql("SELECT pg_log_standby_snapshot()") and on_standby(is_ready) == ["t"])
    primary.sql("ALTER SYSTEM SET synchronized_standby_slots = 'standby'; SELECT pg_reload_conf(); INSERT INTO t VALUES (1)")
    wait_for(pipeline, "t", "c1")
    primary.kill()
    assert on_standby("SELECT pg_promote(); INSERT INTO t VALUES (2)") == ["t"]
    pipeline.source({"slot.failover": "true", "database.port": port})
    wait_for(pipeline, "t", "c1 c2")
    # As if the old primary had sent changes that the standby never received.
    offset = pipeline.offset()
    while_stopped(pipeline, lambda: offsets(pipeline, offset | {"timeline": 1}))
    pipeline.wait_for_failure("in", "the server took over before the offset")
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {
    check.__name__: check
    for checks in (
        (postgres_records, postgres_record, postgres_upgrade, postgres_skipping, postgres_signals, postgres_slot, postgres_connections),
        (postgres_money, postgres_configurations, postgres_failover, postgres_takeover, postgres_incremental, postgres_speed),
        (postgres_timeouts,),
    )
    for check in checks
}
