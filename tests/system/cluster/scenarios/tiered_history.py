"""What an operator does with a long history in the store: the runbook for a full disk, a recovery, a purge, and a change of the key."""
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec
from rig.cluster import disks
from rig.cluster.bucket import KEY_ID, SECRET_KEY, TIER_OPTIONS, Bucket
from rig.cluster.launch import REPOSITORY
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from rig.cluster.workload import Clients
from scenarios.tiering import TIERED, milena, run_milena, wait_for_eviction

DAY_MS, MIB = 86_400_000, 1 << 20
ONE_NODE = {"min.insync.replicas": "1", "milena.disk.reserve.bytes": str(4 * MIB)}


def start(context: Context, options: dict[str, str], network: Loopback | None = None, data: Path | None = None) -> tuple[Cluster, Clients]:
    cluster = context.enter_context(Cluster(context.program, context.directory, network or Loopback(), options | ONE_NODE))
    cluster.create_voters(1)
    if data:
        cluster.nodes[1].data = data
        cluster.configure(cluster.nodes[1], voter=True)
    cluster.format_and_start()
    return cluster, context.enter_context(Clients(cluster, {}))


def in_directory(context: Context) -> dict[str, str]:
    (context.directory / "store").mkdir()
    return TIER_OPTIONS | {"rsm.config.storage.root": str(context.directory / "store")}


def write(clients: Clients, topic: str, mebibytes: int, days_ago: float) -> None:
    producer = Producer(clients.options)
    for _ in range(2 * mebibytes):
        producer.produce(topic, os.urandom(MIB // 2), timestamp=int(time.time() * 1000 - days_ago * DAY_MS))
    check(producer.flush(TIMEOUT_SECONDS) == 0, "the records were not acknowledged")


def offset(clients: Clients, topic: str, which: OffsetSpec) -> int:
    [found] = clients.admin.list_offsets({TopicPartition(topic, 0): which}).values()
    return int(found.result(TIMEOUT_SECONDS).offset)


def printed_command(option: str) -> list[str]:
    """The runbook's command that sets `option`, for the topic `logs`."""
    runbook = (REPOSITORY / "docs/manual/monitoring.md").read_text().partition("### MilenaDiskFilling")[2].partition("\n### ")[0]
    [line] = [line for line in runbook.splitlines() if line.startswith("milena configs") and f" {option}=" in line]
    return shlex.split(re.sub(r"--topic \S+", "--topic logs", line))[1:]


def tiered_runbook(context: Context) -> None:
    """The runbook's command frees the disk and deletes nothing. After the wrong one, a history that exceeds the disk is recovered."""
    disk = context.directory / "disk"
    context.enter_context(disks.memory_disk(disk))
    cluster, clients = start(context, in_directory(context), data=disk / "data")

    def used() -> float:
        return shutil.disk_usage(disk).used / shutil.disk_usage(disk).total

    options = {"remote.storage.enable": "true", "retention.ms": str(365 * DAY_MS), "local.retention.ms": str(DAY_MS)}
    clients.create_topic("logs", 1, 1, options | {"segment.bytes": str(4 * MIB)})
    for days_ago in (300, 200, 100, 10):
        write(clients, "logs", 40, days_ago)
        wait_for("the history to leave the disk", lambda: used() < 0.2)
    history = offset(clients, "logs", OffsetSpec.latest())
    # Retention counts from a record's arrival, so a second stands for the runbook's day.
    milena(cluster, *(word.replace("=86400000", "=1000,local.retention.ms=1000") for word in printed_command("retention.ms")))
    wait_for("the shorter retention", lambda: offset(clients, "logs", OffsetSpec.earliest()) == history)
    milena(cluster, "topics", "recover", "logs", "--as", "recovered")
    recovered = offset(clients, "recovered", OffsetSpec.latest())
    check(recovered == history, f"{recovered} of {history} records were recovered")

    restored = f"retention.ms={365 * DAY_MS},local.retention.ms={DAY_MS}"
    milena(cluster, "configs", "--alter", "--topic", "logs", "--add-config", restored)
    while used() < 0.91:
        write(clients, "logs", 2, 0.1)
    wait_for("the advice", lambda: "local.retention.ms" in run_milena(cluster, "cluster", "status").stdout)
    milena(cluster, *printed_command("local.retention.ms"))
    wait_for("free space", lambda: used() < 0.2)
    check(offset(clients, "logs", OffsetSpec.earliest()) == history, "the runbook's command has deleted records")


def tiered_purge(context: Context) -> None:
    cluster, clients = start(context, in_directory(context))
    clients.create_topic("customers", 1, 1, TIERED)
    for end in (2, 4):
        write(clients, "customers", 1, 0)
        wait_for_eviction(cluster, "customers", end)
    for deleted in clients.admin.delete_records([TopicPartition("customers", 0, 2)]).values():
        deleted.result(TIMEOUT_SECONDS)
    wait_for("the held records to be listed", lambda: "customers" in run_milena(cluster, "topics", "deleted").stderr)
    milena(cluster, "topics", "purge", "--all")
    wait_for("the erasure", lambda: sum(path.stat().st_size for path in (context.directory / "store").rglob("*.log")) < 1.5 * MIB)
    check(run_milena(cluster, "topics", "recover", "customers").returncode != 0, "the purged records can be recovered")


def tiered_key_file(context: Context) -> None:
    network = Loopback()
    options = {name: value for name, value in Bucket(context, network).options.items() if ".aws." not in name}
    file = context.directory / "key.properties"

    def set_key(secret: str) -> None:
        file.with_suffix(".new").write_text(f"aws.access.key.id={KEY_ID}\naws.secret.access.key={secret}\n")
        file.with_suffix(".new").rename(file)

    set_key(SECRET_KEY)
    cluster, clients = start(context, options | {"rsm.config.storage.aws.credentials.file": str(file)}, network)
    clients.create_topic("logs", 1, 1, TIERED)
    write(clients, "logs", 1, 0)
    wait_for_eviction(cluster, "logs", 2)
    set_key("revoked-secret")
    write(clients, "logs", 1, 0)
    wait_for("the refusal", lambda: "the store refuses the key" in run_milena(cluster, "cluster", "status").stdout)
    set_key(SECRET_KEY)
    wait_for_eviction(cluster, "logs", 4)
    log = cluster.nodes[1].output()
    check(not any(text in log for text in ("revoked-secret", SECRET_KEY, "object_store::")), "the log has a key or the library's retries")


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "tiered_runbook": tiered_runbook,
    "tiered_purge": tiered_purge,
    "tiered_key_file": tiered_key_file,
}
