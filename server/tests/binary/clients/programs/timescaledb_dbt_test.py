"""dbt-timescaledb: its three materializations with their policies, built, built again, and documented."""

import json
import os
import sys
from pathlib import Path

from steps_test import expect, psql, run, step, write

env = os.environ
target = {"type": "timescaledb", "host": env["PGHOST"], "port": int(env["PGPORT"]), "user": env["PGUSER"]}
target |= {"password": "", "dbname": "app", "schema": "public"}
write("profiles.yml", json.dumps({"plant": {"target": "test", "outputs": {"test": target}}}))
flags = {"send_anonymous_usage_stats": False}
write("dbt_project.yml", json.dumps({"name": "plant", "profile": "plant", "flags": flags}))


def model(name: str, query: str, **config: object) -> None:
    write(f"models/{name}.sql", f"{{{{ config({config!r}) }}}}\n{query}")


def dbt(*arguments: str) -> str:
    return run(str(Path(sys.executable).with_name("dbt")), "--quiet", *arguments)


ROWS = (
    "SELECT timestamptz '2024-01-01Z' + n * interval '12 hours' AS time, n % 2 AS site, n FROM generate_series(0, 3) n"
)
policies = {
    "compression": {"after": "interval '90 years'", "segmentby": ["site"], "orderby": "time DESC"},
    "retention_policy": {"drop_after": "interval '100 years'"},
}
hypertable = {"materialized": "hypertable", "main_dimension": "time"}
psql(f"CREATE TABLE existing AS {ROWS}; SELECT create_hypertable('existing', 'time', migrate_data => true)")
# The adapter omits a semicolon after the indexes of the other materializations. And when it builds a hypertable again,
# the index of a reorder policy stays with the old table.
kept = {"materialized": "virtual_hypertable", "reorder_policy": {"index": {"columns": ["n"]}, "create_index": True}}
model("existing", "--", chunk_time_interval="interval '1 day'", **kept, **policies)
model("readings", ROWS, indexes=[{"columns": ["site", "time"]}], **hypertable, **policies)
by_site = {"column_name": "site", "type": "by_hash", "number_partitions": 2}
model("empty", ROWS, empty_hypertable=True, dimensions=[by_site], **hypertable)
model(
    "counted",
    "SELECT 1::bigint AS time",
    integer_now_func="tick",
    integer_now_func_sql="SELECT 5::bigint",
    **hypertable,
)
model(
    "daily",
    "SELECT time_bucket(interval '1 day', time) AS day, sum(n) FROM {{ ref('readings') }} GROUP BY 1",
    materialized="continuous_aggregate",
    refresh_policy={
        "start_offset": "interval '30 days'",
        "end_offset": "null",
        "schedule_interval": "interval '1 day'",
    },
)

for arguments in [[], ["--select", "daily"], ["--full-refresh"]]:
    step(f"run {arguments}", lambda arguments=arguments: dbt("run", *arguments))
    expect("aggregate", lambda: psql("SELECT sum FROM daily ORDER BY day"), "1\n5\n")
    expect("empty", lambda: psql("SELECT count(*) FROM empty"), "0\n")
    expect("jobs", lambda: psql("SELECT count(*) FROM timescaledb_information.jobs WHERE job_id >= 1000"), "6\n")
step("documentation", lambda: dbt("docs", "generate"))
expect("catalog", lambda: len(json.loads(Path("target/catalog.json").read_text())["nodes"]), 5)
