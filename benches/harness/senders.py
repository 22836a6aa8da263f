"""Concurrent senders on a cluster. Each sender has series of its own, and each of its requests has later times."""

import contextlib
import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import islice

from .databases import Meridian
from .databases.server import Send
from .loads import (
    POD_METRICS,
    SCRAPE_S,
    START_MS,
    batches,
    create_readings,
    gauges,
    label,
    pod_points,
    readings,
    sample,
    time_at,
)
from .meter import measuring, settle

METRICS = 10
TABLE = "points"


@dataclass(frozen=True)
class Load:
    protocol: str
    # Gives the requests of one sender.
    requests: Callable[["Load", int], list[bytes]]
    request_rows: int
    request_count: int
    # The series of one sender.
    series: int = 0
    # The statement that makes `TABLE` a hypertable. Without one, the first request creates the tables.
    layout: str = ""


def device_requests(load: Load, sender: int) -> list[bytes]:
    devices = range(sender * load.series, (sender + 1) * load.series)
    row_count = load.request_count * load.request_rows
    rows = readings(load.protocol, devices, row_count // load.series + 1, METRICS)
    return batches(load.protocol, islice(rows, row_count), load.request_rows)


def pod_requests(load: Load, sender: int) -> list[bytes]:
    count = load.series // len(POD_METRICS)
    pods = range(sender * count, (sender + 1) * count)
    rounds = load.request_count * load.request_rows // load.series
    return batches("remote", pod_points("remote", pods, rounds), load.request_rows)


def scrape_requests(load: Load, sender: int) -> list[bytes]:
    """The k-th name's share of the series falls with 1/k, as histograms have far more series than gauges."""
    names = random.Random(1).choices(range(200), [1 / rank for rank in range(1, 201)], k=load.request_rows)
    series = []
    for part, name in enumerate(names):
        labels = label("__name__", f"metric_{name}_total") + label("instance", f"host-{sender}-{part % 20}")
        series.append(labels + label("job", "node") + label("part", str(part)))

    samples = []
    for turn in range(load.request_count):
        now_ms = START_MS + 1000 * SCRAPE_S * turn
        samples += [sample(labels, gauges(part, turn, 1)[0], now_ms) for part, labels in enumerate(series)]
    return batches("remote", samples, load.request_rows)


def host_requests(load: Load, sender: int) -> list[bytes]:
    """The lines of a collector on one host, which has `series` series in each of its tables."""
    lines = []
    for turn in range(load.request_count):
        for row in range(load.request_rows):
            table, part = divmod(row, load.series)
            tags = f"host=host-{sender},part=p{part}"
            lines.append(f"t{table},{tags} used={turn}.5,free={part}.25 {START_MS + 1000 * turn}\n".encode())
    return batches("lines", lines, load.request_rows)


def insert_requests(load: Load, sender: int) -> list[bytes]:
    """The devices are drawn anew for each statement."""
    draw = random.Random(sender)
    statements = []
    for turn in range(load.request_count):
        devices = draw.sample(range(load.series), load.request_rows)
        rows = [f"('{time_at(turn)}', 'device-{sender}-{device}', {device}, 1.5, 2.5)" for device in devices]
        statements.append(f"INSERT INTO {TABLE} (time, device, job, m0, m1) VALUES {', '.join(rows)}".encode())
    return statements


def row_costs(cluster: Meridian, load: Load, senders_each: int) -> list[float]:
    """Each node's processor seconds for a row, with so many senders at each access node. The tables are dropped."""
    access_nodes = cluster.topology.access
    requests = [load.requests(load, sender) for sender in range(senders_each * access_nodes)]
    if load.layout:
        cluster.execute(create_readings(TABLE, METRICS), *load.layout.split(";"))

    with contextlib.ExitStack() as connections, ThreadPoolExecutor(len(requests)) as pool:
        senders = []
        for number, own in enumerate(requests):
            senders.append(connections.enter_context(cluster.sender(load.protocol, TABLE, number % access_nodes)))
            # The first request creates chunks and fills caches, and does not count.
            senders[-1](own.pop(0))

        idle_shares = settle(cluster)
        with measuring(cluster) as cost:
            list(pool.map(send_all, senders, requests))
            # Replicas still work after the last answer. Flushes mostly come later, and do not count.
            time.sleep(0.3)

    drop_tables(cluster, len(requests) * load.request_count * load.request_rows)
    measured_rows = len(requests) * (load.request_count - 1) * load.request_rows
    return [seconds / measured_rows for seconds in cost.without(idle_shares).node_s]


def send_all(send: Send, requests: list[bytes]) -> None:
    for request in requests:
        send(request)


def drop_tables(cluster: Meridian, expected_rows: int) -> None:
    tables = [str(name) for (name,) in cluster.ask("SELECT hypertable_name FROM timescaledb_information.hypertables")]
    cluster.check_count(f"({' UNION ALL '.join(f'SELECT 1 FROM {table}' for table in tables)}) loaded", expected_rows)
    cluster.execute(f"DROP TABLE {', '.join(tables)}")
