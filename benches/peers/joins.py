#!/usr/bin/env python3
"""Puts a suite of queries to Meridian, DuckDB and ClickHouse, compares their answers, and prints their times.

    python3 benches/peers/joins.py fleet --scale 1 --queries as-of,jumps --peers duckdb
    python3 benches/peers/joins.py fleet --queries find-trace --index 'readings(trace)'
    python3 benches/peers/joins.py tpch --scale 1
    python3 benches/peers/joins.py tpch --scale 0.1 --data-nodes 3 --set meridian.shuffle_threshold=1

Build first: cargo build --release --workspace --bins. The loaded data stays in --folder for the next run.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import decimal
import importlib.util
import json
import math
import multiprocessing
import pathlib
import re
import shlex
import shutil
import statistics
import sys
import time

import environment
import suites
from databases import DATABASES, Cell, Database, Meridian, Options, Row
from suites import Suite

# A short query is repeated for this long: the best of four runs of a millisecond is mostly chance.
REPEAT_S = 0.2
# Sums of floats differ by the order of their terms.
FLOAT_TOLERANCE = 1e-9
BY_NAME, BY_ID = "one-device-by-name", "one-device-by-id"


@dataclasses.dataclass
class Outcome:
    """One query in one database: its best time and its rows, or an error."""

    ms: float | None = None
    rows: list[Row] = dataclasses.field(default_factory=list)
    rows_sent: int | None = None
    error: str | None = None


# By database, then by query.
Outcomes = dict[str, dict[str, Outcome]]


def main() -> None:
    arguments = parse_arguments()
    if not all(importlib.util.find_spec(package) for package in ("chdb", "duckdb", "psycopg", "pyarrow")):
        environment.enter()  # type: ignore[no-untyped-call]
    suite = chosen_suite(arguments)
    peers = [peer for peer in arguments.peers.split(",") if peer != "none"]
    if unknown := set(peers) - (DATABASES.keys() - {"meridian"}):
        sys.exit(f"no such peer: {', '.join(sorted(unknown))}")
    outcomes: Outcomes = {}
    for name in ["meridian", *peers]:
        # A database within this process would keep its memory and threads while the others are measured.
        with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as apart:
            outcomes[name] = apart.submit(ask_all, name, suite, arguments).result()
    print(table(outcomes, peers), *summary(outcomes, peers), sep="\n")
    problems = failures(outcomes) + differences(outcomes, peers)
    print(*problems or ["The answers agree." if peers else "No answer was compared."], sep="\n")
    if arguments.json:
        times = {name: {query: outcome.ms for query, outcome in own.items()} for name, own in outcomes.items()}
        arguments.json.write_text(json.dumps(times, indent=1))
    sys.exit(1 if problems else 0)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("suite", choices=["fleet", "logs", "tpch"])
    add("--space-key", action="store_true", help="partition TPC-H's hypertables by the order's key, too")
    add("--binary", type=pathlib.Path, default=environment.RELEASE / "meridian")
    add("--bench", type=pathlib.Path, default=environment.RELEASE / "bench", help="prints TPC-H's queries, once")
    add("--scale", type=float, default=1, help="1: 5.8 M readings, 1 M logs, or 6 M line items")
    add("--queries", help="names with commas between them (all)")
    add("--peers", help="names with commas between them, or none (duckdb; for the fleet also clickhouse)")
    add(
        "--folder",
        dest="directory",
        type=pathlib.Path,
        default=environment.ROOT / "target" / "joins",
        help="keeps the loaded data",
    )
    add("--reload", action="store_true", help="load Meridian's tables anew")
    add("--runs", type=int, default=4, help="a time is the best of at least so many runs")
    add("--timeout", type=int, default=120, help="seconds for one run in Meridian or ClickHouse")
    add("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of Meridian's session")
    add("--node-options", default="", help="further arguments of `meridian start`, as one text")
    add("--data-nodes", type=int, default=0, help="run a cluster with so many, which is loaded anew each time")
    add("--explain", action="store_true", help="print Meridian's EXPLAIN ANALYZE of each query")
    add("--index", action="append", default=[], metavar="TABLE(COLUMN)", help="an index, in Meridian only")
    add("--json", type=pathlib.Path, help="write the milliseconds to this file, by database and query")
    arguments = parser.parse_args()
    if arguments.scale <= 0 or arguments.runs < 1:
        parser.error("--scale and --runs must be above 0")
    if arguments.space_key and arguments.suite != "tpch":
        parser.error("--space-key is for tpch")
    if arguments.peers is None:
        # ClickHouse does not finish TPC-H's q5, and the logs have no queries in its dialect.
        arguments.peers = "duckdb,clickhouse" if arguments.suite == "fleet" else "duckdb"
    return arguments


def chosen_suite(arguments: argparse.Namespace) -> Suite:
    directory = arguments.directory.resolve() / f"{arguments.suite}-{arguments.scale:g}"
    directory.mkdir(parents=True, exist_ok=True)
    if arguments.suite == "fleet":
        suite = suites.fleet(arguments.scale, directory)
    elif arguments.suite == "logs":
        suite = suites.logs(arguments.scale, directory)
    else:
        suite = suites.tpch(arguments.scale, directory, arguments.bench)
    if arguments.space_key:
        suite.layout = "keyed.sql"
    if arguments.queries:
        names = arguments.queries.split(",")
        if unknown := set(names) - suite.queries.keys():
            sys.exit(f"no such query: {', '.join(sorted(unknown))}; there are {', '.join(suite.queries)}")
        names += [BY_ID] if BY_NAME in names else []
        suite.queries = {name: sql for name, sql in suite.queries.items() if name in names}
    return suite


def ask_all(name: str, suite: Suite, arguments: argparse.Namespace) -> dict[str, Outcome]:
    node_options, indexes = shlex.split(arguments.node_options), arguments.index if name == "meridian" else []
    options = Options(arguments.binary.resolve(), node_options, arguments.set, arguments.timeout, indexes)
    # Indexed tables have a directory of their own: the filters of a dropped index would stay in the files.
    layout = ["keyed"] if arguments.space_key and name == "meridian" else []
    directory = suite.directory / "-".join([name, *layout, *re.findall(r"\w+", " ".join(indexes))])
    if name == "meridian" and arguments.data_nodes:
        return ask_cluster(suite, dataclasses.replace(options, data_nodes=arguments.data_nodes), arguments)
    if not (directory / "loaded").exists() or (arguments.reload and name == "meridian"):
        load(name, suite, directory, options)
    # The database is opened anew after a load, so that the first run measures what the later ones do.
    with contextlib.closing(DATABASES[name](directory, options)) as database:
        return {query: ask(database, suite.query(query, name), arguments) for query in suite.queries}


def ask_cluster(suite: Suite, options: Options, arguments: argparse.Namespace) -> dict[str, Outcome]:
    """Each start has other ports, so a cluster lasts for one run. Its log stays."""
    directory = suite.directory / "meridian-cluster"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    with contextlib.closing(Meridian(directory, options)) as cluster:
        cluster.load(suite)
        cluster.query(f"SET statement_timeout = {options.timeout_s * 1000}")
        return {query: ask(cluster, suite.query(query, "meridian"), arguments) for query in suite.queries}


def load(name: str, suite: Suite, directory: pathlib.Path, options: Options) -> None:
    started = time.monotonic()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    with contextlib.closing(DATABASES[name](directory, options)) as database:
        database.load(suite)
    (directory / "loaded").touch()
    print(f"{name}: loaded in {time.monotonic() - started:.1f} s", file=sys.stderr, flush=True)


def ask(database: Database, sql: str, arguments: argparse.Namespace) -> Outcome:
    times: list[float] = []
    try:
        while len(times) < arguments.runs or sum(times) < REPEAT_S:
            started = time.perf_counter()
            answer = database.query(sql)
            times.append(time.perf_counter() - started)
        outcome = Outcome(min(times) * 1e3, database.rows(answer))
        if isinstance(database, Meridian):
            outcome.rows_sent = database.rows_sent(sql)
            if arguments.explain:
                print(sql, database.plan(sql), "", sep="\n", flush=True)
        return outcome
    except Exception as error:  # Each database has errors of its own, and the other queries are still wanted.
        return Outcome(error=" ".join(str(error).split())[:300])


def ratios(outcomes: Outcomes, peer: str) -> dict[str, float]:
    """The peer's time over Meridian's, for the queries that both answered."""
    pairs = {query: (ours.ms, outcomes[peer][query].ms) for query, ours in outcomes["meridian"].items()}
    return {query: theirs / ours for query, (ours, theirs) in pairs.items() if ours and theirs}


def table(outcomes: Outcomes, peers: list[str]) -> str:
    heads = [*(f"{name}, ms" for name in outcomes), *(f"{peer} / ours" for peer in peers), "rows", "rows sent"]
    lines = [["query", *heads]]
    for query, ours in outcomes["meridian"].items():
        figures = [*(own[query].ms for own in outcomes.values()), *(ratios(outcomes, p).get(query) for p in peers)]
        counts = [None if ours.error else len(ours.rows), ours.rows_sent]
        cells = ["-" if figure is None else f"{figure:,.2f}" for figure in figures]
        lines.append([query, *cells, *("-" if count is None else f"{count:,}" for count in counts)])
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join("  ".join([name.ljust(widths[0]), *map(str.rjust, rest, widths[1:])]) for name, *rest in lines)


def summary(outcomes: Outcomes, peers: list[str]) -> list[str]:
    lines = []
    for peer in peers:
        # The query by id is only a yardstick for the one by name.
        if counted := {query: ratio for query, ratio in ratios(outcomes, peer).items() if query != BY_ID}:
            worst = ", ".join(f"{query} {counted[query]:.2f}" for query in sorted(counted, key=counted.__getitem__)[:3])
            mean = statistics.geometric_mean(counted.values())
            lines.append(f"{peer} / ours: geometric mean {mean:.2f} of {len(counted)} queries; worst: {worst}")
    by_name, by_id = (outcomes["meridian"].get(query, Outcome()).ms for query in (BY_NAME, BY_ID))
    if by_name and by_id:
        lines.append(f"{BY_NAME} / {BY_ID}: {by_name / by_id:.2f}")
    return lines


def failures(outcomes: Outcomes) -> list[str]:
    asked = ((name, query, outcome) for name, own in outcomes.items() for query, outcome in own.items())
    return [f"FAILED {query} in {name}: {outcome.error}" for name, query, outcome in asked if outcome.error]


def differences(outcomes: Outcomes, peers: list[str]) -> list[str]:
    """Rows are compared in their order: every query with several rows sorts them."""
    lines = []
    for peer in peers:
        for query in ratios(outcomes, peer):
            ours, theirs = outcomes["meridian"][query].rows, outcomes[peer][query].rows
            if len(ours) != len(theirs):
                lines.append(f"WRONG {query}: {len(ours)} rows, but {len(theirs)} in {peer}")
            elif unequal := [pair for pair in zip(ours, theirs, strict=True) if not is_same_row(*pair)]:
                lines.append(
                    f"WRONG {query}: {len(unequal)} rows, first {unequal[0][0]}, but {unequal[0][1]} in {peer}"
                )
    return lines


def is_same_row(ours: Row, theirs: Row) -> bool:
    return len(ours) == len(theirs) and all(map(is_same_cell, ours, theirs))


def is_same_cell(ours: Cell, theirs: Cell) -> bool:
    if ours is None or theirs is None or isinstance(ours, str) or isinstance(theirs, str):
        return ours == theirs
    if isinstance(ours, float) or isinstance(theirs, float):
        return math.isclose(ours, theirs, rel_tol=FLOAT_TOLERANCE)
    # A peer's quotient of decimals has fewer digits than PostgreSQL's.
    last_digit = decimal.Decimal(1).scaleb(int(decimal.Decimal(theirs).as_tuple().exponent))
    return abs(decimal.Decimal(ours) - theirs) < last_digit


if __name__ == "__main__":
    main()
