"""Queries and COPY under a policy of row-level security, beside the same condition written out."""

import statistics
from collections.abc import Callable
from functools import partial

from ..databases import Meridian
from ..meter import wall_s
from ..run import Run, Step

TENANTS = 100
CONDITION = "tenant = current_setting('app.tenant')::int"
QUERIES = {
    "the newest rows": "SELECT * FROM t WHERE {} ORDER BY time DESC LIMIT 20",
    "one hour of a device": "SELECT avg(v) FROM t WHERE {} AND device = 3 AND time < '2024-01-01 01:00'",
    "hourly buckets": "SELECT time_bucket('1 hour', time), avg(v) FROM t WHERE {} GROUP BY 1",
    "the last row of each device": "SELECT DISTINCT ON (device) * FROM t WHERE {} ORDER BY device, time DESC",
    "a join": "SELECT name, max(v) FROM t JOIN devices ON id = device WHERE {} GROUP BY 1",
}


def policies(run: Run) -> None:
    row_count = run.scaled(4_000_000)
    with run.meridian() as node:
        node.execute(
            "CREATE TABLE t (time timestamptz NOT NULL, tenant int, device int, v float8) WITH (tsdb.hypertable)",
            f"""INSERT INTO t SELECT timestamptz '2024-01-01' + i / 1000 * interval '5 min', i % {TENANTS},
                i / {TENANTS} % 10, random() FROM generate_series(0, {row_count - 1}) i""",
            "CREATE TABLE devices AS SELECT id, 'device ' || id AS name FROM generate_series(0, 9) id",
            "CREATE ROLE guarded; CREATE ROLE exempt BYPASSRLS; GRANT ALL ON t, devices TO guarded, exempt",
            f"ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON t USING ({CONDITION})",
            "SET app.tenant = 7",
        )

        for state in ("fresh", "compressed"):
            if state == "compressed":
                node.compact("t")
            for name, query in QUERIES.items():
                guarded = partial(node.query, query.format("true"))
                exempt = partial(node.query, query.format(CONDITION))
                run.record(f"{name}, {state}", time_ratio(node, run.repeats(60), guarded, exempt))

        rows = "".join(f"2025-01-01 {row % 24}:00,7,{row % 10},{row}\n" for row in range(row_count // 8))
        load = partial(node.copy, "t", [rows.encode()])
        run.record("rate of COPY", 1 / time_ratio(node, run.repeats(15), load, load))


def time_ratio(node: Meridian, rounds: int, guarded: Callable[[], object], exempt: Callable[[], object]) -> float:
    """The median time under the policy, over that without it. The two take turns, so that noise hits both."""
    turns = [("guarded", guarded), ("exempt", exempt)]
    times: dict[str, list[float]] = {"guarded": [], "exempt": []}
    for _ in range(rounds):
        turns.reverse()
        for role, work in turns:
            node.execute(f"SET ROLE {role}")
            times[role].append(wall_s(work))

    node.execute("RESET ROLE")
    return statistics.median(times["guarded"]) / statistics.median(times["exempt"])


STEPS: dict[str, Step] = {"policies": policies}
