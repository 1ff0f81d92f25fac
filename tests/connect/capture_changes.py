"""Capture under changes of keys, publications and columns, and of tables whose keys or types need care."""
import json
import re
import uuid
from collections.abc import Callable

from capture import Pipeline, series
from databases import Database, MariaDb, Postgres
from postgres_features import Postgres17, offsets, wait_for, wait_for_stream
from rig import broker
from rig.servers import Site, stop, until

OUTBOX = {"transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter"}
TEXT = {"key.converter": "StringConverter", "value.converter": "StringConverter"}


class Postgres18(Postgres17):
    version = 18


def capture(pipeline: Pipeline, name: str, tables: str, options: dict[str, object]) -> None:
    """A connector with its own prefix, slot and server ID."""
    database = pipeline.database
    own = {"slot.name": name, "publication.name": name} if isinstance(database, Postgres) else {"database.server.id": broker.free_port()}
    selection = {"topic.prefix": name, "table.include.list": rf".*\.({tables})"}
    pipeline.put(name, {**database.source_options(), **own, **selection, **options})


def rows(pipeline: Pipeline, name: str, table: str) -> list[dict[str, object]]:
    return [record["payload"]["after"] for record in pipeline.records(f"{name}.{pipeline.database.namespace}.{table}") if record]


def change_the_key_during_an_incremental_snapshot(pipeline: Pipeline) -> None:
    """Each chunk sleeps until the key has changed, so the snapshot cannot end before."""
    database = pipeline.database
    is_postgres = isinstance(database, Postgres)
    count = 1000
    database.sql(f"""
        CREATE TABLE orders (id int, tenant int, PRIMARY KEY (id, tenant));
        INSERT INTO orders SELECT seq, seq % 5 FROM {series(database, count)};
        CREATE TABLE signals (id varchar(9) PRIMARY KEY, type varchar(32), data text);
        CREATE TABLE gate (seconds int); INSERT INTO gate VALUES (1);
    """)
    options = {"signal.data.collection": f"{database.namespace}.signals", "incremental.snapshot.chunk.size": 20}
    capture(pipeline, "keys", "orders", options | {"snapshot.mode": "no_data"})
    until("the first offset", lambda: pipeline.rest.call("GET", "/connectors/keys/offsets")[1].get("offsets"))
    table = f"{database.namespace}.orders"
    sleep = "(SELECT pg_sleep(seconds) FROM gate)::text = $q$$q$" if is_postgres else "(SELECT SLEEP(seconds / 20) FROM source.gate) = 0"
    signal = {"data-collections": [table], "additional-conditions": [{"data-collection": table, "filter": sleep}]}
    database.sql(f"INSERT INTO signals VALUES ('1', 'execute-snapshot', '{json.dumps(signal)}')")
    until("the first chunk", lambda: pipeline.site.end_offset(pipeline.bootstrap, f"keys.{table}"))
    old_key = "CONSTRAINT orders_pkey" if is_postgres else "PRIMARY KEY"
    database.sql(f"ALTER TABLE orders DROP {old_key}, ADD PRIMARY KEY (tenant, id); UPDATE gate SET seconds = 0")
    until("the end of the snapshot", lambda: "incremental_snapshot_completed" in pipeline.log())
    assert pipeline.log().count("incremental_snapshot_restarted") == 1
    until("every row", lambda: len({row["id"] for row in rows(pipeline, "keys", "orders")}) == count)


def route_an_outbox_backlog(pipeline: Pipeline) -> None:
    """Neither the keys nor, in PostgreSQL, the places of the rows have the order of the events."""
    database = pipeline.database
    is_postgres = isinstance(database, Postgres)

    def insert(numbers: range) -> str:
        return "".join(f"INSERT INTO outbox VALUES ('{uuid.uuid5(uuid.NAMESPACE_OID, str(n))}', 'Order', '7', '{n}');" for n in numbers)

    database.sql("CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload text);" + insert(range(-9, 10)))
    database.sql(f"DELETE FROM outbox WHERE payload LIKE '-%'; {'VACUUM outbox;' * is_postgres} BEGIN; {insert(range(10, 25))} COMMIT")
    capture(pipeline, "events", "outbox", OUTBOX | TEXT)
    if not is_postgres:
        pipeline.wait_for_failure("events", "set outbox.backlog.order=key")
        capture(pipeline, "events", "outbox", OUTBOX | TEXT | {"outbox.backlog.order": "key"})
    until("the events", lambda: len(pipeline.site.values(pipeline.bootstrap, "outbox.event.Order")) == 25)
    if is_postgres:
        assert pipeline.records("outbox.event.Order") == list(range(25))
    assert ("outbox_backlog_unordered" in pipeline.log()) != is_postgres


def leave_out_a_deferrable_key(pipeline: Pipeline) -> None:
    table = "CREATE TABLE steps (place int PRIMARY KEY DEFERRABLE); ALTER TABLE steps REPLICA IDENTITY FULL"
    pipeline.database.sql(f"{table}; INSERT INTO steps VALUES (1)")
    capture(pipeline, "steps", "steps", {})
    until("the row", lambda: rows(pipeline, "steps", "steps"))
    consume = "consume --topic steps.public.steps --from-beginning --max-messages 1 --formatter-property print.key=true"
    assert pipeline.site.tool(pipeline.bootstrap, consume)[0].startswith("null\t")


def migrate_under_avro(pipeline: Pipeline) -> None:
    """Both histories have a row with a null in a column that the catalog calls required."""
    database = pipeline.database
    listen = f"127.0.0.1:{broker.free_port()}"
    pipeline.site.start([str(pipeline.site.milena), "registry", "--bootstrap-server", pipeline.bootstrap, "--listen", listen])
    avro: dict[str, object] = {"value.converter": "AvroConverter", "value.converter.schema.registry.url": f"http://{listen}"}
    database.sql("""
        CREATE TABLE filled (id int PRIMARY KEY, n int NOT NULL); ALTER TABLE filled REPLICA IDENTITY FULL;
        INSERT INTO filled VALUES (1, 1);
        CREATE TABLE large (id int PRIMARY KEY, n int NOT NULL, a int[] NOT NULL); ALTER TABLE large ALTER a SET STORAGE EXTERNAL;
        INSERT INTO large SELECT 1, 1, ARRAY (SELECT generate_series(1, 3000));
    """)
    capture(pipeline, "avro", "filled|large", avro)
    pipeline.sink("copy", {"topics": "avro.public.filled,avro.public.large", "collection.name.format": "${source.table}", **avro})
    pipeline.wait_for_copy("SELECT id FROM large")
    database.sql("""
        BEGIN; ALTER TABLE filled ADD state text; UPDATE filled SET state = 'old';
        ALTER TABLE filled ALTER state SET DEFAULT 'new', ALTER state SET NOT NULL; COMMIT;
        INSERT INTO filled VALUES (2, 2);
        BEGIN; UPDATE large SET n = 2; DELETE FROM large; COMMIT;
        ALTER TABLE large ADD note text; INSERT INTO large VALUES (2, 2, '{}');
    """)
    pipeline.wait_for_copy("SELECT id, n, state FROM filled ORDER BY 1")
    pipeline.wait_for_copy("SELECT id, n, a, note FROM large")


def lose_the_publication(pipeline: Pipeline) -> None:
    """The publication is back before the task could look for it. The user's own setting hides warnings."""
    database = pipeline.database
    database.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); ALTER DATABASE source SET client_min_messages = error")
    pipeline.source({"table.include.list": "public.t"})
    wait_for(pipeline, "t", "r1")
    wait_for_stream(pipeline)
    database.sql("""
        BEGIN; DROP PUBLICATION dbz_publication; INSERT INTO t VALUES (2); CREATE PUBLICATION dbz_publication FOR TABLE t; COMMIT;
        INSERT INTO t VALUES (3);
    """)
    gap = "the publication was missing when a change was logged"
    # The restarted task must meet the gap again.
    until("two failures", lambda: len(re.findall(f"job_failed.*{gap}", pipeline.log())) >= 2)
    wait_for(pipeline, "t", "r1")
    pipeline.rest.call("PUT", "/connectors/in/stop")
    until("the offsets to be reset", lambda: offsets(pipeline, None))
    until("the slot to be dropped", lambda: database.attempt("SELECT pg_drop_replication_slot('debezium')").returncode == 0)
    pipeline.rest.call("PUT", "/connectors/in/resume")
    wait_for(pipeline, "t", "r1 r1 r2 r3")


def read_uuids(pipeline: Pipeline) -> None:
    """An offset without the member `uuid` is that of a release that sent bytes."""
    database = pipeline.database
    ids = ["f47ac10b-58cc-4372-a567-0e02b2c3d479", "123e4567-e89b-12d3-a456-426614170000", "00000000-0000-4000-8000-000000000001"]
    database.sql(f"CREATE TABLE users (id uuid PRIMARY KEY, other uuid DEFAULT '{ids[0]}'); INSERT INTO users (id) VALUES ('{ids[0]}')")
    options: dict[str, object] = {"table.include.list": "source.users", "include.schema.changes": "false"}

    def insert(value: str, count: int) -> dict[str, object]:
        database.sql(f"REPLACE INTO users VALUES ('{value}', '{value}')")
        until("the change", lambda: len(pipeline.events("users")) >= count)
        return pipeline.events("users")[count - 1]["after"]

    pipeline.source(options)
    until("the snapshot", lambda: pipeline.progress()[0] == "~")
    assert insert(ids[1], 2) == {"id": ids[1], "other": ids[1]}
    copied, streamed = pipeline.records(pipeline.topic("users"))
    assert copied["payload"]["after"]["id"] == ids[0] and copied["schema"] == streamed["schema"]
    other = streamed["schema"]["fields"][1]["fields"][1]
    assert (other["name"], other["default"]) == ("io.debezium.data.Uuid", ids[0]), other

    pipeline.rest.call("PUT", "/connectors/in/stop")
    pipeline.rest.wait_for_states("in", "STOPPED")
    earlier = pipeline.offset()
    del earlier["uuid"]
    until("the earlier offset", lambda: offsets(pipeline, earlier))
    pipeline.rest.call("PUT", "/connectors/in/resume")
    assert insert(ids[2], 3)["id"] == "AAAAAAAAQACAAAAAAAAAAQ=="
    assert "uuid" not in pipeline.offset()
    pipeline.source(options | {"uuid.handling.mode": "string"})
    until("the new format", lambda: "uuid" in pipeline.offset())
    assert insert(ids[2][:-1] + "2", 4)["id"] == ids[2][:-1] + "2"


def read_compressed_columns(pipeline: Pipeline) -> None:
    """Each value is inserted before the snapshot and after it, with both of zlib's forms."""
    database = pipeline.database
    columns = "short varchar(255) COMPRESSED CHARACTER SET latin1, body text COMPRESSED, raw longblob COMPRESSED, tail varchar(9), n int"
    database.sql(f"CREATE TABLE mails (id int AUTO_INCREMENT PRIMARY KEY, {columns})")
    values = ["NULL", "''", "'é'", "repeat('é', 255)"]
    inserts = "".join(f"INSERT INTO mails VALUES (NULL, {it}, repeat({it}, 3), repeat({it}, 300), 'ü', 1);" for it in values)
    database.sql(inserts)
    capture(pipeline, "mail", "mails", {})
    until("the snapshot", lambda: pipeline.site.end_offset(pipeline.bootstrap, "mail.source.mails"))
    database.sql(f"{inserts} SET column_compression_zlib_wrap = ON; {inserts}")
    until("the changes", lambda: len(rows(pipeline, "mail", "mails")) == 3 * len(values))
    found = [row | {"id": 0} for row in rows(pipeline, "mail", "mails")]
    assert found == found[: len(values)] * 3 and found[-1]["body"] == "é" * 765


def ignore_the_select_limit(pipeline: Pipeline) -> None:
    """The server's limit also applies to queries of its catalog."""
    database = pipeline.database
    database.sql("CREATE TABLE limited (id int PRIMARY KEY, a int, b int); INSERT INTO limited (id) VALUES (1), (2), (3)")
    database.sql("SET GLOBAL sql_select_limit = 2")
    capture(pipeline, "limit", "limited", {})
    until("every row", lambda: len(rows(pipeline, "limit", "limited")) == 3)
    database.sql("SET GLOBAL sql_select_limit = DEFAULT")


def run(site: Site, database: Database, cases: list[Callable[[Pipeline], None]]) -> None:
    pipeline = Pipeline(site, database)
    for case in cases:
        case(pipeline)
        print(f"  {case.__name__}", flush=True)
    stop(pipeline.worker)


SHARED = [change_the_key_during_an_incremental_snapshot, route_an_outbox_backlog]
POSTGRES = [*SHARED, leave_out_a_deferrable_key]
# The crates' own tests cover these in CI.
MIGRATIONS = [lose_the_publication, migrate_under_avro]
CHECKS: dict[str, Callable[[Site], None]] = {
    "postgres_changes": lambda site: run(site, Postgres(site), POSTGRES),
    "postgres_migrations": lambda site: run(site, Postgres(site), MIGRATIONS),
    "postgres18_changes": lambda site: run(site, Postgres18(site), [*MIGRATIONS, *POSTGRES]),
    "mariadb_changes": lambda site: run(site, MariaDb(site), [*SHARED, read_uuids, read_compressed_columns, ignore_the_select_limit]),
}
