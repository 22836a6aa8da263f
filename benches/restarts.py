#!/usr/bin/env python3
"""Restarts three access nodes and three data nodes in turn under load, and prints the longest wait of any write.

    target/python/bin/python benches/restarts.py target/release/meridian [--signal KILL] [--json FILE]

A write lasts from its first attempt until it is acknowledged, with new connections and repetitions. The last line
compares the rows with the acknowledged writes.
"""

import argparse
import json
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import psycopg

SCHEMA = """
CREATE TABLE readings (time timestamptz NOT NULL, device int NOT NULL, writer int, number int);
SELECT create_hypertable('readings', 'time', 'device', 12);
CREATE TABLE counters (writer int PRIMARY KEY, writes int);
INSERT INTO counters SELECT generate_series(0, 5), 0
"""
DEVICES = 24
INSERT = f"INSERT INTO readings SELECT now(), device, %s, %s FROM generate_series(1, {DEVICES}) device"
WRITERS = 6
# The processes must leave the cores some room, or writes wait for them instead of for a restart.
PAUSE_SECONDS = 0.1
# A node that is back gets its chunks again after five seconds. That belongs to its restart.
SETTLE_SECONDS = 7


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            sys.exit("the cluster does not become whole")
        time.sleep(0.2)


class Cluster:
    def __init__(self, binary: Path, directory: Path) -> None:
        self.binary, self.directory = binary, directory
        self.reservations: list[socket.socket] = []
        names = ("an1", "an2", "an3", "dn1", "dn2", "dn3")
        self.ports = {name: [self.reserve_port() for _ in range(3)] for name in names}
        self.addresses = [f"127.0.0.1:{ports[1]}" for ports in list(self.ports.values())[:3]]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def reserve_port(self) -> int:
        """Binds without listening, so that the kernel assigns the port to nobody else while its node is down."""
        reservation = socket.socket()
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        self.reservations.append(reservation)
        return int(reservation.getsockname()[1])

    def start(self, name: str) -> None:
        listeners = zip(("sql", "cluster", "admin"), self.ports[name], strict=True)
        flags = [f"--{service}-listen=127.0.0.1:{port}" for service, port in listeners]
        flags += [f"--role={'access' if name.startswith('an') else 'data'}", f"--join={','.join(self.addresses)}"]
        flags += [f"--name={name}", f"--data-dir={self.directory / name}", "--grpc-listen=127.0.0.1:0", "--shards=1"]
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen([self.binary, "start", *flags], stdout=log, stderr=log)

    def run(self, *words: str) -> bytes:
        return subprocess.run([self.binary, "cluster", *words], check=True, capture_output=True).stdout

    def ask(self, *words: str) -> bytes:
        return self.run(*words, f"--cluster={','.join(self.addresses)}")

    def is_whole(self) -> bool:
        placement = json.loads(self.ask("status", "--json"))["placement"] or {}
        return bool(placement.get("may_lose_access_node")) and not placement["under_replicated"]

    def leader(self) -> str:
        address = json.loads(self.ask("status", "--json"))["leader_address"]
        return f"an{self.addresses.index(address) + 1}"

    def target(self, first: int) -> str:
        ports = ",".join(str(self.ports[f"an{(first + at) % 3 + 1}"][0]) for at in range(3))
        return f"host=127.0.0.1,127.0.0.1,127.0.0.1 port={ports} user=meridian sslmode=disable gssencmode=disable"

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
        for reservation in self.reservations:
            reservation.close()


@dataclass
class Writer:
    """Even writers insert. Odd ones also count their write, in a transaction that holds a row's lock."""

    number: int
    target: str
    longest: float = 0
    acknowledged: int = 0
    errors: Counter[str] = field(default_factory=Counter)

    def run(self, stop: threading.Event) -> None:
        connection, started = None, time.monotonic()
        while not stop.is_set():
            try:
                connection = connection or psycopg.connect(self.target, autocommit=True)
                self.write(connection)
            except psycopg.Error as error:
                self.errors[error.sqlstate or "closed"] += 1
                connection = connection if connection and not connection.closed else None
                continue
            self.longest, self.acknowledged = max(self.longest, time.monotonic() - started), self.acknowledged + 1
            time.sleep(PAUSE_SECONDS)
            started = time.monotonic()

    def write(self, connection: psycopg.Connection) -> None:
        if self.number % 2 == 0:
            connection.execute(INSERT, (self.number, self.acknowledged))
            return
        with connection.transaction():
            connection.execute("UPDATE counters SET writes = writes + 1 WHERE writer = %s", (self.number,))
            connection.execute(INSERT, (self.number, self.acknowledged))


def report(title: str, writers: list[Writer]) -> float:
    """Prints and returns the milliseconds of the longest write since the last report."""
    longest_ms = max(writer.longest for writer in writers) * 1000
    errors = sum((writer.errors for writer in writers), Counter[str]())
    print(f"{title:18} longest write {longest_ms:5.0f} ms  {dict(errors) or ''}")
    for writer in writers:
        writer.longest, writer.errors = 0, Counter()
    return longest_ms


def restart_all(cluster: Cluster, writers: list[Writer], stop_signal: signal.Signals) -> dict[str, float]:
    time.sleep(SETTLE_SECONDS)
    report("start", writers)
    time.sleep(SETTLE_SECONDS)
    quiet_ms, restarts_ms = report("no restart", writers), []
    for name in cluster.ports:
        title = f"{name} (leader)" if name == cluster.leader() else name
        cluster.processes[name].send_signal(stop_signal)
        cluster.processes[name].wait()
        time.sleep(3)
        restarts_ms.append(report(f"stop {title}", writers))
        cluster.start(name)
        time.sleep(1)
        wait_until(cluster.is_whole)
        time.sleep(SETTLE_SECONDS)
        restarts_ms.append(report(f"start {name}", writers))
    return {"longest write, ms": max(restarts_ms), "longest write without a restart, ms": quiet_ms}


def measure(cluster: Cluster, stop_signal: signal.Signals) -> dict[str, float]:
    for name in cluster.ports:
        cluster.start(name)
    cluster.run("init", "--replication-factor=2", f"--cluster={cluster.addresses[0]}")
    wait_until(cluster.is_whole)
    time.sleep(3)
    with psycopg.connect(cluster.target(0), autocommit=True) as connection:
        connection.execute(SCHEMA)
    stop, writers = threading.Event(), [Writer(number, cluster.target(number)) for number in range(WRITERS)]
    threads = [threading.Thread(target=writer.run, args=(stop,)) for writer in writers]
    for thread in threads:
        thread.start()
    try:
        waits = restart_all(cluster, writers, stop_signal)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    with psycopg.connect(cluster.target(0)) as connection:
        rows = connection.execute("SELECT writer, number, count(*) FROM readings GROUP BY 1, 2")
        found = {(writer, number): count for writer, number, count in rows}
    counts = [found.get((writer.number, at), 0) for writer in writers for at in range(writer.acknowledged)]
    lost, doubled = sum(count < DEVICES for count in counts), sum(count > DEVICES for count in counts)
    print(f"{len(counts)} writes acknowledged, {lost} lost, {doubled} doubled by a repetition")
    return waits | {"acknowledged": len(counts), "lost": lost, "doubled": doubled}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--signal", choices=["TERM", "KILL"], default="TERM")
    parser.add_argument("--json", type=Path, help="write the figures to this file, too")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(arguments.binary.resolve(), Path(directory))
        try:
            figures = measure(cluster, signal.Signals[f"SIG{arguments.signal}"])
        finally:
            cluster.kill()
    if arguments.json:
        arguments.json.write_text(json.dumps(figures, indent=1))


main()
