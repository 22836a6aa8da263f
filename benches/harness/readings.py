"""A day of readings, every 30 seconds from each device: the table, the usual questions, and a steady ingest."""

import contextlib
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

from .databases import DuckDb, SqlServer
from .loads import READING_S, START_MS, create_readings, time_at
from .meter import settle, wall_s

TICKS = 2880
# The steady ingest sends a batch of so many rows in each period, for up to a minute.
INGEST_ROWS = 1000
INGEST_PERIOD_S = 0.05
INGEST_BATCHES = 1200

END = time_at(READING_S * TICKS)
LAST_HOUR = f"time >= '{time_at(READING_S * TICKS - 3600)}' AND time < '{END}'"
LAST_MINUTES = f"time >= '{time_at(READING_S * TICKS - 300)}' AND time < '{END}'"
HOUR = "time_bucket(interval '1 hour', time)"
ONE_DEVICE = "FROM readings WHERE device = 'device-7'"
PANELS = {
    "device, last hour": f"SELECT time_bucket(interval '1 min', time), max(m0) {ONE_DEVICE} AND {LAST_HOUR} GROUP BY 1",
    "device, day": f"SELECT {HOUR}, avg(m0) {ONE_DEVICE} GROUP BY 1",
    "device, last point": f"SELECT time, m0 {ONE_DEVICE} ORDER BY time DESC LIMIT 1",
    "all, five minutes": f"SELECT device, max(m0) FROM readings WHERE {LAST_MINUTES} GROUP BY 1 ORDER BY 2, 1 LIMIT 10",
}
QUERIES = PANELS | {
    "all, last point": "SELECT DISTINCT ON (device) device, time, m0 FROM readings ORDER BY device, time DESC",
    "all, newest rows": "SELECT time, device, m0 FROM readings ORDER BY time DESC, device LIMIT 20",
    "all, hourly": f"SELECT count(*), sum(a) FROM (SELECT {HOUR}, device, avg(m0) a FROM readings GROUP BY 1, 2) s",
    "all, scan": "SELECT count(*), sum(m0 * m1) FROM readings WHERE m2 > m1",
    "one job": "SELECT time, device, m0 FROM readings WHERE job = 4711",
}


def load(server: SqlServer, devices: int, is_tuned: bool, has_key: bool = False) -> None:
    server.execute(create_readings("readings", has_key=has_key))
    if is_tuned:
        server.organize("readings")
    else:
        server.execute("SELECT create_hypertable('readings', 'time')")

    server.copy("readings", csv_batches(rows_query(devices, range(devices * TICKS)), 50_000))
    settle(server)


def rows_query(devices: int, rows: range) -> str:
    """DuckDB's query for some rows. Each value swings slowly around its device's level, with noise."""
    swing = f"abs((i // {devices} + i % {devices}) % 600 - 300)"
    values = [f"(hash(i % {devices} * 7 + {m}) % 5000 + {swing} + hash(i * 7 + {m}) % 40) / 100 m{m}" for m in range(3)]
    return (
        f"SELECT epoch_ms({START_MS} + i // {devices} * {1000 * READING_S}) AS time, 'device-' || i % {devices} device,"
        f" (hash(i) % {devices * TICKS // 4})::bigint job, {', '.join(values)}"
        f" FROM range({rows.start}, {rows.stop}) t(i)"
    )


def csv_batches(query: str, batch_rows: int) -> Iterator[bytes]:
    with DuckDb() as generator:
        csv = generator.directory / "rows.csv"
        generator.export(query, csv)
        with csv.open("rb") as file:
            yield from iter(lambda: b"".join(islice(file, batch_rows)), b"")


def steady_ingest(server: SqlServer, devices: int) -> contextlib.AbstractContextManager[list[float]]:
    """Goes on with the next day's rows."""
    rows = range(devices * TICKS, devices * TICKS + INGEST_BATCHES * INGEST_ROWS)
    batches = list(csv_batches(rows_query(devices, rows), INGEST_ROWS))
    return sending(server, "copy", iter(batches), INGEST_PERIOD_S)


@contextlib.contextmanager
def sending(server: SqlServer, protocol: str, requests: Iterator[bytes], period_s: float) -> Iterator[list[float]]:
    """Sends a request in each period while the block lasts, and collects the latencies."""
    ended = threading.Event()
    latencies: list[float] = []

    def send_all() -> None:
        with server.sender(protocol, "readings") as send:
            started = time.perf_counter()
            while not ended.wait(started + period_s * len(latencies) - time.perf_counter()):
                latencies.append(wall_s(send, next(requests)))

    with ThreadPoolExecutor() as pool:
        running = pool.submit(send_all)
        try:
            server.wait_for(lambda: latencies or running.done())
            yield latencies
        finally:
            ended.set()
        running.result()
