#!/usr/bin/env python3
"""Measures queries and COPY under a policy of row-level security, beside the same condition written out.

    cargo build --release
    python3 benches/peers/policies.py

The script starts its own node on loopback.
"""

import argparse
import statistics
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import environment
from servers import Meridian

TENANTS = 100
CONDITION = "tenant = current_setting('app.tenant')::int"
QUERIES = {
    "the newest rows": "SELECT * FROM t WHERE {} ORDER BY time DESC LIMIT 20",
    "one hour of a device": "SELECT avg(v) FROM t WHERE {} AND device = 3 AND time < '2024-01-01 01:00'",
    "hourly buckets": "SELECT time_bucket('1 hour', time), avg(v) FROM t WHERE {} GROUP BY 1",
    "the last row of each device": "SELECT DISTINCT ON (device) * FROM t WHERE {} ORDER BY device, time DESC",
    "a join": "SELECT name, max(v) FROM t JOIN devices ON id = device WHERE {} GROUP BY 1",
}


def prepare(node: Meridian, row_count: int) -> None:
    node.execute(
        "CREATE TABLE t (time timestamptz NOT NULL, tenant int, device int, v float8) WITH (tsdb.hypertable)",
        f"""INSERT INTO t SELECT timestamptz '2024-01-01' + i / 1000 * interval '5 min', i % {TENANTS},
            i / {TENANTS} % 10, random() FROM generate_series(0, {row_count - 1}) i""",
        "CREATE TABLE devices AS SELECT id, 'device ' || id AS name FROM generate_series(0, 9) id",
        "CREATE ROLE guarded; CREATE ROLE exempt BYPASSRLS; GRANT ALL ON t, devices TO guarded, exempt",
        f"ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON t USING ({CONDITION})",
        "SET app.tenant = 7",
    )


def ratio(node: Meridian, run_count: int, guarded: Callable[[], object], exempt: Callable[[], object]) -> float:
    """The median time under the policy, over that without it. The two take turns, so that noise hits both."""
    times: dict[str, list[float]] = {"guarded": [], "exempt": []}
    for run in range(run_count):
        for role, work in [("guarded", guarded), ("exempt", exempt)][:: 1 if run % 2 else -1]:
            node.execute(f"SET ROLE {role}")
            started = time.perf_counter()
            work()
            times[role].append(time.perf_counter() - started)
    node.execute("RESET ROLE")
    return statistics.median(times["guarded"]) / statistics.median(times["exempt"])


def copy_rows(node: Meridian, rows: bytes) -> None:
    with node.connections[0].cursor().copy("COPY t FROM STDIN") as copy:
        copy.write(rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, default=environment.RELEASE / "meridian")
    parser.add_argument("--port", type=int, default=25_000, help="the first of four free ports")
    parser.add_argument("--rows", type=int, default=4_000_000)
    arguments = parser.parse_args()
    environment.enter()  # type: ignore[no-untyped-call]
    with Meridian(arguments.port, arguments.binary.resolve(), []) as node:
        prepare(node, arguments.rows)
        for state in ["fresh", "compressed"]:
            if state == "compressed":
                node.execute("SELECT compress_chunk(chunk) FROM show_chunks('t') chunk")
            for name, query in QUERIES.items():
                guarded, exempt = (partial(node.execute, query.format(text)) for text in ["true", CONDITION])
                print(f"{name + ', ' + state:50} {ratio(node, 60, guarded, exempt):6.2f}", flush=True)
        rows = "".join(f"2025-01-01 {i % 24}:00\t7\t{i % 10}\t{i}\n" for i in range(arguments.rows // 8)).encode()
        load = partial(copy_rows, node, rows)
        print(f"{'rate of COPY':50} {1 / ratio(node, 15, load, load):6.2f}")


if __name__ == "__main__":
    main()
