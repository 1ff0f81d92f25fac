"""Measures capture into the SQL sink, beside Debezium's capture and sink in one Java worker. SPEED_ROWS sets the size."""
import os
import time
from dataclasses import dataclass

import debezium
from copies import sink_login
from databases import Postgres
from postgres_switch import cost
from rig import packages
from rig.servers import JAVA_CLASSES, Site, stop, until

ROWS = 100_000
# The sink of `debezium.VERSION` is not on Maven Central, and both connectors must have the same version.
PAIR_VERSION = "3.3.1.Final"
TIMEOUT_SECONDS = 1800


@dataclass
class Result:
    """The rates leave out the worker's start."""

    copied_per_cpu_second: float
    streamed_per_cpu_second: float
    peak_mib: int


def java_worker() -> list[str]:
    pair = [packages.class_path(f"debezium-connector-{name}", PAIR_VERSION, "io.debezium") for name in ("postgres", "jdbc")]
    flags = ["-XX:+UseG1GC", "-Xms256m", "-Xmx2g", "-Dlog4j2.level=WARN"]
    return ["java", *flags, "-cp", ":".join([*debezium.runtime_jars(), *pair]), JAVA_CLASSES["connect-distributed"]]


def measure(site: Site, database: Postgres, name: str, rows: int) -> Result:
    """Both get the same options, and `JsonConverter` with schemas. The sink upserts a snapshot, and then as many updates."""
    bootstrap = site.broker()
    database.sql(f"""
        CREATE TABLE {name} (id bigint PRIMARY KEY, version int, a text, b numeric(12, 2), c timestamptz, d text);
        INSERT INTO {name} SELECT n, 0, md5(n::text), n / 100.0, now(), repeat('x', 100) FROM generate_series(1, {rows}) n
    """)
    site.tool(bootstrap, f"topics --create --topic {name}.public.{name}")
    options = {"key.converter": debezium.JSON_CONVERTER, "value.converter": debezium.JSON_CONVERTER, "offset.flush.interval.ms": 10_000}
    process, rest = site.worker(name, bootstrap, "workers", options, java_worker() if name == "java" else None)

    def reach(version: int) -> float:
        """The rows arrive in the order of their keys."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while database.attempt(f"SELECT version FROM {name} WHERE id = {rows}", "target").stdout.strip() != str(version):
            failed = [job for connector in ("in", "out") for job in rest.jobs(connector) if job["state"] == "FAILED"]
            assert not failed and process.poll() is None and time.monotonic() < deadline, failed
            time.sleep(1)
        return cost(process)[0]

    source = database.source_options() | {"topic.prefix": name, "slot.name": name, "publication.name": name, "plugin.name": "pgoutput"}
    source |= {"table.include.list": f"public.{name}", "producer.override.compression.type": "lz4", "producer.override.batch.size": 65536}
    sink = sink_login(database) | {"connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "topics": f"{name}.public.{name}"}
    sink |= {"insert.mode": "upsert", "primary.key.mode": "record_key", "schema.evolution": "basic", "collection.name.format": name}
    started = cost(process)[0]
    for connector, config in (("in", source), ("out", sink)):
        status, body = rest.call("PUT", f"/connectors/{connector}/config", config)
        assert status == 201, body
    copied = reach(0)
    database.sql(f"UPDATE {name} SET version = 1 WHERE id < {rows}; UPDATE {name} SET version = 1 WHERE id = {rows}")
    streamed = reach(1)
    result = Result(rows / (copied - started), rows / (streamed - copied), cost(process)[1])
    stop(process)
    totals = f"SELECT count(*), sum(version), sum(b)::float8 FROM {name}"
    assert database.sql(totals) == database.sql(totals, "target"), "the copy differs"
    until("the slot's release", lambda: database.attempt(f"SELECT pg_drop_replication_slot('{name}')").returncode == 0)
    print(f"  {name}: {result.copied_per_cpu_second:,.0f} copied and {result.streamed_per_cpu_second:,.0f} updated rows", end=" ")
    print(f"per CPU-second, a peak of {result.peak_mib} MiB", flush=True)
    return result


def postgres_copy_speed(site: Site) -> None:
    """Rows per CPU-second and peak memory of capture into the SQL sink, beside Debezium's pair; SPEED_ROWS too."""
    database, rows = Postgres(site), int(os.environ.get("SPEED_ROWS", ROWS))
    ours, theirs = (measure(site, database, name, rows) for name in ("milena", "java"))
    is_faster = ours.copied_per_cpu_second >= 3 * theirs.copied_per_cpu_second
    is_faster &= ours.streamed_per_cpu_second >= 3 * theirs.streamed_per_cpu_second
    assert is_faster and ours.peak_mib * 5 <= theirs.peak_mib, "the target is three times Debezium's rate, in a fifth of its memory"


CHECKS = {"postgres_copy_speed": postgres_copy_speed}
