"""Moves a three-broker Kafka 3 with TLS onto Milena in two waves and back, and runs the model of links."""
import collections
import subprocess
import threading
from pathlib import Path

from clusters import HERE, JVM, TIMEOUT_SECONDS, Cluster, Site, Switch, broker, packages, properties, until
from migration import read
from sources import AUTHORIZER, certificate_and_store

KAFKA = "3.9.1"
TOPICS = ("clicks", "orders")


def model(site: Site, seeds: range, commands: int) -> None:
    for seed in seeds:
        print(f"  seed {seed}", flush=True)
        clusters = [Cluster(site, "milena", [broker.free_port()], AUTHORIZER, f"{name}{seed}") for name in ("east", "west")]
        arguments = [str(site.milena), *(cluster.bootstrap for cluster in clusters), str(seed), str(commands)]
        subprocess.run([str(packages.python_with_clients()), str(HERE / "model.py"), *arguments], check=True)
        for cluster in clusters:
            cluster.kill(1)


class Application:
    """A Java producer and consumer of one topic."""

    def __init__(self, site: Site, topic: str, options: Path, address: str) -> None:
        self.topic, self.events = topic, collections.defaultdict[str, list[str]](list)
        command = [*JVM, "-cp", packages.class_path("kafka-clients", packages.JAVA), str(HERE / "Application.java")]
        self.process = site.start(f"application-{topic}", [*command, address, str(options), topic], piped=True)
        threading.Thread(target=self.collect, daemon=True).start()

    def collect(self) -> None:
        for kind, value in (line.rstrip().split(" ", 1) for line in self.process.stdout or ()):
            self.events[kind].append(value)

    def progress(self) -> None:
        mark = len(self.events["acknowledged"]) + 10
        until(f"{self.topic} to progress", lambda: self.events["failed"] or len(set(self.events["consumed"])) > mark)
        assert not self.events["failed"], self.events["failed"][:3]

    def finish(self) -> None:
        """Stops once the consumer has read and committed everything."""
        assert self.process.stdin
        self.process.stdin.close()
        assert self.process.wait(TIMEOUT_SECONDS) == 0 and not self.events["failed"], self.events["failed"][:3]
        until("the last events", lambda: self.events["finished"])


def waves(site: Site) -> None:
    certificate, store = certificate_and_store(site)
    options = {
        "listener.security.protocol.map": "DIRECT:PLAINTEXT,CLIENT:SSL,SECOND:SSL,LINK:SSL,CONTROLLER:PLAINTEXT",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": store,
    }
    client = {"security.protocol": "SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": certificate}
    client_file = Path(properties(site.directory / "client.properties", client))
    # Each application has its own addresses, so that it can move alone.
    switches = [Switch(site.stack, 3) for _ in TOPICS]
    kafka = Cluster(site, "kafka", switches[0].ports, options, second_public=switches[1].ports, kafka_version=KAFKA)
    milena = Cluster(site, "milena", switches[0].ports, options, second_public=switches[1].ports)

    def point(wave: int, cluster: Cluster) -> None:
        switches[wave].point_at_ports((cluster.behind, cluster.second_behind)[wave])

    applications = []
    for wave, topic in enumerate(TOPICS):
        point(wave, kafka)
        create = ["topics", "--create", "--if-not-exists", "--topic", topic, "--partitions", "3", "-b", kafka.bootstrap]
        until(f"topic {topic}", lambda create=create: site.tool(*create, succeeds=None))  # type: ignore[misc]
        applications.append(Application(site, topic, client_file, switches[wave].bootstrap))
    target = ["-b", milena.bootstrap]
    source = ["--source-bootstrap-server", kafka.link_bootstrap, "--source-config", str(client_file)]
    site.tool("link", "create", "old", *source, *target)
    for application in applications:
        application.progress()
    site.caught_up(milena.bootstrap, "old")
    site.tool("link", "split", "old", "first", "--topics", TOPICS[0], *target)

    for wave, link in enumerate(("first", "old")):
        site.tool("link", "promote", link, "--dry-run", *source, *target)
        site.tool("link", "verify", link, *source, *target)
        point(wave, milena)
        output = site.tool("link", "promote", link, *source, *target)
        assert "not compared" not in output, output
        for application in applications:
            application.progress()
        site.tool("link", "verify", link, *source, *target)
    for application in applications:
        application.finish()
        check_records(milena, application.topic, application.events["acknowledged"])
        assert set(application.events["consumed"]) == set(application.events["acknowledged"])
    # The consumers moved without leaving their groups, so Kafka keeps them as members until their sessions expire.
    empty_groups = ["consumer-groups", "--list", "--state", "empty", "-b", kafka.bootstrap]
    until("Kafka's groups to be empty", lambda: site.tool(*empty_groups).count("-readers") == len(TOPICS))
    for link in ("first", "old"):
        site.tool("link", "reverse", link, "--execute", *source, *target)
    for wave, earlier in enumerate(applications):
        point(wave, kafka)
        application = Application(site, earlier.topic, client_file, switches[wave].bootstrap)
        application.progress()
        application.finish()
        check_records(kafka, earlier.topic, earlier.events["acknowledged"] + application.events["acknowledged"])
        assert set(application.events["consumed"]) == set(application.events["acknowledged"]), "the group continues where it was"


def check_records(cluster: Cluster, topic: str, acknowledged: list[str]) -> None:
    values = sorted(value for _, value, _ in read(cluster.bootstrap, topic, "read_committed").values())
    assert values == sorted(acknowledged), f"{topic} of {cluster.name} has {len(values)} of {len(acknowledged)} records"
    print(f"  {topic} of {cluster.name} has each of {len(values)} records once")
