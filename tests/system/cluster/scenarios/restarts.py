"""Scenarios for `milena cluster rolling-restart`, `maintenance` and `replace-voter`."""
import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from rig.cluster.fixture import new_cluster, running_cluster, start_workload
from rig.cluster.nodes import Cluster, Node, new_cluster_id
from rig.cluster.support import TIMEOUT_SECONDS, Context, check, wait_for
from scenarios.operations import command, run

# The restart command. The scenario owns the node processes, so this creates a file and waits until the scenario has removed it.
REQUEST_RESTART = 'touch "$0"; while [ -e "$0" ]; do sleep 0.05; done'


def roll(cluster: Cluster, line: list[str], restarted: list[int], interrupt_at: int | None = None) -> tuple[int, str]:
    """Runs `line` and restarts the nodes that it requests. Sends it SIGTERM during restart number `interrupt_at`."""
    log = cluster.directory / "rolling-restart.log"

    def requested() -> Path | None:
        return next(cluster.directory.glob("restart-*"), None)

    with log.open("w") as output, subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process:
        try:
            while True:
                wait_for(lambda: f"the next restart:\n{log.read_text()}", lambda: requested() or process.poll() is not None)
                if not (request := requested()):
                    break
                node = cluster.nodes[int(request.name.removeprefix("restart-"))]
                is_last = len(restarted) == len(cluster.nodes) - 1
                check(is_last or node is not cluster.controller(), f"the active controller, {node}, was restarted after {restarted}")
                cluster.note(f"restarting {node}")
                node.stop()
                restarted.append(node.id)
                if len(restarted) == interrupt_at:
                    process.terminate()
                    process.wait(TIMEOUT_SECONDS)
                node.start()
                request.unlink()
        finally:
            process.kill()
            for leftover in cluster.directory.glob("restart-*"):
                leftover.unlink()
    cluster.note(f"milena cluster rolling-restart\n{log.read_text()}")
    return process.returncode, log.read_text()


def rolling_restart(context: Context) -> None:
    cluster, workload = running_cluster(context)
    workload.wait_until_recovered()
    state = context.directory / "state.json"
    base = command(cluster, "rolling-restart", "--state", str(state))
    restart = ["--", "sh", "-c", REQUEST_RESTART, str(cluster.directory / "restart-{id}")]
    restarted: list[int] = []

    code, output = roll(cluster, [*base, "--dry-run", *restart], restarted)
    check(code == 0 and not restarted and not state.exists(), f"the dry run failed or changed something:\n{output}")
    code, output = roll(cluster, [*base, "--", "false"], restarted)
    check(code == 1 and "`false` failed" in output, f"a failed command was not reported:\n{output}")
    code, output = roll(cluster, [*base, *restart], restarted)
    check(code == 1 and not restarted and "`false`" in output, f"the state of another command was not refused:\n{output}")
    state.unlink()

    code, output = roll(cluster, [*base, *restart], restarted, interrupt_at=2)
    check(code == 1 and "interrupted" in output, f"the interrupted run exited with code {code}:\n{output}")
    saved = json.loads(state.read_text())
    check([*saved["done"], saved["pending"]["node"]] == restarted, f"the state is {saved} after restarting {restarted}")
    cluster.wait_until_healthy()
    code, output = roll(cluster, [*base, *restart], restarted)
    check(code == 0 and not state.exists(), f"the resumed run exited with code {code} or kept its state:\n{output}")
    check(sorted(restarted) == sorted(cluster.nodes), f"the restarted nodes are {restarted}")
    wait_for("the preferred leaders", lambda: all(it.leader == it.replicas[0] for it in cluster.metadata().partitions.values()), 10)
    print(f"  producer stalled {workload.producer.take_longest_stall():.2f} s")
    workload.verify()


def led_by(cluster: Cluster, node: Node) -> set[tuple[str, int]]:
    return {name for name, partition in cluster.metadata().partitions.items() if partition.leader == node.id}


def maintenance(context: Context) -> None:
    cluster, workload = running_cluster(context)
    workload.wait_until_recovered()
    cluster.restore_preferred_leaders()
    node = cluster.broker_other_than_controller()
    before = led_by(cluster, node)
    check(before and "No broker" in run(cluster, "maintenance", "list"), f"{node} leads nothing, or a broker is in maintenance")
    run(cluster, "maintenance", "enable", str(node.id))
    wait_for(f"{node} to lead nothing", lambda: not led_by(cluster, node), 5)
    check(f"Broker {node.id} " in run(cluster, "maintenance", "list"), f"{node} is not listed")

    node.stop()
    node.start()
    cluster.wait_until_healthy()
    workload.wait_until_recovered()
    check(not led_by(cluster, node), f"{node} leads {led_by(cluster, node)} after a restart in maintenance")
    run(cluster, "maintenance", "disable", str(node.id))
    wait_for(f"{node} to lead {before} again", lambda: led_by(cluster, node) >= before, 5)

    workload.create_topic("single", 3, 1)
    cluster.wait_until_healthy()
    owner = cluster.leader("single", 0)
    check("single-0" in run(cluster, "maintenance", "enable", str(owner.id), code=1), "the partition without a successor is not named")
    run(cluster, "maintenance", "disable", str(owner.id))
    workload.verify()


def leave_isr(context: Context) -> None:
    """The broker stays outside the ISRs, and takes the place of another broker that is killed."""
    cluster, workload = running_cluster(context)
    workload.wait_until_recovered()
    node = cluster.broker_other_than_controller()
    other = next(it for it in cluster.nodes.values() if it is not node)
    remedy = f"maintenance disable {node.id}"
    output = run(cluster, "maintenance", "enable", str(node.id), "--leave-isr")
    check("one in-sync copy fewer" in output and "is in no ISR" in output, f"the price or the result is missing: {output}")
    for arguments in (["status"], ["can-stop", str(other.id)]):
        check(remedy in run(cluster, *arguments, code=1), f"{arguments} does not name the remedy")
    line = [*command(cluster, "rolling-restart", "--dry-run"), "--", "true"]
    refusal = subprocess.run(line, capture_output=True, text=True, cwd=cluster.directory, timeout=TIMEOUT_SECONDS)
    check(refusal.returncode == 1 and remedy in refusal.stderr, f"the rolling restart is not refused: {refusal}")

    other.kill()
    wait_for(f"{node} to rejoin", lambda: all(node.id in it.isr for it in cluster.metadata().partitions.values()))
    other.start()
    run(cluster, "maintenance", "disable", str(node.id))
    cluster.wait_until_healthy()
    workload.verify()


def replace_voter(context: Context) -> None:
    cluster = new_cluster(context)
    cluster.nodes = {node_id: cluster.create_node(node_id) for node_id in (1, 2, 3)}
    directories = {node_id: new_cluster_id() for node_id in cluster.nodes}
    cluster.quorum_options = {"controller.quorum.bootstrap.servers": ",".join(it.controller_endpoint for it in cluster.nodes.values())}
    voters = ",".join(f"{it.id}@{it.controller_endpoint}:{directories[it.id]}" for it in cluster.nodes.values())
    cluster.format_flags = ["--initial-controllers", voters]
    for member in cluster.nodes.values():
        cluster.configure(member, voter=True)
    cluster.format_and_start()
    workload = start_workload(context, cluster)
    node = cluster.broker_other_than_controller()
    check("Nothing was changed" in run(cluster, "replace-voter", str(node.id)), "a working voter was replaced")

    node.stop()
    node.wipe()
    node.format(cluster.id, "--no-initial-controllers")
    node.start()
    began = time.monotonic()
    check(directories[node.id] in run(cluster, "replace-voter", str(node.id)), "the old voter was not removed")
    print(f"  replaced the voter in {time.monotonic() - began:.1f} s")
    check("Nothing was changed" in run(cluster, "replace-voter", str(node.id)), "the second run changed the voters")
    cluster.wait_until_healthy()

    # The remaining majority includes the new voter.
    old = cluster.controller()
    old.kill()
    check(cluster.controller() is not old and len(cluster.quorum().voters) == 3, f"the quorum is {cluster.quorum()}")
    old.start()
    workload.verify()


SCENARIOS: dict[str, Callable[[Context], None]] = {
    "rolling_restart": rolling_restart,
    "maintenance": maintenance,
    "leave_isr": leave_isr,
    "replace_voter": replace_voter,
}
