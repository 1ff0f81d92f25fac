"""A healthy cluster logs no warning."""
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

from rig.cluster.fixture import start_workload
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster
from rig.cluster.support import Context, check, wait_for
from rig.cluster.workload import TOPIC
from scenarios import tiering
from scenarios.operations import run
from scenarios.restoring import call


def start_worker(context: Context, cluster: Cluster, port: int) -> subprocess.Popen[bytes]:
    options = {"bootstrap.servers": cluster.bootstrap, "group.id": "connect", "listeners": f"http://127.0.0.1:{port}"}
    options |= {"key.converter": "ByteArrayConverter", "value.converter": "ByteArrayConverter"}
    options |= {f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")}
    path = context.directory / "worker.properties"
    path.write_text("".join(f"{name}={value}\n" for name, value in options.items()))
    log = context.enter_context((context.directory / "worker.log").open("wb"))
    worker = context.enter_context(subprocess.Popen([context.program.binary, "connect-distributed", path], stdout=log, stderr=log))
    context.callback(worker.kill)
    return worker


def warnings_in(log: Path) -> list[str]:
    return [f"{log.parent.name}/{log.name}: {line}" for line in log.read_text().splitlines() if re.search(" (WARN|ERROR) ", line)]


def quiet_log(context: Context) -> None:
    """Three nodes with default timers, the registry, tiering and a Connect worker, from their first start through a rolling restart."""
    (context.directory / "store").mkdir()
    options = {"remote.log.storage.system.enable": "true", "rsm.config.storage.root": str(context.directory / "store")}
    options |= {"milena.tier.new.topics": "true", "default.replication.factor": "3", "min.insync.replicas": "2"}
    cluster = context.enter_context(Cluster(context.program, context.directory, Loopback(), options))
    cluster.create_voters()
    registries = [cluster.network.port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes.values(), registries, strict=True):
        node.options["registry.listener"] = f"127.0.0.1:{port}"
    cluster.format_and_start()
    workload, connect = start_workload(context, cluster), cluster.network.port()
    start_worker(context, cluster, connect)
    copy = context.directory / "copy.txt"
    sink = {"connector.class": "FileStreamSink", "topics": TOPIC, "file": str(copy)}
    wait_for("the connector", lambda: call(connect, "/connectors/copy/config", sink, "PUT"))

    def use_everything(subject: str) -> None:
        workload.wait_until_recovered()
        for port in registries:
            wait_for("a registration", lambda port=port: call(port, f"/subjects/{subject}/versions", {"schema": '"string"'}))
        size = copy.stat().st_size if copy.exists() else 0
        wait_for("the connector's copy", lambda: copy.exists() and copy.stat().st_size > size)

    use_everything("first")
    for node in cluster.nodes.values():
        node.stop()
        node.start()
        use_everything(f"after-{node.id}")
    workload.verify()
    run(cluster, "tier", "upload")
    wait_for("the uploads", lambda: tiering.is_uploaded(run(cluster, "tier"), TOPIC))
    logs = [*(node.log for node in cluster.nodes.values()), context.directory / "worker.log"]
    warnings = [line for log in logs for line in warnings_in(log)]
    check(not warnings, "a healthy cluster has logged warnings:\n" + "\n".join(warnings))


SCENARIOS: dict[str, Callable[[Context], None]] = {"quiet_log": quiet_log}
