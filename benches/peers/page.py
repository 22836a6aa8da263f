"""Writes the results of measure.py between the marks of docs/performance.md, and draws docs/performance.svg."""

# The environment of the linter lacks matplotlib.
# mypy: disable-error-code="import-not-found"

import math
import re
import statistics
import textwrap
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypedDict

OURS, DUCKDB, CLICKHOUSE, POSTGRES, CP = "Meridian", "DuckDB", "ClickHouse", "PostgreSQL", "cp"
# The peers in the order of their columns. Readers with a colour blindness can tell these colours apart.
COLOURS = {DUCKDB: "#e69f00", CLICKHOUSE: "#009e73", POSTGRES: "#0072b2", CP: "#777777"}
BY_NAME, BY_ID = "one-device-by-name, ms", "one-device-by-id, ms"
PAGE_WIDTH = 120

# Values by name. A name that the page shows with its value ends in a comma and the unit.
Figures = dict[str, float]
# The figures of one step, by database.
Result = dict[str, Figures]
# Results by step.
Results = dict[str, Result]


class Step(TypedDict):
    commit: str
    result: Result


class Kept(TypedDict):
    """The content of performance.json."""

    machine: str
    # Versions by name.
    peers: dict[str, str]
    steps: dict[str, Step]


@dataclass(frozen=True)
class Comparison:
    """A row of the table of ratios."""

    title: str
    step: str
    # The name of one figure. None stands for the geometric mean of the step's queries.
    figure: str | None = None
    # The unit of that figure, if its name does not end in it.
    unit: str | None = None

    def names(self, results: Results) -> list[str]:
        if self.figure:
            return [self.figure]
        # The query by id is only a yardstick for the one by name.
        return [name for name in results[self.step][OURS] if name.endswith(", ms") and name != BY_ID]

    def peers(self, results: Results) -> list[str]:
        return [peer for peer in COLOURS if peer in results.get(self.step, {})]

    def ratios(self, results: Results, peer: str) -> dict[str, float]:
        """By figure. Above 1 Meridian is better: it has a higher rate, or takes less time or space."""
        ours, theirs = results[self.step][OURS], results[self.step][peer]
        return {
            name: ours[name] / theirs[name] if name.endswith("/s") else theirs[name] / ours[name]
            for name in self.names(results)
        }

    def ratio(self, results: Results, peer: str) -> float:
        return statistics.geometric_mean(self.ratios(results, peer).values())

    def value(self, results: Results, database: str) -> str:
        names = self.names(results)
        mean = statistics.geometric_mean(results[self.step][database][name] for name in names)
        return f"{number(mean)} {self.unit or names[0].rpartition(', ')[2]}"


COMPARISONS = [
    Comparison("TSBS queries, whole numbers", "tsbs"),
    Comparison("TSBS queries, two decimals", "decimals"),
    Comparison("everyday queries of a fleet", "fleet"),
    Comparison("one value of an indexed column", "index", "find-trace, ms"),
    Comparison("TPC-H", "tpch"),
    Comparison("compressed row, whole numbers", "tsbs", "bytes a row, compressed", "bytes"),
    Comparison("compressed row, two decimals", "decimals", "bytes a row, compressed", "bytes"),
    Comparison("compressing", "tsbs", "compress, rows/s"),
    Comparison("COPY on one connection", "ingest", "COPY, rows/s"),
    Comparison("pipelines of keyed INSERTs", "inserts", "pipelines, rows/s"),
    Comparison("single keyed INSERTs", "inserts", "single, rows/s"),
    Comparison("pgbench -S", "keys", "pgbench select-only, transactions/s"),
    Comparison("pgbench, built-in script", "keys", "pgbench tpcb-like, transactions/s"),
    Comparison("backup", "backup", "backup, MB/s"),
    Comparison("restore", "backup", "restore, MB/s"),
]
# These figures are shown only where Meridian is behind.
MINOR_COMPARISONS = [
    Comparison("loading, two decimals", "decimals", "load, rows/s"),
    Comparison("compressing, two decimals", "decimals", "compress, rows/s"),
]
# Meridian beside itself: title, step, figure, and the figure that divides it, unless it is a ratio already.
OWN_RATIOS = [
    ("rate of the SDK's writer, over that of COPY", "ingest", "SDK, rows/s", "COPY, rows/s"),
    ("time for one device by its name, over that by its id", "fleet", BY_NAME, BY_ID),
    ("time for a text key among 1 M rows, over that among 10,000", "keys", "SELECT, large over small", None),
    ("the same while the load of these rows is flushed", "keys", "SELECT after the load, large over small", None),
    ("time for a batch of known points, over that for a new one", "keys", "known over new", None),
]


def write(directory: Path, kept: Kept) -> None:
    """Steps without a result are left out."""
    results = {name: step["result"] for name, step in kept["steps"].items()}
    blocks = {
        "ratios": ratios(results),
        "own ratios": own_ratios(results),
        "behind": behind(results),
        "restarts": restarts(results),
        "machine": machine(kept),
    }
    path = directory / "performance.md"
    text = path.read_text()
    for name, block in blocks.items():
        before, start, rest = text.partition(f"<!-- {name} -->\n")
        _, end, after = rest.partition("<!-- end -->")
        if not end:
            raise SystemExit(f"{path} has no marks for {name}")
        text = f"{before}{start}\n{block}\n\n{end}{after}"
    path.write_text(text)
    draw(directory / "performance.svg", results)


def number(value: float) -> str:
    """Three significant digits, and two below 1."""
    value = float(f"{value:.{3 if value >= 1 else 2}g}")
    decimals = (2 if value >= 1 else 1) - math.floor(math.log10(value))
    return f"{value:,.{max(decimals, 0)}f}"


def table(heads: list[str], alignments: str, rows: Iterable[list[str]]) -> str:
    """`alignments` has an `l` or an `r` for each column."""
    rule = "".join("|---:" if side == "r" else "|---" for side in alignments) + "|"
    head, *lines = (re.sub(" +", " ", f"| {' | '.join(row)} |") for row in [heads, *rows])
    return "\n".join([head, rule, *lines])


def ratios(results: Results) -> str:
    def cell(row: Comparison, peer: str) -> str:
        if peer not in row.peers(results):
            return ""
        ratio = row.ratio(results, peer)
        return f"**{number(ratio)}**" if ratio < 1 else number(ratio)

    shown = (row for row in COMPARISONS if row.step in results)
    rows = ([row.title, row.value(results, OURS), *(cell(row, peer) for peer in COLOURS)] for row in shown)
    return table(["figure", OURS, *(f"beside {peer}" for peer in COLOURS)], "lr" + "r" * len(COLOURS), rows)


def own_ratios(results: Results) -> str:
    rows = []
    for title, step, figure, divisor in OWN_RATIOS:
        if step in results:
            ours = results[step][OURS]
            rows.append([title, number(ours[figure] / (ours[divisor] if divisor else 1))])
    return table(["Meridian beside itself", "ratio"], "lr", rows)


def behind(results: Results) -> str:
    rows = []
    for row in [*COMPARISONS, *MINOR_COMPARISONS]:
        for peer in row.peers(results):
            found = row.ratios(results, peer)
            lost = sorted((ratio, name.removesuffix(", ms")) for name, ratio in found.items() if ratio < 1)
            if not lost:
                continue
            if not row.figure:
                detail = f"{len(lost)} of {len(found)} queries: "
                detail += ", ".join(f"{name} {number(ratio)}" for ratio, name in lost)
            elif row in MINOR_COMPARISONS:
                detail = f"{row.value(results, peer)}, and Meridian {row.value(results, OURS)}"
            else:
                detail = row.value(results, peer)
            rows.append([row.title, peer, detail])
    return table(["figure", "better peer", "its own value, or the queries with their ratios"], "lll", rows)


def restarts(results: Results) -> str:
    rows = []
    if "restarts" in results:
        found = results["restarts"][OURS]
        rows = [
            ["longest write during the restarts", f"{found['longest write, ms']:,.0f} ms"],
            ["longest write in seven seconds without one", f"{found['longest write without a restart, ms']:,.0f} ms"],
            ["acknowledged writes", f"{found['acknowledged']:,}"],
            ["of these, lost", f"{found['lost']:,}"],
            ["of these, doubled by a repetition", f"{found['doubled']:,}"],
        ]
    return table(["figure", "value"], "lr", rows)


def machine(kept: Kept) -> str:
    steps_by_commit: dict[str, list[str]] = {}
    for name, step in kept["steps"].items():
        steps_by_commit.setdefault(step["commit"], []).append(name)
    if not steps_by_commit:
        return "Nothing is measured yet."
    commits = " and ".join(
        f"{commit} ({', '.join(steps)})" if len(steps_by_commit) > 1 else commit
        for commit, steps in steps_by_commit.items()
    )
    peers = ", ".join(f"{name} {version}" for name, version in kept["peers"].items())
    return textwrap.fill(f"{kept['machine']}. Release build of commit {commits}. Peers: {peers}.", PAGE_WIDTH)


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
    top, middles = 0.0, []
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
