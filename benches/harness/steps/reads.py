"""Queries on tables that nobody has tuned, on their newest rows, and on a busy node, by wall time."""

import itertools
import random
import statistics
import time

from ..answers import Answers, check_same
from ..databases import Database, DuckDb, Meridian, Postgres
from ..loads import POD_METRICS, READING_S, SCRAPE_S, START_MS, batches, create_readings, pod_name, pod_points, time_at
from ..meter import median_wall_s, p99, settle
from ..readings import PANELS, QUERIES, TICKS, load, rows_query, sending, steady_ingest
from ..report.figures import DUCKDB
from ..run import Run, Step

CLIENTS = 32
# The first cache holds both tables of `growth`, the second some of the small one, and the third nothing of either.
CACHES = ["default", "8MiB", "1MiB"]


def untuned(run: Run) -> None:
    devices = run.scaled(3000)
    with run.meridian() as node:
        load(node, devices, is_tuned=False)
        # Answers change during the ingest, so only those after it are compared.
        with steady_ingest(node, devices):
            ask_all(run, node, QUERIES, "under ingest")
        ours = ask_all(run, node, QUERIES, "idle")
        row_count = node.integer("SELECT count(*) FROM readings")

    check_same(ours, ask_duckdb(run, devices, row_count, "under ingest", "idle"), DUCKDB)


def tuned(run: Run) -> None:
    devices = run.scaled(3000)
    theirs = ask_duckdb(run, devices, devices * TICKS, "fresh", "compressed")
    with run.meridian() as node:
        load(node, devices, is_tuned=True)
        check_same(ask_all(run, node, QUERIES, "fresh"), theirs, DUCKDB)
        node.compact("readings")
        check_same(ask_all(run, node, QUERIES, "compressed"), theirs, DUCKDB)


def labels(run: Run) -> None:
    pods = range(run.scaled(5000))
    rounds = 20
    requests = batches("remote", pod_points("remote", pods, rounds), 5000)

    metric = POD_METRICS[3]
    pod = pod_name(7, is_replaced=False)
    of_metric = f"FROM prometheus WHERE name = '{metric}'"
    now = START_MS // 1000 + SCRAPE_S * rounds
    sql = {
        "one series": f"SELECT sum(value) {of_metric} AND labels ->> 'pod' = '{pod}'",
        "one pod": f"SELECT sum(value) FROM prometheus WHERE labels ->> 'pod' = '{pod}'",
        "last points of a metric": f"SELECT sum(v) FROM (SELECT last(value, time) v {of_metric} GROUP BY labels) s",
        "top 10 of a metric": f"SELECT avg(value) {of_metric} GROUP BY labels ORDER BY 1 DESC LIMIT 10",
    }
    promql = {
        "one series": f'{now} sum_over_time({metric}{{pod="{pod}"}}[2d])',
        "one pod": f'{now} sum(sum_over_time({{pod="{pod}"}}[2d]) keep_metric_names)',
        "last points of a metric": f"{now} sum(last_over_time({metric}[2d]))",
        "top 10 of a metric": f"{now} topk(10, avg_over_time({metric}[2d]))",
    }

    with run.victoria() as peer:
        peer.post("remote", requests, len(pods) * len(POD_METRICS) * rounds)
        peer.wait_for(lambda: peer.integer(f"{now} sum(count_over_time({metric}[2d]))") == len(pods) * rounds)
        settle(peer)
        theirs = ask_all(run, peer, promql, "fresh")
    with run.meridian() as node:
        node.post("remote", requests)
        settle(node)
        check_same(ask_all(run, node, sql, "fresh"), theirs, peer.name)


def dashboards(run: Run) -> None:
    devices = run.scaled(1000)
    seconds = run.repeats(10)
    scripts = [f"\\set d random(0, {devices - 1})\n{sql.replace('device-7', 'device-:d')}" for sql in PANELS.values()]

    for server in (run.postgres(), run.meridian()):
        with server:
            load(server, devices, is_tuned=isinstance(server, Postgres), has_key=True)
            if isinstance(server, Postgres):
                server.compact("readings")
            with steady_ingest(server, devices):
                server.pgbench("--no-vacuum", "--log", f"--client={CLIENTS}", f"--time={seconds}", scripts=scripts)

            lines = [line for log in server.directory.glob("pgbench_log*") for line in log.read_text().splitlines()]
            run.record("rate, queries/s", len(lines) / seconds, server.name)
            run.record("p99, ms", p99([int(line.split()[2]) / 1000 for line in lines]), server.name)


def disturbed(run: Run) -> None:
    devices = run.scaled(1000)
    with run.meridian() as node:
        load(node, devices, is_tuned=True, has_key=True)
        node.compact("readings")
        scan_beside_inserts(run, node)

        quiet_s = median_wall_s(node, QUERIES["all, hourly"], 101)
        changed = random.Random(1).sample(range(devices * TICKS), devices * TICKS // 1000)
        values = ", ".join(f"('{time_at(READING_S * (row // devices))}', 'device-{row % devices}')" for row in changed)
        node.execute(f"INSERT INTO readings VALUES {values} ON CONFLICT (device, time) DO UPDATE SET m0 = 1.5")
        changed_s = median_wall_s(node, QUERIES["all, hourly"], 101)
        run.record("hourly buckets after upserts of 0.1 %, over before", changed_s / quiet_s)


def scan_beside_inserts(run: Run, node: Meridian) -> None:
    insert = "INSERT INTO trickle VALUES " + ", ".join(f"(now(), 'device-{device}')" for device in range(8))
    node.execute(create_readings("trickle"))
    node.organize("trickle")
    node.execute(insert)

    # The phases alternate, since a shared machine's speed drifts by more than the INSERTs cost.
    latencies = []
    for _ in range(run.repeats(15)):
        quiet_s = median_wall_s(node, QUERIES["all, scan"], 21)
        with sending(node, "sql", itertools.repeat(insert.encode()), period_s=1 / 125) as of_round:
            busy_s = median_wall_s(node, QUERIES["all, scan"], 21)
        run.record("scan beside 125 INSERTs a second, over the quiet one", busy_s / quiet_s)
        latencies += of_round
    run.record("p99 of those INSERTs, ms", 1000 * p99(latencies))


def growth(run: Run) -> None:
    with run.meridian() as small, run.meridian() as large:
        load(small, run.scaled(1500), is_tuned=False)
        load(large, 10 * run.scaled(1500), is_tuned=False)

        for cache in CACHES:
            for node in (small, large):
                prepare_cache(node, cache)

            ratios = []
            for name, query in QUERIES.items():
                # The tables alternate, so that both meet the same state of a shared machine and its disk.
                rounds = [[median_wall_s(node, query, 3) for node in (small, large)] for _ in range(run.repeats(5))]
                small_s, large_s = map(statistics.median, zip(*rounds, strict=True))
                ratios.append(large_s / small_s)
                run.record(f"{cache} cache, {name}, large over small", ratios[-1])
            run.record(f"{cache} cache, geometric mean", statistics.geometric_mean(ratios))


def prepare_cache(node: Meridian, cache: str) -> None:
    if cache != "default":
        # Without the flush, two fifths of the small table would stay in memory.
        node.restart(f"data.page_cache={cache}", "data.flush_after=2s")
        time.sleep(3)

    # The first queries may cause a flush, which would slow only one of the two tables.
    for query in QUERIES.values():
        median_wall_s(node, query)
    settle(node)


def ask_duckdb(run: Run, devices: int, row_count: int, *states: str) -> Answers:
    with DuckDb() as peer:
        peer.execute(f"CREATE TABLE readings AS {rows_query(devices, range(row_count))}", "CHECKPOINT")
        return ask_all(run, peer, QUERIES, *states)


def ask_all(run: Run, database: Database, queries: dict[str, str], *states: str) -> Answers:
    """Records each time, and their geometric mean, under the name of each state."""
    times_ms = {name: 1000 * median_wall_s(database, query) for name, query in queries.items()}
    for state in states:
        run.record_all({f"{state}, {name}, ms": time_ms for name, time_ms in times_ms.items()}, database.name)
        run.record(f"{state}, geometric mean in ms", statistics.geometric_mean(times_ms.values()), database.name)
    return {name: database.ask(query) for name, query in queries.items()}


STEPS: dict[str, Step] = {step.__name__: step for step in (untuned, tuned, labels, dashboards, disturbed, growth)}
