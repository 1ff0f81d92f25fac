"""A link of the last release continues while its cluster is upgraded."""
import subprocess
from pathlib import Path

from clusters import Cluster, Site, broker, until
from second_use import values

BUILD_RELEASE = Path(__file__).resolve().parents[1] / "system/cluster/build-release"


def rolling_upgrade(site: Site) -> None:
    released = Site(Path(subprocess.check_output([BUILD_RELEASE], text=True).strip()), site.directory, site.stack)
    source = Cluster(released, "milena", [broker.free_port()], {}, "source")
    target = Cluster(released, "milena", [broker.free_port() for _ in range(3)], {}, "target")
    old, new = ["-b", source.bootstrap], ["-b", target.bootstrap]
    released.tool("topics", "create", "orders", *old)
    released.tool("link", "create", "old", "--source-bootstrap-server", source.bootstrap, "--topics", "orders", *new)
    for name in ("spare1", "spare2", "spare3"):
        released.tool("topics", "create", name, *old)
        released.tool("link", "create", name, "--source-bootstrap-server", source.bootstrap, "--topics", name, "--groups", "none", *new)
    released.caught_up(target.bootstrap, "old")
    target.server = [str(site.milena), "server"]
    for node in (1, 2, 3):
        target.processes[node].terminate()
        assert target.processes[node].wait() == 0
        site.tool("produce", "orders", *old, text=f"{node}\n")
        site.tool("consume", "orders", "--group", "billing", "--from-beginning", "-n", "1", *old)
        target.start(node)
        until("the replicas", lambda: "Partition" not in site.tool("topics", "--describe", "--under-replicated-partitions", *new))
        site.caught_up(target.bootstrap, "old")
        # A failover works at every stage, and stores its report.
        failover = site.tool("link", "failover", f"spare{node}", *new)
        assert "group offsets:" in failover and "was not stored" not in failover, failover
    site.tool("link", "verify", "old", *new)
    site.tool("link", "promote", "old", *new)
    site.tool("produce", "orders", *new, text="4\n")
    assert values(target, "orders") == list("1234")
    assert site.tool("consume", "orders", "--group", "billing", "--from-beginning", "-n", "1", *new) == "4\n"
