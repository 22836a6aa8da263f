"""Peewee: models, playhouse's migrator, pwiz, and queries with PostgreSQL's extensions."""

import os
from datetime import datetime, timedelta

import peewee as p
from playhouse import migrate
from playhouse import postgres_ext as x
from steps_test import python, raised, step

db = x.PostgresqlExtDatabase(os.environ["PGDATABASE"])


class Device(db.Model):
    name = p.CharField(30, unique=True)
    parent = p.ForeignKeyField("self", null=True, on_delete="SET NULL")
    about = x.BinaryJSONField(default=dict)
    note = x.JSONField(null=True)
    ports = x.ArrayField(p.IntegerField, default=list)
    flags = p.BitField()
    price = p.DecimalField(8, 2, default=0, constraints=[p.Check("price >= 0")])


class Reading(db.Model):
    device = p.ForeignKeyField(Device, backref="readings", on_delete="CASCADE")
    time = p.DateTimeField(index=True)
    value = p.DoubleField(constraints=[p.SQL("DEFAULT 0")])
    took = x.IntervalField(null=True)

    class Meta:
        primary_key = p.CompositeKey("device", "time")


step("create", lambda: db.create_tables([Device, Reading]))
step("create again", lambda: db.create_tables([Device, Reading]))
start = datetime(2024, 1, 1)
pump = Device.create(name="pump", about={"parts": [1, {"size": 2}]}, note={"a": "b"}, ports=[22, 80], flags=5)
Device.get_or_create(name="valve", parent=pump)
Reading.insert_many((pump, start + timedelta(hours=7 * n), n, timedelta(n)) for n in range(6)).execute()
names, day = Device.select(Device.name).order_by(Device.name), Reading.time.truncate("day").alias("day")
top = Device.select(Device.id, p.Value(1).alias("depth")).where(Device.parent.is_null()).cte("tree", recursive=True)
tree = top.union_all(Device.select(Device.id, top.c.depth + 1).join(top, on=Device.parent == top.c.id))
upsert = {"conflict_target": [Device.name], "update": {Device.price: Device.price + p.EXCLUDED.price}}
for name, query in {
    "contains": names.where(Device.about.contains({"parts": [1]})),
    "path": names.where(Device.about["parts"][1]["size"] == "2"),
    "json": names.where(Device.note["a"] == "b"),
    "any": names.where(Device.ports.contains_any(80, 443)),
    "slice": names.select(Device.ports[:1]),
    "bits": names.where(Device.flags.bin_and(4) != 0),
    "pattern": names.where(Device.name.iregexp("^P") | Device.name.endswith("ve")),
    "days": Reading.select(day, p.fn.SUM(Reading.took), p.fn.MAX(Reading.time.hour))
    .group_by(p.SQL("1"))
    .order_by(p.SQL("1")),
    "window": Reading.select(p.fn.SUM(Reading.value).over(order_by=[Reading.time], start=p.Window.preceding(1))),
    "epoch": Reading.select(p.fn.MIN(Reading.time.to_timestamp())),
    "tree": tree.select_from(tree.c.depth).order_by(tree.c.depth),
    "upsert": Device.insert(name="pump", price=2).on_conflict(**upsert).returning(Device.price),
    "update": Device.update(about=Device.about.concat({"new": 1})).where(Device.id == pump).returning(Device.about),
}.items():
    step(name, lambda query=query: list(query.tuples().execute()))
step("prefetch", lambda: [len(d.readings) for d in p.prefetch(Device.select().order_by(Device.id), Reading.select())])
step("cursor", db.atomic()(lambda: len(list(x.ServerSide(Reading.select(), array_size=4)))))
step("unique", lambda: raised(db.atomic()(lambda: Device.create(name="pump"))))
m = migrate.PostgresqlMigrator(db)
for change in [
    m.add_column("device", "state", p.CharField(default="new")),
    m.rename_column("device", "state", "status"),
    m.drop_not_null("device", "status"),
    m.alter_column_type("device", "status", p.TextField()),
    m.add_index("device", ["status", "name"], unique=True),
    m.add_constraint("device", "short", p.Check("length(status) < 9")),
    m.drop_column("device", "flags"),
    m.rename_table("device", "machine"),
]:
    step("change", db.atomic()(change.run))
for part in [db.get_columns, db.get_indexes, db.get_primary_keys, db.get_foreign_keys]:
    step(part.__name__, lambda part=part: sorted(part("machine")) + sorted(part("reading")))
step("pwiz", lambda: python("-m", "pwiz", "-e", "postgresql", db.database))
