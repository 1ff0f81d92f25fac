"""PostgreSQL through the schema registry's converters and back into SQL, as in docs/manual/schemas.md."""

from collections.abc import Callable

from capture import Pipeline
from databases import Postgres
from rig import broker
from rig.servers import Site, stop

TABLE = """CREATE TABLE orders (id int PRIMARY KEY, note text DEFAULT 'none', price numeric(12, 2), day date, at timestamp, tags jsonb,
    blob bytea, small smallint, paid boolean NOT NULL DEFAULT false)"""
ROWS = """INSERT INTO orders VALUES (1, NULL, -12.50, '1969-12-31', '2024-02-29 01:02:03.456789', '{"a": 1}', '\\x00ff', 0, true),
    (2, 'é', NULL, NULL, NULL, NULL, NULL, NULL, false), (3, 'gone', 1, NULL, NULL, NULL, NULL, 1, false)"""
COLUMNS = "id, coalesce(note, 'NULL'), price, day, at, tags::jsonb, blob, small, paid"


def postgres_schemas(site: Site) -> None:
    """A table is copied through the Avro, Protobuf and JSON Schema converters, and gains a column."""
    database, listen = Postgres(site), f"127.0.0.1:{broker.free_port()}"
    pipeline = Pipeline(site, database)
    site.start([str(site.milena), "registry", "--bootstrap-server", pipeline.bootstrap, "--listen", listen])
    database.sql(f"{TABLE}; {ROWS}")
    tables = []
    for name in ("Avro", "Protobuf", "JsonSchema"):
        options: dict[str, object] = {"value.converter.ignore.default.for.nullables": "true"}
        options |= {"value.converter.object.additional.properties": "false"} if name == "JsonSchema" else {}
        for part in ("key", "value"):
            options |= {f"{part}.converter": f"{name}Converter", f"{part}.converter.schema.registry.url": f"http://{listen}"}
        table = name.lower()
        source = {"topic.prefix": f"my-{table}", "slot.name": table, "publication.name": table}
        source |= {"schema.name.adjustment.mode": "avro", "field.name.adjustment.mode": "avro"}
        pipeline.put(f"in-{table}", {**database.source_options(), **source, **options})
        pipeline.sink(f"out-{table}", {"topics": f"my-{table}.public.orders", "collection.name.format": table, **options})
        pipeline.wait_for_copy(f"SELECT {COLUMNS} FROM orders ORDER BY 1", f"SELECT {COLUMNS} FROM {table} ORDER BY 1")
        tables.append(table)
    database.sql("ALTER TABLE orders ADD extra int; UPDATE orders SET extra = 7 WHERE id = 2; DELETE FROM orders WHERE id = 3")
    for table in tables:
        pipeline.wait_for_copy(f"SELECT {COLUMNS}, extra FROM orders ORDER BY 1", f"SELECT {COLUMNS}, extra FROM {table} ORDER BY 1")
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {"postgres_schemas": postgres_schemas}
