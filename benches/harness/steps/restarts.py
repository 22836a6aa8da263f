"""Restarts three access nodes and three data nodes in turn under load, and finds the longest wait of any write."""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any

from ..databases import Meridian, Topology
from ..run import Run, Step

WRITERS = 6
DEVICES = 24
SCHEMA = f"""
CREATE TABLE readings (time timestamptz NOT NULL, device int NOT NULL, writer int, number int);
SELECT create_hypertable('readings', 'time', 'device', 12);
CREATE TABLE counters (writer int PRIMARY KEY, writes int);
INSERT INTO counters SELECT generate_series(0, {WRITERS - 1}), 0
"""
INSERT = f"INSERT INTO readings SELECT now(), device, %s, %s FROM generate_series(1, {DEVICES}) device"
# The processes must leave the cores some room, or writes wait for them instead of for a restart.
PAUSE_S = 0.1
# A node that is back gets its chunks again after five seconds. That belongs to its restart.
PHASE_S = 7


@dataclass
class Writer:
    """Even writers insert. Odd ones also count their write, in a transaction that holds a row's lock."""

    number: int
    longest_s: float = 0
    acknowledged: int = 0

    def run(self, cluster: Meridian, stop: threading.Event) -> None:
        """A write lasts from its first attempt until it is acknowledged, with new connections and repetitions."""
        import psycopg

        hosts = ",".join(cluster.address("sql", (self.number + offset) % 3) for offset in range(3))
        url = f"postgresql://meridian@{hosts}/meridian?sslmode=disable&gssencmode=disable"
        connection = cluster.connect(url)
        started = time.monotonic()
        while not stop.is_set():
            try:
                if connection.closed:
                    connection = cluster.connect(url)
                self.write(connection)
            except psycopg.Error:
                continue

            self.longest_s = max(self.longest_s, time.monotonic() - started)
            self.acknowledged += 1
            time.sleep(PAUSE_S)
            started = time.monotonic()

    def write(self, connection: Any) -> None:
        if self.number % 2 == 0:
            connection.execute(INSERT, (self.number, self.acknowledged))
            return
        with connection.transaction():
            connection.execute("UPDATE counters SET writes = writes + 1 WHERE writer = %s", (self.number,))
            connection.execute(INSERT, (self.number, self.acknowledged))


def restarts(run: Run, stop_signal: signal.Signals) -> None:
    writers = [Writer(number) for number in range(WRITERS)]
    stop = threading.Event()
    cluster = run.meridian(topology=Topology(access=3, data=3, replicas=2), is_patient=False)
    with cluster, ThreadPoolExecutor(WRITERS) as pool:
        cluster.wait_for(partial(is_whole, cluster))
        cluster.execute(SCHEMA)

        running = [pool.submit(writer.run, cluster, stop) for writer in writers]
        try:
            restart_all(run, cluster, writers, stop_signal)
        finally:
            stop.set()
        for writer in running:
            writer.result()

        cluster.open_session()
        count_writes(run, cluster, writers)


def restart_all(run: Run, cluster: Meridian, writers: list[Writer], stop_signal: signal.Signals) -> None:
    # The first writes create the chunks, and do not count.
    time.sleep(run.repeats(PHASE_S))
    take_longest_ms(writers)
    time.sleep(run.repeats(PHASE_S))
    run.record("longest write without a restart, ms", take_longest_ms(writers))

    for node in range(len(cluster.roles)):
        cluster.stop_node(node, stop_signal)
        time.sleep(run.repeats(3))
        cluster.start_node(node)
        time.sleep(1)
        cluster.wait_for(partial(is_whole, cluster))
        time.sleep(run.repeats(PHASE_S))
    run.record("longest write, ms", take_longest_ms(writers))


def count_writes(run: Run, cluster: Meridian, writers: list[Writer]) -> None:
    rows = cluster.connection.execute("SELECT writer, number, count(*) FROM readings GROUP BY 1, 2")
    found = {(writer, number): count for writer, number, count in rows}
    counts = [found.get((writer.number, number), 0) for writer in writers for number in range(writer.acknowledged)]

    run.record("acknowledged", len(counts))
    run.record("lost", sum(count < DEVICES for count in counts))
    run.record("doubled", sum(count > DEVICES for count in counts))


def take_longest_ms(writers: list[Writer]) -> float:
    longest_s = max(writer.longest_s for writer in writers)
    for writer in writers:
        writer.longest_s = 0
    return 1000 * longest_s


def is_whole(cluster: Meridian) -> bool:
    placement = cluster.status()["placement"]
    return bool(placement and placement["may_lose_access_node"] and not placement["under_replicated"])


STEPS: dict[str, Step] = {
    "restarts": partial(restarts, stop_signal=signal.SIGTERM),
    "crashes": partial(restarts, stop_signal=signal.SIGKILL),
}
