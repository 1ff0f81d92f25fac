"""The tables of `everyday`."""
import statistics
from dataclasses import dataclass

COLUMNS = ("Per second", "p50, ms", "p99, ms", "p99.9, ms", "Longest, ms", "CPU, µs each", "Client's CPU", "Disk writes/s", "Disk MB/s")
HEADER = f"| Workload | Broker | {' | '.join(COLUMNS)} |\n| --- | --- |" + " ---: |" * len(COLUMNS)
WITHOUT_FSYNC, WITH_FSYNC = "Milena without fsync", "Kafka with fsync"


@dataclass(frozen=True)
class Run:
    rate: float
    p50_ms: float
    p99_ms: float
    cpu_us: float
    disk_writes: float
    disk_megabytes: float
    # Only the generator reports these.
    client_cpu_us: float | None = None
    p999_ms: float | None = None
    longest_ms: float | None = None
    # The most resident memory of one node, since its start.
    peak_mib: float | None = None


@dataclass(frozen=True)
class Row:
    disk: str
    workload: str
    broker: str
    runs: list[Run]

    def median(self, figure: str) -> float:
        return statistics.median(getattr(run, figure) for run in self.runs)

    def __str__(self) -> str:
        rates = [run.rate for run in self.runs]
        spread = f" ({min(rates):,.0f}–{max(rates):,.0f})" if len(rates) > 1 else ""
        is_generated = self.runs[0].client_cpu_us is not None
        has_latency = self.workload not in ("consume", "queue", "queue-work")
        cells = [
            f"{self.median('rate'):,.0f}{spread}",
            f"{self.median('p50_ms'):.1f}" if has_latency else "",
            f"{self.median('p99_ms'):.1f}" if has_latency else "",
            f"{self.median('p999_ms'):.1f}" if is_generated else "",
            f"{max(run.longest_ms for run in self.runs):.0f}" if is_generated else "",
            f"{self.median('cpu_us'):,.1f}",
            f"{self.median('client_cpu_us'):,.1f}" if is_generated else "",
            f"{self.median('disk_writes'):,.0f}" if self.disk != "memory" else "",
            f"{self.median('disk_megabytes'):.0f}" if self.disk != "memory" else "",
        ]
        return f"| `{self.workload}` | {self.broker} | {' | '.join(cells)} |"


def ratios(rows: list[Row]) -> str:
    """Milena's rate divided by Kafka's."""
    lines = ["| Workload | As shipped | Neither fsyncs | Both fsync |", "| --- | ---: | ---: | ---: |"]
    for workload in dict.fromkeys(row.workload for row in rows):
        rates = {row.broker: row.median("rate") for row in rows if row.workload == workload}
        pairs = (("Milena", "Kafka"), (WITHOUT_FSYNC, "Kafka"), ("Milena", WITH_FSYNC))
        cells = (f"{rates[ours] / rates[theirs]:.2f}" if ours in rates and theirs in rates else "" for ours, theirs in pairs)
        lines.append(f"| `{workload}` | {' | '.join(cells)} |")
    return "\n".join(lines)
