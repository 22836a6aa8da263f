#!/usr/bin/env python3
"""Measures writes with keys, many series, late rows, many small writers and many nodes.

    cargo build --release
    python3 benches/peers/writes.py [STEP...] [--size series=200000]

Costs are processor time of the servers. A figure "beside" a peer is the peer's cost over Meridian's, so more is better.
The script starts its own servers on loopback, with their data in TMPDIR. It needs PostgreSQL 15 with pgbench, and
`victoria-metrics` on the path. VictoriaMetrics acknowledges without a sync, and checks no key.
"""

import argparse
import dataclasses
import json
import random
import re
import subprocess
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import environment
from loads import POD_METRICS, READING_S, batches, pod_points, readings, time_at
from servers import Meridian, Postgres, SqlServer, VictoriaMetrics

Figures = Iterator[tuple[str, float]]
TABLES = {"lines": "points", "remote": "prometheus"}
SCATTERED_ROWS = 17
CLUSTER_METRICS = 10
# Few jobs, so that producers often meet the one that is being consumed.
QUEUE_JOBS = 20
NEXT_JOB = "SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"


@dataclasses.dataclass(frozen=True)
class Sizes:
    batch_rows: int = 5000
    # `keys` and `memory` also take ten times these series, and `late` a tenth of these devices.
    series: int = 100_000
    points: int = 2_000_000
    devices: int = 1000
    ticks: int = 2880
    late_statements: int = 20
    writers: int = 200
    pgbench_scale: int = 10
    pgbench_seconds: int = 10
    # Concurrent senders of each access node of a cluster, and the series and rows of each sender.
    senders: int = 16
    sender_series: int = 100
    sender_rows: int = 50_000
    nodes_max: int = 8


SMOKE_SIZES = Sizes(
    batch_rows=200,
    series=100,
    points=1000,
    devices=30,
    ticks=20,
    late_statements=2,
    writers=4,
    pgbench_scale=1,
    pgbench_seconds=1,
    senders=2,
    sender_series=40,
    sender_rows=400,
    nodes_max=4,
)


@dataclasses.dataclass(frozen=True)
class Run:
    binary: Path
    postgres_binaries: Path
    port: int
    settings: list[str]
    sizes: Sizes

    def meridian(self, *settings: str, **nodes: int) -> Meridian:
        return Meridian(self.port, self.binary, [*settings, *self.settings], **nodes)

    def node_counts(self) -> list[int]:
        return [1 << power for power in range(self.sizes.nodes_max.bit_length())]

    def points(self, protocol: str, series: int) -> tuple[list[bytes], int]:
        """The requests of a load, and the number of their points."""
        pods, rounds = range(series // len(POD_METRICS)), max(2, self.sizes.points // series)
        requests = batches(protocol, pod_points(protocol, pods, rounds), self.sizes.batch_rows)
        return requests, len(pods) * len(POD_METRICS) * rounds

    def beside_postgres(self, measure: Callable[[SqlServer], Figures]) -> Figures:
        """`measure` yields costs in seconds. A figure that only Meridian has is passed on as it is."""
        with Postgres(self.port, self.postgres_binaries, 2 * self.sizes.writers + 20) as postgres:
            theirs = dict(measure(postgres))
        with self.meridian() as node:
            for name, ours in measure(node):
                if name in theirs:
                    yield f"{name}, ms", 1000 * ours
                    yield f"{name}, beside PostgreSQL", theirs[name] / ours
                else:
                    yield name, ours

    def pgbench(self, server: SqlServer, *options: str, script: str = "") -> str:
        command = [str(self.postgres_binaries / "pgbench"), *options, *(["--file=-"] if script else []), server.url()]
        done = subprocess.run(command, input=script, capture_output=True, text=True)
        if done.returncode:
            raise RuntimeError(done.stderr)
        return done.stdout

    def transactions(self, server: SqlServer, clients: int, script: str = "") -> tuple[float, int]:
        """The cost of a transaction without that of connecting, and the number of transactions."""
        pgbench = partial(self.pgbench, server, "--no-vacuum", f"--client={clients}")
        connecting = server.cost(lambda: pgbench("--transactions=1", script="SELECT 1"))
        before = sum(server.cpu_seconds())
        report = pgbench(f"--time={self.sizes.pgbench_seconds}", script=script)
        count = int(re.findall(r"actually processed: (\d+)", report)[0])
        return (sum(server.cpu_seconds()) - before - connecting) / count, count


def protocols(run: Run) -> Figures:
    """line protocol and remote write, beside VictoriaMetrics"""
    for protocol, table in TABLES.items():
        requests, count = run.points(protocol, run.sizes.series)
        with VictoriaMetrics(run.port) as peer:
            theirs = peer.cost(peer.load, protocol, requests, count)
        with run.meridian() as node:
            ours = node.cost(node.post, protocol, requests)
            node.check_count(table, count)
        yield f"{protocol}, µs a point", 1e6 * ours / count
        yield f"{protocol}, beside VictoriaMetrics", theirs / ours


def keys(run: Run) -> Figures:
    """COPY with a key, over COPY without one"""
    for series in (run.sizes.series, 10 * run.sizes.series):
        (requests, count), costs = run.points("copy", series), []
        for key in ("", ", PRIMARY KEY (metric, pod, time)"):
            with run.meridian() as node:
                node.execute(
                    "CREATE TABLE points (time timestamptz NOT NULL, metric text, job text, node text, pod text, "
                    f"value float8{key}) WITH (tsdb.hypertable, tsdb.partition_column = 'time', "
                    "tsdb.hash_partitions = 'pod 4', tsdb.segmentby = 'metric, pod')"
                )
                costs.append(node.cost(node.copy, "points", requests))
                node.check_count("points", count)
        yield f"{series:,} series, µs a row without a key", 1e6 * costs[0] / count
        yield f"{series:,} series, cost with a key over that without", costs[1] / costs[0]


def memory(run: Run) -> Figures:
    """ten times the series within node.memory = 2GiB"""
    series = 10 * run.sizes.series
    for protocol, table in TABLES.items():
        requests, count = run.points(protocol, series)
        with run.meridian("node.memory=2GiB") as node:
            yield f"{protocol}, {series:,} series, µs a point", 1e6 * node.cost(node.post, protocol, requests) / count
            yield f"{protocol}, {series:,} series, peak MiB", node.peak_memory_mib()
            node.check_count(table, count)


def late(run: Run) -> Figures:
    """late rows and upserts in compressed chunks, beside PostgreSQL's plain table"""
    for devices in (max(1, run.sizes.devices // 10), run.sizes.devices):
        stored = batches("copy", readings("copy", range(devices), run.sizes.ticks, metrics=3), 50_000)
        for name, value in run.beside_postgres(partial(late_costs, run.sizes, devices, stored)):
            yield f"{devices * run.sizes.ticks:,} rows, {name}", value


def late_costs(sizes: Sizes, devices: int, stored: list[bytes], server: SqlServer) -> Figures:
    create_readings(server, "readings", metrics=3, has_key=True)
    server.copy("readings", stored)
    server.compact("readings")
    count, changed = sizes.late_statements, sizes.late_statements * SCATTERED_ROWS
    places = [divmod(place, devices) for place in random.Random(1).sample(range(devices * sizes.ticks), changed)]
    upsert = "ON CONFLICT (device, time) DO UPDATE SET m0 = excluded.m0"
    for name, shift_s, clause in [("inserts", 15, ""), ("upserts", 0, upsert)]:
        rows = [f"('{time_at(READING_S * tick + shift_s)}', 'device-{device}', 0, -1, 2, 3)" for tick, device in places]
        statements = [f"INSERT INTO readings VALUES {', '.join(rows[at::count])} {clause}" for at in range(count)]
        yield f"{SCATTERED_ROWS} scattered {name}", server.cost(server.execute, *statements) / count
    requests = []
    for offset_s in (20 + number / count for number in range(count)):
        now = time_at(READING_S * (sizes.ticks - 1) + offset_s)
        current = "".join(f"{now},device-{device},0,1,2,3\n" for device in range(devices))
        requests.append(f"{current}{time_at(offset_s)},device-0,0,1,2,3\n".encode())
    yield "batch with one late row", server.cost(server.copy, "readings", requests) / count
    server.check_count("readings", devices * sizes.ticks + changed + count * (devices + 1))
    server.check_count("readings WHERE m0 = -1", 2 * changed)


def writers(run: Run) -> Figures:
    """many writers of 1 and of 20 rows with a key, beside PostgreSQL"""

    def costs(server: SqlServer) -> Figures:
        for rows in (1, 20):
            table = f"written_{rows}"
            create_readings(server, table, metrics=3, has_key=True)
            values = ", ".join(f"(now(), 'device-:client_id-{row}', :v, :v, 2.5, 3.5)" for row in range(rows))
            script = f"\\set v random(1, 9999)\nINSERT INTO {table} VALUES {values}"
            cost, count = run.transactions(server, run.sizes.writers, script)
            server.check_count(table, rows * count)
            yield f"{run.sizes.writers} writers, INSERT of {rows}", cost

    return run.beside_postgres(costs)


def pgbench(run: Run) -> Figures:
    """pgbench's built-in script with four clients, beside PostgreSQL"""

    def costs(server: SqlServer) -> Figures:
        run.pgbench(server, "--initialize", f"--scale={run.sizes.pgbench_scale}")
        _, warm_up_count = run.transactions(server, 4)
        syncs_before = server.sync_count() if isinstance(server, Meridian) else 0
        cost, count = run.transactions(server, 4)
        server.check_count("pgbench_history", warm_up_count + count)
        yield "transaction", cost
        if isinstance(server, Meridian):
            yield "syncs of a transaction", (server.sync_count() - syncs_before) / count

    return run.beside_postgres(costs)


def queue(run: Run) -> Figures:
    """a job queue with two producers that upsert and one consumer, beside PostgreSQL; a deadlock fails the step"""
    forms = {"two statements": consume_in_two_statements, "one statement": consume_in_one_statement}
    with Postgres(run.port, run.postgres_binaries, 20) as postgres:
        theirs = {name: job_rate(run, postgres, consume) for name, consume in forms.items()}
    with run.meridian() as node:
        for name, consume in forms.items():
            ours = job_rate(run, node, consume)
            yield f"{name}, jobs a second", ours
            yield f"{name}, that rate over PostgreSQL's", ours / theirs[name]


def job_rate(run: Run, server: SqlServer, consume: Callable[[SqlServer], bool]) -> float:
    server.execute("DROP TABLE IF EXISTS jobs", "CREATE TABLE jobs (id int PRIMARY KEY, n int)")
    produce = f"""\\set id random(1, {QUEUE_JOBS})
        INSERT INTO jobs VALUES (:id, 1) ON CONFLICT (id) DO UPDATE SET n = jobs.n + 1"""
    options = ["--no-vacuum", "--client=2", f"--time={run.sizes.pgbench_seconds}"]

    count = 0
    started = time.monotonic()
    with ThreadPoolExecutor() as pool:
        producers = pool.submit(run.pgbench, server, *options, script=produce)
        while not producers.done():
            count += consume(server)
    if "number of failed transactions: 0 " not in producers.result():
        raise RuntimeError(producers.result())
    return count / (time.monotonic() - started)


def consume_in_two_statements(server: SqlServer) -> bool:
    connection = server.connections[0]
    with connection.transaction():
        job = connection.execute(NEXT_JOB).fetchone()
        if job:
            connection.execute(f"DELETE FROM jobs WHERE id = {job[0]}")
    return job is not None


def consume_in_one_statement(server: SqlServer) -> bool:
    return bool(server.connections[0].execute(f"DELETE FROM jobs WHERE id = ({NEXT_JOB})").rowcount)


def nodes(run: Run) -> Figures:
    """the cost of a row on more data nodes, with one access node and one replica"""
    many = run.sizes
    one = dataclasses.replace(
        many, senders=1, sender_series=many.senders * many.sender_series, sender_rows=many.senders * many.sender_rows
    )
    for sizes in (one, many):
        costs = {}
        for count in run.node_counts()[1:]:
            with run.meridian(data_nodes=count) as cluster:
                costs[count] = sum(row_costs(sizes, cluster, "copy"))
            name = f"{count} data nodes, {sizes.senders} senders"
            yield f"{name}, µs a row", 1e6 * costs[count]
            yield f"{name}, cost over that on two", costs[count] / costs[2]


def pairs(run: Run) -> Figures:
    """pairs of an access node and a data node, with two replicas from two pairs on"""
    rates = {}
    for count in run.node_counts():
        for protocol in ("copy", *TABLES):
            with run.meridian(access_nodes=count, data_nodes=count, replicas=min(2, count)) as cluster:
                costs = row_costs(run.sizes, cluster, protocol)
            name, rates[protocol, count] = f"{count} pairs, {protocol}", 1 / max(costs)
            rows_a_second = 10e6 / (1 if protocol == "remote" else CLUSTER_METRICS)
            yield f"{name}, rows for a CPU second of the busiest node", rates[protocol, count]
            if count > 2:
                yield f"{name}, that rate over two pairs'", rates[protocol, count] / rates[protocol, 2]
            yield f"{name}, access cores for 10 M metrics/s", rows_a_second * sum(costs[:count])
            yield f"{name}, data cores for 10 M metrics/s", rows_a_second * sum(costs[count:])


def row_costs(sizes: Sizes, cluster: Meridian, protocol: str) -> list[float]:
    """Each node's processor seconds for a row. Every sender has series of its own."""
    senders, ticks = range(cluster.access_nodes * sizes.senders), sizes.sender_rows // sizes.sender_series
    series_each = len(POD_METRICS) if protocol == "remote" else 1
    sources, requests = sizes.sender_series // series_each, []
    for sender in senders:
        own = range(sender * sources, (sender + 1) * sources)
        rows = (
            pod_points(protocol, own, ticks)
            if protocol == "remote"
            else readings(protocol, own, ticks, CLUSTER_METRICS)
        )
        requests.append(batches(protocol, rows, sizes.batch_rows))
    table = TABLES.get(protocol, "readings")
    if protocol == "copy":
        create_readings(cluster, table, CLUSTER_METRICS, has_key=False)
    send = partial(cluster.connect_and_copy, table) if protocol == "copy" else partial(cluster.post, protocol)
    # The first request creates the chunks.
    send([requests[0].pop(0)])
    total = len(senders) * sources * series_each * ticks
    measured, before = total - cluster.count(table), cluster.cpu_seconds()
    with ThreadPoolExecutor(len(senders)) as pool:
        list(pool.map(send, requests, [sender % cluster.access_nodes for sender in senders]))
    costs = [(end - start) / measured for start, end in zip(before, cluster.cpu_seconds(), strict=True)]
    cluster.check_count(table, total)
    return costs


def create_readings(server: SqlServer, table: str, metrics: int, has_key: bool) -> None:
    columns = ["time timestamptz NOT NULL", "device text NOT NULL", "job bigint"]
    columns += [f"m{number} float8" for number in range(metrics)] + ["PRIMARY KEY (device, time)"] * has_key
    server.execute(f"CREATE TABLE {table} ({', '.join(columns)})")
    server.organize(table)


STEPS = {step.__name__: step for step in (protocols, keys, memory, late, writers, pgbench, queue, nodes, pairs)}


def parse_arguments() -> argparse.Namespace:
    steps = "\n".join(f"  {name:10} {step.__doc__}" for name, step in STEPS.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"steps:\n{steps}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("steps", nargs="*", default=list(STEPS), metavar="STEP", help="default: all")
    parser.add_argument("--binary", type=Path, default=environment.RELEASE / "meridian")
    parser.add_argument("--postgres", type=Path, default=Path("/usr/lib/postgresql/15/bin"), help="its programs")
    parser.add_argument("--port", type=int, default=25_000, help="the first of four free ports for each node")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of all nodes")
    parser.add_argument("--size", action="append", default=[], metavar="NAME=NUMBER", help=f"one of {Sizes()}")
    parser.add_argument("--smoke", action="store_true", help="tiny sizes, whose figures mean nothing")
    parser.add_argument("--json", type=Path, help="a file for the figures")
    arguments = parser.parse_args()
    if unknown := set(arguments.steps) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(unknown)}")
    try:
        changes = {name: int(number) for name, number in (size.split("=") for size in arguments.size)}
        arguments.sizes = dataclasses.replace(SMOKE_SIZES if arguments.smoke else Sizes(), **changes)
    except (TypeError, ValueError) as error:
        parser.error(f"--size: {error}")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    environment.enter()  # type: ignore[no-untyped-call]
    run = Run(arguments.binary.resolve(), arguments.postgres.resolve(), arguments.port, arguments.set, arguments.sizes)
    results: dict[str, dict[str, float]] = {}
    failed = []
    for step in arguments.steps:
        print(f"== {step}: {STEPS[step].__doc__}", flush=True)
        try:
            for name, value in STEPS[step](run):
                results.setdefault(step, {})[name] = value
                print(f"{name:68} {value:14,.3f}", flush=True)
        except Exception:  # The other steps are still wanted.
            traceback.print_exc()
            failed.append(step)
        if arguments.json:
            arguments.json.write_text(json.dumps(results, indent=1) + "\n")
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main()
