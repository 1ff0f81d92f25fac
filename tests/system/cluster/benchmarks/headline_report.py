"""The table and the chart of `headline`."""
import os
import statistics
from dataclasses import dataclass
from html import escape

from benchmarks.busy_disk_runs import Result
from benchmarks.everyday_report import Row

COLOURS = {"Milena": "#0b62a4", "Kafka": "#e69f00"}
PANEL_WIDTH, PANEL_HEIGHT, BAR_WIDTH, BAR_HEIGHT = 480, 84, 300, 18
COLUMNS = 2
# Beyond this share of the machine's cores, a latency measures the wait for a core.
MAX_MACHINE_USE = 0.75
MIN_RATE_SHARE = 0.95
NO_COMPARISON = "No valid comparison"


@dataclass(frozen=True)
class Figure:
    title: str
    unit: str
    is_lower_better: bool
    # By broker. Kafka is missing if there is no valid comparison.
    values: dict[str, float]

    def text(self, broker: str) -> str:
        """Three significant digits at most, because runs differ by more."""
        if broker not in self.values:
            return NO_COMPARISON
        rounded = float(f"{self.values[broker]:.3g}")
        return f"{rounded:,.0f} {self.unit}".strip()


def figures(rows: list[Row], busy: dict[str, dict[str, Result]]) -> list[Figure]:
    def of(workload: str, figure: str) -> dict[str, float]:
        return {row.broker: row.median(figure) for row in rows if row.workload == workload}

    beside_bulk = {broker: results["bulk"].waits[1] for broker, results in busy.items()}
    return [
        Figure("One node, steady 50 MB/s: p99 from send to arrival", "ms", True, of("many-flow", "p99_ms")),
        Figure("One node, steady 50 MB/s: CPU time for each record", "µs", True, of("many-flow", "cpu_us")),
        Figure("One node, steady 50 MB/s: peak memory", "MiB", True, of("many-flow", "peak_mib")),
        Figure("One node: p99 beside a bulk job", "ms", True, beside_bulk),
        Figure("One node: records of 100 bytes a second", "", False, of("many-tiny", "rate")),
        Figure("One node: synchronous sends a second", "", False, of("send", "rate")),
    ]


def share_of_cores(row: Row) -> float:
    return row.median("rate") * (row.median("cpu_us") + row.median("client_cpu_us")) / 1e6 / len(os.sched_getaffinity(0))


def machine_use(rows: list[Row]) -> str:
    return "The nodes and clients use this share of the cores: " + ", ".join(f"{row.broker} {share_of_cores(row):.0%}" for row in rows)


def replicated_figures(steady: list[Row], floods: list[Result]) -> list[Figure]:
    """Three nodes share the machine with the clients. A flood runs until something is saturated, so Kafka is not measured beside one."""
    offered = max(row.median("rate") for row in steady)
    keeps_up = [row for row in steady if row.median("rate") >= MIN_RATE_SHARE * offered]
    valid = [row for row in steady if row.broker == "Milena" or row in keeps_up and share_of_cores(row) <= MAX_MACHINE_USE]
    beside_bulk = statistics.median(flood.waits[1] for flood in floods)
    return [
        Figure("Three replicas, steady 20 MB/s: p99", "ms", True, {row.broker: row.median("p99_ms") for row in valid}),
        Figure("Three replicas: p99 beside a bulk job", "ms", True, {"Milena": beside_bulk}),
    ]


def table(figures: list[Figure]) -> str:
    lines = [f"| {figure.title} | {' | '.join(figure.text(broker) for broker in COLOURS)} |" for figure in figures]
    return "\n".join([f"| Figure | {' | '.join(COLOURS)} |", "| --- | ---: | ---: |", *lines])


def panel(figure: Figure, x: int, y: int) -> list[str]:
    direction = "lower" if figure.is_lower_better else "higher"
    title = f'<tspan font-weight="bold">{escape(figure.title)}</tspan> ({direction} is better)'
    shapes = [f'<text x="{x}" y="{y + 24}">{title}</text>']
    for index, (broker, colour) in enumerate(COLOURS.items()):
        length = BAR_WIDTH * figure.values.get(broker, 0) / max(figure.values.values())
        top = y + 32 + index * (BAR_HEIGHT + 2)
        shapes.append(f'<rect x="{x}" y="{top}" width="{length:.0f}" height="{BAR_HEIGHT}" fill="{colour}"/>')
        shapes.append(f'<text x="{x + length + 6:.0f}" y="{top + 14}">{broker}: {escape(figure.text(broker))}</text>')
    return shapes


def chart(figures: list[Figure]) -> str:
    """One panel for each figure, with its own scale."""
    panel_rows = -(-len(figures) // COLUMNS)
    shapes = []
    for index, figure in enumerate(figures):
        column, row = divmod(index, panel_rows)
        shapes += panel(figure, 10 + column * PANEL_WIDTH, row * PANEL_HEIGHT)
    size = f'width="{COLUMNS * PANEL_WIDTH}" height="{panel_rows * PANEL_HEIGHT + 4}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12" fill="#1f2328">'
    return "\n".join([head, f'<rect {size} fill="white"/>', *shapes, "</svg>\n"])
