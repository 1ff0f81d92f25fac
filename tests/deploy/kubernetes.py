"""A real Kubernetes control plane, and a stand-in for the scheduler and the kubelet that runs pods with `pods`."""
import base64
import json
import re
import secrets
import ssl
import subprocess
import threading
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from installs import get, run
from pods import ENTRYPOINT, TOOLS, Container, Engine, Process
from rig.cluster.support import wait_for

# The bridge's address, which is the host IP of every pod.
HOST = "10.77.0.254"
NAMESPACE = "data"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
CONTROLLERS = "statefulset,deployment,replicaset,job,serviceaccount,garbagecollector,root-ca-certificate-publisher-controller"
Object = dict[str, Any]


class ControlPlane:
    def __init__(self, engine: Engine) -> None:
        self.engine, self.token = engine, secrets.token_hex()
        directory = engine.directory
        self.kubeconfig, key, certificate = directory / "kubeconfig", directory / "key.pem", directory / "certificate.pem"
        names = ["-subj", "/CN=api", "-addext", f"subjectAltName=IP:{HOST}"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, "-keyout", key, "-out", certificate)
        (directory / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": f"https://{HOST}:6443", "certificate-authority": str(certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        }))
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certificate))
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        self.start("etcd", f"--data-dir={directory}/etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--bind-address={HOST}", f"--advertise-address={HOST}",
            f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}", f"--token-auth-file={directory}/tokens",
            "--authorization-mode=RBAC", "--service-cluster-ip-range=10.78.0.0/24", "--service-account-issuer=https://api",
            f"--service-account-key-file={certificate}", f"--service-account-signing-key-file={key}",
        )
        wait_for("the API server", self.is_ready, 240)
        self.start("kube-controller-manager", f"--kubeconfig={self.kubeconfig}", f"--controllers={CONTROLLERS}", "--leader-elect=false",
                   "--secure-port=0", f"--root-ca-file={certificate}")
        # The pods must meet Kubernetes's strictest security standard.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        wait_for("the controllers", lambda: self.call("GET", f"{CORE}/serviceaccounts/default"), 120)

    def start(self, program: str, *words: str) -> None:
        with (self.engine.directory / f"{program}.log").open("w") as log:
            process = subprocess.Popen([TOOLS / "bin" / program, *words], stdout=log, stderr=log)
        self.engine.callback(process.wait)
        self.engine.callback(process.kill)

    def is_ready(self) -> bool:
        try:
            return self.call("GET", "/api/v1/namespaces/default/services/kubernetes") is not None
        except OSError:
            return False

    def call(self, method: str, path: str, body: Object | None = None) -> Object | None:
        """Returns `None` if the object does not exist."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(f"https://{HOST}:6443{path}", body and json.dumps(body).encode(), headers, method=method)
        try:
            with self.opener.open(request, timeout=60) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise OSError(f"{method} {path}: {error.read().decode()}") from error


class Kubelet(threading.Thread):
    """Puts pod N on node N, whose zone is `zone-N`. It honours neither resources, affinities nor the thresholds of probes."""

    def __init__(self, plane: ControlPlane) -> None:
        super().__init__(daemon=True)
        self.plane, self.engine, self.ends = plane, plane.engine, threading.Event()
        # By the pod's UID.
        self.running: dict[str, Process] = {}
        # Each node's pod that was deleted, and the other nodes that were not ready at that time.
        self.deletions: list[tuple[str, list[str]]] = []
        for index in range(5):
            node = {"name": f"node-{index}", "labels": {"topology.kubernetes.io/zone": f"zone-{index}"}}
            plane.call("POST", "/api/v1/nodes", {"metadata": node})
        self.engine.callback(self.join)
        self.engine.callback(self.ends.set)

    def run(self) -> None:
        while not self.ends.wait(0.5):
            for pod in self.plane.call("GET", f"{CORE}/pods")["items"]:
                self.reconcile(pod, f"{CORE}/pods/{pod['metadata']['name']}")

    def nodes(self) -> dict[str, Process]:
        return {it.container.host_name: it for it in list(self.running.values()) if "MILENA_NODE_ID" in it.container.environment}

    def reconcile(self, pod: Object, path: str) -> None:
        metadata, phase = pod["metadata"], pod["status"]["phase"]
        started = self.running.get(metadata["uid"])
        if "deletionTimestamp" in metadata:
            if started:
                del self.running[metadata["uid"]]
                if "MILENA_NODE_ID" in started.container.environment:
                    unready = [name for name in self.nodes() if get(f"http://{name}:9404/ready") is None]
                    self.deletions.append((metadata["name"], unready))
                started.stop()
            self.plane.call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}})
        elif "nodeName" not in pod["spec"]:
            node = f"node-{metadata['labels'].get('apps.kubernetes.io/pod-index', 0)}"
            self.plane.call("POST", f"{path}/binding", {"metadata": {"name": metadata["name"]}, "target": {"name": node}})
        elif phase == "Pending":
            volumes = {volume["name"]: self.volume(pod, volume) for volume in pod["spec"]["volumes"]}
            for specification in pod["spec"].get("initContainers", []):
                assert self.engine.start(self.container(pod, specification, volumes)).process.wait() == 0, "an init container failed"
            self.running[metadata["uid"]] = self.engine.start(self.container(pod, pod["spec"]["containers"][0], volumes))
            self.plane.call("PATCH", f"{path}/status", {"status": {"phase": "Running"}})
        elif phase == "Running" and pod["spec"]["restartPolicy"] == "Never" and (status := started.process.poll()) is not None:
            self.plane.call("PATCH", f"{path}/status", {"status": {"phase": "Failed" if status else "Succeeded"}})
        elif phase == "Running" and started.container.host_name in self.nodes():
            conditions = [{"type": "Ready", "status": str(get(f"http://{started.container.host_name}:9404/ready") is not None)}]
            if [{"type": it["type"], "status": it["status"]} for it in pod["status"].get("conditions", [])] != conditions:
                self.plane.call("PATCH", f"{path}/status", {"status": {"conditions": conditions}})

    def volume(self, pod: Object, volume: Object) -> Path:
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        directory = self.engine.directory / (claim or f"{pod['metadata']['uid']}-{volume['name']}")
        directory.mkdir(exist_ok=True)
        # What fsGroup achieves.
        directory.chmod(0o777)
        for source in volume.get("projected", {}).get("sources", [volume]):
            files = {}
            if "configMap" in source:
                files = self.plane.call("GET", f"{CORE}/configmaps/{source['configMap']['name']}")["data"]
            elif "secret" in source:
                files = self.secret(source["secret"]["secretName"])
            elif "serviceAccountToken" in source:
                issued = self.plane.call("POST", f"{CORE}/serviceaccounts/{pod['spec']['serviceAccountName']}/token", {"spec": {}})
                files = {"token": issued["status"]["token"]}
            for name, text in files.items():
                (directory / name).write_text(text)
        return directory

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.plane.call("GET", f"{CORE}/secrets/{name}")["data"].items()}

    def container(self, pod: Object, specification: Object, volumes: Object) -> Container:
        metadata, spec = pod["metadata"], pod["spec"]
        fields = {f"metadata.labels['{name}']": value for name, value in metadata["labels"].items()}
        fields |= {"spec.nodeName": spec["nodeName"], "status.hostIP": HOST}
        environment = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": "6443"}
        for source in specification.get("envFrom", []):
            environment |= self.secret(source["secretRef"]["name"])

        def expand(text: str) -> str:
            return re.sub(r"\$\$|\$\((\w+)\)", lambda found: environment.get(found[1], found[0]) if found[1] else "$", text)

        for row in specification.get("env", []):
            source = row.get("valueFrom", {})
            if key := source.get("secretKeyRef"):
                environment[row["name"]] = self.secret(key["name"])[key["key"]]
            else:
                environment[row["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else expand(row.get("value", ""))
        host_name = f"{spec['hostname']}.{spec['subdomain']}.{NAMESPACE}.svc.cluster.local" if "subdomain" in spec else metadata["name"]
        command = [expand(word) for word in specification.get("command", ENTRYPOINT) + specification.get("args", [])]
        mounts = {mount["mountPath"]: volumes[mount["name"]] for mount in specification["volumeMounts"]}
        user = "{runAsUser}:{runAsGroup}".format(**spec["securityContext"])
        return Container(host_name, command, environment, mounts, user, specification["securityContext"]["readOnlyRootFilesystem"])
