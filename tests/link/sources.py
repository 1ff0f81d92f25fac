"""Links from a secured Kafka and from Kafka 2.1, and the cost of a copy and a promotion."""
import os
import subprocess
import time
from pathlib import Path

from clusters import HERE, JVM, TIMEOUT_SECONDS, Cluster, Site, Switch, broker, packages, properties, until
from migration import read

SECRET = "link-secret-1"
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
# What docs/manual/migrating.md asks the source to grant.
GRANTS = [
    "--operation Read --operation DescribeConfigs --topic *",
    "--operation Describe --operation DescribeConfigs --group *",
    "--operation Describe --transactional-id *",
    "--operation Describe --operation DescribeConfigs --cluster",
]


def certificate_and_store(site: Site) -> tuple[Path, Path]:
    """A self-signed certificate for 127.0.0.1, and a PEM store with its key."""
    key, certificate, store = (site.directory / name for name in ("key.pem", "certificate.pem", "store.pem"))
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kafka -addext subjectAltName=IP:127.0.0.1"
    request += f" -addext basicConstraints=CA:FALSE -keyout {key} -out {certificate}"
    subprocess.run(request.split(), check=True, capture_output=True)
    store.write_text(key.read_text() + certificate.read_text())
    return certificate, store


def secured(site: Site) -> None:
    certificate, store = certificate_and_store(site)
    port = broker.free_port()
    kafka = Cluster(site, "kafka", [port], AUTHORIZER | {
        "listener.security.protocol.map": "DIRECT:PLAINTEXT,CLIENT:SASL_SSL,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.client.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(store),
        "log.retention.hours": "1000",
    }, is_switched=False)
    milena = Cluster(site, "milena", [broker.free_port()], AUTHORIZER)
    source, target = ["-b", kafka.bootstrap], ["-b", milena.bootstrap]
    user = ["configs", "--alter", "--entity-type", "users", "--entity-name", "link", "--add-config"]
    site.tool(*user, f"SCRAM-SHA-512=[password={SECRET}]", *source)
    site.tool(*user, "producer_byte_rate=1000000", *source)
    site.tool("topics", "--create", "--topic", "jobs", "--partitions", "1", *source)
    site.tool("produce", "jobs", *source, text="".join(f"{number}\n" for number in range(20)))

    def work(group: str, count: int, cluster: list[str]) -> list[str]:
        return site.tool("share-consume", "--topic", "jobs", "--group", group, "--max-messages", str(count), *cluster).split()

    for group in ("workers", "drained"):
        site.tool("configs", "--alter", "--group", group, "--add-config", "share.auto.offset.reset=earliest", *source)
    assert len(work("workers", 20, source)) == 20
    site.tool("produce", "jobs", *source, text="backlog\n")
    assert len(work("drained", 21, source)) == 21
    for grant in GRANTS:
        site.tool("acls", "--add", "--allow-principal", "User:link", *grant.split(), *source)

    def create(password: str, succeeds: bool) -> str:
        login = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="link" password="{password}";'
        options = {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": login}
        options |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(certificate), "bootstrap.servers": f"127.0.0.1:{port}"}
        file = properties(site.directory / "source.properties", options)
        return site.tool("link", "create", "old", "--source-config", file, *target, succeeds=succeeds)

    refusal = create("wrong-secret", False)
    assert "refused the link's credentials" in refusal and "wrong-secret" not in refusal, refusal
    create(SECRET, True)
    certificate.unlink()
    milena.kill(1)
    milena.start(1)
    assert SECRET not in str(site.caught_up(milena.bootstrap, "old"))
    obstacles = site.tool("link", "promote", "old", *target, succeeds=False)
    assert '[users] user "link"' in obstacles and "--accept users" in obstacles, obstacles
    for flags in (["--dry-run"], []):
        assert "cannot fence" in site.tool("link", "promote", "old", "--fence-source", "--accept", "users", *flags, *target, succeeds=False)
    assert "--source-config" in site.tool("link", "verify", "old", *target, succeeds=False)
    site.tool("acls", "--add", "--allow-principal", "User:link", "--operation", "Alter", "--cluster", *source)
    assert "a fence ACL for 1 of the 1" in site.tool("link", "promote", "old", "--fence-source", "--accept", "users", *target)
    assert "DENY" in site.tool("acls", "--list", *source)
    acls = site.tool("acls", "--list", *target)
    assert "User:link" in acls and "DENY" not in acls, acls
    assert "producer_byte_rate=1000000" in site.tool("configs", "--describe", "--entity-type", "users", *target)
    assert "retention.ms=3600000000" in site.tool("topics", "--describe", "--topic", "jobs", *target)
    assert "earliest" in site.tool("configs", "--describe", "--group", "workers", *target)
    site.tool("produce", "jobs", *target, text="new\n")
    assert work("drained", 1, target) == ["new"]
    # Kafka's stored start offset trails by the last acknowledgement, which covers all 20 records here.
    assert work("workers", 22, target)[-2:] == ["backlog", "new"]
    assert SECRET not in (site.directory / "milena-1.log").read_text()
    assert SECRET not in site.tool("configs", "--describe", "--all", "--entity-type", "brokers", *target)


def oldest(site: Site) -> None:
    # Kafka 2.1's own ZooKeeper client does not run on Java 17.
    zookeeper = packages.class_path("zookeeper", "3.5.10", "org.apache.zookeeper")
    java = [*JVM, "-cp", f"{zookeeper}:{packages.class_path('kafka_2.12', '2.1.1')}"]
    keeper_port, direct, sasl = (broker.free_port() for _ in range(3))
    options = {"dataDir": site.directory / "zookeeper", "clientPort": keeper_port, "clientPortAddress": "127.0.0.1"}
    file = properties(site.directory / "zookeeper.properties", options)
    main_class = "org.apache.zookeeper.server.ZooKeeperServerMain"
    keeper = site.start("zookeeper", [*java, "-Dzookeeper.admin.enableServer=false", main_class, file])
    assert broker.listens(keeper, f"127.0.0.1:{keeper_port}", TIMEOUT_SECONDS)
    login = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    file = properties(site.directory / "kafka.properties", {
        "zookeeper.connect": f"127.0.0.1:{keeper_port}",
        "zookeeper.session.timeout.ms": 30000,
        "listeners": f"PLAINTEXT://127.0.0.1:{direct},SASL_PLAINTEXT://127.0.0.1:{sasl}",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{login} user_link="{SECRET}";',
        "log.dirs": site.directory / "kafka",
        "offsets.topic.replication.factor": 1,
        "offsets.topic.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 0,
    })
    kafka, address = site.start("kafka", [*java, "kafka.Kafka", file]), f"127.0.0.1:{direct}"
    assert broker.listens(kafka, address, TIMEOUT_SECONDS)
    milena = Cluster(site, "milena", [broker.free_port()], {})
    source, target, lines = ["-b", address], ["-b", milena.bootstrap], "".join(f"{number}\n" for number in range(100))
    single = ["--partitions", "1", "--replication-factor", "1"]
    for topic, version in (("current", "2.1"), ("ancient", "0.10.2"), ("recreated", "2.1")):
        create = ["topics", "--create", "--topic", topic, *single]
        site.tool(*create, "--config", f"message.format.version={version}", *source)
        site.tool("produce", topic, "-X", "enable.idempotence=false", "-X", "compression.type=gzip", *source, text=lines)
    site.tool("consume", "current", "--group", "readers", "--from-beginning", "--max-messages", "40", *source)
    client = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "link", "sasl.password": SECRET}
    file = properties(site.directory / "source.properties", client)
    site.tool("link", "create", "old", "--source-bootstrap-server", f"127.0.0.1:{sasl}", "--source-config", file, *target)
    site.caught_up(milena.bootstrap, "old")
    site.tool("link", "pause", "old", *target)
    site.tool("produce", "current", *source, text=lines)
    site.tool("topics", "--delete", "--topic", "recreated", *source)
    until("the deletion", lambda: site.tool("topics", "--create", "--topic", "recreated", *single, *source, succeeds=None))
    site.tool("produce", "recreated", "-X", "enable.idempotence=false", *source, text=lines * 2)
    site.tool("link", "resume", "old", *target)
    until("the recreated topic to stop", lambda: "was deleted and created again" in str(site.status(milena.bootstrap, "old")))
    site.tool("topics", "--delete", "--topic", "recreated", *target)
    until("its new copy", lambda: len(site.caught_up(milena.bootstrap, "old")["partitions"]) == 3)
    assert "--accept quotas,users" in site.tool("link", "promote", "old", *target, succeeds=False)
    site.tool("link", "promote", "old", "--accept", "quotas,users", *target)
    assert "message.timestamp.after.max.ms=9223372036854775807" in site.tool("topics", "--describe", "--topic", "current", *target)
    output = site.tool("link", "verify", "old", "--source-config", file, *target, succeeds=False)
    assert "[unchecked] quotas" in output and "1 item could not be checked" in output, output
    for topic, count in (("current", 200), ("ancient", 100), ("recreated", 200)):
        copy = read(milena.bootstrap, topic)
        assert copy == read(address, topic) and len(copy) == count, f"{topic}: {len(copy)} records"
    assert site.tool("consume", "current", "--group", "readers", "--max-messages", "1", *target).split() == ["40"]


def configurations(site: Site) -> None:
    """Files like those that users keep for Confluent's links and for console clients."""
    source, target = (Cluster(site, "milena", [broker.free_port()], {}, name) for name in ("source", "target"))
    site.tool("topics", "--create", "--topic", "orders", "-b", source.bootstrap)
    site.tool("produce", "orders", "-b", source.bootstrap, text="first\n")
    file = site.directory / "source.properties"
    create = ["link", "create", "old", "-b", target.bootstrap, "--source-config", str(file)]
    refused = {
        "link.mode=SOURCE\nconnection.mode=OUTBOUND": "create the link on the target",
        'auto.create.mirror.topics.filters={"topicFilters": [{"name": "orders", "patternType": "LITERAL"}]}': "--topics",
        "acl.sync.enable=false": "--no-acls",
        "cluster.link.prefix=east.": "use the mirror",
        'consumer.offset.group.filters={"groupFilters": []}': "--groups",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=AWS_MSK_IAM": "AWS_MSK_IAM",
    }
    for lines, remedy in refused.items():
        file.write_text(f"bootstrap.servers={source.bootstrap}\n{lines}\n")
        assert remedy in site.tool(*create, succeeds=False), lines
    saved_on_windows = f"\ufeff# Consumer\r\nbootstrap.servers = {source.bootstrap} \r\ngroup.id=test\r\nsession.timeout.ms=45000\r\n"
    file.write_bytes(saved_on_windows.encode())
    site.tool(*create)
    assert [row["copy_end"] for row in site.caught_up(target.bootstrap, "old")["partitions"]] == [1]


def promotion_time(site: Site) -> None:
    """The link and the tool reach the source through a relay with a round trip of 30 ms."""
    topics, partitions, groups = 50, 100, 5000
    relay = Switch(site.stack, 1, delay=0.03)
    source, target = Cluster(site, "milena", relay.ports, {}, "source"), Cluster(site, "milena", [broker.free_port()], {}, "target")
    relay.point_at(source)
    for topic in (f"wide{number}" for number in range(topics)):
        site.tool("topics", "--create", "--topic", topic, "--partitions", str(partitions), "-b", source.bootstrap)
        site.tool("produce", topic, "-K", ":", "-b", source.bootstrap, text="".join(f"{number}:value\n" for number in range(1000)))
    subprocess.run([str(packages.python_with_clients()), str(HERE / "clients.py"), "commit", source.bootstrap, str(groups)], check=True)
    site.tool("link", "create", "old", "-b", target.bootstrap, "--source-bootstrap-server", relay.bootstrap)
    until("all partitions", lambda: len(site.caught_up(target.bootstrap, "old")["partitions"]) == topics * partitions)
    until("all groups", lambda: site.status(target.bootstrap, "old")["groups"] == groups)
    for command in ("status", "verify", "promote"):
        began = time.monotonic()
        output = site.tool("link", command, "old", "-b", target.bootstrap)
        print(f"  {command}: {time.monotonic() - began:.2f} s with {topics * partitions} partitions and {groups} groups", flush=True)
        assert "[note]" not in output, output
    assert len(read(target.bootstrap, "wide0")) == 1000


def cpu_seconds(process: subprocess.Popen[str]) -> float:
    ticks = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def copy_cost(site: Site) -> None:
    """The source's second node follows the partitions that the target copies, so both receive the same batches."""
    source = Cluster(site, "milena", [broker.free_port(), broker.free_port()], {}, "source")
    target = Cluster(site, "milena", [broker.free_port()], {}, "target")
    site.tool("topics", "--create", "--topic", "bulk", "--replica-assignment", "1:2,1:2,1:2,1:2", "-b", source.bootstrap)
    site.tool("link", "create", "old", "-b", target.bootstrap, "--source-bootstrap-server", source.bootstrap)
    site.caught_up(target.bootstrap, "old")
    records, size, copiers = 500_000, 1000, (source.processes[2], target.processes[1])
    load = f"producer-perf-test --topic bulk --num-records {records} --record-size {size} --throughput -1 --producer-props"
    for rounds in range(1, 4):
        before = [cpu_seconds(process) for process in copiers]
        site.tool(*load.split(), f"bootstrap.servers={source.bootstrap}", "acks=all", "batch.size=65536")

        def is_copied(total: int = rounds * records) -> bool:
            return bool(sum(row["copy_end"] for row in site.caught_up(target.bootstrap, "old")["partitions"]) == total)

        until("the copy", is_copied)
        follower, link = ((cpu_seconds(process) - began) * 1e9 / (records * size) for process, began in zip(copiers, before, strict=True))
        print(f"  link {link:.2f} CPU s/GB, follower {follower:.2f}: {link / follower:.2f} times", flush=True)


def way_back(site: Site) -> None:
    """`reverse` keeps what only the source has."""
    source, target = (Cluster(site, "milena", [broker.free_port()], AUTHORIZER, name) for name in ("source", "target"))
    old, new = ["-b", source.bootstrap], ["-b", target.bootstrap]
    for topic in ("keyed", "plain", "later"):
        site.tool("topics", "--create", "--topic", topic, "--config", f"cleanup.policy={'compact' if topic == 'keyed' else 'delete'}", *old)
        site.tool("produce", topic, "-K", ":", *old, text="key:first\n")
    site.tool("consume", "plain", "--group", "unselected", "--from-beginning", "--max-messages", "1", *old)
    site.tool("link", "create", "old", "--source-bootstrap-server", source.bootstrap, "--groups", "none", *new)
    site.caught_up(target.bootstrap, "old")
    for wave in ("keyed", "plain"):
        site.tool("link", "split", "old", wave, "--topics", wave, *new)
        site.tool("link", "promote", wave, "--fence-source", *new)
    site.tool("produce", "keyed", "-K", ":", *new, text="other:here\nkey:here\n")
    site.tool("produce", "keyed", "-K", ":", *old, text="key:forgotten\n")
    for wave, loss in (("keyed", "only the source has offsets 1 to 1"), ("plain", "would lose its offsets")):
        refusal = site.tool("link", "reverse", wave, "--execute", *new, succeeds=False)
        assert loss in refusal and "nothing was deleted" in refusal, refusal
    assert len(read(source.bootstrap, "keyed")) == 2
    site.tool("link", "reverse", "keyed", "--execute", "--accept-loss", *new)
    assert not site.caught_up(source.bootstrap, "keyed")["selection"]["acls"], "the link `old` copies them in the other direction"
    assert read(source.bootstrap, "keyed") == read(target.bootstrap, "keyed")
    assert "keyed" not in site.tool("acls", "--list", *old)

    site.tool("link", "delete", "old", "--delete-topics", *new)
    site.tool("acls", "--add", "--allow-principal", "User:former", "--operation", "Alter", "--cluster", *old)
    assert "User:former" in site.tool("link", "reverse", "plain", "--execute", "--accept-loss", *new, succeeds=False)
