"""The tables of the gain from more nodes."""

from .figures import OURS, Results, number, table

PAIR_COUNTS = [1, 2, 4, 8]
# Only the main loads run on so many pairs, since each takes minutes.
PAIRS_MAX = 16


def ingest(results: Results) -> str:
    figures = results.get("scale-ingest", {}).get(OURS, {})
    columns = [*(f"rate on {count}" for count in PAIR_COUNTS), "gain of 8 over 2", f"gain of {PAIRS_MAX} over 2"]
    titles = ["load", "1 pair", "2 pairs", "4 pairs", "8 pairs", "8 over 2", f"{PAIRS_MAX} over 2"]
    return table(titles, "lrrrrrr", pivot(figures, columns))


def queries(results: Results) -> str:
    figures = results.get("scale-queries", {}).get(OURS, {})
    columns = ["access node's share", "gain of 8 over 2", "bound on 8", "bound on 32"]
    return table(["statement", *columns], "lrrrr", pivot(figures, columns))


def pivot(figures: dict[str, float], columns: list[str]) -> list[list[str]]:
    """A figure's name has its row, a colon, and its column."""
    rows = []
    for title in dict.fromkeys(name.partition(": ")[0] for name in figures):
        values = [figures.get(f"{title}: {column}") for column in columns]
        rows.append([title, *("" if value is None else number(value) for value in values)])
    return rows
