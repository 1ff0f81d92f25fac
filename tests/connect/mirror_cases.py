"""The mirror when its process and its source are killed, and between products that have different options."""
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

from rig import broker
from rig.servers import Rest, Site, stop, until

TOPICS = ("", "offset-syncs.topic.", "checkpoints.topic.", "config.storage.", "offset.storage.", "status.storage.")
FLOW: dict[str, object] = {"clusters": "a, b", "a->b.enabled": "true", "emit.heartbeats.enabled": "false", "session.timeout.ms": 6000}
FLOW |= {f"{prefix}replication.factor": 1 for prefix in TOPICS} | {"offset.storage.partitions": 1, "status.storage.partitions": 1}
FLOW |= {f"{name}.interval.seconds": 1 for name in ("refresh.groups", "emit.checkpoints", "sync.group.offsets", "sync.topic.configs")}
FLOW |= {"sync.group.offsets.enabled": "true", "scheduled.rebalance.max.delay.ms": 0}


def flow(site: Site, source: str, target: str, more: Mapping[str, object]) -> Path:
    return site.properties("mm2", {**FLOW, "a.bootstrap.servers": source, "b.bootstrap.servers": target, **more})


def start(site: Site, file: Path) -> subprocess.Popen[bytes]:
    return site.start(site.command("milena", "connect-mirror-maker", file))


def compare(site: Site, file: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([site.milena, "connect-mirror-maker", "--compare", file], capture_output=True, text=True, timeout=120)


def group_offset(site: Site, bootstrap: str) -> str | None:
    rows = (line.split() for line in site.tool(bootstrap, "consumer-groups --describe --group g", check=False))
    return next((row[3] for row in rows if row[:1] == ["g"]), None)


def mirror_outage(site: Site) -> None:
    """A task whose source cluster is down says so, until the cluster is back."""
    source, target = f"127.0.0.1:{broker.free_port()}", site.broker()
    command = [str(site.milena), "server", str(site.properties("server", {"listeners": f"PLAINTEXT://{source}", "log.dirs": "data"}))]
    server = site.start(command)
    until("the source", lambda: site.tool(source, "topics --create --topic t --partitions 1", check=False))
    site.tool(source, "produce --topic t", "record\n")
    _, rest = site.worker("milena", target, "workers", {})
    config = {"connector.class": "MirrorSourceConnector", "topics": "t", "source.cluster.alias": "a", "target.cluster.alias": "b"}
    config |= {"source.cluster.bootstrap.servers": source, "target.cluster.bootstrap.servers": target}
    config |= {"replication.factor": "1", "offset-syncs.topic.replication.factor": "1", "source.consumer.request.timeout.ms": "4000"}
    # A task that is writing an offset sync to the source waits for its producer, and then fails.
    config["offset-syncs.topic.location"] = "target"
    config |= {f"{part}.converter": "org.apache.kafka.connect.converters.ByteArrayConverter" for part in ("key", "value")}
    assert rest.call("PUT", "/connectors/mirror/config", config)[0] == 201
    until("the copy", lambda: site.end_offset(target, "a.t") == 1)

    def listed() -> str:
        return "\n".join(site.tool(target, f"connectors list --url {rest.url}"))

    assert "RUNNING" in listed()
    server.kill()
    until("the cause", lambda: "RETRYING" in (text := listed()) and "source cluster" in text)
    site.start(command)
    until("the recovery", lambda: "RUNNING" in listed())


def mirror_crash(site: Site) -> None:
    """The source is lost while a restarted mirror copies the first records again."""
    source, target = f"127.0.0.1:{broker.free_port()}", site.broker()
    options = {"listeners": f"PLAINTEXT://{source}", "log.dirs": "data"}
    server = site.start([str(site.milena), "server", str(site.properties("server", options))])
    until("the source", lambda: site.tool(source, "topics --create --topic t --partitions 1", check=False))
    for first in range(0, 1000, 50):
        site.tool(source, "produce --topic t", "\n".join(map(str, range(first, first + 50))))
    site.tool(source, "consume --topic t --group g --from-beginning --max-messages 900")
    common = {"offset.flush.interval.ms": 3_600_000, "offset.lag.max": 10}
    file = flow(site, source, target, common)
    assert compare(site, file).returncode == 1
    mirror = start(site, file)
    until("the group in the target", lambda: group_offset(site, target) == "900")
    report = compare(site, file)
    assert report.returncode == 0 and "a->b t-0: 1000 records" in report.stdout, report
    mirror.kill()
    slow = {"a.consumer.max.partition.fetch.bytes": 1, "a.consumer.fetch.min.bytes": 10_000_000, "a.consumer.fetch.max.wait.ms": 1000}
    rest = Rest(f"http://127.0.0.1:{broker.free_port()}")
    mirror = start(site, flow(site, source, target, common | slow | {"metrics.listeners": rest.url}))
    until("a few repeated batches", lambda: site.end_offset(target, "a.t") >= 1200)
    assert rest.call("GET", "/health")[0] == 200
    server.kill()
    # Long enough for a checkpoint that is in progress to be committed.
    time.sleep(3)
    repeated, offset = site.end_offset(target, "a.t") - 1000, group_offset(site, target)
    assert repeated < 900 and offset == "900", f"the group is at {offset} after {repeated} repeated records"
    print(f"  the group stayed at 900 through {repeated} repeated records")


def mirror_products(site: Site) -> None:
    """Milena's own topic options do not keep a topic out of Kafka, and a share group moves from Kafka with its backlog."""
    kafka, milena = site.broker("java"), site.broker()
    site.tool(milena, "topics --create --topic dead --config errors.deadletterqueue.group.enable=true --config retention.ms=-1")
    site.tool(milena, "produce --topic dead", "letter")
    mirror = start(site, flow(site, milena, kafka, {"use.defaults.from": "source"}))
    until("the copy in Kafka", lambda: site.end_offset(kafka, "a.dead") == 1)
    site.tool(milena, "configs --alter --topic dead --add-config retention.bytes=123456789")
    wanted = ("retention.ms=-1", "retention.bytes=123456789")
    until("the options", lambda: all(option in site.tool(kafka, "topics --describe --topic a.dead")[0] for option in wanted))
    stop(mirror)

    site.tool(kafka, "topics --create --topic jobs --partitions 1")
    site.tool(kafka, "configs --alter --group queue --add-config share.auto.offset.reset=earliest")
    site.tool(kafka, "produce --topic jobs", "\n".join(map(str, range(30))))
    site.tool(kafka, "share-groups --reset-offsets --group queue --topic jobs --to-latest --execute")
    backlog = [str(number) for number in range(30, 50)]
    site.tool(kafka, "produce --topic jobs", "\n".join(backlog))
    file = flow(site, kafka, milena, {"topics": "jobs", "offset.lag.max": 1})
    mirror = start(site, file)
    until("the share group", lambda: 'ok       a->b group "queue": offsets for 1' in compare(site, file).stdout)
    received = site.tool(milena, "share-consume --topic a.jobs --group queue --max-messages 20")
    assert received == backlog, (received, site.tool(kafka, "share-groups --describe --group queue"))
    stop(mirror)


CHECKS = {check.__name__: check for check in (mirror_outage, mirror_crash, mirror_products)}
