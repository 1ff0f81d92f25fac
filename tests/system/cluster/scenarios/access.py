"""Access control on three nodes with librdkafka clients: one file for many teams, subnets, groups, and a provider's faults.

The tools use the plaintext listener, whose anonymous user is a super user. The clients use a listener with SCRAM and OAUTHBEARER.
"""
import os
import re
import subprocess
import time

import rig
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from rig.cluster.launch import REPOSITORY
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster
from rig.cluster.provider import Provider
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for

OAUTH = "listener.name.client.sasl.oauthbearer."
GROUPS = {"listener.name.client.milena.oauth.groups.claim.name": "groups"}
ALLOW_EVERYONE = "allow.everyone.if.no.acl.found"
TEAMS = [f"team{number:02}" for number in range(20)]
Login = dict[str, object]


class Site:
    def __init__(self, context: Context, options: dict[str, str], name: str = "a", nodes: int = 3) -> None:
        self.binary, self.directory, network = context.program.binary, context.directory / name, Loopback()
        self.directory.mkdir()
        self.provider = Provider(self.directory, network.port())
        context.callback(self.provider.stop)
        common = {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:admin",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
            "listener.name.client.sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER", "auto.create.topics.enable": "false",
            f"{OAUTH}jwks.endpoint.url": f"{self.provider.url}/keys", f"{OAUTH}expected.audience": "kafka",
            f"{OAUTH}expected.issuer": self.provider.url, "milena.journal.bytes": "8388608", "default.replication.factor": str(nodes),
            "offsets.topic.num.partitions": "1", "offsets.topic.replication.factor": str(nodes),
        }
        self.cluster = context.enter_context(Cluster(context.program, self.directory, network, common | options))
        self.cluster.create_voters(nodes)
        self.endpoints = {node.id: f"{node.host}:{network.port()}" for node in self.cluster.nodes.values()}
        for node in self.cluster.nodes.values():
            node.options["listeners"] += f",CLIENT://{self.endpoints[node.id]}"
        self.cluster.format_and_start()

    def tool(self, *words: object, login: dict[str, str] | None = None, node: int = 1) -> subprocess.CompletedProcess[str]:
        connection = ["--bootstrap-server", self.endpoints[node] if login else self.cluster.bootstrap]
        if login:
            connection += ["--command-config", rig.write_properties(self.directory / "client.properties", login)]
        environment = os.environ | {"XDG_CONFIG_HOME": str(self.directory)}
        command = [self.binary, *words, *connection]
        return subprocess.run(command, capture_output=True, text=True, input="", cwd=self.directory, env=environment, timeout=120)

    def expect(self, code: int, words: str, *command: object, login: dict[str, str] | None = None) -> str:
        result = self.tool(*command, login=login)
        output = result.stdout + result.stderr
        check(result.returncode == code and words in output, f"{command} exited with {result.returncode}, without {words!r}: {output}")
        return output

    def apply(self, text: str, code: int = 0, words: str = "", *flags: str, login: dict[str, str] | None = None) -> str:
        """Every `NAME.password` that the text names holds NAME-secret."""
        for name in re.findall(r'"([\w-]+)\.password"', text):
            (self.directory / f"{name}.password").write_text(f"{name}-secret\n")
        (self.directory / "access.toml").write_text(text)
        output = self.expect(code, words, "apply", "access.toml", *flags, login=login)
        check("-secret" not in output, f"a password was printed: {output}")
        return output

    def acl(self, line: str, code: int = 0, words: str = "") -> str:
        return self.expect(code, words, "acls", "--force", *line.split())

    def status(self) -> str:
        return self.tool("cluster", "status").stdout

    def options(self, login: Login, node: int | None = None) -> Login:
        return {"bootstrap.servers": self.endpoints[node] if node else ",".join(self.endpoints.values()), "log_level": 0} | login

    def token(self, **claims: object) -> Login:
        fetch = lambda _: (self.provider.token(**claims), time.time() + 3600)  # noqa: E731
        return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "oauth_cb": fetch}

    def writes(self, login: Login, topic: str) -> bool:
        return Writer(self, login).write(topic)

    def wait_for_decisions(self, expected: dict[str, bool], login: Login) -> None:
        """Brokers apply a change shortly after each other."""
        decisions = lambda: {topic: self.writes(login, topic) for topic in expected}  # noqa: E731
        wait_for(lambda: f"the decisions {expected}, but they are {decisions()}", lambda: decisions() == expected)


class Writer:
    def __init__(self, site: Site, login: Login) -> None:
        self.errors: list[KafkaError] = []
        self.producer = Producer(site.options(login) | {"error_cb": self.errors.append, "linger.ms": 0})

    def write(self, topic: str) -> bool:
        """Whether the record is stored. Any failure other than a denial is an error."""
        results: list[KafkaError | None] = []
        try:
            self.producer.produce(topic, b"x", on_delivery=lambda error, _: results.append(error))
        except KafkaException as error:
            results.append(error.args[0])
        check(self.producer.flush(TIMEOUT_SECONDS) == 0, f"a write to {topic} has no result: {self.errors}")
        check(results[0] is None or results[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, f"{topic}: {results[0]}")
        return results[0] is None

    def is_refused(self) -> bool:
        self.producer.poll(0.1)
        return any(error.code() == KafkaError._AUTHENTICATION for error in self.errors)


def scram(user: str) -> dict[str, str]:
    mechanism = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
    return mechanism | {"sasl.username": user, "sasl.password": f"{user}-secret"}


def oauth_at(url: str) -> dict[str, str]:
    secret = {f"sasl.oauthbearer.client.credentials.client.{name}": "app" for name in ("id", "secret")}
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": url} | secret


def user(name: str, *acls: str) -> str:
    return f'[users.{name}]\npassword.file = "{name}.password"\nacls = [{", ".join(f"{{ {acl} }}" for acl in acls)}]\n'


def teams_file(teams: list[str]) -> str:
    topics = "".join(f'[topics."{team}.orders"]\n' for team in TEAMS)
    roles = 'role = ["producer", "consumer"], topic.prefix = "{0}.", group.prefix = "{0}."'
    users = "".join(user(team, roles.format(team)) + 'quotas.producer_byte_rate = "1MiB"\n' for team in teams)
    return f'prune = ["User:team"]\n{topics}{users}'


def access_teams(context: Context) -> None:
    site = Site(context, {})
    site.apply(user("other", 'role = "producer", topic = "*"'))
    site.apply(teams_file(TEAMS), 4, "would make 160 changes", "--dry-run")
    site.apply(teams_file(TEAMS), 0, "Made 160 changes")
    site.cluster.wait_until_healthy()
    writers = {team: Writer(site, scram(team)) for team in TEAMS}
    for team, neighbour in zip(TEAMS, TEAMS[1:] + TEAMS[:1], strict=True):
        check(writers[team].write(f"{team}.orders") and not writers[team].write(f"{neighbour}.orders"), f"{team} has the wrong access")
    site.apply(teams_file(TEAMS), 0, "No differences.\nWrote 20 passwords.")
    exported = site.tool("apply", "--export").stdout
    check(exported.count("[users.") == 21 and exported.count("[topics.") == 20 and "Left out" not in exported, exported)
    site.apply('prune = ["User:"]\n' + exported, 0, "No differences.")

    leaver, *others = TEAMS
    site.apply(teams_file(others), 1, "7 changes would delete")
    site.apply(teams_file(others), 0, "Made 7 changes", "--yes")
    logs = lambda: "".join(node.output() for node in site.cluster.nodes.values())  # noqa: E731
    wait_for("the idle connection to be closed", lambda: "deleted_user_disconnected" in logs())
    writers[leaver].producer.produce(f"{leaver}.orders", b"x")
    wait_for("the refusal of the removed team", writers[leaver].is_refused)
    closed = re.findall(r"deleted_user_disconnected .*principal=\W*([\w:]+)", logs())
    check(set(closed) == {f"User:{leaver}"}, f"the closed connections are of {closed}")
    writers[leaver].producer.purge()
    for team in others:
        check(writers[team].write(f"{team}.orders") and not writers[team].errors, f"{team} was disturbed: {writers[team].errors}")
    check(site.writes(scram("other"), "team00.orders"), "a user outside the prefix was changed")
    check(leaver not in site.tool("apply", "--export").stdout.partition("[users.")[2], "the removed team has left something behind")
    keeps_its_caller(site)


def keeps_its_caller(site: Site) -> None:
    manages = 'cluster = true, operations = ["Alter", "AlterConfigs"]'
    site.apply(user("ops", manages) + user("admin"), 0, "the file has no `prune`")
    site.apply(user("x") + 'mechanisms = "SCRAM-SHA-256"', 4, "no listener offers SCRAM-SHA-256", "--dry-run")
    for name, topic in (('"team*"', "t"), ('"CN=a, O=b"', "t"), ("ops", "a,b"), ("admin", "t")):
        site.apply(f'[users.{name}]\nacls = [{{ topic = "{topic}", operations = "All", deny = true }}]', 1, "would match no client")
    everything, login = 'prune = ["User:ops", "User:admin"]\n', scram("ops")
    wait_for("the login of ops", lambda: site.tool("user", "list", login=login).returncode == 0)
    site.apply(everything, 1, "the caller User:ops would lose Alter on the cluster", "--yes", login=login)
    denied = user("ops", manages) + '[users."*"]\nacls = [{ cluster = true, operations = "Alter", deny = true }]'
    site.apply(denied, 1, "would lose Alter", login=login)
    output = site.apply(everything + user("ops", manages).replace("ops.password", "new.password"), 0, "No differences.", login=login)
    check("User:ops is not written, because it is the caller" in output and "User:admin is not deleted" in output, output)
    late = user("late", 'topic = "t", operations = "Read"').replace('"late.password"', '"absent"')
    site.apply(late, 1, "access.toml:1: User:late: cannot read")
    check("late" not in site.tool("apply", "--export").stdout, "a file with a missing password has changed something")
    site.expect(0, "Deleted user ops.", "user", "delete", "ops", login=login)


def access_subnets_and_groups(context: Context) -> None:
    site = Site(context, GROUPS | {ALLOW_EVERYONE: "true"})
    topics = "[topics.near]\n[topics.far]\n[topics.payroll]\n[topics.open]\n"
    site.apply(topics + user("app"))
    limited = 'role = "producer", topic = "{}", host = "{}"'
    subnets = user("app", limited.format("near", "127.0.0.0/8"), limited.format("far", "10.0.0.0/8"))
    down = site.cluster.broker_other_than_controller()
    down.stop()
    site.apply(subnets, 0, f'{ALLOW_EVERYONE} no longer applies to the topic "near"')
    down.start()
    site.cluster.wait_until_healthy()
    site.wait_for_decisions({"near": True, "far": False, "open": True}, scram("app"))
    output = site.acl("--add --deny-principal User:* --deny-host 127.0.0.1/24 --topic near")
    check("warning" not in output, output)
    site.wait_for_decisions({"near": False}, scram("app"))
    site.acl("--add --deny-principal User:leaver --topic *", 0, "no longer applies to all topics")
    site.acl("--remove --deny-principal User:leaver --topic *", 0, "now applies to all topics")
    check("without effect" not in site.status(), site.status())
    useless = "--add --deny-principal User:* --deny-host 10.0.0.0/33 --topic far"
    site.acl(useless, 1, "matches no client")
    site.expect(0, "matches no client", "kafka-acls", *useless.split())
    wait_for("the advice", lambda: "1 ACL without effect" in site.status())
    site.expect(0, "10.0.0.0/33", "cluster", "status")

    group = '[user_groups.finance]\nacls = [{ role = "producer", topic.prefix = "pay"%s }]'
    site.apply(group % ", deny = true", 1, "a Deny for a group is refused")
    site.acl("--add --deny-principal Group:finance --topic payroll", 1, "a Deny for a group is refused")
    site.apply(group % "" + '\n[users.ANONYMOUS]\nacls = [{ cluster = true, operations = "All" }]')
    site.wait_for_decisions({"payroll": True}, site.token(sub="ann", groups=["sales", "finance"]))
    for claims in ({"sub": "ann", "groups": ["sales"]}, {"sub": "finance"}):
        check(not site.writes(site.token(**claims), "payroll"), f"{claims} has the group's access")
    # At least two of the brokers forward the request to the controller.
    for node in site.endpoints:
        for groups, is_allowed in ((["finance"], True), ([], False)):
            admin = AdminClient(site.options(site.token(sub="ann", groups=groups), node))
            admin.poll(0.1)
            [created] = admin.create_topics([NewTopic(f"pay-{node}-{is_allowed}", 1)]).values()
            check((created.exception(TIMEOUT_SECONDS) is None) == is_allowed, f"{groups} at node {node}: {created.exception()}")
    the_recipe_admits_no_super_user(site)
    a_link_reports_what_it_ignores(context, site)


def the_recipe_admits_no_super_user(site: Site) -> None:
    page = (REPOSITORY / "docs/manual/console.md").read_text()
    check(re.search(r"sub\.claim\.name` \| `(\w+)`", page)[1] == "sub", "the Keycloak recipe lets an account choose its principal")
    check(not site.writes(site.token(sub="5d1c7c0e", preferred_username="admin"), "payroll"), "the provider's admin is a super user")


def a_link_reports_what_it_ignores(context: Context, source: Site) -> None:
    """The target has no option for groups. It enforces the source's subnets."""
    target = Site(context, {}, name="b", nodes=1)
    target.apply(user("app"))
    useless = "--add --allow-principal Group:other --topic other"
    target.acl(useless, 1, "no client belongs to a group")
    target.expect(0, "no client belongs to a group", "kafka-acls", *useless.split())
    target.apply('[user_groups.g]\nacls = [{ role = "producer", topic = "t" }]', 1, "would match no client")
    target.expect(0, "", "link", "create", "old", "--source-bootstrap-server", source.cluster.bootstrap, "--topics", "near|far")
    status = lambda: target.tool("link", "status", "old").stdout  # noqa: E731
    wait_for(lambda: f"the obstacles in {status()}", lambda: "Group:finance" in status())
    check(status().count("[acls]") == 3 and "10.0.0.0/33" not in status(), status())
    target.expect(1, "has no effect here", "link", "promote", "old", "--timeout", "5s")
    target.expect(0, "", "link", "promote", "old", "--accept", "acls")
    target.acl("--remove --deny-principal User:* --deny-host 127.0.0.1/24 --topic near")
    target.wait_for_decisions({"near": True, "far": False}, scram("app"))


def access_provider_faults(context: Context) -> None:
    site = Site(context, {"super.users": "User:ANONYMOUS;User:app"})
    site.apply("[topics.orders]\nreplication.factor = 3\n" + user("billing", 'role = "producer", topic = "orders"'))
    restarted, other, _ = site.cluster.nodes.values()
    site.provider.stop()
    restarted.stop()
    restarted.start()
    site.cluster.wait_until_healthy()
    check(site.tool("topics", "list", login=scram("billing"), node=restarted.id).stdout == "orders\n", "SCRAM users are not served")
    site.expect(1, f"node {restarted.id} admits no OAuth client on listener CLIENT", "cluster", "status")
    site.expect(1, "may lose its own", "cluster", "can-stop", str(other.id))
    wait_for("the node without keys to be stoppable", lambda: site.tool("cluster", "can-stop", str(restarted.id)).returncode == 0)
    wait_for("repeated warnings", lambda: restarted.output().count("waiting_for_identity_provider") > 1)
    waiting = Writer(site, site.token(sub="app") | {"bootstrap.servers": site.endpoints[restarted.id]})
    waiting.producer.produce("orders", b"x")
    wait_for("a login without keys", lambda: "has not fetched the identity provider's keys" in restarted.output())
    site.provider.start()
    check(waiting.write("orders"), "a client gave up during the outage")
    wait_for("the other nodes to be stoppable", lambda: site.tool("cluster", "can-stop", str(other.id)).returncode == 0)

    output = site.directory / "consumed"
    properties = rig.write_properties(site.directory / "consumer.properties", oauth_at(f"{site.provider.url}/token"))
    connection = ["--bootstrap-server", site.endpoints[other.id], "--command-config", properties]
    command = [site.binary, "consume", "orders", "--from-beginning", *connection]
    consumer = subprocess.Popen(command, stdout=context.enter_context(output.open("w")))
    context.callback(consumer.kill)
    wait_for("the first records", lambda: output.read_text() == "x\n" * 2)
    # The tool has several clients, each with a token of its own.
    issued = site.provider.issued
    site.provider.replace_key()
    for node in site.cluster.nodes.values():
        node.stop()
        node.start()
        site.cluster.wait_until_healthy()
    check(site.writes(scram("billing"), "orders"), "the write was denied")
    wait_for("the next record", lambda: check(consumer.poll() is None, "the consumer gave up") or output.read_text() == "x\n" * 3)
    check(issued < site.provider.issued <= issued + 10, f"{issued} tokens were issued, and then {site.provider.issued} in all")


SCENARIOS = {it.__name__: it for it in (access_teams, access_subnets_and_groups, access_provider_faults)}
