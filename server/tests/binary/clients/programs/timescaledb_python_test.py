"""The package timescaledb on SQLModel: hypertables from models, buckets, the columnstore, aggregates and jobs."""

from datetime import UTC, datetime, timedelta

import timescaledb as ts
from sqlmodel import Session, SQLModel, create_engine
from steps_test import URL, expect, psql, step

START, HOUR = datetime(2024, 1, 1, tzinfo=UTC), timedelta(hours=1)


class Reading(ts.TimescaleModel, table=True):
    sensor: int
    metric: float
    __chunk_time_interval__ = "INTERVAL 1 day"
    __drop_after__ = "INTERVAL 100 years"
    __enable_columnstore__ = True
    __columnstore_orderby__ = "time DESC"
    __columnstore_segmentby__ = "sensor"
    __columnstore_after__ = "90 years"


engine = ts.create_engine(URL)
SQLModel.metadata.create_all(engine)
for start in ["first start", "second start"]:
    step(start, lambda: ts.metadata.create_all(engine))
# A refresh cannot run in a transaction, and the engine of the package always begins one.
session = Session(create_engine(URL, isolation_level="AUTOCOMMIT"))
session.add_all(Reading(time=START + hours * HOUR, sensor=1, metric=hours) for hours in [0, 2, 24])
session.commit()


class Event(ts.TimescaleModel, table=True):
    kind: str


def filled() -> list[float]:
    rows = ts.time_bucket_gapfill_query(session, Reading, start=START, finish=START + 3 * HOUR, use_interpolate=True)
    return [row["avg"] for row in rows]


def refreshed() -> str:
    ts.refresh_continuous_aggregate(session, "daily", START, START + 48 * HOUR, force=True)
    return psql("SELECT * FROM daily ORDER BY 1 LIMIT 1").strip()


step("table with options", lambda: ts.create_table_with_hypertable(session, Event, segmentby="kind"))
expect("hypertables", lambda: sorted(of.hypertable_name for of in ts.list_hypertables(session)), ["event", "reading"])
expect("buckets", lambda: sorted(row["avg"] for row in ts.time_bucket_query(session, Reading, "1 day")), [1, 24])
expect("gaps", filled, [0, 1, 2])
expect("columnstore policies", lambda: "reading" in ts.list_columnstore_policies(session), True)
chunk = ts.show_chunks(session, "reading")[0]
ts.convert_to_columnstore(session, chunk)
expect("compressed", lambda: psql("SELECT count(*) FROM timescaledb_information.chunks WHERE is_compressed"), "1\n")
# Its `convert_to_rowstore` names a parameter `if_compressed`, which TimescaleDB's procedure does not have either.

query = "SELECT time_bucket('1 day', time) AS day, avg(metric) FROM reading GROUP BY 1"
step("aggregate", lambda: ts.create_continuous_aggregate(session, "daily", query, with_data=False))
expect("refresh", refreshed, "2024-01-01 00:00:00+00|1")
step("add column", lambda: ts.add_generated_aggregate_column(session, "daily", "peak", "float8", "max(metric)"))
expect("refresh again", refreshed, "2024-01-01 00:00:00+00|1|2")
step("policy", lambda: ts.add_continuous_aggregate_policy(session, "daily", "30 days", "1 day", "1 hour"))
step("remove policy", lambda: ts.remove_continuous_aggregate_policy(session, "daily"))

[job] = ts.list_jobs(session, "reading", "policy_retention")
step("alter job", lambda: ts.alter_job(session, job.job_id, schedule_interval="2 days", scheduled=False))
step("run job", lambda: ts.run_job(session, job.job_id))
expect("statistics", lambda: [of.total_failures or 0 for of in ts.get_job_stats(session, job.job_id)], [0])
step("delete job", lambda: ts.delete_job(session, job.job_id))
step("remove columnstore policy", lambda: ts.remove_columnstore_policy(session, "reading"))
expect("jobs", lambda: ts.list_jobs(session, "reading"), [])
expect("drop chunks", lambda: ts.drop_chunks(session, "reading", older_than=START + 24 * HOUR), [chunk])
