"""The table and the chart of `everyday`."""
import re
import statistics
from dataclasses import dataclass
from html import escape

COLUMNS = ("Per second", "p50, ms", "p99, ms", "p99.9, ms", "Longest, ms", "CPU, µs each", "Client's CPU", "Disk writes/s", "Disk MB/s")
HEADER = f"| Workload | Broker | {' | '.join(COLUMNS)} |\n| --- | --- |" + " ---: |" * len(COLUMNS)
WITHOUT_FSYNC, WITH_FSYNC = "Milena without fsync", "Kafka with fsync"
FIXED_RATE = re.compile("steady|flow")
TITLES = {
    "many-small": "Small batches",
    "many-busy": "6 busy partitions",
    "many-tiny": "100-byte records",
    "many-wide": "288 partitions",
    "many-wide-random": "The same, random",
    "fleet-48-4": "4 Java producers",
    "async": "Async commits",
    "full-6": "Default producer",
    "batch-6-256": "256 KiB batches",
    "lz4": "With lz4",
    "tls-6": "With TLS",
    "consume": "Default consumer",
    "send": "Single sends",
    "commit": "Offset commits",
    "transaction": "Transactions",
    "queue": "Queue consumer",
    "local": "Local disk",
    "memory": "Data in memory",
    "xfs": "Simulated cloud volume",
}
COLOURS = {"Kafka": "#e69f00"}
LABEL_WIDTH, PANEL_WIDTH, BAR_WIDTH, BAR_HEIGHT, TOP = 140, 360, 210, 16, 70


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
        has_latency = self.workload not in ("consume", "queue")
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


def chart(rows: list[Row]) -> str:
    """The brokers as shipped. Each workload has its own scale, which both disks share. A fixed rate would show nothing."""
    rows = [row for row in rows if row.broker not in (WITHOUT_FSYNC, WITH_FSYNC) and not FIXED_RATE.search(row.workload)]
    disks, workloads, brokers = (list(dict.fromkeys(getattr(row, name) for row in rows)) for name in ("disk", "workload", "broker"))
    pitch = (len(brokers) + 0.7) * BAR_HEIGHT

    def text(x: float, y: float, words: str, weight: str = "normal") -> str:
        return f'<text x="{x:.0f}" y="{y:.0f}" font-weight="{weight}">{escape(TITLES.get(words, words))}</text>'

    shapes = [text(10, 24, "Records or operations per second. Milena fsyncs before it acknowledges, and Kafka does not.")]
    shapes += [text(LABEL_WIDTH + index * PANEL_WIDTH, TOP - 12, disk, "bold") for index, disk in enumerate(disks)]
    shapes += [text(10, TOP + index * pitch + 20, workload) for index, workload in enumerate(workloads)]
    for row in rows:
        rate = row.median("rate")
        length = BAR_WIDTH * rate / max(other.median("rate") for other in rows if other.workload == row.workload)
        x = LABEL_WIDTH + disks.index(row.disk) * PANEL_WIDTH
        y = TOP + workloads.index(row.workload) * pitch + brokers.index(row.broker) * BAR_HEIGHT
        colour = COLOURS.get(row.broker, "#0b62a4")
        shapes.append(f'<rect x="{x}" y="{y:.0f}" width="{length:.0f}" height="{BAR_HEIGHT - 2}" fill="{colour}"/>')
        shapes.append(text(x + length + 5, y + 12, f"{row.broker} {float(f'{rate:.3g}'):,.0f}"))
    size = f'width="{LABEL_WIDTH + max(2, len(disks)) * PANEL_WIDTH}" height="{TOP + len(workloads) * pitch:.0f}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13" fill="#1f2328">'
    return "\n".join([head, f'<rect {size} fill="white"/>', *shapes, "</svg>\n"])
