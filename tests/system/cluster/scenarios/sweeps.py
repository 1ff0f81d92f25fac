"""Runs the `milena cluster` commands without one permission, and with one node down. Each gives its full result or names the cause."""
import contextlib
import re
import shutil
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from rig.cluster.nodes import Node, new_cluster_id
from rig.cluster.secured import SecuredCluster
from rig.cluster.support import Context, check, wait_for

# `decommission` cordons the broker before it needs Alter, and needs AlterConfigs only until then.
OPERATIONS = ["Describe", "DescribeConfigs", "AlterConfigs", "Alter"]
TOPIC = "payroll"


@dataclass(frozen=True)
class Command:
    words: str
    # What a successful run prints. It depends on the partition of TOPIC, whose only replica is on broker 3.
    result: str
    # The operations on the cluster without which it fails.
    needs: tuple[str, ...] = ("Describe",)


READING = [
    Command("status", "1 topic, 1 partition"),
    Command("can-stop 3 --allow-downtime", "with an outage"),
    Command("balancer", "Balancer: ", ("Describe", "DescribeConfigs")),
    Command("rebalance --replication-factor 2 --dry-run", f"{TOPIC}-0: 3 -> ", ("Describe", "DescribeConfigs")),
    Command("decommission 3 --dry-run", f"{TOPIC}-0: 3 -> ", ("Describe", "DescribeConfigs")),
    Command(f"scrub --topic {TOPIC}", "Broker 3: verified 1 replica", ("Describe", "Alter")),
    Command("scrub", "Broker 3: verified", ("Describe", "Alter")),
    Command(f"accept-loss --topic {TOPIC} --partition 0 --execute", "has records to discard"),
    Command(f"tier --topic {TOPIC}", f"{TOPIC}-0"),
    Command("maintenance list", "No broker is in maintenance"),
    Command("rolling-restart --nodes 3 --dry-run -- true", "It cannot stop now"),
]
CHANGING = [
    Command("maintenance disable 3", "no longer in maintenance", ("Describe", "AlterConfigs")),
    Command("decommission 3", "Broker 3 has no replicas left", tuple(OPERATIONS)),
]


def start(context: Context, users: list[str], is_dynamic: bool = False) -> SecuredCluster:
    (context.directory / "store").mkdir()
    options = {"remote.log.storage.system.enable": "true", "rsm.config.storage.root": str(context.directory / "store")}
    cluster = context.enter_context(SecuredCluster(context.program, context.directory, options, users))
    cluster.create_voters()
    if is_dynamic:
        cluster.quorum_options = {"controller.quorum.bootstrap.servers": ",".join(it.controller_endpoint for it in cluster.nodes.values())}
        voters = ",".join(f"{it.id}@{it.controller_endpoint}:{new_cluster_id()}" for it in cluster.nodes.values())
        cluster.format_flags += ["--initial-controllers", voters]
        for node in cluster.nodes.values():
            cluster.configure(node, voter=True)
    cluster.format_and_start()
    for user in ("admin", *users):
        (context.directory / f"{user}.client").write_text("".join(f"{line}\n" for line in cluster.java_properties(user)))
    wait_for("the topic", lambda: run(cluster, "admin", f"topics create {TOPIC} --if-not-exists --replica-assignment 3")[0] == 0)
    cluster.wait_until_healthy()
    return cluster


def run(cluster: SecuredCluster, user: str, words: str) -> tuple[int, str]:
    servers = ",".join(node.endpoint for node in cluster.running())
    command = [cluster.program.binary, "-b", servers, "--command-config", f"{user}.client", *words.split()]
    done = subprocess.run(command, cwd=cluster.directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=240)
    return done.returncode, done.stdout


def start_with_operators(context: Context, is_dynamic: bool = False) -> SecuredCluster:
    """No user may describe the topic. `ops` has every operation on the cluster, and each other user lacks one."""
    cluster = start(context, ["ops", *(f"no{operation}" for operation in OPERATIONS)], is_dynamic)
    for operation in OPERATIONS:
        cluster.allow(f"no{operation}", "--operation", "All", "--cluster")
        check(run(cluster, "admin", f"acls --add --deny-principal User:no{operation} --operation {operation} --cluster")[0] == 0, "no ACL")
    cluster.allow("ops", "--operation", "All", "--cluster")
    wait_for("the ACLs", lambda: run(cluster, "ops", "cluster status")[0] == 0)
    return cluster


def check_without(cluster: SecuredCluster, command: Command, operation: str) -> None:
    code, output = run(cluster, f"no{operation}", f"cluster {command.words}")
    is_right = code == 1 and operation in output if operation in command.needs else code == 0 and command.result in output
    check(is_right and "down" not in output.split(), f"`{command.words}` without {operation} exits with {code}: {output}")


def permission_sweep(context: Context) -> None:
    """A command fails, and names the operation, exactly if its user lacks one that it needs."""
    cluster = start_with_operators(context)
    for command in READING + CHANGING:
        for operation in OPERATIONS:
            check_without(cluster, command, operation)
        code, output = run(cluster, "ops", f"cluster {command.words}")
        check(code == 0 and command.result in output, f"`{command.words}` exits with {code}: {output}")
    check(3 not in cluster.metadata().partitions[TOPIC, 0].replicas, "decommission left a replica behind")


def outage_sweep(context: Context) -> None:
    """A command that succeeds with a node down has its full result. One that fails names the node, or the partition that it took along."""
    cluster, scrubbing = start(context, []), threading.Lock()

    def run_as_admin(command: Command) -> tuple[int, str]:
        # The totals that a scrub prints include those of a concurrent one.
        with scrubbing if command.words.startswith("scrub") else contextlib.nullcontext():
            return run(cluster, "admin", f"cluster {command.words}")

    for node in cluster.nodes.values():
        node.stop()
        cluster.quorum()
        with ThreadPoolExecutor(3) as pool:
            outcomes = list(pool.map(run_as_admin, READING))
        for command, (code, output) in zip(READING, outcomes, strict=True):
            names_cause = any(f"{noun} {node.id}" in output.lower() for noun in ("node", "broker", "voter", "brokers:"))
            is_full = command.result in output if code == 0 else "1 healthy voter" in output
            is_right = is_full or names_cause or node.id == 3 and code == 1 and f"{TOPIC}-0" in output
            must_fail = command.words in ("status", "scrub") or node.id == 3 and TOPIC in command.words
            check(is_right and (code == 1 or not must_fail), f"`{command.words}` without {node} exits with {code}: {output}")
        node.start()
        cluster.wait_until_healthy()


def listing_sweep(context: Context) -> None:
    """Brokers omit what ACLs hide and what an offline coordinator holds. A tool that acts on such a list fails with the cause."""
    cluster = start_with_operators(context)

    def expect(user: str, words: str, code: int, text: str) -> None:
        outcome = run(cluster, user, words)
        check(outcome[0] == code and text in outcome[1] and "Hanging" not in outcome[1], f"`{words}` as {user} gives {outcome}")

    for topic, broker in (("__consumer_offsets", 3), ("__transaction_state", 3), ("orders", 1)):
        expect("admin", f"topics create {topic} --replica-assignment {broker}", 0, "Created")
    cluster.allow("ops", "--operation", "All", "--topic", "orders", "--group", "*")
    expect("admin", f"group reset-offsets --group readers --topic {TOPIC} --to-earliest --execute", 0, TOPIC)
    words = "producer-perf --topic orders --num-records 9000 --throughput 2 --record-size 10 --transactional-id writer"
    words += " --transaction-duration-ms 600000 --command-property transaction.timeout.ms=600000 --command-config admin.client"
    command = [cluster.program.binary, *words.split(), "-b", cluster.bootstrap]
    producer = context.enter_context(subprocess.Popen(command, cwd=cluster.directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    context.callback(producer.kill)
    wait_for("the transaction", partial(has_output, cluster, "transactions blocking", "Ongoing"))
    searches = ["transactions blocking --topic orders", "transactions find-hanging --topic orders --max-transaction-timeout 0"]
    for words in searches:
        expect("ops", words, 1, "Describe on the transactional ID `*`")
    expect("ops", "transactions blocking", 1, "some topics were left out")
    expect("ops", "group seek readers --to start", 1, "has no offsets in topics that this user may describe")

    cluster.nodes[3].stop()
    wait_for("the outage", partial(has_output, cluster, "group list", "__consumer_offsets has no leader"))
    for user in ("admin", "ops"):
        for words in ("group list", "group reset-offsets --all-groups --all-topics --to-earliest --execute", "share-groups --list"):
            expect(user, words, 1, "__consumer_offsets has no leader for partition 0")
        for words in ("transactions list", *searches):
            expect(user, words, 1, "__transaction_state has no leader for partition 0")
    expect("admin", "cluster unregister --id 3", 0, "")
    expect("admin", f"cluster scrub --topic {TOPIC}", 1, f"{TOPIC}-0 on broker 3 was not scrubbed")


def repair_sweep(context: Context) -> None:
    """Both sweeps for `restore-stray` and `replace-voter`, each of whose successful runs needs a new stray or a new disk."""
    cluster = start_with_operators(context, is_dynamic=True)
    sweep_restore_stray(cluster)
    sweep_replace_voter(cluster)


def sweep_restore_stray(cluster: SecuredCluster) -> None:
    holder = cluster.nodes[3]
    produced = run(cluster, "admin", f"producer-perf --topic {TOPIC} --num-records 5 --throughput -1 --record-size 10")
    check(produced[0] == 0, produced[1])
    holder.stop()
    # Directories of topics that the controller does not know.
    for operation in OPERATIONS:
        identity = Path(shutil.copytree(holder.data / f"{TOPIC}-0", holder.data / f"lost{operation}-0")) / "partition.metadata"
        identity.write_text(re.sub(r"(?<=topic_id: )\S+", new_cluster_id(), identity.read_text()))
    holder.start()
    cluster.wait_until_healthy()
    wait_for("the strays", lambda: all(run(cluster, "admin", f"cluster restore-stray --topic lost{it}")[0] == 0 for it in OPERATIONS))
    for node in cluster.nodes.values():
        node.stop()
        cluster.quorum()
        code, output = run(cluster, "admin", "cluster restore-stray --topic lostAlter --execute")
        check(code == 1 and f"broker {node.id} is down" in output, f"`restore-stray` without {node} exits with {code}: {output}")
        node.start()
        cluster.wait_until_healthy()
    for operation in OPERATIONS:
        name = f"lost{operation}"
        command = Command(f"restore-stray --topic {name} --execute", f"Restored {name} with 1 partition", ("Describe", "Alter"))
        check_without(cluster, command, operation)
        if operation in command.needs:
            check(run(cluster, "ops", f"cluster {command.words}")[0] == 0, f"the refused run has spoiled {name}")
        wait_for(f"the records of {name}", partial(has_output, cluster, f"offsets --topic {name}", f"{name}:0:5"))


def sweep_replace_voter(cluster: SecuredCluster) -> None:
    command, node = Command("replace-voter 1", "Node 1 is a voter again", ("Describe", "Alter")), cluster.nodes[1]
    replace_disk(cluster, node)
    for operation in command.needs:
        check_without(cluster, command, operation)
    sweep_outages_of_voters(cluster, command)
    for operation in (it for it in OPERATIONS if it not in command.needs):
        cluster.wait_until_healthy()
        replace_disk(cluster, node)
        check_without(cluster, command, operation)


def sweep_outages_of_voters(cluster: SecuredCluster, command: Command) -> None:
    """Without another voter the quorum has no majority, and without the new one there is nothing to add.

    A failed run may still remove the old voter, so each outage ends with the advised retry, and the next one starts with another disk.
    """
    replaced = cluster.nodes[1]
    for node in cluster.nodes.values():
        if node is not replaced:
            cluster.wait_until_healthy()
            replace_disk(cluster, replaced)
        node.stop()
        code, output = run(cluster, "admin", f"cluster {command.words}")
        causes = ["node 1 is not running", "cannot add node 1"] if node.id == 1 else ["needs an active controller", "cannot remove voter 1"]
        check(code == 1 and any(cause in output for cause in causes), f"`{command.words}` without {node} exits with {code}: {output}")
        node.start()
        cluster.quorum()
        code, output = run(cluster, "ops", f"cluster {command.words} --address {replaced.controller_endpoint}")
        check(code == 0 and command.result in output, f"`{command.words}` after the outage of {node} exits with {code}: {output}")


def replace_disk(cluster: SecuredCluster, node: Node) -> None:
    node.stop()
    node.wipe()
    node.format(cluster.id, "--no-initial-controllers")
    node.start()
    cluster.quorum()


def has_output(cluster: SecuredCluster, words: str, expected: str) -> bool:
    return expected in run(cluster, "admin", words)[1]


SWEEPS = (permission_sweep, outage_sweep, listing_sweep, repair_sweep)
SCENARIOS: dict[str, Callable[[Context], None]] = {scenario.__name__: scenario for scenario in SWEEPS}
