"""Ibis: tables from data frames, their schemas, and the expressions of an analysis."""

import os

import ibis
import pandas as pd
from ibis import _
from steps_test import step

env = os.environ
db = ibis.postgres.connect(host=env["PGHOST"], port=env["PGPORT"], user=env["PGUSER"], database=env["PGDATABASE"])
times = pd.date_range("2024-01-01", periods=12, freq="5h")
frame = pd.DataFrame({"time": times, "device": ["a", "b", "c"] * 4, "value": [n * 1.5 for n in range(12)]})
step("create", lambda: db.create_table("readings", frame).schema())
step("overwrite", lambda: db.create_table("readings", frame, overwrite=True).count().execute())
step("insert", lambda: db.insert("readings", frame.tail(1).assign(device="d")))
kinds = {"a": "array<int64>", "b": "decimal(9, 2)", "c": "json", "d": "uuid", "e": "!timestamp('UTC')", "f": "inet"}
step("types", lambda: db.create_table("kinds", schema=ibis.schema(kinds)).schema())
t = db.table("readings")
sites = ibis.memtable({"device": ["a", "b"], "site": ["roof", "cellar"]})
step("view", lambda: db.create_view("high", t.filter(_.value > 9)).count().execute())
step("lists", lambda: (db.list_tables(like="^[^i]"), db.current_database, db.current_catalog))
by_device = ibis.window(group_by="device", order_by="time")
for name, query in {
    "groups": lambda: t.group_by("device").agg(_.value.mean(), _.value.median(), _.time.argmax(_.value), _.count()),
    "spread": lambda: t.agg([_.value.std().round(6), _.value.quantile(0.25), _.device.nunique(), _.device.mode()]),
    "buckets": lambda: t.group_by(_.time.bucket(hours=12).name("b")).agg(_.value.sum(where=_.device != "a")),
    "days": lambda: t.select(_.time.truncate("D"), _.time.day_of_week.full_name(), _.time.epoch_seconds()),
    "formats": lambda: t.select(_.time.strftime("%Y/%m/%d %H"), _.time + ibis.interval(days=1), _.time.date()),
    "windows": lambda: t.select(_.value.lag().over(by_device), _.value.cumsum(order_by="time"), _.value.rank()),
    "join": lambda: t.left_join(sites, "device").group_by("site").agg(_.value.max()),
    "anti": lambda: t.anti_join(sites, "device").device.value_counts(),
    "asof": lambda: t.asof_join(t.view().filter(_.device == "a"), "time").select("time", "value_right"),
    "texts": lambda: t.select(_.device.upper().lpad(3, "-"), _.device.re_extract("(a)", 1), _.device.find("b")),
    "arrays": lambda: t.group_by("device").agg(v=_.value.collect(order_by="time")).select(_.v[1], _.v.length()),
    "map": lambda: t.select(x=ibis.array([_.value, 1.0]).map(lambda v: v + 1).filter(lambda v: v > 2).sort().unnest()),
    "pivot": lambda: t.pivot_wider(id_cols=[], names_from="device", values_from="value", values_agg="sum", names="ab"),
    "distinct": lambda: t.select("device").distinct().difference(sites.select("device")),
    "histogram": lambda: t.value.histogram(nbins=3).value_counts(),
    "sample": lambda: t.sample(0.5).agg(is_part=_.count() <= 13),
    "describe": lambda: t.select("value").describe().select("name", "count", "p50"),
    "cache": lambda: t.filter(_.value < 3).cache(),
    "sql": lambda: db.sql("SELECT device, max(time) AS last FROM readings GROUP BY 1").filter(_.device < "c"),
}.items():
    step(name, lambda query=query: sorted(map(str, query().execute().values.tolist())))
step("batches", lambda: sum(batch.num_rows for batch in t.to_pyarrow_batches(chunk_size=5)))
step("drop", lambda: (db.drop_view("high"), db.truncate_table("readings"), db.drop_table("kinds")))
