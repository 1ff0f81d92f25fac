"""Connectors with `faithful.copy` and without repairs: their statuses name what is wrong, and the application is not disturbed."""

import json
from collections.abc import Callable

from capture import Pipeline
from copies import SIGNALS, copy_again, sink_login
from databases import PASSWORD, USER, Postgres
from rig import broker
from rig.servers import Site, stop, until


def name_a_table_until_it_is_copied(pipeline: Pipeline) -> None:
    pipeline.database.sql("ALTER TABLE orders RENAME amount TO total")
    pipeline.wait_for_failure("in", "out of date: public.orders: the column amount was renamed to total")
    assert "RETRYING" not in "".join(pipeline.site.tool(pipeline.bootstrap, f"connectors list --url {pipeline.rest.url}"))
    until("the offset", lambda: "copies" in pipeline.offset())
    stop(pipeline.worker)
    pipeline.start_worker()
    pipeline.wait_for_failure("in", "out of date: public.orders")
    assert len(pipeline.events("orders")) == 2, "capture sends no more than it did"
    copy_again(pipeline, "orders")
    pipeline.wait_for_copy("SELECT sum(total) FROM orders")
    until("a clean status", lambda: "orders" not in str(pipeline.rest.jobs("in")))


def publish_only_the_tables_that_allow_it(pipeline: Pipeline) -> None:
    database = pipeline.database
    database.sql("CREATE TABLE tags (tag int); CREATE TABLE posts (id int PRIMARY KEY); INSERT INTO posts VALUES (1); VACUUM FULL history")
    pipeline.wait_for_failure("in", "public.tags: the publication lacks it; give it a primary key")
    database.sql("INSERT INTO tags VALUES (1); DELETE FROM tags")
    pipeline.wait_for_copy("SELECT id FROM posts")
    pipeline.wait_for_failure("in", "public.history: it was rewritten")
    dismissal = json.dumps({"data-collections": ["public.history"]})
    database.sql(f"ALTER TABLE tags ADD PRIMARY KEY (tag); INSERT INTO signals VALUES ('1', 'stop-snapshot', '{dismissal}')")
    until("a clean status", lambda: "trace" not in pipeline.rest.jobs("in")[1])


def fill_or_name_a_column_behind_avro_and_unwrap(pipeline: Pipeline, faithful: str) -> None:
    database, listen, table = pipeline.database, f"127.0.0.1:{broker.free_port()}", f"plans_{faithful}"
    registry = pipeline.site.start([str(pipeline.site.milena), "registry", "--bootstrap-server", pipeline.bootstrap, "--listen", listen])
    avro = {f"{part}.converter": "AvroConverter" for part in ("key", "value")}
    avro |= {f"{name}.schema.registry.url": f"http://{listen}" for name in avro}
    database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} VALUES (1)")
    source = {"topic.prefix": table, "slot.name": table, "publication.name": table, "table.include.list": f"public.{table}"}
    source |= {"faithful.copy": faithful, "transforms": "row", "transforms.row.type": "ExtractNewRecordState"}
    pipeline.put(f"in-{table}", {**database.source_options(), **source, **avro})
    sink = {"connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector", "topics": f"{table}.public.{table}"}
    sink |= {"connection.url": database.url(), "connection.user": USER, "connection.password": PASSWORD, "table.name.format": table}
    pipeline.put(table, sink | avro | {"insert.mode": "upsert", "pk.mode": "record_key", "auto.create": "true", "auto.evolve": "true"})
    pipeline.wait_for_copy(f"SELECT * FROM {table}")
    database.sql(f"ALTER TABLE {table} ADD plan text DEFAULT 'free'; INSERT INTO {table} VALUES (2)")
    if faithful == "true":
        pipeline.wait_for_copy(f"SELECT * FROM {table} ORDER BY id")
    else:
        pipeline.wait_for_failure(table, f"out of date: {table}: column plan")
    stop(registry)


def postgres_unrepaired_copies(site: Site) -> None:
    """Without repairs, the statuses name outdated tables, and new tables are published safely."""
    database = Postgres(site)
    pipeline = Pipeline(site, database, exactly_once=False)
    database.sql(f"""
        {SIGNALS}; CREATE TABLE orders (id int PRIMARY KEY, amount int); INSERT INTO orders VALUES (1, 10), (2, 10);
        CREATE TABLE history (line int); ALTER TABLE history REPLICA IDENTITY FULL; INSERT INTO history VALUES (1), (1), (2);
        CREATE SCHEMA staff; CREATE TABLE users (id int PRIMARY KEY); CREATE TABLE staff.users (id int PRIMARY KEY);
        INSERT INTO users VALUES (1); INSERT INTO staff.users VALUES (1)
    """)
    pipeline.source({"faithful.copy": "true", "publication.autocreate.mode": None, "signal.data.collection": "public.signals"})
    sink = sink_login(database) | {"faithful.copy": "true", "topics.regex": r"db\..+"}
    pipeline.put("copy", sink)
    pipeline.wait_for_failure("copy", "out of date: users: the rows of db.")
    pipeline.put("copy", sink | {"collection.name.format": "${source}"})
    database.sql("UPDATE history SET line = 3 WHERE ctid = '(0,1)'; DELETE FROM history WHERE line = 2")
    pipeline.wait_for_copy("SELECT line FROM history ORDER BY line")
    name_a_table_until_it_is_copied(pipeline)
    copy_again(pipeline, "none|staff.users")
    pipeline.wait_for_copy("SELECT id FROM staff.users")
    publish_only_the_tables_that_allow_it(pipeline)
    pipeline.rest.call("DELETE", "/connectors/copy")
    for faithful in ("true", "false"):
        fill_or_name_a_column_behind_avro_and_unwrap(pipeline, faithful)
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {"postgres_unrepaired_copies": postgres_unrepaired_copies}
