"""The tables of tuned workloads: Meridian beside its peers and beside itself, and where it is behind."""

import statistics
from dataclasses import dataclass

from .figures import CLICKHOUSE, CP, DUCKDB, OURS, POSTGRES, Figures, Results, number, ratio_cell, ratios, table, times

PEERS = [DUCKDB, CLICKHOUSE, POSTGRES, CP]
BY_NAME = "one-device-by-name, ms"
BY_ID = "one-device-by-id, ms"


@dataclass(frozen=True)
class Comparison:
    """A row of the table of ratios."""

    title: str
    step: str
    # The name of one figure. None stands for the geometric mean of the step's queries.
    figure: str | None = None
    # The unit of that figure, if its name does not end in it.
    unit: str | None = None

    def figures(self, results: Results, database: str) -> Figures:
        found = results[self.step][database]
        if self.figure:
            return {self.figure: found[self.figure]}
        # The query by id is only a yardstick for the one by name.
        return {name: value for name, value in found.items() if name.endswith(", ms") and name != BY_ID}

    def peers(self, results: Results) -> list[str]:
        return [peer for peer in PEERS if peer in results.get(self.step, {})]

    def ratios(self, results: Results, peer: str) -> Figures:
        return ratios(self.figures(results, OURS), self.figures(results, peer))

    def ratio(self, results: Results, peer: str) -> float:
        return statistics.geometric_mean(self.ratios(results, peer).values())

    def value(self, results: Results, database: str) -> str:
        figures = self.figures(results, database)
        unit = self.unit or next(iter(figures)).rpartition(", ")[2]
        return f"{number(statistics.geometric_mean(figures.values()))} {unit}"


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


def beside_peers(results: Results) -> str:
    rows = []
    for row in COMPARISONS:
        if row.step in results:
            cells = [ratio_cell(row.ratio(results, peer)) if peer in row.peers(results) else "" for peer in PEERS]
            rows.append([row.title, row.value(results, OURS), *cells])
    return table(["figure", OURS, *(f"beside {peer}" for peer in PEERS)], "lr" + "r" * len(PEERS), rows)


def beside_itself(results: Results) -> str:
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
            if min(found.values()) >= 1:
                continue

            if not row.figure:
                lost = sorted((ratio, name) for name, ratio in times(found).items() if ratio < 1)
                queries = ", ".join(f"{name} {number(ratio)}" for ratio, name in lost)
                detail = f"{len(lost)} of {len(found)} queries: {queries}"
            elif row in MINOR_COMPARISONS:
                detail = f"{row.value(results, peer)}, and Meridian {row.value(results, OURS)}"
            else:
                detail = row.value(results, peer)
            rows.append([row.title, peer, detail])
    return table(["figure", "better peer", "its own value, or the queries with their ratios"], "lll", rows)
