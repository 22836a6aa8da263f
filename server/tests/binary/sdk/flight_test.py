"""Flight SQL at ADDRESS, by the ADBC driver and, for the calls that it never makes, by pyarrow."""

import datetime
import os
import pathlib
import threading
import time
import unittest
from decimal import Decimal

import pyarrow as pa
from adbc_driver_flightsql import DatabaseOptions, dbapi
from google.protobuf.any_pb2 import Any
from google.protobuf.wrappers_pb2 import BytesValue
from pyarrow import flight

ADDRESS = os.environ["ADDRESS"]
ENDLESS = "SELECT n FROM generate_series(1, 1000000000000) n"
plain = flight.connect(f"grpc://{ADDRESS}", generic_options=[("grpc.enable_http_proxy", 0)])


def connect():
    return dbapi.connect(f"grpc://{ADDRESS}", autocommit=True)


def rows(sql, *parameters):
    with connect() as connection, connection.cursor() as cursor:
        cursor.execute(sql, parameters or None)
        return cursor.fetchall()


def wait_until_running(start, count):
    while rows("SELECT count(*) FROM pg_stat_activity WHERE starts_with(query, $1)", start) != [(count,)]:
        time.sleep(0.02)


def field(number, value):
    """A protobuf field of bytes."""
    return bytes([number << 3 | 2]) + BytesValue(value=value).SerializeToString()[1:]


def flight_of(name, message=b""):
    command = Any(type_url=f"type.googleapis.com/arrow.flight.protocol.sql.{name}", value=message)
    return plain.get_flight_info(flight.FlightDescriptor.for_command(command.SerializeToString()))


def metadata(name, message=b""):
    return plain.do_get(flight_of(name, message).endpoints[0].ticket).read_all().to_pydict()


class FlightSql(unittest.TestCase):
    def setUp(self):
        self.connection = self.enterContext(connect())
        self.cursor = self.enterContext(self.connection.cursor())

    def test_a_header_names_the_database(self):
        header = {DatabaseOptions.RPC_CALL_HEADER_PREFIX.value + "database": "postgres"}
        with dbapi.connect(f"grpc://{ADDRESS}", header, autocommit=True) as connection, connection.cursor() as cursor:
            cursor.execute("SELECT current_database()")
            self.assertEqual(cursor.fetchall(), [("postgres",)])
            catalogs = connection.adbc_get_objects(depth="catalogs").read_all()
            self.assertEqual(catalogs["catalog_name"].to_pylist(), ["postgres"])

    def test_statements_run_without_being_fetched(self):
        self.cursor.execute("CREATE TABLE t (time timestamptz NOT NULL, n int)")
        self.cursor.execute("SELECT create_hypertable('t', 'time')")
        self.cursor.execute("INSERT INTO t VALUES (now(), $1) RETURNING n", (1,))
        self.cursor.executemany("INSERT INTO t VALUES ($1, $2)", [("2024-01-01", 2), ("2024-02-01", None)])
        self.assertEqual(self.cursor.rowcount, 2)
        self.cursor.executescript("UPDATE t SET n = 3 WHERE n IS NULL; DELETE FROM t WHERE n = 2")
        self.assertEqual(rows("SELECT n FROM t WHERE n > $1 ORDER BY n", 0), [(1,), (3,)])
        self.assertEqual(rows("SELECT n FROM t WHERE n > 5"), [])
        self.assertEqual(self.cursor.adbc_prepare("SELECT time FROM t WHERE n = $1").types, [pa.int32()])
        self.assertEqual(self.cursor.adbc_execute_schema("SELECT time FROM t").types, [pa.timestamp("us", "UTC")])
        self.assertRaisesRegex(dbapi.Error, "nowhere.*42P01", rows, "SELECT * FROM nowhere")
        self.assertRaisesRegex(dbapi.Error, "22012", rows, "SELECT 1 / (n - 1) FROM t")

    def test_a_large_result_fits_the_default_message_size(self):
        self.cursor.execute("SELECT n, repeat('x', 3000) FROM generate_series(1, 10000) n")
        self.assertEqual(self.cursor.fetch_arrow_table().num_rows, 10_000)

    def test_bulk_ingest_has_all_modes(self):
        table = pa.table({"N": [1], "at": [datetime.datetime(2024, 1, 1)], "d": [Decimal("1.5")], "l": [["a", None]]})
        self.assertRaisesRegex(dbapi.Error, "42P01", self.cursor.adbc_ingest, "Bulk", table, "append")
        for mode, count in [("create", 1), ("append", 2), ("create_append", 3), ("replace", 1)]:
            self.assertEqual(self.cursor.adbc_ingest("Bulk", table, mode), 1)
            self.assertEqual(rows('SELECT * FROM "Bulk"'), [tuple(table.to_pylist()[0].values())] * count)
        self.assertRaisesRegex(dbapi.Error, "42P07", self.cursor.adbc_ingest, "Bulk", table, "create")
        self.assertRaisesRegex(dbapi.Error, "22021", self.cursor.adbc_ingest, "Bulk", pa.table({"t": ["\0"]}), "replace")
        self.assertEqual(rows('SELECT "N" FROM "Bulk"'), [(1,)])

    def test_a_canceled_ingest_leaves_no_rows(self):
        batch = pa.record_batch({"n": range(1000)})

        def batches():
            yield from [batch] * 3
            wait_until_running("COPY", 1)
            self.cursor.adbc_cancel()
            wait_until_running("COPY", 0)

        reader = pa.RecordBatchReader.from_batches(batch.schema, batches())
        self.assertRaises(dbapi.Error, self.cursor.adbc_ingest, "halted", reader)
        self.assertEqual(rows("SELECT count(*) FROM halted"), [(0,)])

    def test_metadata_describes_tables_views_and_keys(self):
        rows("CREATE SCHEMA s")
        rows("CREATE TABLE s.parent (id int PRIMARY KEY)")
        rows("CREATE TABLE s.child (owner int REFERENCES s.parent ON DELETE CASCADE)")
        rows("CREATE VIEW s.v AS SELECT id AS shown FROM s.parent")
        self.assertEqual(self.connection.adbc_get_info()["vendor_name"], "Meridian")
        self.assertEqual(self.connection.adbc_get_table_types(), ["TABLE", "VIEW"])
        self.assertEqual(self.connection.adbc_get_table_schema("parent"), pa.schema([("id", pa.int32(), False)]))
        [catalog] = self.connection.adbc_get_objects(db_schema_filter="s").read_all().to_pylist()
        tables = catalog["catalog_db_schemas"][0]["db_schema_tables"]
        columns = {table["table_name"]: table["table_columns"][0]["column_name"] for table in tables}
        self.assertEqual(columns, {"child": "owner", "parent": "id", "v": "shown"})
        self.assertEqual(metadata("CommandGetPrimaryKeys", field(3, b"parent"))["column_name"], ["id"])
        keys = metadata("CommandGetImportedKeys", field(3, b"child"))
        self.assertEqual((keys["pk_column_name"], keys["fk_column_name"], keys["delete_rule"]), (["id"], ["owner"], [0]))
        self.assertEqual(metadata("CommandGetExportedKeys", field(3, b"parent")), keys)
        self.assertEqual(metadata("CommandGetCrossReference", field(3, b"parent") + field(6, b"child")), keys)
        self.assertIn("bigint", metadata("CommandGetXdbcTypeInfo")["type_name"])

    def test_the_driver_cancels_a_query(self):
        canceler = threading.Thread(target=lambda: (wait_until_running(ENDLESS, 1), self.cursor.adbc_cancel()))
        canceler.start()
        self.assertRaisesRegex(dbapi.Error, "(?i)cancel", self.cursor.execute, f"{ENDLESS} WHERE n % 7 = 9")
        canceler.join()
        wait_until_running(ENDLESS, 0)

    def test_an_action_cancels_a_query(self):
        query = flight_of("CommandStatementQuery", field(1, ENDLESS.encode()))
        reader = plain.do_get(query.endpoints[0].ticket)
        reader.read_chunk()
        [result] = plain.do_action(("CancelFlightInfo", field(1, query.serialize())))
        self.assertEqual(result.body.to_pybytes(), b"\x08\x01")
        self.assertRaisesRegex(flight.FlightCancelledError, "57014", list, reader)

    def test_a_password_is_checked_over_tls(self):
        roots = pathlib.Path(os.environ["CERTS"], "ca.crt").read_text()
        options = {DatabaseOptions.TLS_ROOT_CERTS.value: roots, "username": "app", "password": "a:b"}
        with dbapi.connect(f"grpc+tls://{ADDRESS}", options, autocommit=True) as app, app.cursor() as cursor:
            cursor.execute("SELECT current_user")
            self.assertEqual(cursor.fetchall(), [("app",)])
            self.assertRaisesRegex(dbapi.Error, "42501", cursor.adbc_ingest, "denied", pa.table({"n": [1]}))
        self.assertRaisesRegex(dbapi.Error, "28P01", dbapi.connect, f"grpc+tls://{ADDRESS}", options | {"password": "x"})


unittest.main()
