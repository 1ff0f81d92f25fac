"""What follows the first promotion: a second wave whose applications have stayed in the source, and the way back to Kafka."""
import json
import random
import subprocess

from clusters import HERE, Cluster, Site, Switch, broker, packages, properties, until
from migration import read
from sources import AUTHORIZER


class Job:
    """See job.py."""

    def __init__(self, site: Site, address: str, name: str, topic: str, timeout_ms: int = 120_000) -> None:
        command = [str(packages.python_with_clients()), str(HERE / "job.py"), address, name, topic, str(timeout_ms)]
        self.process = site.start(name, command, piped=True)
        assert self.answer() == "done"

    def send(self, command: str) -> None:
        print(command, file=self.process.stdin, flush=True)

    def answer(self) -> str:
        assert self.process.stdout
        return self.process.stdout.readline().strip()

    def run(self, *commands: str) -> "Job":
        for command in commands:
            self.send(command)
            assert (answer := self.answer()) == "done", f"{command}: {answer}"
        return self


def values(cluster: Cluster, topic: str) -> list[str]:
    return [value for _, (_, value, _) in sorted(read(cluster.bootstrap, topic, "read_committed").items())]


def second_wave(site: Site) -> None:
    switch = Switch(site.stack, 1)
    source, target = (Cluster(site, "milena", switch.ports, AUTHORIZER, name) for name in ("source", "target"))
    old, new = ["-b", source.bootstrap], ["-b", target.bootstrap]
    switch.point_at(source)
    for topic in ("clicks", "payments", "refunds", "views", "app-repartition"):
        site.tool("topics", "--create", "--topic", topic, *old)
    site.tool("produce", "views", *old, text="a\nb\nc\n")
    alter_cluster = ["--allow-principal", "User:bob", "--operation", "Alter", "--cluster"]
    site.tool("acls", "--add", *alter_cluster, *old)
    running = Job(site, switch.bootstrap, "running", "payments", 30_000).run("write first", "offsets billing", "commit")
    Job(site, source.bootstrap, "restarted", "refunds").run("write before", "commit")
    site.tool("link", "create", "old", "--source-bootstrap-server", source.bootstrap, *new)
    site.caught_up(target.bootstrap, "old")
    until("the ACL", lambda: "bob" in site.tool("acls", "--list", *new))
    site.tool("link", "split", "old", "clicks", "--topics", "clicks", *new)

    # An open transaction with offsets in another wave does not delay this one.
    other = Job(site, source.bootstrap, "other", "refunds").run("write", "offsets billing")
    site.tool("link", "promote", "clicks", "--timeout", "20s", *new)
    other.run("abort")
    site.tool("consume", "views", "--group", "early", "--from-beginning", "-n", "1", *old)
    until("the group's copy", lambda: "views" in site.tool("consumer-groups", "--describe", "--group", "early", *new, succeeds=None))
    site.tool("consume", "views", "--group", "early", "-n", "1", *new)
    assert '"early" has gone on here' in site.tool("link", "reverse", "clicks", "--append", "--execute", *new)
    site.tool("link", "delete", "clicks", *new)
    site.tool("acls", "--remove", "--force", *alter_cluster, *new)

    site.tool("link", "pause", "old", *new)
    site.tool("produce", "app-repartition", *old, text="a\nb\nc\n")
    site.tool("trim-prefix", "app-repartition", "--offset", "2", *old)
    site.tool("link", "resume", "old", *new)
    until("the revoked ACL to be reported", lambda: "bob" in json.dumps(site.status(target.bootstrap, "old")["findings"]))
    assert "bob" not in site.tool("acls", "--list", *new)

    Job(site, source.bootstrap, "restarted", "refunds").run("write between", "commit")
    restarted = Job(site, target.bootstrap, "restarted", "refunds")
    running.run("write second")
    site.tool("topics", "--create", "--topic", "clicks-late", *old)
    site.tool("link", "update", "old", "--exclude", "clicks.*", *new)
    site.tool("topics", "--delete", "--if-exists", "--topic", "clicks-late", *new)
    assert "Nothing lasting" in site.tool("link", "promote", "old", "--dry-run", "--accept", "acls", *new)
    switch.point_at(target)
    running.send("commit")
    restarted.send("write after-1")
    assert "clicks-late" in site.tool("link", "promote", "old", "--accept", "acls", *new)
    assert running.answer() != "done" and values(target, "payments") == ["first"], "the source has aborted the transaction"
    assert restarted.answer() == "done"
    restarted.run("commit")
    assert values(target, "refunds") == ["before", "between", "after-1"]
    assert values(target, "app-repartition") == ["c"]


def back_to_kafka(site: Site) -> None:
    kafka, milena = (Cluster(site, kind, [broker.free_port()], AUTHORIZER) for kind in ("kafka", "milena"))
    old, new = ["-b", kafka.bootstrap], ["-b", milena.bootstrap]
    until("the topic", lambda: site.tool("topics", "--create", "--if-not-exists", "--topic", "orders", *old, succeeds=None))
    site.tool("produce", "orders", *old, text="a\nb\n")
    site.tool("link", "create", "old", "--source-bootstrap-server", kafka.bootstrap, *new)
    site.caught_up(milena.bootstrap, "old")
    site.tool("link", "promote", "old", "--fence-source", *new)
    Job(site, milena.bootstrap, "job", "orders").run("write lost", "abort", "write c c d", "commit")
    site.tool("consume", "orders", "--group", "connect-sink", "--from-beginning", "--isolation-level", "read_committed", "-n", "3", *new)
    site.tool("topics", "--create", "--topic", "new", "--partitions", "2", "--config", "cleanup.policy=compact", *new)
    site.tool("produce", "new", "-K", ":", *new, text="key:value\n")

    file = properties(site.directory / "mirror.properties", {
        "clusters": "milena, kafka",
        "milena.bootstrap.servers": milena.bootstrap,
        "kafka.bootstrap.servers": kafka.bootstrap,
        "milena->kafka.enabled": "true",
        "milena->kafka.topics": "orders",
        "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
        **{f"{topic}.replication.factor": 1 for topic in ("offset-syncs.topic", "checkpoints.topic", "heartbeats.topic")},
        **{f"{topic}.storage.replication.factor": 1 for topic in ("config", "offset", "status")},
    })
    mirror = site.start("mirror", [str(site.milena), "connect-mirror-maker", file])
    until("the mirror's refusal", lambda: "milena link reverse" in (site.directory / "mirror.log").read_text())
    mirror.kill()
    mirror.wait()
    site.tool("topics", "--delete", "--if-exists", "--topic", "(mm2-|heartbeats).*", *new)

    assert "--execute appends 4 records" in site.tool("link", "reverse", "old", *new)
    assert values(kafka, "orders") == ["a", "b"]
    result = site.tool("link", "reverse", "old", "--execute", *new)
    assert "Appended 4 records" in result and "other offsets in the source: orders\n" in result, result
    site.tool("produce", "orders", *new, text="c\n")
    assert "Appended 1 record " in site.tool("link", "reverse", "old", "--execute", *new)
    assert values(kafka, "orders") == ["a", "b", "c", "c", "d", "c"] and values(kafka, "new") == ["value"]
    assert site.tool("consume", "orders", "--group", "connect-sink", "--to-end", *old).split() == ["c", "d", "c"]
    assert "orders" not in site.tool("acls", "--list", *old), "the fence is lifted"
    assert "cleanup.policy=compact" in site.tool("configs", "--describe", "--topic", "new", *old)
    site.tool("produce", "orders", *old, text="own\n")
    assert "--accept-loss" in site.tool("link", "reverse", "old", "--execute", *new, succeeds=False)


def way_back_twice(site: Site) -> None:
    """The way back keeps deletions and the order, although either side compacts, expires or refuses records."""
    source, target = (Cluster(site, "milena", [broker.free_port()], {"log.cleaner.backoff.ms": 200}, name) for name in ("source", "target"))
    old, new = ["-b", source.bootstrap], ["-b", target.bootstrap]
    reverse = ["link", "reverse", "old", "--append", "--execute", *new]

    def table() -> dict[str, str]:
        latest = dict(line.split("=") for line in site.tool("consume", "table", "--to-end", "-f", "%k=%v\\n", *old).split() if "=" in line)
        return {key: value for key, value in latest.items() if value not in ("", "null")}

    def delete_without_trace(key: str) -> None:
        def has_lost_the_tombstone() -> bool:
            site.tool("produce", "table", "-K", ":", *new, text="bob:2\n")
            return key not in site.tool("consume", "table", "--to-end", "-f", "%k\\n", *new)

        site.tool("configs", "--alter", "--topic", "table", "--add-config", "min.compaction.lag.ms=0", *new)
        site.tool("produce", "table", "-K", ":", "--property", "null.marker=NULL", *new, text=f"{key}:NULL\n")
        until("the tombstone's removal", has_lost_the_tombstone)
        site.tool("configs", "--alter", "--topic", "table", "--add-config", "min.compaction.lag.ms=3600000", *new)

    site.tool("topics", "--create", "--topic", "table", "--config", "cleanup.policy=compact", *old)
    site.tool("topics", "--create", "--topic", "orders", "--config", "max.message.bytes=100000", *old)
    site.tool("produce", "table", "-K", ":", *old, text="alice:1\nbob:1\ncy:1\n")
    site.tool("link", "create", "old", "--source-bootstrap-server", source.bootstrap, *new)
    site.caught_up(target.bootstrap, "old")
    site.tool("link", "promote", "old", *new)
    eager = "delete.retention.ms=1,segment.ms=100,min.cleanable.dirty.ratio=0"
    site.tool("configs", "--alter", "--topic", "table", "--add-config", eager, *new)
    delete_without_trace("alice")

    large = random.Random(1).randbytes(200_000).hex()
    site.tool("configs", "--alter", "--topic", "orders", "--add-config", "max.message.bytes=1000000", *new)
    site.tool("produce", "orders", *new, text=f"1\n{large}\n3\n")
    assert "MESSAGE_TOO_LARGE" in site.tool(*reverse, succeeds=False)
    assert values(source, "orders") == ["1"]
    site.tool("configs", "--alter", "--topic", "orders", "--add-config", "max.message.bytes=1000000", *old)
    site.tool(*reverse)
    assert site.tool("consume", "orders", "--to-end", *old).split()[:3] == ["1", large, "3"]
    assert table() == {"bob": "2", "cy": "1"}

    site.tool("trim-prefix", "orders", "--offset", "2", *old)
    site.tool("produce", "orders", *new, text="4\n")
    assert "Appended 1 record " in site.tool(*reverse)
    assert values(source, "orders") == ["3", "4"]

    # The cluster removes records that have been appended, and a key that got a tombstone returns.
    site.tool("produce", "table", "-K", ":", *new, text="dan:1\nalice:2\n")
    site.tool(*reverse)
    delete_without_trace("dan")
    site.tool("trim-prefix", "orders", "--offset", "4", *new)
    site.tool(*reverse)
    assert table() == {"alice": "2", "bob": "2", "cy": "1"}

    # The source expires every appended record.
    site.tool("produce", "orders", *new, text="5\n")
    site.tool(*reverse)
    site.tool("trim-prefix", "orders", "--offset", "5", *old)
    assert "Appended 0 records" in site.tool(*reverse)

    site.tool("produce", "orders", *new, text="6\n7\n")
    site.tool("trim-prefix", "orders", "--offset", "6", *new)
    site.tool("consume", "orders", "--group", "rewound", "--from-beginning", "-n", "1", *new)
    assert "not appended: orders" in site.tool(*reverse)
    site.tool("group", "seek", "rewound", "--to", "start", "--execute", *new)
    assert '"rewound" is further in the source' in site.tool(*reverse)

    # A loss is accepted once, and the source's own key is never deleted.
    site.tool("produce", "table", "-K", ":", *old, text="eve:1\n")
    assert "table-0 at the offsets" in site.tool(*reverse, succeeds=False)
    site.tool(*reverse, "--accept-loss")
    site.tool(*reverse)
    assert table()["eve"] == "1"

    site.tool("topics", "--delete", "--topic", "table", *new)
    site.tool("topics", "--create", "--topic", "table", *new)
    site.tool("produce", "table", "-K", ":", *new, text="fay:1\n")
    assert "delete the topic there" in site.tool(*reverse, succeeds=False)
    site.tool("topics", "--delete", "--topic", "table", *old)
    site.tool(*reverse)
    assert table() == {"fay": "1"}

    # Of two runs at once, none succeeds with a record twice.
    site.tool("produce", "orders", *new, text="".join(f"{number:0200}\n" for number in range(3000)))
    command = [str(site.milena), *reverse, "--accept-loss"]
    runs = [subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) for _ in range(2)]
    errors = [run.communicate(timeout=120)[1] for run in runs]
    appended = site.tool("consume", "orders", "--to-end", *old).split()
    repeated = len(appended) - len(set(appended))
    assert repeated == 0 or (repeated < 2300 and any("another run" in error for error in errors)), (repeated, errors)
