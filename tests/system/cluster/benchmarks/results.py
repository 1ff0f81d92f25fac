"""The results file of `bench perf`: the settings that all rows share, and one row per broker and configuration."""
import json
import statistics
from dataclasses import asdict, dataclass
from pathlib import Path

from rig.cluster.support import Failure, check

BROKERS = ("Milena", "Kafka")
# The figures in the Markdown table: heading and decimal places.
COLUMNS = {
    "produce_mib_s": ("Produce, MiB/s", 0),
    "full_speed_p99_ms": ("p99 at full speed, ms", 0),
    "fixed_rate_p99_ms": ("p99 at the fixed rate, ms", 0),
    "consume_mib_s": ("Consume, MiB/s", 0),
    "produce_cpu_s_per_gb": ("Produce CPU, s/GB", 2),
    "consume_cpu_s_per_gb": ("Consume CPU, s/GB", 2),
    "peak_rss_mib": ("Peak RSS per node, MiB", 0),
    "consume_from_disk_percent": ("Read from disk, %", 0),
}


@dataclass(frozen=True, order=True)
class Configuration:
    batch_kib: int
    nodes: int
    protocol: str

    def __str__(self) -> str:
        nodes = "1 node" if self.nodes == 1 else f"{self.nodes} nodes"
        return f"{nodes}, {'TLS' if self.protocol == 'tls' else 'plaintext'}, {self.batch_kib} KiB batches"


@dataclass(frozen=True)
class Settings:
    """Rows are comparable only if these are equal."""

    tools: str
    record_bytes: int
    partitions: int
    stored_gib: float
    page_cache_gib: float | None
    fixed_records_per_second: int
    latency_seconds: int
    broker_options: dict[str, str]
    cpu: str
    cores: int
    memory_gib: int
    kernel: str
    sysctl: dict[str, str]

    def __str__(self) -> str:
        cache = f"page cache limited to {self.page_cache_gib:g} GiB" if self.page_cache_gib else f"{self.memory_gib} GiB of memory"
        return (
            f"{self.tools} perf tools, {self.record_bytes}-byte records, acks=all, {self.partitions} partitions, a replica on each node.\n"
            f"{self.stored_gib:g} GiB stored per run, {cache}. All nodes and the client share {self.cores} cores and one disk.\n"
            "Default durability: Milena fsyncs before it acknowledges, Kafka does not."
        )


@dataclass
class Row:
    broker: str
    configuration: Configuration
    version: str
    date: str
    warm_up_seconds: int
    runs: list[dict[str, float]]

    def values(self, figure: str) -> list[float]:
        return [run[figure] for run in self.runs]

    def median(self, figure: str) -> float:
        return statistics.median(self.values(figure))

    def cell(self, figure: str, places: int) -> str:
        values = self.values(figure)
        spread = f" ({min(values):,.{places}f}–{max(values):,.{places}f})" if len(values) > 1 else ""
        return f"{self.median(figure):,.{places}f}{spread}"


@dataclass
class Results:
    settings: Settings
    rows: list[Row]

    @staticmethod
    def load(path: Path) -> "Results":
        try:
            saved = json.loads(path.read_text(encoding="utf-8-sig"))
            rows = [Row(**row | {"configuration": Configuration(**row["configuration"])}) for row in saved["rows"]]
            results = Results(Settings(**saved["settings"]), rows)
            results.table()  # Fails if a figure is missing or is not a number.
            return results
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise Failure(f"cannot read results from {path}: {type(error).__name__}: {error}") from error

    @staticmethod
    def resume(path: Path, settings: Settings) -> "Results":
        if not path.exists():
            return Results(settings, [])
        saved = Results.load(path)
        old, new = asdict(saved.settings), asdict(settings)
        differences = "; ".join(f"{name} was {old[name]}, is {new[name]}" for name in new if old[name] != new[name])
        check(not differences, f"{path} has other settings ({differences}). Use the same ones, or another --results file")
        return saved

    def merge(self, row: Row) -> None:
        """Replaces the row of the same broker and configuration."""
        others = [other for other in self.rows if (other.broker, other.configuration) != (row.broker, row.configuration)]
        self.rows = sorted([*others, row], key=lambda it: (it.configuration, BROKERS.index(it.broker)))

    def save(self, path: Path) -> None:
        temporary = path.with_name(f"{path.name}.new")
        temporary.write_text(json.dumps(asdict(self), indent=1) + "\n")
        temporary.replace(path)

    def table(self) -> str:
        lines = [["Configuration", "Broker", *(heading for heading, _ in COLUMNS.values())], ["---"] * 2 + ["---:"] * len(COLUMNS)]
        for row in self.rows:
            lines.append([str(row.configuration), row.broker, *(row.cell(figure, places) for figure, (_, places) in COLUMNS.items())])
        return "\n".join(f"| {' | '.join(line)} |" for line in lines)
