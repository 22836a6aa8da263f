"""The results of steps as docs/performance.json keeps them, their ratios, and their form in a table."""

import math
import re
import statistics
from collections.abc import Iterable
from typing import TypedDict

OURS = "Meridian"
OURS_ON_THREE = "Meridian on three nodes"
DUCKDB = "DuckDB"
CLICKHOUSE = "ClickHouse"
POSTGRES = "PostgreSQL"
CP = "cp"

# Values by name. A name ends in a comma and the unit, if the value has one.
Figures = dict[str, float]
# The figures of one step, by database.
Result = dict[str, Figures]
# Results by step.
Results = dict[str, Result]


class KeptStep(TypedDict):
    commit: str
    machine: str
    result: Result


class Kept(TypedDict):
    # Versions by name.
    peers: dict[str, str]
    steps: dict[str, KeptStep]


def ratios(ours: Figures, theirs: Figures) -> Figures:
    """For the figures that both have. More is better in a rate, and less in any other figure."""
    common = [name for name in ours if ours[name] and theirs.get(name)]
    return {name: ours[name] / theirs[name] if name.endswith("/s") else theirs[name] / ours[name] for name in common}


def times(figures: Figures) -> Figures:
    return {name.removesuffix(", ms"): value for name, value in figures.items() if name.endswith(", ms")}


def describe(result: Result) -> str:
    """All figures of a step, for the terminal."""
    lines = []
    ours = result.get(OURS, {})
    beside = {peer: ratios(ours, figures) for peer, figures in result.items() if peer != OURS}
    for name, value in ours.items():
        peers = [f"{number(found[name])} beside {peer}" for peer, found in beside.items() if name in found]
        lines.append(f"{name:72} {number(value):>12}  {', '.join(peers)}".rstrip())

    for peer, found in beside.items():
        if of_times := times(found).values():
            mean = statistics.geometric_mean(of_times)
            lines.append(f"times beside {peer}: geometric mean {number(mean)}, at least {number(min(of_times))}")
    return "\n".join(lines)


def number(value: float) -> str:
    """Three significant digits, and two below 1."""
    if value <= 0:
        return f"{value:g}"

    rounded = float(f"{value:.{3 if value >= 1 else 2}g}")
    decimals = (2 if rounded >= 1 else 1) - math.floor(math.log10(rounded))
    return f"{rounded:,.{max(decimals, 0)}f}"


def ratio_cell(ratio: float) -> str:
    return f"**{number(ratio)}**" if ratio < 1 else number(ratio)


def table(heads: list[str], alignments: str, rows: Iterable[list[str]]) -> str:
    """Markdown. `alignments` has an `l` or an `r` for each column."""
    rule = "".join("|---:" if side == "r" else "|---" for side in alignments) + "|"
    head, *lines = (re.sub(" +", " ", f"| {' | '.join(row)} |") for row in [heads, *rows])
    return "\n".join([head, rule, *lines]) if lines else "Nothing is measured yet."
