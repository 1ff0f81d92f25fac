"""A task that has lost its ownership writes nothing, and a capture task that gets nothing says so."""

import os
import random
import signal
import threading
import time
from collections.abc import Callable

from capture import Pipeline
from capture_alert import CaptureAlert
from capture_changes import Postgres18
from databases import Database, MariaDb, Postgres, for_each
from default_values import sink, trace
from rig.servers import Site, stop, until

ROWS = 200
QUERY = "SELECT id, version FROM orders ORDER BY id"


def change_orders(database: Database, rng: random.Random, done: threading.Event) -> None:
    """Each version is higher than all earlier ones. Some rows are written only rarely, so that an old write would last."""
    version = 0
    while not done.is_set():
        statements = ""
        for _ in range(200):
            version += 1
            row = rng.randrange(ROWS * 20) if rng.random() < 0.5 else rng.randrange(ROWS)
            statements += f"DELETE FROM orders WHERE id = {row};" + f"INSERT INTO orders VALUES ({row}, {version});" * (version % 5 > 0)
        database.sql(statements)


def frozen_workers(site: Site, database: Database) -> None:
    """Freezes the only worker under load, and thaws it once its replacement has applied later changes. SEED and ROUNDS vary it."""
    seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
    print(f"  SEED={seed}", flush=True)
    rng = random.Random(seed)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, version int NOT NULL); INSERT INTO orders VALUES (0, 0)")
    if isinstance(database, Postgres):
        # The frozen task holds the slot until then.
        database.sql("ALTER SYSTEM SET wal_sender_timeout = '6s'; SELECT pg_reload_conf()")
    pipeline = Pipeline(site, database, exactly_once=False)
    pipeline.source({"status.update.interval.ms": 1000})
    sink(pipeline, "out", pipeline.topic("orders"), {})
    pipeline.wait_for_copy(QUERY)
    for _ in range(int(os.environ.get("ROUNDS", 8))):
        done = threading.Event()
        writer = threading.Thread(target=change_orders, args=(database, random.Random(rng.random()), done))
        writer.start()
        site.stack.callback(done.set)
        time.sleep(1 + rng.random())
        frozen, rest = pipeline.worker, pipeline.rest
        evictions = pipeline.log().count("group_membership_lost")
        frozen.send_signal(signal.SIGSTOP)
        done.set()
        writer.join()
        database.sql("UPDATE orders SET version = -version - 1; DELETE FROM orders WHERE id % 2 = 1")
        pipeline.start_worker()
        pipeline.wait_for_copy(QUERY)
        # The thawed tasks get a head start on the news of their eviction.
        pipeline.broker.send_signal(signal.SIGSTOP)
        frozen.send_signal(signal.SIGCONT)
        time.sleep(0.3)
        pipeline.broker.send_signal(signal.SIGCONT)
        until("the eviction", lambda: pipeline.log().count("group_membership_lost") > evictions)  # noqa: B023
        rest.wait_until_healthy()
        stop(frozen)
        database.sql("INSERT INTO orders SELECT min(id) - 1, 0 FROM orders")
        pipeline.wait_for_copy(QUERY)
    stop(pipeline.worker)


def standby_down(site: Site) -> None:
    """A failover slot waits for a standby that is down, while the application keeps writing."""
    database = Postgres18(site)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (0)")
    pipeline = Pipeline(site, database, exactly_once=False)
    pipeline.source({"faithful.copy": "true", "slot.failover": "true"})
    sink(pipeline, "out", pipeline.topic("orders"), {"faithful.copy": "true"})
    query = "SELECT id FROM orders ORDER BY id"
    pipeline.wait_for_copy(query)
    alert = CaptureAlert(pipeline)
    database.sql("SELECT pg_create_physical_replication_slot('standby', true)")
    database.sql("ALTER SYSTEM SET synchronized_standby_slots = 'standby'; SELECT pg_reload_conf(), pg_sleep(1)")

    def write_and_check() -> bool:
        database.sql("INSERT INTO orders SELECT max(id) + 1 FROM orders; SELECT pg_sleep(0.2)")
        return "the server sends none of it" in trace(pipeline, "in")

    began = time.monotonic()
    until("the stall", write_and_check)
    assert time.monotonic() - began < 45 and database.sql(query, "target") == ["0"]
    assert pipeline.metric("stalled") == 1 and pipeline.metric("lag_milliseconds") >= 30_000
    alert.wait_until_it_fires()
    database.sql("ALTER SYSTEM RESET synchronized_standby_slots; SELECT pg_reload_conf()")
    pipeline.wait_for_copy(query)
    until("the end of the stall", lambda: not trace(pipeline, "in"))
    time.sleep(45)
    assert pipeline.log().count("task_stalled") == 1 and pipeline.metric("lag_milliseconds") == 0, "an idle log is no stall"
    assert not alert.is_active()
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = for_each(frozen_workers, Postgres, MariaDb) | {"postgres18_standby_down": standby_down}
