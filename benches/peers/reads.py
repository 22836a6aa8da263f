#!/usr/bin/env python3
"""Measures queries on tables that nobody has tuned, on their newest rows, and on a node that is busy.

    cargo build --release
    python3 benches/peers/reads.py [STEP...] [--scale 0.1]

Times are wall times. A figure "beside" a peer is the peer's time over Meridian's, so more is better. Answers are
compared, and a difference fails the step. The script starts its own servers on loopback, with their data in TMPDIR. It
needs PostgreSQL 15 with pgbench, and `victoria-metrics` on the path.
"""

# The environment of the linter lacks the peers.
# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import contextlib
import dataclasses
import json
import random
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import environment
from databases import Row, from_python
from joins import is_same_row
from loads import POD_METRICS, READING_S, SCRAPE_S, START_MS, batches, pod_name, pod_points, time_at
from servers import LISTENERS, Meridian, Postgres, SqlServer, VictoriaMetrics, copy_through

Figures = Iterator[tuple[str, float]]
# The median time in seconds and the rows, by query.
Answers = dict[str, tuple[float, list[Row]]]
TICKS = 2880
RUNS = 7
CLIENTS, CLIENT_SECONDS = 32, 10
# A load beside queries sends a batch of so many rows in each period.
INGEST_ROWS, INGEST_PERIOD_S = 1000, 0.05
COLUMNS = "time timestamptz NOT NULL, device text NOT NULL, job bigint, m0 float8, m1 float8, m2 float8"
HOUR = "time_bucket(interval '1 hour', time)"
ONE_DEVICE = "FROM readings WHERE device = 'device-7'"


def last(ticks: int) -> str:
    return f"time >= '{time_at(READING_S * (TICKS - ticks))}' AND time < '{time_at(READING_S * TICKS)}'"


PANELS = {
    "device, last hour": f"SELECT time_bucket(interval '1 min', time), max(m0) {ONE_DEVICE} AND {last(120)} GROUP BY 1",
    "device, day": f"SELECT {HOUR}, avg(m0) {ONE_DEVICE} GROUP BY 1",
    "device, last point": f"SELECT time, m0 {ONE_DEVICE} ORDER BY time DESC LIMIT 1",
    "all, five minutes": f"SELECT device, max(m0) FROM readings WHERE {last(10)} GROUP BY 1 ORDER BY 2, 1 LIMIT 10",
}
QUERIES = PANELS | {
    "all, last point": "SELECT DISTINCT ON (device) device, time, m0 FROM readings ORDER BY device, time DESC",
    "all, newest rows": "SELECT time, device, m0 FROM readings ORDER BY time DESC, device LIMIT 20",
    "all, hourly": f"SELECT count(*), sum(a) FROM (SELECT {HOUR}, device, avg(m0) a FROM readings GROUP BY 1, 2) s",
    "all, scan": "SELECT count(*), sum(m0 * m1) FROM readings WHERE m2 > m1",
    "one job": "SELECT time, device, m0 FROM readings WHERE job = 4711",
}


@dataclasses.dataclass(frozen=True)
class Run:
    binary: Path
    postgres_binaries: Path
    port: int
    scale: float

    def meridian(self) -> Meridian:
        return Meridian(self.port, self.binary, [])

    def scaled(self, count: int) -> int:
        return max(10, int(count * self.scale))


def untuned(run: Run) -> Figures:
    """the table of the README under ingest, beside an idle DuckDB"""
    devices = run.scaled(3000)
    with run.meridian() as node:
        load(node, devices, is_tuned=False)
        with ingest(node, devices):
            loaded = answers(partial(ask, node), QUERIES)
        idle, row_count = answers(partial(ask, node), QUERIES), node.count("readings")
    theirs = duckdb_answers(devices, row_count)
    # Answers change during the load, so those after it are compared.
    yield from beside("under ingest", {name: (loaded[name][0], idle[name][1]) for name in QUERIES}, theirs)
    yield from beside("idle", idle, theirs)


def tuned(run: Run) -> Figures:
    """the same rows with a space key and segmentby, beside DuckDB"""
    devices = run.scaled(3000)
    theirs = duckdb_answers(devices, devices * TICKS)
    with run.meridian() as node:
        load(node, devices, is_tuned=True)
        yield from beside("fresh", answers(partial(ask, node), QUERIES), theirs)
        node.compact("readings")
        yield from beside("compressed", answers(partial(ask, node), QUERIES), theirs)


def labels(run: Run) -> Figures:
    """the table of remote write before compression, beside VictoriaMetrics"""
    pods, rounds, metric, pod = range(run.scaled(5000)), 20, POD_METRICS[3], pod_name(7, is_replaced=False)
    requests = batches("remote", pod_points("remote", pods, rounds), 5000)
    of_metric, of_pod = f"FROM prometheus WHERE name = '{metric}'", f"labels ->> 'pod' = '{pod}'"
    names = ["one series", "one pod", "last points of a metric", "top 10 of a metric"]
    sql = [
        f"SELECT sum(value) {of_metric} AND {of_pod}",
        f"SELECT sum(value) FROM prometheus WHERE {of_pod}",
        f"SELECT sum(v) FROM (SELECT last(value, time) v {of_metric} GROUP BY labels) s",
        f"SELECT avg(value) {of_metric} GROUP BY labels ORDER BY 1 DESC LIMIT 10",
    ]
    promql = [
        f'sum_over_time({metric}{{pod="{pod}"}}[2d])',
        f'sum(sum_over_time({{pod="{pod}"}}[2d]) keep_metric_names)',
        f"sum(last_over_time({metric}[2d]))",
        f"topk(10, avg_over_time({metric}[2d]))",
    ]
    with VictoriaMetrics(run.port) as peer:

        def ask_peer(query: str) -> list[list[float]]:
            options = urllib.parse.urlencode(
                {"query": query, "time": START_MS // 1000 + SCRAPE_S * rounds, "nocache": 1}
            )
            found = json.loads(peer.get(f"/api/v1/query?{options}", "grpc"))["data"]["result"]
            return [[float(series["value"][1])] for series in found]

        peer.load("remote", requests, len(pods) * len(POD_METRICS) * rounds)
        peer.wait_for(lambda: ask_peer(f"sum(count_over_time({metric}[2d]))") == [[len(pods) * rounds]])
        peer.wait_until_idle()
        theirs = answers(ask_peer, dict(zip(names, promql, strict=True)))
    with run.meridian() as node:
        node.post("remote", requests)
        node.wait_until_idle()
        yield from beside("fresh", answers(partial(ask, node), dict(zip(names, sql, strict=True))), theirs)


def dashboards(run: Run) -> Figures:
    """32 clients under ingest, beside PostgreSQL's indexed table"""
    with Postgres(run.port, run.postgres_binaries, 2 * CLIENTS) as postgres:
        postgres.execute(
            "CREATE FUNCTION time_bucket(interval, timestamptz) RETURNS timestamptz LANGUAGE sql IMMUTABLE "
            "PARALLEL SAFE RETURN date_bin($1, $2, '2000-01-03')"
        )
        theirs = panel_latencies(run, postgres)
    with run.meridian() as node:
        ours = panel_latencies(run, node)
    yield "queries/s", len(ours) / CLIENT_SECONDS
    yield "rate, over PostgreSQL's", len(ours) / len(theirs)
    yield "p99, ms", 1000 * p99(ours)
    yield "p99 of PostgreSQL, ms", 1000 * p99(theirs)


def disturbed(run: Run) -> Figures:
    """a scan beside a trickle of INSERTs, and buckets after upserts"""
    devices = run.scaled(1000)
    with run.meridian() as node:
        load(node, devices, is_tuned=True, has_key=True)
        node.compact("readings")
        node.execute(f"CREATE TABLE trickle ({COLUMNS})")
        node.organize("trickle")
        scan = partial(timed, partial(ask, node), QUERIES["all, scan"], 21)
        hourly = partial(timed, partial(ask, node), QUERIES["all, hourly"], 101)
        insert = "INSERT INTO trickle VALUES " + ", ".join(f"(now(), 'device-{device}')" for device in range(8))
        node.execute(insert)
        ratios, latencies = list[float](), list[float]()
        # The phases alternate, since a shared machine's speed drifts by more than the INSERTs cost.
        for _ in range(15):
            quiet_scan = scan()[0]
            with repeated(node, lambda connection: connection.execute(insert), 0.008) as of_round:
                ratios.append(scan()[0] / quiet_scan)
            latencies += of_round
        yield "scan beside 1,000 rows/s, over the quiet one", statistics.median(ratios)
        yield "p99 of those INSERTs, ms", 1000 * p99(latencies)
        quiet_hourly = hourly()[0]
        changed = random.Random(1).sample(range(devices * TICKS), devices * TICKS // 1000)
        values = ", ".join(f"('{time_at(READING_S * (row // devices))}', 'device-{row % devices}')" for row in changed)
        node.execute(f"INSERT INTO readings VALUES {values} ON CONFLICT (device, time) DO UPDATE SET m0 = 1.5")
        yield "hourly buckets after upserts of 0.1 %, over before", hourly()[0] / quiet_hourly


def growth(run: Run) -> Figures:
    """ten times the rows, with page caches that hold both tables, some of the small one, and nothing of either"""
    # Without the flush, two fifths of the small table would stay in memory.
    caches: dict[str, list[str]] = {"default cache": []}
    for size in ("8MiB", "1MiB"):
        caches[f"{size} of cache"] = [f"data.page_cache={size}", "data.flush_after=2s"]
    with run.meridian() as small, Meridian(run.port + len(LISTENERS), run.binary, []) as large:
        load(small, run.scaled(1500), is_tuned=False)
        load(large, 10 * run.scaled(1500), is_tuned=False)
        for cache, settings in caches.items():
            for node in (small, large):
                if settings:
                    node.restart(settings)
                    time.sleep(3)
                # The first queries may cause a flush, which would slow only one of the two tables.
                answers(partial(ask, node), QUERIES)
                node.wait_until_idle()
            ratios = []
            for name, query in QUERIES.items():
                # The tables alternate, so that both meet the same state of a shared machine and its disk.
                rounds = [[timed(partial(ask, node), query, 3)[0] for node in (small, large)] for _ in range(5)]
                small_time, large_time = map(statistics.median, zip(*rounds, strict=True))
                ratios.append(large_time / small_time)
                yield f"{cache}, {name} ({1000 * large_time:.2f} ms), large over small", ratios[-1]
            yield f"{cache}, geometric mean", statistics.geometric_mean(ratios)


def readings(devices: int, rows: range) -> str:
    """DuckDB's query for some rows. Each value swings slowly around its device's level, with noise."""
    swing = f"abs((i // {devices} + i % {devices}) % 600 - 300)"
    values = (f"(hash(i % {devices} * 7 + {m}) % 5000 + {swing} + hash(i * 7 + {m}) % 40) / 100 m{m}" for m in range(3))
    return (
        f"SELECT epoch_ms({START_MS} + i // {devices} * {1000 * READING_S}) AS time, 'device-' || i % {devices} device,"
        f" (hash(i) % {devices * TICKS // 4})::bigint job, {', '.join(values)}"
        f" FROM range({rows.start}, {rows.stop}) t(i)"
    )


def csv_batches(query: str, batch_rows: int) -> Iterator[bytes]:
    import duckdb

    with tempfile.TemporaryDirectory() as directory, duckdb.connect() as connection:
        connection.execute(f"SET enable_progress_bar = false; COPY ({query}) TO '{directory}/rows.csv' (HEADER false)")
        with Path(directory, "rows.csv").open("rb") as file:
            yield from iter(lambda: b"".join(islice(file, batch_rows)), b"")


def load(server: SqlServer, devices: int, is_tuned: bool, has_key: bool = False) -> None:
    server.execute(f"CREATE TABLE readings ({COLUMNS}{', PRIMARY KEY (device, time)' * has_key})")
    if is_tuned:
        server.organize("readings")
    else:
        server.execute("SELECT create_hypertable('readings', 'time')")
    server.copy("readings", csv_batches(readings(devices, range(devices * TICKS)), 50_000))
    server.wait_until_idle()


def duckdb_answers(devices: int, row_count: int) -> Answers:
    import duckdb

    with tempfile.TemporaryDirectory() as directory, duckdb.connect(f"{directory}/data.duckdb") as connection:
        connection.execute("SET enable_progress_bar = false")
        connection.execute(f"CREATE TABLE readings AS {readings(devices, range(row_count))}; CHECKPOINT")
        return answers(lambda query: connection.execute(query).fetchall(), QUERIES)


def ingest(server: SqlServer, devices: int) -> contextlib.AbstractContextManager[list[float]]:
    """Goes on with the next day's rows, for up to a minute."""
    rows = range(devices * TICKS, devices * TICKS + int(60 / INGEST_PERIOD_S) * INGEST_ROWS)
    arriving = iter(list(csv_batches(readings(devices, rows), INGEST_ROWS)))
    return repeated(server, lambda connection: copy_through(connection, "readings", [next(arriving)]), INGEST_PERIOD_S)


@contextlib.contextmanager
def repeated(server: SqlServer, action: Callable[[Any], object], period_s: float) -> Iterator[list[float]]:
    """Repeats an action on a connection of its own, and collects its latencies."""
    import psycopg

    ended, latencies, start = threading.Event(), list[float](), time.perf_counter()

    def loop(connection: Any) -> None:
        while not ended.wait(max(0, start + period_s * len(latencies) - time.perf_counter())):
            began = time.perf_counter()
            action(connection)
            latencies.append(time.perf_counter() - began)

    with psycopg.connect(server.url(), autocommit=True) as connection, ThreadPoolExecutor() as pool:
        running = pool.submit(loop, connection)
        try:
            server.wait_for(lambda: latencies or running.done())
            yield latencies
        finally:
            ended.set()
        running.result()


def panel_latencies(run: Run, server: SqlServer) -> list[float]:
    devices, is_peer = run.scaled(1000), isinstance(server, Postgres)
    load(server, devices, is_tuned=is_peer, has_key=True)
    if is_peer:
        server.compact("readings")
    command = [str(run.postgres_binaries / "pgbench"), "-nl", f"--client={CLIENTS}", f"--time={CLIENT_SECONDS}"]
    for number, query in enumerate(PANELS.values()):
        script = f"\\set d random(0, {devices - 1})\n{query.replace('device-7', 'device-:d')}"
        (server.directory / f"panel{number}").write_text(script)
        command.append(f"--file=panel{number}")
    with ingest(server, devices):
        subprocess.run([*command, server.url()], cwd=server.directory, check=True, stdout=subprocess.DEVNULL)
    logs = server.directory.glob("pgbench_log*")
    return [int(line.split()[2]) / 1e6 for log in logs for line in log.read_text().splitlines()]


def ask(server: SqlServer, query: str) -> Any:
    return server.connections[0].execute(query).fetchall()


def timed(answer: Callable[[str], Any], query: str, runs: int = RUNS) -> tuple[float, list[Row]]:
    times = []
    for _ in range(runs):
        started = time.perf_counter()
        rows = answer(query)
        times.append(time.perf_counter() - started)
    return statistics.median(times), [list(map(from_python, row)) for row in sorted(rows)]


def answers(answer: Callable[[str], Any], queries: dict[str, str]) -> Answers:
    return {name: timed(answer, query) for name, query in queries.items()}


def beside(state: str, ours: Answers, theirs: Answers) -> Figures:
    ratios = []
    for name, (seconds, rows) in ours.items():
        peer_seconds, peer_rows = theirs[name]
        if len(rows) != len(peer_rows) or not all(map(is_same_row, rows, peer_rows)):
            raise RuntimeError(f"{state}, {name}: {rows[:3]}, but the peer has {peer_rows[:3]}")
        ratios.append(peer_seconds / seconds)
        yield f"{state}, {name} ({1000 * seconds:.2f} ms)", ratios[-1]
    yield f"{state}, geometric mean", statistics.geometric_mean(ratios)


def p99(values: list[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


STEPS = {step.__name__: step for step in (untuned, tuned, labels, dashboards, disturbed, growth)}


def main() -> None:
    steps = "\n".join(f"  {name:10} {step.__doc__}" for name, step in STEPS.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"steps:\n{steps}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("steps", nargs="*", default=list(STEPS), metavar="STEP", help="default: all")
    parser.add_argument("--binary", type=Path, default=environment.RELEASE / "meridian")
    parser.add_argument("--postgres", type=Path, default=Path("/usr/lib/postgresql/15/bin"), help="its programs")
    parser.add_argument("--port", type=int, default=25_000, help="the first of eight free ports")
    parser.add_argument("--scale", type=float, default=1, help="a factor on the number of series")
    arguments = parser.parse_args()
    if unknown := set(arguments.steps) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(unknown)}")
    environment.enter()  # type: ignore[no-untyped-call]
    run = Run(arguments.binary.resolve(), arguments.postgres.resolve(), arguments.port, arguments.scale)
    for step in arguments.steps:
        print(f"== {step}: {STEPS[step].__doc__}", flush=True)
        for name, value in STEPS[step](run):
            print(f"{name:68} {value:10,.2f}", flush=True)


if __name__ == "__main__":
    main()
