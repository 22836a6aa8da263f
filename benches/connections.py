#!/usr/bin/env python3
"""Measures the time of a connection with TLS and SCRAM, and the memory of 1,000 idle ones.

    target/python/bin/python benches/connections.py target/release/meridian
"""

import json
import pathlib
import resource
import statistics
import subprocess
import sys
import tempfile
import time

import psycopg

CONNECTIONS = 1000


def resident_mb(node):
    return int(pathlib.Path(f"/proc/{node.pid}/statm").read_text().split()[1]) * resource.getpagesize() / 1e6


def measure(node, certs):
    port = json.loads(node.stdout.readline())["sql"].split(":")[1]
    target = f"host=127.0.0.1 port={port} user=meridian sslmode=verify-full channel_binding=require gssencmode=disable"
    target += f" sslrootcert={certs}/ca.crt password={(certs / 'meridian/password').read_text()}"
    while psycopg.pq.PGconn.ping(target.encode()) != psycopg.pq.Ping.OK and node.poll() is None:
        time.sleep(0.1)
    with psycopg.connect(target) as first:
        first.execute("SELECT 1")
    before, times, idle = resident_mb(node), [], []
    for _ in range(CONNECTIONS):
        started = time.perf_counter()
        idle.append(psycopg.connect(target, autocommit=True))
        times.append(time.perf_counter() - started)
        idle[-1].execute("SELECT 1")
    print(f"a connection with TLS and SCRAM: median {statistics.median(times) * 1000:.1f} ms")
    print(f"{CONNECTIONS} idle connections: {resident_mb(node) - before:.0f} MB")


def main(binary):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([binary, "cert", "setup", "--node=n1=127.0.0.1"], cwd=folder, check=True, capture_output=True)
        ports = [f"--{port}-listen=127.0.0.1:0" for port in ("sql", "cluster", "admin")]
        start = [binary, "start", "--json", "--certs=certs/n1", "--log-filter=error", *ports]
        with subprocess.Popen(start, cwd=folder, stdout=subprocess.PIPE) as node:
            try:
                measure(node, pathlib.Path(folder) / "certs")
            finally:
                node.terminate()


main(pathlib.Path(sys.argv[1]).resolve())
