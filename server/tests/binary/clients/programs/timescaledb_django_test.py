"""django-timescaledb: migrations that create and change hypertables, and its query sets."""

from datetime import UTC, datetime, timedelta
from typing import Any

import django
from django.conf import settings
from django.db import connection, models
from steps_test import expect, psql
from timescale.db.models.aggregates import First, Last
from timescale.db.models.fields import TimescaleDateTimeField
from timescale.db.models.managers import TimescaleManager

settings.configure(
    DATABASES={"default": {"ENGINE": "timescale.db.backends.postgresql", "NAME": "app"}}, TIME_ZONE="UTC"
)
django.setup()
START, DAY = datetime(2024, 1, 1, tzinfo=UTC), timedelta(days=1)


class Reading(models.Model):
    time = TimescaleDateTimeField(interval="1 day")
    value = models.FloatField()
    objects = TimescaleManager()

    class Meta:
        app_label = "plant"


class Event(models.Model):
    time = models.DateTimeField()

    class Meta:
        app_label = "plant"


def alter(model: type[models.Model], interval: str) -> str:
    field = TimescaleDateTimeField(interval=interval)
    field.set_attributes_from_name("time")
    with connection.schema_editor() as editor:
        editor.alter_field(model, model._meta.get_field("time"), field)
    table = model._meta.db_table
    return psql(f"SELECT time_interval FROM timescaledb_information.dimensions WHERE hypertable_name = '{table}'")


def each(buckets: models.QuerySet, aggregate: models.Aggregate) -> list[Any]:
    return [row["result"] for row in buckets.annotate(result=aggregate).order_by("bucket")]


with connection.schema_editor() as editor:
    editor.create_model(Reading)
    editor.create_model(Event)
Event.objects.create(time=START)
readings, mean = Reading.objects, models.Avg("value")
readings.bulk_create(Reading(time=START + days * DAY, value=days) for days in [0, 2, 40])
expect("table with rows", lambda: (alter(Event, "2 days"), Event.objects.count()), ("2 days\n", 1))
expect("chunk interval", lambda: alter(Reading, "3 days"), "3 days\n")
expect("time_bucket", lambda: each(readings.time_bucket("time", "1 week"), mean), [1, 40])
expect("time_bucket_ng", lambda: each(readings.time_bucket_ng("time", "1 month"), mean), [1, 40])
expect("first", lambda: each(readings.time_bucket("time", "1 week"), First("value", "time")), [0, 40])
expect("last", lambda: each(readings.time_bucket("time", "1 week"), Last("value", "time")), [2, 40])
days = readings.filter(time__lt=START + 3 * DAY).time_bucket_gapfill("time", "1 day", START, START + 3 * DAY)
expect("time_bucket_gapfill", lambda: each(days, mean), [0, None, 2])
histogram = readings.time_bucket("time", "1 year").histogram("value", 0, 10, 2)
expect("histogram", lambda: [row["histogram"] for row in histogram], [[0, 2, 0, 1]])
