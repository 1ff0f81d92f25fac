"""Bar charts of the results of `bench perf`. The same results always give the same bytes."""
from pathlib import Path

import matplotlib.style
from benchmarks.results import BROKERS, Configuration, Results
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.patches import Patch

# Distinguishable with colour blindness and in greyscale.
COLOURS = {"Milena": "#0b62a4", "Kafka": "#e69f00"}
VERDICT_COLOURS = {"better": "#1a7f37", "worse": "#cf222e"}
TEXT, MUTED = "#1f2328", "#59636e"
BAR_HEIGHT = 0.36
# Ratios closer to 1 are shown as a tie.
TIE = 1.1
STYLE = {
    "svg.fonttype": "none",
    "svg.hashsalt": "milena",
    "font.sans-serif": ["DejaVu Sans", "Helvetica", "Arial"],
    "font.size": 10,
    "text.color": TEXT,
    # Opaque, because an image cannot know the background of the page that embeds it.
    "figure.facecolor": "white",
}


def draw_all(results: Results, directory: Path) -> list[Path]:
    rate = results.settings.fixed_records_per_second
    throughput = {"produce_mib_s": "Produce, MiB/s", "consume_mib_s": "Consume, MiB/s"}
    latency = {"fixed_rate_p99_ms": f"At {rate:,} records/s, ms", "full_speed_p99_ms": "At each broker's full speed, ms"}
    charts = {
        directory / "throughput.svg": ("Throughput (higher is better)", throughput, True),
        directory / "latency.svg": ("Produce latency, 99th percentile (lower is better)", latency, False),
    }
    with matplotlib.style.context(["default", STYLE]):
        for path, (title, panels, higher_is_better) in charts.items():
            draw(results, title, panels, higher_is_better).savefig(path, metadata={"Date": None, "Creator": None, "Title": title})
    return list(charts)


def draw(results: Results, title: str, panels: dict[str, str], higher_is_better: bool) -> Figure:
    configurations = sorted({row.configuration for row in results.rows})
    # In inches. A fixed layout does not depend on font metrics.
    header, footer = 0.9, 0.95
    height = header + 0.6 * len(configurations) + footer
    chart = Figure(figsize=(9, height))
    margins = {"left": 0.17, "right": 0.98, "top": 1 - header / height, "bottom": footer / height, "wspace": 0.1}
    all_axes = chart.subplots(1, len(panels), sharey=True, gridspec_kw=margins)
    for axes, (figure, heading) in zip(all_axes, panels.items(), strict=True):
        axes.set_title(heading, loc="left", fontsize=10, fontweight="bold")
        axes.set_xlim(0, 1.85 * max(1, *(max(row.values(figure)) for row in results.rows)))
        axes.set_xticks([])
        axes.tick_params(length=0, pad=6)
        axes.spines[["top", "right", "bottom"]].set_visible(False)
        for position, configuration in enumerate(configurations):
            medians = draw_bars(axes, results, configuration, figure, position)
            if len(medians) == len(BROKERS):
                text, colour = verdict(medians["Milena"], medians["Kafka"], higher_is_better)
                if figure == "fixed_rate_p99_ms" and not reached_rate(results, configuration):
                    text, colour = "rate not\nreached", MUTED
                axes.text(axes.get_xlim()[1], position, text, color=colour, ha="right", va="center", fontsize=9)
    all_axes[0].set_yticks(range(len(configurations)), ["\n".join(str(it).rsplit(", ", 1)) for it in configurations])
    all_axes[0].set_ylim(len(configurations) - 0.5, -0.5)
    chart.text(0.02, 1 - 0.35 / height, title, fontsize=13, fontweight="bold")
    legend = [Patch(color=COLOURS[broker], label=broker) for broker in BROKERS]
    chart.legend(handles=legend, loc="center right", bbox_to_anchor=(0.99, 1 - 0.3 / height), ncols=2, frameon=False)
    runs = "One run per bar." if all(len(row.runs) == 1 for row in results.rows) else "Bars are medians; lines show the range of the runs."
    chart.text(0.02, 0.12 / height, f"{results.settings} {runs}", fontsize=8.5, color=MUTED, va="bottom", linespacing=1.5)
    return chart


def draw_bars(axes: Axes, results: Results, configuration: Configuration, figure: str, position: int) -> dict[str, float]:
    """Returns the median of each broker that was measured."""
    rows = {row.broker: row for row in results.rows if row.configuration == configuration}
    for index, broker in enumerate(BROKERS):
        y = position + (index - 0.5) * BAR_HEIGHT
        label, end = "not measured", 0.0
        if row := rows.get(broker):
            label, end = f"{row.median(figure):,.0f}", max(row.values(figure))
            axes.barh(y, row.median(figure), BAR_HEIGHT * 0.92, color=COLOURS[broker])
            if len(row.runs) > 1:
                axes.plot([min(row.values(figure)), end], [y, y], color=TEXT, linewidth=1)
        axes.annotate(label, (end, y), xytext=(4, 0), textcoords="offset points", va="center", fontsize=9)
    return {broker: row.median(figure) for broker, row in rows.items()}


def reached_rate(results: Results, configuration: Configuration) -> bool:
    """If a broker fell behind, its latency measures a backlog and cannot be compared."""
    wanted = results.settings.fixed_records_per_second * results.settings.record_bytes / (1 << 20)
    return all(row.median("fixed_rate_achieved_mib_s") >= 0.9 * wanted for row in results.rows if row.configuration == configuration)


def verdict(milena: float, kafka: float, higher_is_better: bool) -> tuple[str, str]:
    """The text and its colour. A win and a loss of the same size show the same factor."""
    low, high = sorted((milena, kafka))
    if high <= low * TIE:
        return "within 10%", MUTED
    word = "better" if (milena > kafka) == higher_is_better else "worse"
    factor = f"{high / low:.1f}× " if low else ""
    return f"Milena\n{factor}{word}", VERDICT_COLOURS[word]
