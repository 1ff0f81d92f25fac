"""Starts an earlier release on every kind of node, before and after the first use of each gated feature.

Each start must be refused or harmless, and the current release must find every record afterwards. FEATURES has one row for each row
of the broker's own table of gates.
"""

import hashlib
import re
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

from confluent_kafka import Producer
from rig.cluster import wire
from rig.cluster.bucket import TIER_OPTIONS
from rig.cluster.launch import REPOSITORY
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster, Milena, Node
from rig.cluster.support import TIMEOUT_SECONDS, Context, Skipped, check, wait_for
from rig.cluster.workload import SHORT_TIMEOUTS, Clients, read_all
from scenarios import tiering

GATES = REPOSITORY / "crates/engine/src/metadata/gates.rs"
TOPIC, RECORDS = "kept", 3000
# The releases before 0.5.0 all print the version 0.2.0, so the commits tell them apart.
RELEASES = {
    "19791f09": "0.2.0", "afcace05": "0.3.0", "2602540b": "0.4.0", "568e99b6": "0.5.0", "4d398ff6": "0.6.0", "6c1638bd": "0.7.0",
    "2b7d9a8a": "0.8.0", "7a64ce9a": "0.9.0", "1b07caf9": "0.10.0",
}

Result = subprocess.CompletedProcess[str]


class Site:
    """One cluster, and the programs that its nodes alternate between."""

    def __init__(self, context: Context, name: str, feature: "Feature") -> None:
        self.context, self.feature = context, feature
        self.new, self.old = context.program, Milena(context.arguments.old_milena.resolve())
        version = subprocess.run([self.old.binary, "--version"], capture_output=True, text=True).stdout
        self.release = next((name for commit, name in RELEASES.items() if commit in version), None)
        check(self.release, f"{version.strip()} is none of the releases {list(RELEASES)}")
        self.old_has_feature = self.release in gates()[feature.title]
        self.directory = context.directory / f"{feature.title.replace(' ', '-')}-{name}"
        (self.directory / "store").mkdir(parents=True)
        options = {name: value for name, value in TIER_OPTIONS.items() if not name.startswith(("remote.", "milena.tier."))}
        self.cluster = Cluster(self.new, self.directory, Loopback(), options)
        self.feature_options: dict[int, dict[str, str]] = {}
        self.source: Node | None = None

    def tool(self, *arguments: str) -> Result:
        brokers = ",".join(node.endpoint for node in self.cluster.running() if "broker" in node.options.get("process.roles", "broker"))
        command = [self.new.binary, *arguments, "--bootstrap-server", brokers]
        return subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT_SECONDS)

    def must(self, *arguments: str) -> str:
        result = self.tool(*arguments)
        check(result.returncode == 0, f"`milena {' '.join(arguments)}` failed: {result.stdout}{result.stderr}")
        return result.stdout

    def start(self, node: Node, program: Milena) -> None:
        """A release without the feature gets the file from before the upgrade, since it may refuse the feature's options."""
        own = self.feature_options.setdefault(node.id, self.feature.options(self))
        node.options = {name: value for name, value in node.options.items() if name not in own}
        if program is self.new or self.old_has_feature:
            node.options |= own
        if "rsm.config.storage.root" in own:
            seed_claim(self)
        node.program = program
        node.start()

    def wait_until_healthy(self) -> None:
        results: list[Result] = []

        def is_healthy() -> bool:
            for node in self.cluster.running():
                node.check_running()
            results.append(self.tool("cluster", "status"))
            return results[-1].returncode == 0

        wait_for(lambda: f"a healthy cluster:\n{results[-1].stdout}{results[-1].stderr}", is_healthy)

    def switch(self, node: Node, program: Milena) -> None:
        node.stop()
        self.start(node, program)
        self.wait_until_healthy()

    def fill(self, replicas: str) -> None:
        self.must(
            "topics", "create", TOPIC, "--replica-assignment", replicas, "--config", "segment.bytes=1048576", "--config", "retention.ms=-1"
        )
        write(self.cluster.bootstrap, TOPIC)

    def check_records(self) -> None:
        self.wait_until_healthy()
        with Clients(self.cluster, SHORT_TIMEOUTS) as clients:
            for topic in (TOPIC, *self.feature.more_topics):
                values = [message.value() for message in read_all(clients, topic, 1)]
                check(values == list(map(value_of, range(RECORDS))), f"{topic} has {len(values)} of {RECORDS} records")

    def check_marked_node(self, node: Node) -> None:
        """The earlier release refuses the node, and starts after `allow-downgrade` exactly if it has the feature."""
        node.stop()
        before = digest(node)
        reads_marks = self.release not in ("0.2.0", "0.3.0")
        if not (reads_marks and self.old_has_feature):
            self.start(node, self.old)
            check(node.wait_for_exit() != 0, f"the earlier release reported success on {node}")
            check("later release" in node.output(), f"{node} was refused for another reason:\n{node.log_tail()}")
            check(digest(node) == before, f"the earlier release changed the files of {node}")
        command = [*self.new.storage(), "allow-downgrade", "--config", node.write_properties(), "--to", self.release]
        result = subprocess.run(command, capture_output=True, text=True)
        check((result.returncode == 0) == self.old_has_feature, f"allow-downgrade exited with {result.returncode}: {result.stderr}")
        if self.old_has_feature:
            self.start(node, self.old)
            self.check_records()
            node.stop()
        else:
            check(self.feature.title in result.stderr and digest(node) == before, f"allow-downgrade printed {result.stderr}")
        self.start(node, self.new)
        self.wait_until_healthy()
        check(is_marked(node), f"{node} is not marked after the return")


@dataclass(frozen=True)
class Feature:
    # As in the broker's table.
    title: str
    options: Callable[[Site], dict[str, str]]
    first_use: Callable[[Site], Result]
    wait_for_effect: Callable[[Site], object] = lambda _: None
    more_topics: tuple[str, ...] = ()
    # False for a feature that a new cluster has by default. Its first use does not wait for a voter that is down.
    needs_every_voter: bool = True
    # False if its first use succeeds without the feature instead, which `tests/link/run upgrade` and `access_upgrade` test.
    is_refused: bool = True


def gates() -> dict[str, list[str]]:
    """The earlier releases that have each gated feature."""
    rows = re.findall(r'title: "([^"]+)",\s*since: "([^"]+)"', GATES.read_text())
    releases = list(RELEASES.values())
    return {title: releases[releases.index(since):] if since in releases else [] for title, since in rows}


def value_of(number: int) -> bytes:
    return f"{number:01000}".encode()


def write(bootstrap: str, topic: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "batch.size": 16384, "log_level": 0})
    for number in range(RECORDS):
        producer.produce(topic, value_of(number), partition=0)
    check(producer.flush(TIMEOUT_SECONDS) == 0, f"{topic} could not be filled")


def digest(node: Node) -> dict[str, str]:
    files = (path for path in node.data.rglob("*") if path.is_file() and path.name != ".lock")
    return {str(path): hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def is_marked(node: Node) -> bool:
    return "milena.features=" in (node.data / "meta.properties").read_text()


def set_options(options: str) -> Callable[[Site], Result]:
    return lambda site: site.tool("configs", "--alter", "--topic", TOPIC, "--add-config", options)


def set_default(option: str) -> Callable[[Site], Result]:
    return lambda site: site.tool("configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", option)


def delete_with_hold(site: Site) -> Result:
    site.tool("topics", "--create", "--topic", "held", "--if-not-exists")
    set_default("milena.undelete.ms=86400000")(site)
    return site.tool("topics", "--delete", "--topic", "held")


def tier_options(site: Site) -> dict[str, str]:
    own = {name: value for name, value in TIER_OPTIONS.items() if name.startswith(("remote.", "milena.tier."))}
    return own | {"rsm.config.storage.root": str(site.directory / "store")}


def seed_claim(site: Site) -> None:
    """Gives the store the claim of release 0.3.0. A cluster that finds none uses owner epochs from its first start."""
    claim, body = site.directory / "store/owner" / f"{1:020}", site.cluster.id.encode()
    if not claim.parent.exists():
        claim.parent.mkdir()
        claim.write_bytes(b"milenao1" + wire.crc32c(body).to_bytes(4, "big") + body)


def create_link(site: Site, *flags: str) -> Result:
    if not site.source:
        source = site.source = site.cluster.create_node(1)
        source.options = {"listeners": f"PLAINTEXT://{source.endpoint}", "log.dirs": str(source.data), "milena.journal.bytes": "8388608"}
        source.start()
        wait_for("the source", lambda: wire.metadata(source.address))
        write(source.endpoint, "linked")
    return site.tool("link", "create", "east", "--source-bootstrap-server", site.source.endpoint, *flags)


def wait_for_copy(site: Site) -> None:
    def copied() -> int:
        return max(sum(path.stat().st_size for path in node.data.glob("linked-0/*.log")) for node in site.cluster.nodes.values())

    wait_for("the link's copy", lambda: copied() >= site.source.digest("linked", 0)[0])


def enable_work_queue(site: Site) -> Result:
    return site.tool("configs", "--alter", "--group", "workers", "--add-config", "share.work.queue.enable=true")


def add_subnet(site: Site) -> Result:
    return site.tool("acls", "--add", "--deny-principal", "User:*", "--deny-host", "10.0.0.0/8", "--topic", TOPIC)


def with_authorizer(site: Site) -> dict[str, str]:
    return {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}


def fail_over(site: Site) -> Result:
    check(create_link(site).returncode == 0, "the link was not created")
    wait_for_copy(site)
    return site.tool("link", "failover", "east")


def wait_for_level(site: Site) -> None:
    for node in site.cluster.running():
        wait_for(f"level 3 on {node}", lambda node=node: re.search(r"link\.version\D+3", (node.data / "meta.properties").read_text()))


FEATURES = [
    Feature("cluster links", lambda _: {}, create_link, wait_for_copy, ("linked",)),
    Feature("link exclusions", lambda _: {}, lambda site: create_link(site, "--exclude", "canary"), wait_for_copy, ("linked",)),
    Feature(
        "tiered storage",
        tier_options,
        set_options("remote.storage.enable=true,local.retention.bytes=1"),
        lambda site: tiering.wait_for_eviction(site.cluster, TOPIC, 1),
    ),
    Feature("owner epochs", tier_options, lambda site: site.tool("cluster", "tier", "claim", "--execute")),
    Feature(
        "schema validation",
        lambda site: {"registry.listener": f"127.0.0.1:{site.cluster.network.port()}"},
        set_options("milena.value.payload.validation=true"),
    ),
    Feature("topic protection", lambda _: {}, set_options("milena.protection.enable=true")),
    Feature("undelete", lambda _: {}, delete_with_hold, needs_every_voter=False),
    Feature("the audit log", lambda _: {}, set_default("milena.audit.enable=true")),
    Feature("work queues", lambda _: {}, enable_work_queue),
    Feature("durability=majority", lambda _: {}, lambda site: site.tool("topics", "create", "fast", "--config", "durability=majority")),
    Feature("subnets in ACLs", with_authorizer, add_subnet, needs_every_voter=False, is_refused=False),
    Feature("link reports", lambda _: {}, fail_over, wait_for_level, ("linked",), needs_every_voter=False, is_refused=False),
]


def use(site: Site) -> None:
    result = site.feature.first_use(site)
    check(result.returncode == 0, f"the first use failed: {result.stdout}{result.stderr}")
    site.feature.wait_for_effect(site)
    for node in site.cluster.running():
        wait_for(f"{node} to be marked", lambda node=node: is_marked(node))


def check_use_is_refused(site: Site, words: str) -> None:
    result = site.feature.first_use(site)
    check(result.returncode != 0 and words in result.stderr, f"expected a refusal with {words!r}: {result.stdout}{result.stderr}")
    check(not any(map(is_marked, site.cluster.nodes.values())), "a refused first use marked a node")


def sweep_single_node(site: Site) -> None:
    node = site.cluster.nodes[1] = site.cluster.create_node(1)
    node.options = site.cluster.options | {"listeners": f"PLAINTEXT://{node.endpoint}", "log.dirs": str(node.data)}
    node.format(site.cluster.id)
    site.start(node, site.new)
    site.wait_until_healthy()
    site.fill("1")
    site.switch(node, site.old)
    site.switch(node, site.new)
    use(site)
    site.check_marked_node(node)
    site.check_records()


def start_cluster(site: Site) -> list[Node]:
    """Two combined nodes, a dedicated controller and two brokers."""
    cluster = site.cluster
    cluster.create_voters()
    cluster.nodes[3].options |= {"process.roles": "controller", "listeners": f"CONTROLLER://{cluster.nodes[3].controller_endpoint}"}
    for node_id in (4, 5):
        cluster.nodes[node_id] = cluster.create_node(node_id)
        cluster.configure(cluster.nodes[node_id], voter=False)
    for node in cluster.nodes.values():
        node.format(cluster.id)
        site.start(node, site.new)
    site.wait_until_healthy()
    site.fill("1:2:4")
    return list(cluster.nodes.values())


def sweep_cluster(site: Site) -> None:
    combined, _, voter, broker, absent = start_cluster(site)
    # A node that restarts last is not the active controller, so the current release decides.
    for node, role in ((voter, "controller"), (broker, "broker")):
        site.switch(node, site.old)
        if not site.old_has_feature and site.feature.is_refused:
            check_use_is_refused(site, f"{role} {node.id} runs a release without {site.feature.title}")
        site.switch(node, site.new)
    if site.feature.needs_every_voter:
        voter.stop()
        check_use_is_refused(site, f"controller {voter.id} does not respond")
        site.start(voter, site.new)
        site.wait_until_healthy()

    absent.stop()
    use(site)
    site.start(absent, site.old)
    if site.old_has_feature:
        site.wait_until_healthy()
        absent.stop()
    else:
        check(absent.wait_for_exit() != 0, "a broker that missed the first use reported success with the earlier release")
    site.start(absent, site.new)
    site.wait_until_healthy()

    for node in (combined, voter, broker):
        site.check_marked_node(node)
    if not site.old_has_feature:
        check_new_voter_is_refused(site, voter)
    site.check_records()


def check_new_voter_is_refused(site: Site, voter: Node) -> None:
    """A new disk has no mark, so the active controller must keep this voter out."""
    voter.stop()
    voter.wipe()
    voter.format(site.cluster.id)
    site.start(voter, site.old)
    wait_for("the voter's copy of the metadata", lambda: any(path.stat().st_size for path in voter.data.glob("__cluster_metadata-0/*.log")))
    time.sleep(5)
    joined = [node for node in site.cluster.running() if "quorum_voters_changed" in node.output()]
    check(not joined, f"the earlier release became a voter on a new disk:\n{voter.log_tail()}")
    site.switch(voter, site.new)


def release_sweep(context: Context) -> None:
    if not context.arguments.old_milena:
        raise Skipped("pass --old-milena")
    titles = [feature.title for feature in FEATURES]
    check(sorted(titles) == sorted(gates()), f"FEATURES has {titles}, but the broker gates {list(gates())}")
    for feature in FEATURES:
        for name, sweep in (("single", sweep_single_node), ("cluster", sweep_cluster)):
            site = Site(context, name, feature)
            print(f"  {feature.title}, {name}, release {site.release}")
            with site.cluster:
                sweep(site)


SCENARIOS: dict[str, Callable[[Context], None]] = {"release_sweep": release_sweep}
