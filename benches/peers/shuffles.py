#!/usr/bin/env python3
"""Measures how a cluster spreads large statements whose keys are not the space key.

    cargo build --release
    python3 benches/peers/shuffles.py [--only REGEX] [--rows 1200000]

Each statement runs on two and on eight data nodes, and on eight with `meridian.enable_shuffle = off`. All figures are
processor time, so the nodes may share a few cores. The script starts them on loopback, with their data in TMPDIR.
"""

import argparse
import dataclasses
import importlib.util
import re
import time
from pathlib import Path

import environment
from servers import Meridian

FEW_NODES, MANY_NODES = 2, 8
DEVICES = 2000
SLOTS = 32
LOAD_ROWS = 200_000
HOUR = "time_bucket(INTERVAL '1 hour', time)"
COLUMNS = "time timestamptz NOT NULL, device text NOT NULL, job bigint, url text, m0 float8, m1 float8, m2 float8"
TARGET = [f"CREATE TABLE target ({COLUMNS})", f"SELECT create_hypertable('target', 'time', 'job', {SLOTS})"]
ROLLUP = """CREATE MATERIALIZED VIEW rollup WITH (timescaledb.continuous) AS
    SELECT time_bucket(INTERVAL '5 minutes', time) AS bucket, device, avg(m0), max(m1) FROM readings GROUP BY 1, 2"""


@dataclasses.dataclass(frozen=True)
class Statement:
    sql: str
    before: list[str] = dataclasses.field(default_factory=list)
    after: list[str] = dataclasses.field(default_factory=list)


STATEMENTS = {
    "join": Statement("SELECT count(*), sum(a.m0 - b.m1) FROM readings a JOIN recent b USING (job)"),
    "groups of numbers": Statement(
        "SELECT job, count(*), avg(m0) FROM readings GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10"
    ),
    "groups of texts": Statement("SELECT url, count(*) FROM readings GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10"),
    "count(DISTINCT)": Statement(f"SELECT {HOUR}, count(DISTINCT job) FROM readings GROUP BY 1"),
    "percentile": Statement(
        f"SELECT {HOUR}, percentile_cont(0.99) WITHIN GROUP (ORDER BY m0) FROM readings GROUP BY 1"
    ),
    "window": Statement(
        "SELECT max(d) FROM (SELECT m0 - lag(m0) OVER (PARTITION BY job ORDER BY time, device) d FROM readings) w"
    ),
    "sort": Statement("SELECT m0, device, time FROM readings ORDER BY 1, 2, 3 OFFSET 100000 LIMIT 10"),
    "INSERT ... SELECT": Statement("INSERT INTO target SELECT * FROM recent", TARGET, ["DROP TABLE target"]),
    "first refresh": Statement(
        "CALL refresh_continuous_aggregate('rollup', NULL, NULL)",
        [f"{ROLLUP} WITH NO DATA"],
        ["DROP MATERIALIZED VIEW rollup"],
    ),
    "repeated refresh": Statement(
        "CALL refresh_continuous_aggregate('rollup', NULL, NULL, force => true)",
        [ROLLUP],
        ["DROP MATERIALIZED VIEW rollup"],
    ),
}

# The processor seconds of each node, the access node first.
Costs = list[float]


def main() -> None:
    arguments = parse_arguments()
    if not importlib.util.find_spec("psycopg"):
        environment.enter()  # type: ignore[no-untyped-call]
    chosen = {name: statement for name, statement in STATEMENTS.items() if re.search(arguments.only, name)}

    with start_cluster(arguments, FEW_NODES) as cluster:
        load(cluster, arguments.rows)
        on_few = measure_all(cluster, chosen, arguments.runs)
    with start_cluster(arguments, MANY_NODES) as cluster:
        load(cluster, arguments.rows)
        on_many = measure_all(cluster, chosen, arguments.runs)
        cluster.execute("SET meridian.enable_shuffle = off")
        unshuffled = measure_all(cluster, chosen, arguments.runs)

    print(f"{'':20}{'all nodes, ms':>14}{'over unshuffled':>17}{'access share':>14}{'unshuffled':>12}", end="")
    print(f"{f'busiest node, {MANY_NODES} over {FEW_NODES}':>24}")
    for name in chosen:
        few, many, off = on_few[name], on_many[name], unshuffled[name]
        print(f"{name:20}{1000 * sum(many):14.0f}{sum(many) / sum(off):17.2f}{many[0] / sum(many):14.2f}", end="")
        print(f"{off[0] / sum(off):12.2f}{max(many) / max(few):24.2f}")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, default=environment.RELEASE / "meridian")
    parser.add_argument("--port", type=int, default=25_000, help="the first of four free ports for each node")
    parser.add_argument("--only", default="", metavar="REGEX", help="the statements to run")
    parser.add_argument("--rows", type=int, default=1_200_000, help="of the larger table")
    parser.add_argument("--runs", type=int, default=3, help="a cost is that of the cheapest run")
    return parser.parse_args()


def start_cluster(arguments: argparse.Namespace, data_nodes: int) -> Meridian:
    settings = ["node.memory=2GiB", "data.wal_file=16MiB"]
    return Meridian(arguments.port, arguments.binary.resolve(), settings, data_nodes=data_nodes, replicas=2)


def load(cluster: Meridian, row_count: int) -> None:
    """`recent` has the last quarter of `readings`. A job or a url has about four rows, on any devices."""
    key_count = row_count // 4
    for table, first in (("readings", 0), ("recent", row_count * 3 // 4)):
        cluster.execute(
            f"CREATE TABLE {table} ({COLUMNS})",
            f"SELECT create_hypertable('{table}', 'time', 'device', {SLOTS})",
            f"ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')",
        )
        for start in range(first, row_count, LOAD_ROWS):
            cluster.execute(
                f"""INSERT INTO {table}
                SELECT TIMESTAMPTZ '2024-03-01' + n / {DEVICES} * INTERVAL '30 seconds', 'device-' || n % {DEVICES},
                    h % {key_count} * 7919, '/shop/item/' || h / 7 % {key_count},
                    h % 90001 / 100.0::float8, h % 9973 / 100.0::float8, h % 997 / 10.0::float8
                FROM (SELECT n, (n * 48271 % 2147483647) * (n + 12345) % 2147483647 AS h
                    FROM generate_series({start}::bigint, {min(start + LOAD_ROWS, row_count) - 1}) n) numbers"""
            )
        cluster.compact(table)
        cluster.execute(f"ANALYZE {table}")


def measure_all(cluster: Meridian, statements: dict[str, Statement], run_count: int) -> dict[str, Costs]:
    cluster.wait_until_idle()
    idle = measure_idle(cluster)
    return {
        name: min((measure(cluster, statement, idle) for _ in range(run_count)), key=sum)
        for name, statement in statements.items()
    }


def measure_idle(cluster: Meridian) -> Costs:
    """The costs of a second without statements."""
    before = cluster.cpu_seconds()
    time.sleep(1)
    return [end - start for start, end in zip(before, cluster.cpu_seconds(), strict=True)]


def measure(cluster: Meridian, statement: Statement, idle: Costs) -> Costs:
    cluster.execute(*statement.before)

    before = cluster.cpu_seconds()
    started = time.monotonic()
    cluster.execute(statement.sql)
    elapsed = time.monotonic() - started
    after = cluster.cpu_seconds()

    cluster.execute(*statement.after)
    return [end - start - rate * elapsed for start, end, rate in zip(before, after, idle, strict=True)]


if __name__ == "__main__":
    main()
