"""The steps of Telegraf's PostgreSQL output with a table of tags and a distributed hypertable. Prints `ok`.

asyncpg stands in for Telegraf's driver: both prepare every statement and send parameters and COPY in binary."""

import asyncio
import datetime
import sys

import asyncpg

TAGS = [
    'CREATE TABLE "public"."cpu_tag" ("tag_id" bigint, "host" text, PRIMARY KEY (tag_id))',
    """COMMENT ON COLUMN "public"."cpu_tag"."host" IS 'tag'""",
]
METRICS = [
    'CREATE TABLE "public"."cpu" ("time" timestamp without time zone, "tag_id" bigint, "idle" double precision)',
    """SELECT create_distributed_hypertable('"public"."cpu"', 'time', partitioning_column => 'tag_id',
       number_partitions => (SELECT count(*) FROM timescaledb_information.data_nodes)::integer,
       replication_factor => 1, chunk_time_interval => INTERVAL '7d')""",
    """ALTER TABLE "public"."cpu" SET (timescaledb.compress, timescaledb.compress_segmentby = 'tag_id')""",
]
NEW_FIELDS = ['ALTER TABLE "public"."cpu" ADD COLUMN IF NOT EXISTS "n" numeric, ADD COLUMN IF NOT EXISTS "up" boolean']
COLUMNS = """SELECT c.column_name, CASE c.data_type WHEN 'USER-DEFINED' THEN c.udt_name ELSE c.data_type END,
    col_description(format('%I.%I', c.table_schema, c.table_name)::regclass::oid, c.ordinal_position)
    FROM information_schema.columns c WHERE c.table_schema = $1 AND c.table_name = $2"""


async def change(connection, table, statements):
    async with connection.transaction():
        await connection.execute("SELECT pg_advisory_xact_lock($1)", 2**62)
        for statement in statements:
            await connection.execute(statement)
        return {name: rest for name, *rest in await connection.fetch(COLUMNS, "public", table)}


async def write(connection, *fields):
    async with connection.transaction():
        await connection.execute('CREATE TEMP TABLE "cpu_tag_temp" (LIKE "public"."cpu_tag") ON COMMIT DROP')
        await connection.copy_records_to_table("cpu_tag_temp", records=[(7, "roof")])
        await connection.execute(
            'INSERT INTO "public"."cpu_tag" SELECT * FROM "cpu_tag_temp" ORDER BY tag_id ON CONFLICT (tag_id) DO NOTHING'
        )
    row = (datetime.datetime.now(), 7, *fields)
    await connection.copy_records_to_table("cpu", columns=["time", "tag_id", "idle", "n", "up"][: len(row)], records=[row])


async def main():
    connection = await asyncpg.connect(host="127.0.0.1", port=sys.argv[1], user="meridian")
    async with connection.transaction():
        assert await change(connection, "cpu_tag", TAGS) == {"tag_id": ["bigint", None], "host": ["text", "tag"]}
        assert len(await change(connection, "cpu", METRICS)) == 3
        await write(connection, 0.5)
    async with connection.transaction():
        assert (await change(connection, "cpu", NEW_FIELDS))["up"] == ["boolean", None]
        await write(connection, 1.5, 2**63, True)
    rows = await connection.fetch("SELECT host, idle, n FROM cpu JOIN cpu_tag USING (tag_id) ORDER BY idle")
    assert list(map(tuple, rows)) == [("roof", 0.5, None), ("roof", 1.5, 2**63)], rows


asyncio.run(main())
print("ok")
