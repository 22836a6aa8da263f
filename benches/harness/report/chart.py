"""Draws the table of ratios as docs/performance.svg."""

# The environment of the linter lacks matplotlib.
# mypy: disable-error-code="import-not-found"

from pathlib import Path
from typing import Any

from .comparisons import COMPARISONS, Comparison
from .figures import CLICKHOUSE, CP, DUCKDB, POSTGRES, Results, number

# Readers with a colour blindness can tell these colours apart.
COLOURS = {DUCKDB: "#e69f00", CLICKHOUSE: "#009e73", POSTGRES: "#0072b2", CP: "#777777"}


def draw(path: Path, results: Results) -> None:
    """One bar for each ratio. Bars begin at 1, so those that point to the left show where Meridian is behind."""
    import matplotlib
    from matplotlib.figure import Figure

    rows = [row for row in COMPARISONS if row.peers(results)]
    if not rows:
        return

    # The salt keeps the ids in the file the same from run to run.
    matplotlib.rcParams.update({"svg.hashsalt": "meridian", "font.size": 9})
    figure = Figure(figsize=(8.5, 4.6), layout="constrained")
    axes = figure.subplots()
    draw_bars(axes, rows, results)

    found = [1, *(row.ratio(results, peer) for row in rows for peer in row.peers(results))]
    ticks = [digit * 10.0**power for power in range(-4, 5) for digit in (1, 3)]
    axes.set_xscale("log")
    axes.set_xticks(ticks, [f"{tick:g}" for tick in ticks])
    # The margins leave room for the numbers at the ends of the bars.
    axes.set_xlim(min(found) / 1.6, max(found) * 1.6)
    axes.set_xlabel("ratio to the peer: below 1 Meridian is behind, above 1 it is ahead")

    axes.axvline(1, color="black", linewidth=0.8)
    axes.grid(axis="x", color="#dddddd")
    axes.set_axisbelow(True)
    axes.tick_params(which="both", length=0)
    axes.spines[:].set_visible(False)

    handles, labels = axes.get_legend_handles_labels()
    by_label = dict(zip(labels, handles, strict=True))
    figure.legend(by_label.values(), by_label.keys(), loc="outside upper right", ncols=len(by_label), frameon=False)
    figure.savefig(path, metadata={"Date": None})


def draw_bars(axes: Any, rows: list[Comparison], results: Results) -> None:
    """A bar has the height 1, and the bars of one row touch."""
    top = 0.0
    middles = []
    for row in rows:
        peers = row.peers(results)
        for place, peer in enumerate(peers):
            ratio = row.ratio(results, peer)
            bar = axes.barh(top + place, ratio - 1, height=1, left=1, color=COLOURS[peer], label=f"beside {peer}")
            axes.bar_label(bar, [number(ratio)], padding=3, fontsize=8)
        middles.append(top + (len(peers) - 1) / 2)
        top += len(peers) + 0.5

    axes.set_yticks(middles, [row.title for row in rows])
    axes.set_ylim(top - 0.5, -1)
