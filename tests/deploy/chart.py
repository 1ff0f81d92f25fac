"""Installs and upgrades the Helm chart against a real API server."""
import base64
import json
import os
import shutil
import subprocess
from pathlib import Path

from installs import get, run
from kubernetes import CORE, HOST, NAMESPACE, ControlPlane, Kubelet
from pods import TOOLS, Engine, image, published
from rig import previous_release
from rig.cluster.launch import REPOSITORY, succeeds
from rig.cluster.support import check, wait_for

CHART = REPOSITORY / "deploy/helm/milena"
RELEASED_CHART = previous_release.source() / "deploy/helm/milena"
HELM = TOOLS / "bin/helm"
STATEFUL_SETS = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets"
LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="secret"'
# Upgrades of a cluster with six nodes and five voters, each with a part of its refusal.
MISTAKES = {
    "replicas=5": "remove broker 5", "controllers=3": "controllers=5", "clusterId=other": "cluster ID",
    "clusterDomain=other.local": "voters", "fullnameOverride=other": "an empty one", r"config.log\.dirs=/other": "log.dirs",
    r"config.controller\.quorum\.voters=0@a:1": "voters",
}


def refuses(command: list[str | Path], mistakes: dict[str, str]) -> None:
    """`mistakes` maps values to a part of their refusal."""
    for mistake, cause in mistakes.items():
        result = subprocess.run([*command, "--set", mistake], capture_output=True, text=True)
        check(result.returncode != 0 and cause in result.stderr, f"{mistake} is not refused with {cause!r}: {result.stderr}")


def values(work: Path) -> None:
    run(HELM, "lint", "--strict", CHART, "--set", "image.repository=milena")
    template = [HELM, "template", "events", CHART, "--set", "image.repository=milena,security.enabled=false"]
    external = "external.enabled=true,protocols.external=SSL"
    refuses(template, {
        "image.repository=": "image.repository", "replicas=1": "controllers=1", "controllers=2": "controllers", "replica=3": "replica",
        "protocols.clients=SASL_SSL": "clients", "protocols.controller=SSL": "controller", "storage.storageClass=fast": "storageClass",
        "image.pullPolicy=always": "pullPolicy", "resources.limit.cpu=1": "limit", "console.enable=true": "enable",
        "config.listeners=SSL://:9092": "remove listeners", "decommissioned={2}": "broker 2",
        "external.enabled=true": "protocols.external", f"{external},external.type=LoadBalancer": "a host for each broker",
        f"{external},external.type=LoadBalancer,external.host=kafka": "a host for each broker",
        f"{external},external.hosts={{a,b}}": "3 hosts", f"{external},external.host=a;b": "host",
        f"{external},external.loadBalancerSourceRanges={{10.0.0.0/8}}": "no effect",
        "rollingRestart.enabled=true,protocols.client=SSL": "clientSecret",
        "rollingRestart.enabled=true,updateStrategy=RollingUpdate": "OnDelete",
        "topics.orders.partitions=3,protocols.client=SSL": "topicsJob.clientSecret",
        "users.billing.password=secret": "password", "certificate.enabled=true": "issuerRef.name",
    })
    digest = "sha256:" + "0" * 64
    for setting, expected in {
        "image.pullPolicy=Always": "imagePullPolicy: Always", f"image.digest={digest}": f"milena@{digest}",
        r"config.milena\.metrics\.security\.protocol=SASL_SSL": "scheme: HTTPS",
        r"config.log\.retention\.ms=604800000": "log.retention.ms=604800000",
        "httpProxy.enabled=true": "http.proxy.listener=:8082",
        "serviceAccount.annotations.role=tiering": "serviceAccountName: events\n",
        "serviceAccount.annotations.role=r": "annotations:\n    role: r\n",
        "serviceAccount.annotations.role=r,rack.enabled=true": "kind: ServiceAccount, name: events,",
        "serviceAccount.create=true": "kind: ServiceAccount\nmetadata:\n  name: events\n",
        "serviceAccount.create=true,rack.enabled=true": "serviceAccountName: events\n",
        "rack.enabled=true": "serviceAccountName: events-rack\n",
        "prune={User:shop-}": '"User:shop-"',
        "certificate.enabled=true,certificate.issuerRef.name=ca": "secretName: events-tls",
        "users.billing.password.env=V,topicsJob.passwordSecrets={teams}": "/etc/milena-passwords/teams",
    }.items():
        check(expected in run(*template, "--set", setting) and expected not in run(*template), f"{setting} has no effect")
    in_racks = run(*template, "--set", "rack.enabled=true")
    check("RackAwareReplicaSelector" in in_racks and "- events-2\n" in in_racks, "racks neither select replicas nor spread the voters")
    own_selector = run(*template, "--set", r"rack.enabled=true,config.replica\.selector\.class=")
    check("RackAwareReplicaSelector" not in own_selector, "the chart replaces the user's selector")
    # `helm upgrade --reuse-values` renders the new templates with the values of the installed chart.
    reused = shutil.copytree(CHART, work / "reused-values")
    shutil.copy(RELEASED_CHART / "values.yaml", reused)
    run(HELM, "template", "events", reused, "--set", "image.repository=milena")
    version = run(image(work) / "usr/bin/milena", "--version").split()[1]
    check(f'"milena:{version}"' in run(*template), "the chart's default tag is not the binary's version")
    manual = (REPOSITORY / "docs/manual/kubernetes.md").read_text()
    for step in ("docker build --tag", "docker push"):
        check(f"{step} REGISTRY/milena:{version}" in manual, f"`{step}` in the manual has another tag")


def upgrades(plane: ControlPlane, work: Path) -> None:
    """No pod runs here. The first installation is the previous release's."""
    helm = [HELM, "--kubeconfig", plane.kubeconfig]
    # A Job would never end without a kubelet.
    flags = [*helm[1:], "--no-hooks"]
    size = ["--set", "image.repository=milena,replicas=6,controllers=5"]
    refuses([HELM, "install", "big", CHART, *flags, *size], {"protocols.client=SASL_SSL": "set protocols.internal"})
    run(HELM, "install", "big", RELEASED_CHART, *flags, *size, "--set", "security.enabled=false")
    upgrade = [HELM, "upgrade", "big", CHART, *flags]
    refuses([*upgrade, *size], {"image.tag=new": "security.enabled=false"})
    refuses(upgrade, {"image.repository=milena,security.enabled=false": "--reset-then-reuse-values"})
    size += ["--set", "security.enabled=false"]
    refuses([*upgrade, *size], MISTAKES)
    run(*upgrade, *size, "--set", "image.pullSecrets[0]=login,enabled=true")
    refuses([*upgrade, *size], MISTAKES | {"storage.size=200Gi": "--cascade=orphan"})

    plane.call("DELETE", f"{STATEFUL_SETS}/big", {"propagationPolicy": "Orphan"})
    wait_for("the deletion", lambda: plane.call("GET", f"{STATEFUL_SETS}/big") is None)
    refuses([*upgrade, *size], {"replicas=5": "remove broker 5", "clusterId=other": "cluster ID"})
    run(*upgrade, *size, "--set", "storage.size=200Gi,replicas=5,decommissioned={5}")
    check(plane.call("GET", f"{STATEFUL_SETS}/big")["spec"]["replicas"] == 5, "a confirmed removal is not applied")
    run(*helm, "uninstall", "big")

    parent = work / "parent"
    shutil.copytree(CHART, parent / "charts/milena")
    dependencies = [{"name": "milena", "version": "*", "alias": alias, "condition": f"{alias}.enabled"} for alias in ("east", "west")]
    (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}))
    both = ["--set", ",".join(f"{alias}.image.repository=milena,{alias}.fullnameOverride={alias}" for alias in ("east", "west"))]
    both += ["--no-hooks", "--set", "east.security.enabled=false,west.security.enabled=false"]
    run(*helm, "install", "shop", parent, *both, "--set", "west.enabled=false")
    check(plane.call("GET", f"{STATEFUL_SETS}/west") is None, "a disabled subchart is installed")
    balanced = "west.external.enabled=true,west.protocols.external=PLAINTEXT,west.external.type=LoadBalancer,west.external.hosts={a,b,c}"
    run(*helm, "upgrade", "shop", parent, *both, "--set", balanced)
    check(plane.call("GET", f"{CORE}/services/west-2-external")["spec"]["type"] == "LoadBalancer", "a broker has no load balancer")
    run(*helm, "uninstall", "shop")
    wait_for("the pods to go", lambda: not plane.call("GET", f"{CORE}/pods")["items"])


def as_objects(rendered: str, work: Path) -> list[dict]:
    """Lets Helm convert YAML documents to JSON."""
    converter = work / "converter"
    (converter / "templates").mkdir(parents=True, exist_ok=True)
    (converter / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "converter", "version": "1.0.0"}))
    (converter / "values.yaml").write_text(json.dumps({"documents": [text for text in rendered.split("---\n") if text.strip()]}))
    (converter / "templates/all.yaml").write_text("{{ range .Values.documents }}\n---\n{{ fromYaml . | toJson }}{{ end }}")
    return [json.loads(line) for line in run(HELM, "template", converter).splitlines() if line.startswith("{")]


def check_job_problems(plane: ControlPlane, work: Path, values: str) -> str:
    """Runs the script of the upgrade check's Job on this host, with the permissions of its Role. Returns its refusal."""
    rendered = run(HELM, "template", "big", CHART, "--namespace", NAMESPACE, "--show-only", "templates/upgrade-check.yaml", "--set", values)
    objects = {document["kind"]: document for document in as_objects(rendered, work)}
    name = objects["Job"]["metadata"]["name"]
    rbac = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"
    for kind, path in {"ServiceAccount": CORE, "Role": rbac, "RoleBinding": rbac}.items():
        if not plane.call("GET", f"{path}/{kind.lower()}s/{name}"):
            plane.call("POST", f"{path}/{kind.lower()}s", objects[kind])
    plane.call("POST", f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs?dryRun=All", objects["Job"])
    account = work / "account"
    account.mkdir(exist_ok=True)
    (account / "token").write_text(plane.call("POST", f"{CORE}/serviceaccounts/{name}/token", {"spec": {}})["status"]["token"])
    shutil.copy(plane.engine.directory / "certificate.pem", account / "ca.crt")
    [container] = objects["Job"]["spec"]["template"]["spec"]["containers"]
    command = [word.replace("/var/run/secrets/kubernetes.io/serviceaccount", str(account)) for word in container["command"]]
    environment = {row["name"]: row["value"] for row in container["env"]}
    environment |= {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "6443", "PATH": os.environ["PATH"]}
    result = subprocess.run(command, env=environment, capture_output=True, text=True)
    check((result.returncode != 0) == bool(result.stderr), f"the Job exits with {result.returncode}: {result.stderr}")
    return result.stderr


def upgrade_check(plane: ControlPlane, work: Path) -> None:
    """The Job refuses what the chart refuses, and passes before the first installation."""
    size = "image.repository=milena,replicas=6,controllers=5,security.enabled=false"
    helm = [HELM, "--kubeconfig", plane.kubeconfig]
    check(not check_job_problems(plane, work, size), "the Job refuses a first installation")
    check("protocols.internal" in check_job_problems(plane, work, f"{size},protocols.client=SSL"), "the Job accepts an open listener")
    run(*helm, "install", "big", CHART, "--set", size)
    for harmless in ("image.tag=new", "replicas=7", "replicas=5,decommissioned={5}"):
        problems = check_job_problems(plane, work, f"{size},{harmless}")
        check(not problems, f"the Job refuses {harmless}: {problems}")
    for mistake, cause in (MISTAKES | {"storage.size=200Gi": "--cascade=orphan"}).items():
        problems = check_job_problems(plane, work, f"{size},{mistake}")
        check(cause in problems, f"the Job does not refuse {mistake} with {cause!r}: {problems}")
    run(*helm, "uninstall", "big")
    wait_for("the pods to go", lambda: not plane.call("GET", f"{CORE}/pods")["items"])


def define_service_monitors(plane: ControlPlane) -> None:
    """Without the Prometheus Operator's schema."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    plane.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {
        "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
        "spec": {
            "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"plural": "servicemonitors", "kind": "ServiceMonitor"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    })


def check_service_monitor(plane: ControlPlane, kubelet: Kubelet) -> None:
    monitor = plane.call("GET", f"/apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}/servicemonitors/events")["spec"]
    selector = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))
    [service] = plane.call("GET", f"{CORE}/services?labelSelector={selector}")["items"]
    [port] = [port["port"] for port in service["spec"]["ports"] if port["name"] == monitor["endpoints"][0]["port"]]
    login = monitor["endpoints"][0]["basicAuth"]
    secret = plane.call("GET", f"{CORE}/secrets/{login['password']['name']}")["data"]
    user = ":".join(base64.b64decode(secret[login[part]["key"]]).decode() for part in ("username", "password"))
    for url in (f"http://{name}:{port}/metrics" for name in kubelet.nodes()):
        check(get(url) is None and "milena_node_ready" in run("curl", "--silent", "--noproxy", "*", "--user", user, url), f"{url} differs")


def running(plane: ControlPlane, work: Path) -> None:
    """Four nodes with SASL for clients, an external listener, racks and the console, through a rolling upgrade."""
    client = f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN};\n"
    (work / "client.properties").write_text(client)
    users = {f"MILENA_LISTENER_NAME_{name}_PLAIN_SASL_JAAS_CONFIG": f'{LOGIN} user_admin="secret";' for name in ("CLIENT", "EXTERNAL")}
    for name, data in {"options": users, "login": {"client.properties": client}, "teams": {"billing": "billing-secret"}}.items():
        plane.call("POST", f"{CORE}/secrets", {"metadata": {"name": name}, "stringData": data})
    on = {"enabled": True}
    (work / "values.json").write_text(json.dumps({
        "image": {"repository": "milena"}, "replicas": 4, "existingSecret": "options", "external": on, "rack": on, "serviceMonitor": on,
        "protocols": {"client": "SASL_PLAINTEXT", "external": "SASL_PLAINTEXT", "internal": "PLAINTEXT"},
        "config": {"sasl.enabled.mechanisms": "PLAIN", "offsets.topic.num.partitions": 3},
        "console": on | {"config": {"sasl.mechanism": "PLAIN"}}, "rollingRestart": on | {"clientSecret": "login"},
        "topics": {"declared": {"partitions": 5, "retention.ms": 2592000000}},
        "users": {"billing": {"password": {"file": "/etc/milena-passwords/teams/billing"}, "quotas": {"producer_byte_rate": 10485760}}},
        "topicsJob": {"clientSecret": "login", "passwordSecrets": ["teams"]},
    }))
    kubelet = Kubelet(plane)
    kubelet.start()
    upgrade = [HELM, "--kubeconfig", plane.kubeconfig, "upgrade", "--install", "events", CHART, "--values", work / "values.json"]
    run(*upgrade)
    is_ready = lambda: sum(get(f"http://{name}:9404/ready") is not None for name in kubelet.nodes()) == 4  # noqa: E731
    wait_for("four ready nodes", is_ready, 180)
    for index, name in enumerate(sorted(kubelet.nodes())):
        [port] = plane.call("GET", f"{CORE}/services/events-{index}-external")["spec"]["ports"]
        plane.engine.enter_context(published(port["nodePort"], (name, port["targetPort"])))

    milena = image(work) / "usr/bin/milena"
    connection = ["--bootstrap-server", f"{HOST}:31092", "--command-config", work / "client.properties"]
    brokers = run(milena, "api-versions", *connection)
    check(all(f"{HOST}:{31092 + index} (id: {index} rack: zone-{index} " in brokers for index in range(4)), brokers[:2000])
    (work / "anonymous.properties").write_text("default.api.timeout.ms=3000\nrequest.timeout.ms=3000\n")
    check(not succeeds(milena, "topics", "--list", *connection[:3], work / "anonymous.properties"), "the external listener is open")
    declared = run(milena, "topics", *connection, "--describe", "--topic", "declared")
    check("PartitionCount: 5" in declared and "retention.ms=2592000000" in declared, declared)
    billing = run(milena, "configs", *connection, "--describe", "--user", "billing")
    check("producer_byte_rate=1.048576E7" in billing and "SCRAM-SHA-512" in billing, billing)
    run(milena, "produce", *connection, "--topic", "orders", stdin="one\ntwo\n")
    [console] = [it for it in kubelet.running.values() if "console" in it.container.command]
    wait_for("the console", lambda: get(f"http://{console.address}:8080/"))
    check_service_monitor(plane, kubelet)

    run(*upgrade)
    check(not kubelet.deletions, f"an upgrade without changes restarted {kubelet.deletions}")
    broken = r"config.num\.partitions=many,rollingRestart.timeoutSeconds=15"
    check(not succeeds(*upgrade, "--set", broken), "an upgrade that stops a node from starting succeeds")
    check(len(kubelet.deletions) == 1, f"a fault was spread: {kubelet.deletions}")
    kubelet.deletions.clear()
    run(*upgrade, "--set", r"config.num\.partitions=7")
    check(sorted(kubelet.deletions) == [(f"events-{index}", []) for index in range(4)], f"an unsafe restart: {kubelet.deletions}")
    run(milena, "topics", *connection, "--create", "--topic", "wide")
    described = run(milena, "topics", *connection, "--describe", "--topic", "wide")
    check("PartitionCount: 7" in described and "ReplicationFactor: 3" in described, described)
    read = run(milena, "consume", *connection, "--topic", "orders", "--from-beginning", "--max-messages", "2", "--timeout-ms", "60000")
    check(read == "one\ntwo\n", f"consumed {read!r}")


def chart(work: Path) -> None:
    values(work)
    with Engine(work) as engine:
        plane = ControlPlane(engine)
        define_service_monitors(plane)
        upgrades(plane, work)
        upgrade_check(plane, work)
        running(plane, work)
