"""Django: migrations forwards and backwards, inspectdb, the admin, the ORM, fixtures and the test runner."""

import os
import sys

import django
from steps_test import psql, python, raised, step, write

write(
    "settings.py",
    """
    import os
    SECRET_KEY, ROOT_URLCONF, ALLOWED_HOSTS, USE_TZ, TIME_ZONE = "test", "urls", ["*"], True, "Europe/Berlin"
    DEFAULT_AUTO_FIELD, STATIC_URL = "django.db.models.BigAutoField", "/static/"
    PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
    DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
    APPS = ["admin", "auth", "contenttypes", "sessions", "messages", "postgres"]
    INSTALLED_APPS = [f"django.contrib.{app}" for app in APPS] + ["plant"]
    MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware",
                  "django.contrib.auth.middleware.AuthenticationMiddleware",
                  "django.contrib.messages.middleware.MessageMiddleware"]
    PROCESSORS = ["django.contrib.auth.context_processors.auth", "django.template.context_processors.request",
                  "django.contrib.messages.context_processors.messages"]
    TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True,
                  "OPTIONS": {"context_processors": PROCESSORS}}]
    """,
)
write(
    "urls.py",
    """
    from django.contrib import admin
    from django.urls import path
    from plant.models import Reading
    admin.site.register(Reading, date_hierarchy="time", search_fields=["device__name"], list_filter=["device"])
    urlpatterns = [path("admin/", admin.site.urls)]
    """,
)
write(
    "plant/tests.py",
    """
    from django.test import TestCase, TransactionTestCase
    from plant.models import Device, Site

    class RolledBack(TestCase):
        def test_a_device_is_found(self):
            Device.objects.create(name="a", site=Site.objects.create(code=1))
            self.assertEqual(Device.objects.filter(site__code=1).count(), 1)

    class Flushed(TransactionTestCase):
        reset_sequences = True

        def test_ids_begin_at_one(self):
            self.assertEqual(Device.objects.create(name="a", site=Site.objects.create(code=1)).pk, 1)
    """,
)
write("plant/__init__.py", "")
MODELS = """
    import uuid
    from django.contrib.postgres.fields import ArrayField, DateTimeRangeField
    from django.contrib.postgres.indexes import BrinIndex, GinIndex
    from django.db.models import *
    from django.db.models.functions import Lower, Now

    class Site(Model):
        code = IntegerField(primary_key=True)
        slug = SlugField(default="", db_comment="in URLs")

    class Tag(Model):
        id = AutoField(primary_key=True)
        word = CharField(max_length=20, unique=True)

    class Device(Model):
        name = CharField(max_length=30, db_index=True)
        site = ForeignKey(Site, CASCADE)
        tags = ManyToManyField(Tag)
        token = UUIDField(default=uuid.uuid4)
        address = GenericIPAddressField(null=True)
        about = JSONField(default=dict)
        ports = ArrayField(IntegerField(), default=list)
        rented = DateTimeRangeField(null=True)
        price = DecimalField(max_digits=8, decimal_places=2, default=0)
        added = DateTimeField(db_default=Now())
        serial = CharField(max_length=9, default="0")

        class Meta:
            db_table_comment = "what measures"
            indexes = [Index(Lower("name").desc(), name="lower_name"), GinIndex(fields=["about"], name="about"),
                       Index(fields=["-price"], include=["name"], condition=Q(price__gt=1), name="dear")]
            constraints = [UniqueConstraint(Lower("name"), "site", name="one_name"),
                           CheckConstraint(condition=Q(price__gte=0), name="no_gift")]

    class Reading(Model):
        device = ForeignKey(Device, CASCADE)
        time = DateTimeField()
        value = FloatField()
        level = PositiveSmallIntegerField(default=0)
        took = DurationField(null=True)
        twice = GeneratedField(expression=F("value") * 2, output_field=FloatField(), db_persist=True)

        class Meta:
            unique_together = [("device", "time")]
            indexes = [BrinIndex(fields=["time"], name="times")]
    """
CHANGES = {
    "code = IntegerField": "code = BigIntegerField",
    "id = AutoField": "id = BigAutoField",
    "max_length=30, db_index=True": "max_length=60, unique=True",
    'serial = CharField(max_length=9, default="0")': "serial = IntegerField(null=True)",
    "level = PositiveSmallIntegerField(default=0)": "level = IntegerField(default=0); good = BooleanField(default=1)",
    '[("device", "time")]': '[("time", "device")]',
}
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
sys.path.insert(0, os.getcwd())


def manage(line):
    step(line, lambda: python("-m", "django", *line.split()))


write("plant/models.py", MODELS)
psql("CREATE EXTENSION pgcrypto")
manage("makemigrations plant --name first")
manage("migrate")
for old, new in CHANGES.items():
    MODELS = MODELS.replace(old, new)
write("plant/models.py", MODELS)
for line in ["makemigrations plant --name second", "migrate", "migrate --check", "migrate plant 0001", "migrate"]:
    manage(line)
manage("inspectdb")
manage("createcachetable cached")
manage("test --noinput")


def work():
    from datetime import UTC, datetime, timedelta

    from django.contrib.auth.models import User
    from django.contrib.postgres import aggregates
    from django.db import connection, transaction
    from django.db import models as m
    from django.db.models import functions as f
    from django.test import Client
    from plant.models import Device, Reading, Site, Tag

    start, devices, readings = datetime(2024, 3, 30, tzinfo=UTC), Device.objects.order_by("name"), Reading.objects
    site, _ = Site.objects.get_or_create(code=1)
    for n, name in enumerate(["pump", "Valve"]):
        about = {"kind": name, "parts": [n, {"size": 2}], "none": None}
        extras = {"address": f"10.0.0.{n}", "ports": [n, 80], "rented": (start, None), "price": n + 1.5}
        device = devices.create(name=name, site=site, about=about, token=f"{n:032}", added=start, **extras)
        device.tags.add(Tag.objects.update_or_create(word="wet")[0])
        readings.bulk_create(Reading(device=device, time=start + timedelta(hours=7 * i), value=i) for i in range(9))
    latest = readings.filter(device=m.OuterRef("pk")).order_by("-time")
    by_time = {"partition_by": "device", "order_by": "time"}
    for lookup in [
        {"name__iexact": "PUMP"},
        {"name__iregex": "^v"},
        {"about__parts__1__size__gt": 1},
        {"about__contains": {"kind": "pump"}},
        {"about__has_any_keys": ["kind"]},
        {"about__kind__icontains": "alv"},
        {"about__kind__in": ["pump"]},
        {"about__none": None},
        {"ports__overlap": [1]},
        {"ports__0_1": [0]},
        {"ports__len": 2},
        {"rented__contains": start},
        {"rented__upper_inf": True},
        {"address__startswith": "10."},
        {"added__week_day": 7},
        {"added__date": start.date()},
        {"added__time__lt": "02:00"},
        {"tags__word": "wet"},
    ]:
        step(lookup, lambda lookup=lookup: [device.name for device in devices.filter(**lookup)])
    for name, expression in {
        "subquery": m.Subquery(latest.values("value")[:1]),
        "exists": m.Exists(latest.filter(value__gt=7)),
        "filtered": m.Count("reading", filter=m.Q(reading__value__gt=2), distinct=True),
        "array": aggregates.ArrayAgg("reading__value", order_by="-reading__time"),
        "text": aggregates.StringAgg("tags__word", ",", distinct=True, default=""),
        "json": aggregates.JSONBAgg("tags__word"),
        "slope": aggregates.RegrSlope("reading__twice", "reading__value"),
        "span": m.Max("reading__time") - m.Min("reading__time"),
        "object": f.JSONObject(name=f.Upper("name"), price=m.F("price") * 2),
        "list": f.JSONArray("name", "price"),
        "digest": f.SHA256("name"),
        "sha1": f.SHA1("name"),
        "concat": f.Concat(f.LPad("name", 7, m.Value("-")), f.Cast("price", m.TextField()), output_field=m.TextField()),
        "collate": f.Collate("name", "C"),
        "round": f.Round(f.Ln("price"), 3),
    }.items():
        step(name, lambda expression=expression: list(devices.annotate(x=expression).values_list("x", flat=True)))
    days = readings.values(day=f.TruncDay("time")).annotate(m.Avg("value")).order_by("day")
    step("days", lambda: list(days))
    ranked = readings.annotate(n=m.Window(f.RowNumber(), **by_time), last=m.Window(f.Lag("value"), **by_time))
    step("window", lambda: list(ranked.filter(n=2).values_list("last")))
    step("distinct", lambda: [r.value for r in readings.order_by("device", "-time").distinct("device")])
    step("union", lambda: sorted(devices.order_by().values_list("name").union(Tag.objects.values_list("word"))))
    step("iterator", lambda: sum(r.twice for r in readings.iterator(chunk_size=4)))
    step("bulk_update", lambda: readings.bulk_update([Reading(pk=r.pk, level=3) for r in readings.all()], ["level"]))
    upsert = {"update_conflicts": True, "unique_fields": ["time", "device"], "update_fields": ["value"]}
    step("upsert", lambda: readings.bulk_create([Reading(device=device, time=start, value=50)], **upsert)[0].twice)
    step("locked", transaction.atomic(lambda: len(devices.select_related("site").select_for_update(of=["self"]))))
    step("no key", transaction.atomic(lambda: len(devices.select_for_update(no_key=True, skip_locked=True))))
    step("unique", lambda: raised(lambda: devices.create(name="PUMP", site=site)))
    step("deferred", lambda: raised(transaction.atomic(lambda: devices.create(name="lost", site_id=9))))
    step("validation", lambda: raised(Device(name="PUMP", site=site, price=-1).validate_constraints))
    step("explain", lambda: "Plan" in devices.explain(format="json"))
    with connection.cursor() as cursor:
        for name, constraint in sorted(connection.introspection.get_constraints(cursor, "plant_device").items()):
            print(name, constraint)
    browser = Client()
    browser.force_login(User.objects.create_superuser("root"))
    for page in ["", "auth/user/?q=ro", "plant/reading/?q=pump", "plant/reading/?time__year=2024"]:
        step(f"admin/{page}", lambda page=page: browser.get(f"/admin/{page}").status_code)
    for line in ["dumpdata plant -o plant.json", "flush --noinput", "loaddata plant.json", "dumpdata plant.Device"]:
        manage(line)
    return site.delete()


django.setup()
step("work", work)
manage("migrate plant zero")
