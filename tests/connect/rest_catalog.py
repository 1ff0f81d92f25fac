"""`milena copy` into the REST handlers of Apache Iceberg's Java library, which Maven fetches."""

from pathlib import Path

from copy_command import Copy
from copy_repairs import QUICK
from databases import Postgres
from rig import broker, packages
from rig.servers import Rest, Site, until
from table_readers import ICEBERG, Reader

HERE = Path(__file__).resolve().parent


def postgres_java_catalog(site: Site) -> None:
    """A table returns to a schema that it had before, and Java lists the columns of a key in another order."""
    _, version, group = ICEBERG
    port = broker.free_port()
    lake = site.directory / "lake"
    java = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", packages.class_path("iceberg-core", version, group)]
    process = site.start([*java, str(HERE / "RestCatalog.java"), str(port), str(lake)])
    catalog = Rest(f"http://127.0.0.1:{port}")
    database = Postgres(site)
    columns = ", ".join(f"c{number} int" for number in range(1, 18))
    database.sql(f"CREATE TABLE wide ({columns}, PRIMARY KEY (c2, c17)); INSERT INTO wide (c2, c17) VALUES (1, 1)")
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, total int); INSERT INTO orders VALUES (1, 10)")
    until("the catalog", lambda: process.poll() is not None or catalog.call("GET", "/v1/config")[0] == 200)
    copy = Copy(site, site.broker(), database, catalog.url, "lake", *QUICK)
    copy.start()
    copy.wait_until_current()
    reader = Reader(site, "pyiceberg")
    # The reader expects the keys of a bucket, although the files are in a directory.
    reader.catalog = {"uri": catalog.url, "s3.access-key-id": "unused", "s3.secret-access-key": "unused"}
    for migration, expected in (("ADD note text", {"id": 1, "total": 11, "note": None}), ("DROP note", {"id": 1, "total": 12})):
        database.sql(f"ALTER TABLE orders {migration}; UPDATE orders SET total = total + 1; UPDATE wide SET c17 = c17 + 1")
        copy.wait_until_current()
        assert reader.attempt("public.orders") == [expected]
    assert reader.attempt("public.wide") == [{f"c{number}": None for number in range(1, 18)} | {"c2": 1, "c17": 3}]
    wide = catalog.call("GET", "/v1/namespaces/public/tables/wide")[1]["metadata"]
    assert [schema["identifier-field-ids"] for schema in wide["schemas"]] == [[17, 2]]
    assert "refused: " not in (site.directory / "workers.log").read_text()


CHECKS = {"postgres_java_catalog": postgres_java_catalog}
