"""The shipped alert for change capture, in a real Prometheus. `postgres18_standby_down` has its other cause, a stall."""

from collections.abc import Callable

from capture import Pipeline
from databases import Postgres
from rig import broker
from rig.cluster.prometheus import RULES, Prometheus, accelerated
from rig.servers import Site, stop, until

ALERT = "MilenaCaptureBehind"


class CaptureAlert:
    """Scrapes the pipeline's worker."""

    def __init__(self, pipeline: Pipeline) -> None:
        site, worker = pipeline.site, pipeline.rest.url.removeprefix("http://")
        self.prometheus = Prometheus(site.stack, site.directory, broker.free_port(), accelerated(RULES.read_text()), {"connect": [worker]})
        assert not self.is_active(), "the alert is active without a fault"

    def is_active(self) -> bool:
        return ALERT in self.prometheus.alerts("firing") | self.prometheus.alerts("pending")

    def wait_until_it_fires(self) -> None:
        until(ALERT, lambda: ALERT in self.prometheus.alerts("firing"))

    def wait_for_its_end(self) -> None:
        until(f"the end of {ALERT}", lambda: not self.is_active())


def outdated_table(site: Site) -> None:
    """The alert fires for a table that is out of date, and ends when the operator dismisses the mark."""
    database = Postgres(site)
    database.sql("CREATE TABLE orders (id int PRIMARY KEY, amount int); INSERT INTO orders VALUES (0, 0)")
    pipeline = Pipeline(site, database, exactly_once=False)
    pipeline.source({})
    until("the snapshot", lambda: pipeline.progress()[0] == "~")
    alert = CaptureAlert(pipeline)
    database.sql("ALTER TABLE orders RENAME amount TO total")
    alert.wait_until_it_fires()
    pipeline.wait_for_failure("in", "out of date: public.orders")
    pipeline.source({"outdated.dismissed": "1:public.orders"})
    until("the dismissal", lambda: pipeline.metric("tables_outdated") == 0)
    alert.wait_for_its_end()
    stop(pipeline.worker)


CHECKS: dict[str, Callable[[Site], None]] = {"postgres_outdated_alert": outdated_table}
