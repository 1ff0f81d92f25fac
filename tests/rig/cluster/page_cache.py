"""Bounds the machine's page cache with a ballast process, which occupies all other memory.

The ballast shrinks and grows as other processes allocate and free memory, so each broker gets the same page cache on top of its resident
memory. The kernel's writeback thresholds are fractions of the available memory, so they scale as on a small machine. A cgroup would need
privileges, and version 1 does not scale the thresholds, which stalls a broker that relies on background writeback.
"""
import contextlib
import mmap
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from rig.cluster.support import TESTS, Failure, check

CHUNK_BYTES = 32 << 20
POLL_SECONDS = 0.05
CONTAINER_LIMITS = (Path("/sys/fs/cgroup/memory.max"), Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"))


def memory_bytes(*names: str) -> int:
    """The sum of fields of /proc/meminfo."""
    fields = dict(line.split(":") for line in Path("/proc/meminfo").read_text().splitlines())
    return sum(int(fields[name].split()[0]) for name in names) << 10


@contextlib.contextmanager
def limited_to(gib: float | None) -> Iterator[Callable[[], None]]:
    """Yields a function that fails if the process that occupies the memory has exited. None means no limit."""
    if gib is None:
        yield lambda: None
        return
    allowance = int(gib * (1 << 30))
    if reason := obstacle(allowance):
        raise unavailable(reason)
    print(f"limiting the page cache to {gib:g} GiB by occupying the rest of this machine's memory")
    command = [sys.executable, "-B", "-m", __name__, str(allowance)]
    with subprocess.Popen(command, cwd=TESTS, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as ballast:
        if not ballast.stdout.readline():
            raise unavailable(f"the ballast process exited with code {ballast.wait()}")
        yield lambda: check(ballast.poll() is None, f"the ballast process exited with code {ballast.returncode}; the run is discarded")


def obstacle(allowance: int) -> str | None:
    if memory_bytes("SwapTotal"):
        return "swap is enabled, so the kernel would swap out the ballast or the brokers"
    if memory_bytes("MemAvailable") < allowance:
        return f"only {memory_bytes('MemAvailable') >> 20} MiB of memory is available"
    for path in filter(Path.exists, CONTAINER_LIMITS):
        if (limit := path.read_text().strip()).isdigit() and int(limit) < memory_bytes("MemTotal"):
            return f"{path} is below the machine's memory"
    return None


def unavailable(reason: str) -> Failure:
    gib = 2 * memory_bytes("MemTotal") / (1 << 30)
    return Failure(f"cannot limit the page cache: {reason}. To write twice the memory instead, use --no-cache-limit --gib {gib:.0f}")


def hold_ballast(allowance: int) -> None:
    """Prints a line once the limit is reached, and returns when the parent closes standard input or dies."""
    # If memory does run out, the kernel kills this process first.
    Path("/proc/self/oom_score_adj").write_text("1000")
    chunks: list[mmap.mmap] = []
    reached = False
    pause = 0.0
    while not select.select([sys.stdin], [], [], pause)[0]:
        excess, pause = memory_bytes("MemAvailable") - allowance, 0.0
        if excess > CHUNK_BYTES:
            chunks.append(mmap.mmap(-1, CHUNK_BYTES, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
        elif excess < -CHUNK_BYTES and chunks:
            chunks.pop().close()
        else:
            pause = POLL_SECONDS
            if not reached:
                reached = True
                print("ready", flush=True)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        hold_ballast(int(sys.argv[1]))
