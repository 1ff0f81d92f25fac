"""Follows "Coming from Redpanda" with the emulation of `emulation.py` as the source."""
import re
import subprocess
import time

from clusters import HERE, Site, properties, until
from emulation import ADDED_IN_25_2, HIDDEN, Redpanda, deletion_record, schema_record, start_registry
from regions import Region, schema
from rig import reference_kafka
from sources import AUTHORIZER

DAY_MS = 86_400_000
UNLIMITED = 2**63 - 1
EAGER_RETENTION = {"log.retention.check.interval.ms": 200, "log.initial.task.delay.ms": 0}


def backfill() -> list[dict[str, object]]:
    return [{"value": str(number), "timestamp": int(time.time() * 1000) - 30 * DAY_MS} for number in range(2)]


def count(site: Site, topic: str, region: Region) -> int:
    return len(site.tool("consume", topic, "--to-end", *region.at).split())


def wait_for_retention(site: Site, region: Region) -> None:
    site.tool("topics", "create", "brief", "--config", "retention.ms=1000", *region.at)
    site.tool("produce", "brief", *region.at, text="1\n")
    until("the expiry", lambda: count(site, "brief", region) == 0)


def from_redpanda(site: Site) -> None:
    source, target = Redpanda(site), Region(site, "target", 1, options=EAGER_RETENTION)
    source.create("orders", {"write.caching": "true", "compression.type": "zstd", "segment.ms": "-1"})
    source.create("readings", {"redpanda.storage.mode": "tiered"})
    source.create("customers", {"cleanup.policy": "compact"})
    source.create("_redpanda.transform_logs")
    source.write("orders", {"value": "1"})
    source.write("readings", *backfill())
    source.write("customers", {"key": "a", "value": "1"}, {"key": HIDDEN, "value": None})
    source.write_schemas(
        schema_record("orders-value", 1, 1, schema("id")),
        schema_record("retired-value", 1, 2, schema("old")),
        deletion_record("retired-value"),
        schema_record("reused-value", 1, 3, schema("first")),
        deletion_record("reused-value"),
        schema_record("reused-value", 2, 4, schema("second")),
    )
    site.tool("link", "create", "old", "--source-bootstrap-server", source.address, *target.at)
    target.start_registry()
    until("the copied schemas", lambda: target.has_schema(4, "second"))
    assert target.call("/subjects")[1] == ["orders-value", "reused-value"]
    assert target.call("/subjects/reused-value/versions")[1] == [2]

    until("the gap", lambda: "write one more record" in site.tool("link", "status", "old", *target.at, succeeds=None))
    for flags in (["--dry-run"], []):
        assert "[stopped] customers-0" in site.tool("link", "promote", "old", "--no-verify", *flags, *target.at, succeeds=False)
    source.write("customers", {"key": "unused", "value": None})
    site.caught_up(target.cluster.bootstrap, "old")
    assert "transform_logs" not in site.tool("link", "status", "old", *target.at)
    site.tool("link", "verify", "old", *target.at)
    assert f"delete.retention.ms={UNLIMITED}" in target.options("customers")
    assert all(option in target.options("orders") for option in (f"segment.ms={UNLIMITED}", "compression.type=producer"))

    source.overrides["orders"]["redpanda.value.schema.id.validation"] = "true"
    refusal = site.tool("link", "promote", "old", "--dry-run", *target.at, succeeds=False)
    assert refusal.count("[options]") == 1 and "schema.id.validation" in refusal, refusal
    del source.overrides["orders"]["redpanda.value.schema.id.validation"]
    preview = site.tool("link", "promote", "old", "--dry-run", "--fence-source", *target.at)
    assert "whether the source enforces the fence" in preview, preview
    result = site.tool("link", "promote", "old", "--fence-source", *target.at)
    assert "whether the source enforces the fence" in result and "pauses" not in result, result
    wait_for_retention(site, target)
    assert count(site, "readings", target) == 2 and "paused" not in target.options("readings")

    url = start_registry(site, "imported-value", [schema("id"), schema("id", "more")])
    empty = Region(site, "empty", 1)
    empty.start_registry()
    site.tool("schemas", "import", "--from", url, "--registry", empty.registry_url, *empty.at)
    assert empty.call("/subjects/imported-value/versions")[1] == [1, 2]
    mirrored(site, source, empty)

    for key in ADDED_IN_25_2:
        del source.versions[key]
    exported = site.tool("apply", "--export", "-b", source.address)
    assert '"compression.type" = "producer"' in exported and "cannot list them" in exported, exported

    image = subprocess.run([HERE.parents[1] / "deploy/container/redpanda", "start"], capture_output=True, text=True)
    assert image.returncode == 2 and (HERE.parents[1] / re.findall(r"docs/\S+\.md", image.stderr)[0]).exists(), image


def mirrored(site: Site, source: Redpanda, target: Region) -> None:
    source.create("plain", {"compression.type": "none", "delete.retention.ms": "-1"})
    source.write("plain", {"value": "1"})
    file = properties(site.directory / "mirror.properties", {
        "clusters": "old, new",
        "old.bootstrap.servers": source.address,
        "new.bootstrap.servers": target.cluster.bootstrap,
        "old->new.enabled": "true",
        "old->new.topics": "plain",
        "replication.factor": 1,
        **{f"{topic}.replication.factor": 1 for topic in ("offset-syncs.topic", "checkpoints.topic", "heartbeats.topic")},
        **{f"{topic}.storage.replication.factor": 1 for topic in ("config", "offset", "status")},
    })
    mirror = site.start("mirror", [str(site.milena), "connect-mirror-maker", file])
    until("the mirrored topic", lambda: "old.plain" in site.tool("topics", "--list", *target.at))
    assert f"delete.retention.ms={UNLIMITED}" in target.options("old.plain")
    mirror.kill()
    mirror.wait()


def expired_copies(site: Site) -> None:
    """A failover to three nodes keeps a backfill. Redpanda's roles are obstacles, and it here enforces its ACLs."""
    open_to_all = {"super.users": "User:nobody", "allow.everyone.if.no.acl.found": "true"}
    redpanda, other = Redpanda(site, open_to_all), Region(site, "other", 1, options={"log.initial.task.delay.ms": 3_600_000})
    target = Region(site, "target", 3, options=EAGER_RETENTION | AUTHORIZER)
    redpanda.create("readings")
    redpanda.write("readings", *backfill())
    # Milena's tool refuses a role, because it matches no client here.
    grant = "--allow-principal User:* --allow-principal RedpandaRole:readers --operation Read --operation DescribeConfigs".split()
    arguments = ["--bootstrap-server", redpanda.cluster.bootstrap, "--add", *grant, "--topic", "readings"]
    subprocess.run(reference_kafka.java("org.apache.kafka.tools.AclCommand", *arguments), check=True, capture_output=True)
    for topic, retention_ms in ("old", 7 * DAY_MS), ("overdue", 20_000):
        site.tool("topics", "create", topic, "--config", f"retention.ms={retention_ms}", *other.at)
        site.tool("produce", topic, "--input", "json", *other.at, text='{"value": "1", "timestamp": 1000}\n')
    for name, address in ("redpanda", redpanda.address), ("other", other.wan.bootstrap):
        site.tool("link", "create", name, "--source-bootstrap-server", address, *target.at)
        site.caught_up(target.cluster.bootstrap, name)
    preview = site.tool("link", "promote", "redpanda", "--dry-run", "--fence-source", *target.at, succeeds=False)
    assert "each member of the role" in preview and "enforces the fence" not in preview, preview
    note = "older than retention.ms: overdue; the end of the link pauses"
    until("the overdue records", lambda: note in site.tool("link", "failover", "other", "--dry-run", *target.at))
    assert "pauses" not in (result := site.tool("link", "failover", "redpanda", *target.at)), result
    assert note in (result := site.tool("link", "failover", "other", *target.at)), result
    wait_for_retention(site, target)
    assert [count(site, topic, target) for topic in ("readings", "old", "overdue")] == [2, 1, 1]
    until("the end of the pause", lambda: count(site, "overdue", target) == 0)
