"""Samples the memory and file descriptors of processes, and decides whether they stay flat.

A restart would hide a leak, so samples are taken in stretches without restarts. After a warm-up, each stretch has an early and a late
window, and a window's level is the median of its samples. Two kinds of growth are limited:

1. Within a stretch, from its early to its late window. A leak shows in every stretch and noise does not, so the median of all counts.
2. Across the run, from the late window of the first stretch to that of the last. This finds state that is reloaded after a restart,
   and slow leaks in a process that is never restarted.

A leak that stays below both limits is not detected.
"""
import contextlib
import os
import re
import statistics
import time
from collections import defaultdict
from dataclasses import astuple, dataclass
from pathlib import Path

# The fraction of a stretch that is ignored, and the fraction that each window covers.
WARM_UP, WINDOW = 0.5, 0.1
SEGMENT_FILE = re.compile(r"/\d{20}\.(log|index|timeindex|txnindex)$")


@dataclass(frozen=True)
class Sample:
    seconds: float
    cpu_seconds: float
    # Anonymous memory, resident or swapped out.
    memory_mib: float
    # Open segment and index files, which rise and fall with rolling, retention and compaction.
    segment_fds: int
    # All others, including a deleted segment that is still open and a second descriptor of the same file.
    other_fds: int


@dataclass(frozen=True)
class Limit:
    """The growth that a field of `Sample` is allowed."""

    field: str
    within: float
    across: float


def take_sample(pid: int) -> Sample:
    process, targets = Path(f"/proc/{pid}"), []
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            targets.append(os.readlink(descriptor))
    segments = len(set(filter(SEGMENT_FILE.search, targets)))
    kib = sum(map(int, re.findall(r"^(?:RssAnon|VmSwap):\s+(\d+)", (process / "status").read_text(), re.MULTILINE)))
    ticks = sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:13]))
    return Sample(time.monotonic(), ticks / os.sysconf("SC_CLK_TCK"), kib / 1024, segments, len(targets) - segments)


def levels(stretch: list[Sample], field: str) -> tuple[float, float]:
    """Of the early and the late window."""
    values = [getattr(sample, field) for sample in stretch[int(len(stretch) * WARM_UP) :]]
    size = max(1, int(len(stretch) * WINDOW))
    return statistics.median(values[:size]), statistics.median(values[-size:])


class Usage:
    """The samples of named processes, by stretch. They are also written to a CSV file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.samples: dict[str, dict[int, list[Sample]]] = defaultdict(lambda: defaultdict(list))
        path.write_text(f"process,stretch,{','.join(Sample.__annotations__)}\n")

    def record(self, stretch: int, pids: dict[str, int]) -> None:
        with self.path.open("a") as file:
            for name, pid in pids.items():
                self.samples[name][stretch].append(sample := take_sample(pid))
                print(name, stretch, *(round(value, 2) for value in astuple(sample)), sep=",", file=file)

    def cores(self, name: str) -> float:
        ends = [(stretch[0], stretch[-1]) for stretch in self.samples[name].values()]
        return sum(last.cpu_seconds - first.cpu_seconds for first, last in ends) / sum(last.seconds - first.seconds for first, last in ends)

    def report(self, limits: dict[str, list[Limit]]) -> list[str]:
        """Prints a table, and returns the limits that were exceeded."""
        exceeded = []
        print(f"  {'process':9}{'figure':13}{'peak':>7}{'first':>7}{'last':>7}{'across (limit)':>16}{'within (limit)':>16}  by stretch")
        for name, stretches in self.samples.items():
            for limit in limits[name]:
                windows = [levels(stretch, limit.field) for stretch in stretches.values()]
                growths, first, last = [late - early for early, late in windows], windows[0][1], windows[-1][1]
                peak = max(getattr(sample, limit.field) for stretch in stretches.values() for sample in stretch)
                row = f"  {name:9}{limit.field:13}{peak:7.1f}{first:7.1f}{last:7.1f}"
                for where, growth, allowed in (
                    ("across the run", last - first, limit.across),
                    ("within a stretch", statistics.median(growths), limit.within),
                ):
                    row += f"{growth:+.1f} ({allowed:g})".rjust(16)
                    if growth > allowed:
                        exceeded.append(f"{limit.field} of {name} grew by {growth:.1f} {where}, above the limit of {allowed:g}")
                print(f"{row}  {' '.join(f'{growth:+.1f}' for growth in growths)}")
        print(f"  cores used: {', '.join(f'{name} {self.cores(name):.2f}' for name in self.samples)}")
        return exceeded
