"""Writes with keys, many series, late rows and many small writers on one node, by the servers' processor time."""

import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from ..databases import Meridian, SqlServer
from ..loads import POD_METRICS, READING_S, TABLES, batches, create_readings, pod_points, readings, time_at
from ..meter import measuring, transaction_cpu_s
from ..run import Run, Step

SCATTERED_ROWS = 17
CREATE_POINTS = """CREATE TABLE points (time timestamptz NOT NULL, metric text, job text, node text, pod text,
    value float8{}) WITH (tsdb.hypertable, tsdb.partition_column = 'time', tsdb.hash_partitions = 'pod 4',
    tsdb.segmentby = 'metric, pod')"""
# Few jobs, so that producers often meet the one that is being consumed.
PRODUCE = "\\set id random(1, 20)\nINSERT INTO jobs VALUES (:id, 1) ON CONFLICT (id) DO UPDATE SET n = jobs.n + 1"
NEXT_JOB = "SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"


def protocols(run: Run) -> None:
    for protocol in ("lines", "remote"):
        requests, count = points(run, protocol, 100_000)
        with run.victoria() as peer, measuring(peer) as theirs:
            peer.post(protocol, requests, count)
        run.record(f"{protocol}, µs a point", 1e6 * theirs.cpu_s / count, peer.name)

        with run.meridian() as node:
            run.record(f"{protocol}, µs a point", point_cpu_us(node, protocol, requests, count))


def keyed_copy(run: Run) -> None:
    for series in (100_000, 1_000_000):
        requests, count = points(run, "copy", series)
        costs = []
        for key in ("", ", PRIMARY KEY (metric, pod, time)"):
            with run.meridian() as node:
                node.execute(CREATE_POINTS.format(key))
                costs.append(point_cpu_us(node, "copy", requests, count))

        run.record(f"{run.scaled(series):,} series, µs a row without a key", costs[0])
        run.record(f"{run.scaled(series):,} series, cost with a key over that without", costs[1] / costs[0])


def memory(run: Run) -> None:
    for protocol in ("lines", "remote"):
        requests, count = points(run, protocol, 1_000_000)
        with run.meridian("node.memory=2GiB") as node:
            run.record(f"{protocol}, µs a point", point_cpu_us(node, protocol, requests, count))
            run.record(f"{protocol}, peak memory, MiB", node.memory_mib("VmHWM"))


def points(run: Run, protocol: str, series: int) -> tuple[list[bytes], int]:
    """The requests with two million points of so many series, and the number of the points at this scale."""
    pods = range(run.scaled(series // len(POD_METRICS)))
    rounds = 2_000_000 // series
    return batches(protocol, pod_points(protocol, pods, rounds), 5000), len(pods) * len(POD_METRICS) * rounds


def point_cpu_us(node: Meridian, protocol: str, requests: list[bytes], count: int) -> float:
    with node.sender(protocol, TABLES[protocol]) as send, measuring(node) as cost:
        for request in requests:
            send(request)

    node.check_count(TABLES[protocol], count)
    return 1e6 * cost.cpu_s / count


def late(run: Run) -> None:
    ticks = 2880
    for devices in (run.scaled(100, least=1), run.scaled(1000)):
        stored = batches("copy", readings("copy", range(devices), ticks, metrics=3), 50_000)
        for server in (run.postgres(), run.meridian()):
            with server:
                server.execute(create_readings("readings", has_key=True))
                server.organize("readings")
                server.copy("readings", stored)
                server.compact("readings")
                write_late_rows(run, server, devices, ticks)


def write_late_rows(run: Run, server: SqlServer, devices: int, ticks: int) -> None:
    title = f"{devices * ticks:,} rows"
    count = run.repeats(20)
    places = [divmod(row, devices) for row in random.Random(1).sample(range(devices * ticks), count * SCATTERED_ROWS)]

    upsert = "ON CONFLICT (device, time) DO UPDATE SET m0 = excluded.m0"
    for name, shift_s, clause in (("inserts", 15, ""), ("upserts", 0, upsert)):
        rows = [f"('{time_at(READING_S * tick + shift_s)}', 'device-{device}', 0, -1, 2, 3)" for tick, device in places]
        statements = [f"INSERT INTO readings VALUES {', '.join(rows[at::count])} {clause}" for at in range(count)]
        with measuring(server) as cost:
            server.execute(*statements)
        run.record(f"{title}, {SCATTERED_ROWS} scattered {name}, ms", 1000 * cost.cpu_s / count, server.name)

    requests = []
    for number in range(count):
        offset_s = 20 + number / count
        now = time_at(READING_S * (ticks - 1) + offset_s)
        current = "".join(f"{now},device-{device},0,1,2,3\n" for device in range(devices))
        requests.append(f"{current}{time_at(offset_s)},device-0,0,1,2,3\n".encode())
    with measuring(server) as cost:
        server.copy("readings", requests)
    run.record(f"{title}, batch with one late row, ms", 1000 * cost.cpu_s / count, server.name)

    server.check_count("readings", devices * ticks + len(places) + count * (devices + 1))
    server.check_count("readings WHERE m0 = -1", 2 * len(places))


def writers(run: Run) -> None:
    clients = run.scaled(200, least=4)
    for server in (run.postgres(), run.meridian()):
        with server:
            for rows in (1, 20):
                table = f"written_{rows}"
                server.execute(create_readings(table, has_key=True))
                server.organize(table)

                values = ", ".join(f"(now(), 'device-:client_id-{row}', :v, :v, 2.5, 3.5)" for row in range(rows))
                script = f"\\set v random(1, 9999)\nINSERT INTO {table} VALUES {values}"
                cpu_s, count = transaction_cpu_s(server, run.repeats(10), f"--client={clients}", scripts=[script])
                server.check_count(table, rows * count)
                run.record(f"{clients} writers, INSERT of {rows}, ms", 1000 * cpu_s, server.name)


def pgbench(run: Run) -> None:
    for server in (run.postgres(), run.meridian()):
        with server:
            server.pgbench("--initialize", f"--scale={run.scaled(10, least=1)}")
            _, warm_up_count = transaction_cpu_s(server, run.repeats(10), "--client=4")

            syncs_before = server.sync_count() if isinstance(server, Meridian) else 0
            cpu_s, count = transaction_cpu_s(server, run.repeats(10), "--client=4")
            server.check_count("pgbench_history", warm_up_count + count)
            run.record("transaction, ms", 1000 * cpu_s, server.name)
            if isinstance(server, Meridian):
                run.record("syncs of a transaction", (server.sync_count() - syncs_before) / count)


def queue(run: Run) -> None:
    for server in (run.postgres(), run.meridian()):
        with server:
            run.record("two statements, jobs/s", job_rate(run, server, consume_in_two_statements), server.name)
            run.record("one statement, jobs/s", job_rate(run, server, consume_in_one_statement), server.name)


def job_rate(run: Run, server: SqlServer, consume: Callable[[SqlServer], bool]) -> float:
    """Two producers upsert jobs, and one consumer deletes them. A deadlock is an error."""
    server.execute("DROP TABLE IF EXISTS jobs", "CREATE TABLE jobs (id int PRIMARY KEY, n int)")
    options = ["--no-vacuum", "--client=2", f"--time={run.repeats(10)}"]

    count = 0
    started = time.monotonic()
    with ThreadPoolExecutor() as pool:
        producers = pool.submit(server.pgbench, *options, scripts=[PRODUCE])
        while not producers.done():
            count += consume(server)

    if "number of failed transactions: 0 " not in producers.result():
        raise RuntimeError(producers.result())
    return count / (time.monotonic() - started)


def consume_in_two_statements(server: SqlServer) -> bool:
    with server.connection.transaction():
        jobs = server.ask(NEXT_JOB)
        if jobs:
            server.execute(f"DELETE FROM jobs WHERE id = {jobs[0][0]}")
    return bool(jobs)


def consume_in_one_statement(server: SqlServer) -> bool:
    return bool(server.query(f"DELETE FROM jobs WHERE id = ({NEXT_JOB})").command_tuples)


STEPS: dict[str, Step] = {
    "protocols": protocols,
    "keyed-copy": keyed_copy,
    "memory": memory,
    "late": late,
    "writers": writers,
    "pgbench": pgbench,
    "queue": queue,
}
