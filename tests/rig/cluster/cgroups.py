"""Limits a node's memory or CPU time as a container does, in a child of this process's control group."""
import contextlib
import os
from pathlib import Path

from rig.cluster.nodes import Node
from rig.cluster.support import Skipped, wait_for

ROOT = Path("/sys/fs/cgroup")
PERIOD_US = 100_000


def create(stack: contextlib.ExitStack, node: Node, controller: str, limits: tuple[dict[str, int], dict[str, int]]) -> Path:
    """`limits` has the files of cgroup v1 and of v2. The group applies from the node's next start."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    own = {name: path.lstrip("/") for _, names, path in lines for name in names.split(",")}
    is_v1 = controller in own
    group = (ROOT / controller / own[controller] if is_v1 else ROOT / own[""]) / f"milena-{os.getpid()}-{node.id}"
    try:
        group.mkdir()
        stack.callback(remove, node, group)
        for name, value in limits[0 if is_v1 else 1].items():
            (group / name).write_text(str(value))
    except OSError as error:
        raise Skipped(f"this process may not limit the {controller} of a control group: {error}") from error
    node.prefix = [*node.prefix, "sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]
    return group


def remove(node: Node, group: Path) -> None:
    node.kill()
    wait_for("an empty control group", lambda: not (group / "cgroup.procs").read_text())
    group.rmdir()


def limit_memory(stack: contextlib.ExitStack, node: Node, mib: int) -> None:
    create(stack, node, "memory", ({"memory.limit_in_bytes": mib << 20}, {"memory.max": mib << 20}))


def limit_cpu(stack: contextlib.ExitStack, node: Node, cores: float) -> None:
    quota = int(cores * PERIOD_US)
    create(stack, node, "cpu", ({"cpu.cfs_quota_us": quota}, {"cpu.max": quota}))
