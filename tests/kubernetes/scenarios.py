"""Runs the chart on the cluster of `cluster-up`, from inside its network. Arguments: how many scenarios run at once, and their names."""
import base64
import json
import os
import re
import ssl
import subprocess
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pipeline import PASSWORDS, Databases
from rig import previous_release, stranger
from rig.cluster.launch import REPOSITORY
from rig.cluster.support import check, wait_for
from workload import Requests, Workload

PAGE = (REPOSITORY / "docs/manual/kubernetes.md").read_text()
NODES = "--selector app.kubernetes.io/name=milena"
PLAIN = "security: {enabled: false}"
# For the scenarios that assert nothing about the delay before a pod is ready.
SOON_READY = "readyAfterSeconds: 5"
UPGRADE = "helm upgrade events deploy/helm/milena --values values.yaml"


class Namespace:
    """A namespace under the strictest pod security standard, and a shell whose commands use it."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = f"{name}-{os.getpid()}"
        self.directory = directory
        self.host = f"events.{self.name}.svc.cluster.local"
        (directory / "deploy").symlink_to(REPOSITORY / "deploy")
        self.environment = os.environ | {"KUBECONFIG": str(directory / "kubeconfig")}
        self.run(f"""install -m 600 {os.environ["KUBECONFIG"]} kubeconfig
            kubectl create namespace {self.name}
            kubectl label namespace {self.name} pod-security.kubernetes.io/enforce=restricted
            kubectl config set-context --current --namespace {self.name}""")

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-eo", "pipefail", "-c", script]
        return subprocess.run(command, cwd=self.directory, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    def run(self, script: str) -> str:
        result = self.attempt(script)
        check(result.returncode == 0, f"{script}\nexited with {result.returncode}: {result.stdout}{result.stderr}")
        return result.stdout

    def run_page(self, words: str, page: str = PAGE) -> str:
        """Runs the manual's first block of commands that has the words. The image is already loaded."""
        block = next(block for block in re.findall(r"^```sh\n(.*?)^```", page, re.M | re.S) if words in block)
        return self.run(re.sub(r"(?m)^docker .*\n", "", block).replace("REGISTRY", "local"))

    def fails(self, script: str, job: str, reason: str) -> None:
        """The script must fail well before Helm's timeout, with the reason in the Job's log."""
        began = time.monotonic()
        check(self.attempt(script).returncode != 0, f"{script} succeeds")
        seconds = time.monotonic() - began
        log = self.run(f"kubectl logs job/events-{job}")
        check(reason in log and seconds < 150, f"{script} failed after {seconds:.0f} s with: {log}")
        print(f"ok refused in {seconds:.0f} s: {reason}", flush=True)

    def add_values(self, *lines: str) -> None:
        with (self.directory / "values.yaml").open("a") as values:
            print(*lines, sep="\n", file=values)

    def milena(self, words: str) -> str:
        return self.run(f"kubectl exec events-0 -- milena {words}")

    def pods(self) -> list[dict]:
        return json.loads(self.run(f"kubectl get pods {NODES} --output json"))["items"]

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods()}

    def count_ready(self) -> int:
        running = [pod for pod in self.pods() if "deletionTimestamp" not in pod["metadata"]]
        return sum(it["type"] == "Ready" and it["status"] == "True" for pod in running for it in pod["status"].get("conditions", []))

    def await_ready(self) -> None:
        wait_for("three ready pods", lambda: time.sleep(2) or self.count_ready() == 3, 300)

    def default_partitions(self) -> set[str]:
        described = [self.milena(f"configs --describe --entity-type brokers --entity-name {node} --all") for node in range(3)]
        return {re.search(r"^ *num\.partitions=(\d+)", text, re.M)[1] for text in described}

    def login(self) -> dict[str, str]:
        self.run_page("> ca.crt")
        return {
            "bootstrap.servers": f"{self.host}:9092", "security.protocol": "SASL_SSL", "ssl.ca.location": str(self.directory / "ca.crt"),
            "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": (self.directory / "password").read_text(),
        }

    def secrets(self) -> str:
        return self.run("kubectl get secret events-admin events-tls events-ca --output 'jsonpath={.items[*].data}'")


def secured(space: Namespace) -> None:
    """The manual's installation, through a drain, a lost volume and a restart of all pods."""
    space.run_page("docker build")
    with Workload(space.login()) as workload:
        workload.verify("the secured installation")
        curl = f"curl --silent --cacert ca.crt --output /dev/null --write-out '%{{http_code}}' https://events-0.events-nodes.{space.name}"
        curl += ".svc.cluster.local:9404/metrics"
        password = "$(kubectl get secret events-metrics --output 'jsonpath={.data.password}' | base64 --decode)"
        check((space.run(curl), space.run(f"{curl} --user prometheus:{password}")) == ("401", "200"), "the metrics have another login")
        host = space.pods()[1]["spec"]["nodeName"]
        space.run(f"kubectl drain {host} --ignore-daemonsets --pod-selector app.kubernetes.io/name=milena --timeout 5m")
        workload.verify("a drain")
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "events-0"}})
        second = space.attempt(f"echo '{eviction}' | kubectl create --raw /api/v1/namespaces/{space.name}/pods/events-0/eviction -f -")
        check("disruption budget" in second.stderr, f"a second pod can be evicted: {second.stdout}{second.stderr}")
        space.run(f"kubectl uncordon {host}")
        space.await_ready()
        space.run("kubectl delete pvc data-events-2 --wait=false; kubectl delete pod events-2")
        space.await_ready()
        workload.verify("a lost volume")
        space.run(f"kubectl delete pod {NODES}")
        workload.verify("a restart of all pods")


def services(space: Namespace) -> None:
    """A plain cluster is secured and gets the HTTP services. They keep responding through an upgrade and a rollback."""
    space.add_values("image: {repository: local/milena}", "topics: {orders: {partitions: 6}}", "registry: {enabled: true}")
    space.add_values("httpProxy: {enabled: true}", "console: {enabled: true}")
    space.run("helm install events deploy/helm/milena --values values.yaml --set security.enabled=false")
    space.run("echo plain | kubectl exec --stdin events-0 -- milena produce orders")
    check("helm uninstall events" in space.attempt(UPGRADE).stderr, "a running plain cluster is not refused")
    rendered = "helm template events deploy/helm/milena --values values.yaml --show-only templates/secrets.yaml"
    rendered += f" --namespace {space.name}"
    space.run(f"{rendered} | kubectl create --filename -; kubectl wait --for=condition=Failed job/events-secrets --timeout 2m")
    check("helm uninstall events" in space.run("kubectl logs job/events-secrets"), "the Job does not name the procedure")
    space.run_page("helm uninstall")
    space.await_ready()
    check(space.milena("consume orders --to-end") == "plain\n", "the secured cluster lacks the plain one's record")
    login, secrets = space.login(), space.secrets()
    space.run("""echo '"long"' | kubectl exec --stdin events-0 -- milena schemas register prices-value /dev/stdin --type avro""")
    curl = "curl --silent --cacert ca.crt --output /dev/null --write-out '%{http_code}'"
    check(space.run(f"{curl} https://{space.host}:8081/subjects") == "401", "the registry has no login")
    console = f"https://events-console.{space.name}.svc.cluster.local:8080"
    credentials = json.dumps({"mechanism": "SCRAM-SHA-512", "user": "admin", "password": login["sasl.password"]})
    status = space.run(f"{curl} --header 'Origin: {console}' --json '{credentials}' {console}/api/session")
    check(status.startswith("2"), f"the console's login returns {status}")

    node = f"events-0.events-nodes.{space.name}.svc.cluster.local"
    ports = [(node, port) for port in (8081, 8082, 9092, 9093, 9094, 9404)] + [(f"events-console.{space.name}.svc.cluster.local", 8080)]
    found = [leak for host, port in ports for name in ("orders", "prices") for leak in stranger.leaks(host, port, name)]
    check(not found, f"a stranger learns names from {found}")

    tls = ssl.create_default_context(cafile=login["ssl.ca.location"])
    authorization = "Basic " + base64.b64encode(f"admin:{login['sasl.password']}".encode()).decode()
    urls = [f"https://{space.host}:8081/subjects", f"https://{space.host}:8082/topics"]
    with Workload(login) as workload, Requests(urls, tls, authorization) as requests:
        space.add_values("config: {num.partitions: 3}")
        space.run_page(UPGRADE)
        check(space.default_partitions() == {"3"}, "the upgrade has not restarted all pods")
        workload.verify("an upgrade")
        space.run("helm rollback events 1")
        check(space.default_partitions() == {"1"}, "the rollback has not restarted all pods")
        workload.verify("a rollback")
    check(not requests.failures, f"{len(requests.failures)} of {requests.count} HTTP requests failed: {requests.failures[:8]}")
    print(f"ok {requests.count} HTTP requests", flush=True)
    check(space.secrets() == secrets, "a Secret has changed")


def renewal(space: Namespace) -> None:
    """The Secrets survive a reinstallation, and can be replaced in a running cluster."""
    space.add_values("image: {repository: local/milena}", "topics: {orders: {partitions: 6}}", SOON_READY)
    space.run("helm install events deploy/helm/milena --values values.yaml")
    secrets = space.secrets()
    space.run_page("helm uninstall")
    check(space.secrets() == secrets, "a reinstallation has changed a Secret")
    space.add_values("certificate: {dnsNames: [kafka.example.com]}")
    space.fails(UPGRADE, "secrets", "lacks the name kafka.example.com")
    pods = space.pod_ids()
    space.run(f"kubectl delete secret events-tls events-admin; {UPGRADE}")
    with Workload(space.login()) as workload:
        workload.verify("a new password")
        handshake = "openssl s_client -CAfile ca.crt -verify_return_error -verify_hostname kafka.example.com"
        wait_for("the new certificate", lambda: time.sleep(2) or space.attempt(f"{handshake} {space.host}:9092").returncode == 0, 180)
    check(space.pod_ids() == pods, "a pod has restarted")


def previous(space: Namespace) -> None:
    """An installation with the previous release's defaults keeps its data and its Secrets through an upgrade and a rollback."""
    space.add_values("image: {repository: local/milena}", "topics: {orders: {partitions: 6}}")
    space.run(f"helm install events {previous_release.source() / 'deploy/helm/milena'} --values values.yaml")
    space.await_ready()
    identity = "kubectl get pvc --output 'jsonpath={.items[*].spec.volumeName}'; kubectl exec events-0 -- printenv CLUSTER_ID"
    before, pods, secrets = space.run(identity), space.pod_ids(), space.secrets()

    def images() -> set[str]:
        return {pod["spec"]["containers"][0]["image"] for pod in space.pods()}

    with Workload(space.login()) as workload:
        notes = space.run(f"{UPGRADE} --set rollingRestart.enabled=false")
        check("No pod was restarted" in notes and space.pod_ids() == pods, "the Job cannot be disabled")
        notes = space.run(UPGRADE)
        check(not space.pod_ids() & pods and space.run(identity) == before, "the upgrade has kept a pod, or lost the volumes or the ID")
        upgraded = images()
        workload.verify("an upgrade from the previous release")
        space.run("helm rollback events 1")
        check(images() == {f"local/milena:{previous_release.version()}"}, "a pod is not rolled back")
        workload.verify("a rollback to the previous release")
        # The second revision has no restart Job, so the command in the notes of the third restarts the pods.
        space.run("helm rollback events 2")
        space.run(notes[notes.index("    job() {"):])
        check(images() == upgraded, "the command in the notes has kept a pod")
        workload.verify("a rollback to a revision without the Job")
    check(space.secrets() == secrets, "a Secret has changed")


def obstacles(space: Namespace) -> None:
    """A new installation has the Job by default. It stops at the first crashing pod, and at a partition with one replica."""
    space.add_values("image: {repository: local/milena}", "topics: {orders: {partitions: 6}, logs: {partitions: 1, retention.ms: 2d}}")
    space.add_values(PLAIN, SOON_READY)
    space.run("helm install events deploy/helm/milena --values values.yaml")
    space.fails(rf"{UPGRADE} --set 'topics.logs.retention\.ms=1d'", "restart", "topicsJob.confirm=true")
    with Workload({"bootstrap.servers": f"{space.host}:9092"}) as workload:
        pods = space.pod_ids()
        topics = r"'topics.logs.retention\.ms=1d,topics.logs.partitions=2,topicsJob.confirm=true'"
        space.fails(f"{UPGRADE} --set podSecurityContext.runAsUser=20002 --set {topics}", "restart", "cannot start")
        check("172800000 -> 86400000" in space.run("kubectl logs job/events-restart"), "the failed restart has blocked the topics")
        check(len(space.pod_ids() & pods) == 2, "the fault has spread")
        check("runAsUser: 10001" in space.run(f"kubectl logs {NODES}"), "the crashing node gives no remedy")
        space.run("helm rollback events 1")
        check(space.count_ready() == 3, "the rollback has left the faulty pod")
        check("retention.ms=172800000" in space.milena("topics describe logs"), "the rollback has left the lower retention")
        workload.verify("a rollback of a failed upgrade")
    space.milena("topics create single --replication-factor 1")
    space.fails(f"{UPGRADE} --set podAnnotations.restart=2,topics.later.partitions=1,topics.logs.partitions=2", "restart", "allowDowntime")
    check("later" in space.milena("topics --list"), "the failed restart has blocked the topics")


def full_disks(space: Namespace, *values: str, ready: int = 0) -> None:
    """New clients get in while the disks are full, and a lower retention frees them."""
    space.add_values("image: {repository: local/milena}", "storage: {className: small}", "config: {milena.journal.bytes: 67108864}")
    space.add_values("topics: {orders: {partitions: 6}, logs: {partitions: 3, segment.bytes: 16777216}}", PLAIN, *values)
    space.add_values("extraEnv: [{name: MILENA_LOG_RETENTION_CHECK_INTERVAL_MS, value: '5000'}]")
    space.run("helm install events deploy/helm/milena --values values.yaml")
    space.await_ready()
    with Workload({"bootstrap.servers": f"{space.host}:9092"}) as workload:
        workload.verify("an installation on small disks")
        flood = space.attempt("""kubectl exec events-0 -- kafka-producer-perf-test.sh --topic logs --num-records 5000 \\
            --record-size 100000 --throughput 300 --producer-props bootstrap.servers=events:9092 \\
            delivery.timeout.ms=10000 request.timeout.ms=8000 buffer.memory=4194304""")
        check("disk is full" in flood.stdout + flood.stderr, f"the disks did not fill: {flood.stdout[-500:]}{flood.stderr[-500:]}")
        time.sleep(30)
        check(space.count_ready() == ready, f"{space.count_ready()} pods are ready with full disks")
        space.milena("consume --bootstrap-server events:9092 --topic logs --from-beginning --max-messages 1 --timeout-ms 15000")
        space.fails(f"{UPGRADE} --set podAnnotations.restart=now", "restart", "disks are full")
        space.run(rf"{UPGRADE} --set 'topics.logs.retention\.ms=1000,topicsJob.confirm=true'")
        space.await_ready()
        workload.verify("full disks")


def full_disks_with_registry(space: Namespace) -> None:
    full_disks(space, "registry: {enabled: true}", ready=1)


def pipeline(space: Namespace) -> None:
    """The manual's pipeline from PostgreSQL to ClickHouse, through a rolling upgrade of the brokers and the workers, and new passwords."""
    page = (REPOSITORY / "docs/manual/pipeline.md").read_text()
    space.environment |= PASSWORDS
    with Databases(space.directory) as databases:
        space.run(databases.services())
        space.run_page("helm install", page)
        check("create connector shop-clickhouse" in space.run_page("apply()", page), "no connector was created")
        databases.verify("the pipeline's start")
        check("connector shop-" not in space.run_page("apply()", page), "a second run has differences")
        curl = f"curl --silent --insecure --output /dev/null --write-out '%{{http_code}}' https://events-connect.{space.name}:8083"
        check((space.run(f"{curl}/health"), space.run(f"{curl}/connectors")) == ("200", "401"), "the REST API has another login")
        workers = "kubectl get pods --selector app.kubernetes.io/name=milena-connect --output name"
        before = space.pod_ids() | set(space.run(workers).split())
        space.add_values("config: {num.partitions: 3}")
        space.run(f"kubectl delete secret events-connect-logins; {UPGRADE} --set connect.podAnnotations.restart=1 --timeout 10m")
        space.run("kubectl rollout status deployment/events-connect --timeout 5m")
        wait_for("new pods", lambda: time.sleep(2) or not before & (space.pod_ids() | set(space.run(workers).split())), 120)
        databases.verify("a rolling upgrade of the brokers and the workers")


# Those with the most restarts start first.
SCENARIOS = {it.__name__: it for it in (services, previous, pipeline, obstacles, full_disks, full_disks_with_registry, renewal, secured)}


def play(name: str) -> bool:
    with tempfile.TemporaryDirectory() as directory:
        space = Namespace(name.replace("_", "-"), Path(directory))
        try:
            SCENARIOS[name](space)
            print(f"passed {name}", flush=True)
            return True
        except Exception:
            logs = "kubectl get pods; kubectl logs --selector app.kubernetes.io/instance=events --prefix --tail 25 --ignore-errors"
            print(f"{space.attempt(logs).stdout}FAILED {name}: {traceback.format_exc()}", flush=True)
            return False
        finally:
            space.run(f"kubectl delete namespace {space.name} --wait=false")


def main() -> None:
    names = sys.argv[2:] or list(SCENARIOS)
    with ThreadPoolExecutor(int(sys.argv[1])) as pool:
        results = list(pool.map(play, [name for name in names if name != "secured"]))
    # Its drain would keep the other scenarios' pods from starting.
    results += [play(name) for name in names if name == "secured"]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
