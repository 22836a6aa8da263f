"""Alembic: generated migrations up and down, each followed by a comparison that must find nothing."""

from pathlib import Path

import sqlalchemy as sa
from steps_test import URL, psql, python, step, write

MODELS = """
    from sqlalchemy import *
    from sqlalchemy.dialects.postgresql import ARRAY, INET, JSONB, TSTZRANGE

    metadata = MetaData()
    sites = Table("sites", metadata,
        Column("id", Integer, primary_key=True),
        Column("name", String(30), nullable=False, server_default="new", comment="as on the door"),
        Column("state", Enum("open", "closed", name="state"), server_default="open"),
        Column("about", JSON),
        Column("extras", JSONB, server_default=text("'{}'::jsonb")),
        Column("tags", ARRAY(Text), server_default="{}"),
        Column("is_public", Boolean, server_default=false()),
        Column("size", Integer, server_default="-1"),
        Column("net", INET), Column("rented", TSTZRANGE),
        UniqueConstraint("name", name="one_name"), comment="places")
    Index("lower_name", func.lower(sites.c.name), unique=True)
    Index("extras", sites.c.extras, postgresql_using="gin", postgresql_ops={"extras": "jsonb_path_ops"})
    Index("floor", text("(extras ->> 'floor')"))
    readings = Table("readings", metadata,
        Column("id", BigInteger, Identity(start=10, increment=2), primary_key=True),
        Column("site", ForeignKey("sites.id", name="site", ondelete="CASCADE")),
        Column("time", DateTime(timezone=True), server_default=func.now()),
        Column("token", Uuid, server_default=func.gen_random_uuid()),
        Column("value", Numeric(8, 2), CheckConstraint("value >= 0", name="positive")),
        Column("twice", Numeric, Computed("value * 2", persisted=True)),
        Column("took", Interval, server_default="1 hour"))
    Index("recent", readings.c.site, readings.c.time.desc().nulls_last(), postgresql_where=readings.c.value > 1)
    """
CHANGES = {
    'String(30), nullable=False, server_default="new"': 'Text, server_default="unnamed"',
    '"size", Integer, server_default="-1"': '"size", BigInteger, server_default="0"',
    'Column("net", INET)': 'Column("opened", Date, nullable=False, server_default=func.current_date(), index=True)',
    'ondelete="CASCADE"': 'ondelete="SET NULL", deferrable=True, initially="DEFERRED"',
    'comment="places"': 'comment="buildings"',
}


def alembic(line):
    step(line, lambda: python("-m", "alembic", *line.split()).replace(str(Path.cwd()), "").count("FAILED"))


python("-m", "alembic", "init", "changes")
write(
    "changes/env.py",
    f"""
    from alembic import context
    from sqlalchemy import create_engine
    from models import metadata
    with create_engine("{URL}").begin() as connection:
        context.configure(connection, target_metadata=metadata, compare_server_default=True, include_schemas=False)
        context.run_migrations()
    """,
)
write("models.py", MODELS)
for line in ["revision --autogenerate --rev-id 1", "upgrade head", "check"]:
    alembic(line)
step("rows", lambda: psql("INSERT INTO sites DEFAULT VALUES; INSERT INTO readings (site, value) VALUES (1, 2.5)"))
for old, new in CHANGES.items():
    MODELS = MODELS.replace(old, new)
write("models.py", MODELS)
for line in ["revision --autogenerate --rev-id 2", "upgrade head", "check"]:
    alembic(line)
print(next(Path("changes/versions").glob("2_*")).read_text().partition("def upgrade")[2])
inspector = sa.inspect(sa.create_engine(URL))
for table in ["sites", "readings"]:
    for part in ["columns", "pk_constraint", "foreign_keys", "indexes", "unique_constraints", "check_constraints"]:
        step(f"{part} of {table}", lambda part=part, table=table: getattr(inspector, f"get_{part}")(table))
step("kept", lambda: psql("SELECT r.id, name, size, twice, took FROM sites s JOIN readings r ON site = s.id"))
alembic("downgrade base")
