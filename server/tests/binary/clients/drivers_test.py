"""What asyncpg, psycopg 2 and 3 and SQLAlchemy do beyond plain queries: pools, cursors, types, reflection. Prints `ok`."""

import asyncio
import sys

import asyncpg
import psycopg
import psycopg2
import sqlalchemy
from sqlalchemy.dialects import postgresql

port = int(sys.argv[1])
at = {"host": "127.0.0.1", "port": port, "user": "meridian"}

with psycopg.connect(**at, dbname="meridian", autocommit=True) as connection:
    connection.execute(
        "CREATE TABLE readings (time timestamptz NOT NULL, device text NOT NULL, value float8 DEFAULT 1.5,"
        " amount numeric(10,2), note varchar(20), tags int[])"
    )
    connection.execute("SELECT create_hypertable('readings', 'time')")
    connection.execute("INSERT INTO readings VALUES ('2024-01-01Z', 'a', 1, 2.50, 'n', '{1,2}')")
    for statement in [
        "CREATE SCHEMA app",
        "CREATE TABLE app.devices (id serial PRIMARY KEY, name text UNIQUE, size int CHECK (size > 0))",
        "CREATE TABLE app.parts (id int GENERATED ALWAYS AS IDENTITY, code text, n int,"
        " device int REFERENCES app.devices ON DELETE CASCADE, twice int GENERATED ALWAYS AS (n * 2) STORED)",
        "CREATE INDEX ON app.parts (device)",
        "CREATE UNIQUE INDEX parts_code ON app.parts (code)",
        "CREATE VIEW app.big AS SELECT name FROM app.devices WHERE size > 10",
    ]:
        connection.execute(statement)


def check_psycopg2():
    connection = psycopg2.connect(**at, dbname="meridian")
    cursor = connection.cursor(name="rows")
    cursor.itersize = 3
    cursor.execute("SELECT g FROM generate_series(1, 10) g")
    assert [row[0] for row in cursor] == list(range(1, 11))
    connection.commit()
    cursor = connection.cursor(name="held", withhold=True)
    cursor.execute("SELECT g FROM generate_series(1, 10) g")
    assert cursor.fetchmany(2) == [(1,), (2,)]
    connection.commit()
    assert cursor.fetchone() == (3,)
    cursor.close()
    connection.close()


def check_psycopg3():
    with psycopg.connect(**at, dbname="meridian") as connection:
        with connection.cursor(name="there and back", scrollable=True) as cursor:
            cursor.execute("SELECT g FROM generate_series(1, %s) g", (10,))
            cursor.scroll(4)
            assert cursor.fetchone() == (5,)
            cursor.scroll(-2)
            assert cursor.fetchone() == (4,)
        with connection.transaction():
            connection.execute("INSERT INTO readings (time, device) VALUES ('2024-01-02Z', 'b')")
            try:
                with connection.transaction():
                    connection.execute("SELECT 1 / 0")
                raise AssertionError("the division passed")
            except psycopg.errors.DivisionByZero:
                pass
        assert connection.execute("SELECT count(*) FROM readings").fetchone() == (2,)
        info = psycopg.types.TypeInfo.fetch(connection, "timestamptz")
        assert (info.oid, info.array_oid, info.regtype) == (1184, 1185, "timestamp with time zone"), info
        assert psycopg.types.TypeInfo.fetch(connection, "hstore") is None


async def check_asyncpg():
    connection = await asyncpg.connect(**at, database="meridian")
    row = await connection.fetchrow("SELECT * FROM readings WHERE device = $1", "a")
    assert row["tags"] == [1, 2] and row["note"] == "n", row
    assert await connection.fetchval("SELECT $1::int[]", [3, 4]) == [3, 4]
    row = await connection.fetchrow("SELECT 'readings'::regclass, 26::oid, 'x'::name, '{a}'::text[]")
    assert tuple(row) == ("readings", 26, "x", ["a"]), row
    async with connection.transaction():
        seen = [row["g"] async for row in connection.cursor("SELECT g FROM generate_series(1, 100) g")]
        assert seen == list(range(1, 101))
        async with connection.transaction():
            assert await connection.fetchval("SELECT 1") == 1
    await connection.close()
    async with asyncpg.create_pool(**at, database="meridian", min_size=1, max_size=1) as pool:
        for _ in range(3):
            async with pool.acquire() as connection:
                assert await connection.fetchval("SELECT 1") == 1


def check_keys(inspector):
    key = inspector.get_pk_constraint("devices", "app")
    assert (key["name"], key["constrained_columns"]) == ("devices_pkey", ["id"]), key
    [unique] = inspector.get_unique_constraints("devices", "app")
    assert (unique["name"], unique["column_names"]) == ("devices_name_key", ["name"]), unique
    [check] = inspector.get_check_constraints("devices", "app")
    assert (check["name"], check["sqltext"]) == ("devices_size_check", "size > 0"), check
    [key] = inspector.get_foreign_keys("parts", "app")
    assert (key["constrained_columns"], key["referred_table"], key["referred_columns"]) == (["device"], "devices", ["id"])
    assert key["options"] == {"ondelete": "CASCADE"}, key
    indexes = {index["name"]: (index["column_names"], index["unique"]) for index in inspector.get_indexes("parts", "app")}
    assert indexes == {"parts_device_idx": (["device"], False), "parts_code": (["code"], True)}, indexes
    assert inspector.get_view_names("app") == ["big"] and "SELECT" in inspector.get_view_definition("big", "app")
    assert inspector.get_sequence_names("app") == ["devices_id_seq", "parts_id_seq"]
    columns = {column["name"]: column for column in inspector.get_columns("parts", "app")}
    assert columns["id"]["identity"]["always"] and columns["twice"]["computed"]["persisted"], columns
    assert inspector.get_columns("devices", "app")[0]["autoincrement"] is True


def check_sqlalchemy(driver):
    engine = sqlalchemy.create_engine(f"postgresql+{driver}://meridian@127.0.0.1:{port}/meridian")
    inspector = sqlalchemy.inspect(engine)
    assert "public" in inspector.get_schema_names()
    assert inspector.get_table_names() == ["readings"]
    assert inspector.has_table("readings") and not inspector.has_table("nothing")
    assert inspector.get_pk_constraint("readings")["constrained_columns"] == []
    assert [index["name"] for index in inspector.get_indexes("readings")] == ["readings_time_idx"]
    assert inspector.get_foreign_keys("readings") == []
    table = sqlalchemy.Table("readings", sqlalchemy.MetaData(), autoload_with=engine)
    found = [(column.name, type(column.type), column.nullable) for column in table.columns]
    assert found == [
        ("time", postgresql.TIMESTAMP, False),
        ("device", sqlalchemy.TEXT, False),
        ("value", sqlalchemy.DOUBLE_PRECISION, True),
        ("amount", sqlalchemy.NUMERIC, True),
        ("note", sqlalchemy.VARCHAR, True),
        ("tags", postgresql.ARRAY, True),
    ], found
    assert table.c.note.type.length == 20 and table.c.value.server_default.arg.text == "1.5"
    check_keys(inspector)
    with engine.connect() as connection:
        rows = connection.execute(sqlalchemy.select(table.c.device).order_by(table.c.time)).all()
        assert rows == [("a",), ("b",)], rows
    engine.dispose()


check_psycopg2()
check_psycopg3()
asyncio.run(check_asyncpg())
check_sqlalchemy("psycopg2")
check_sqlalchemy("psycopg")
print("ok")
