"""The Python package against the node at ADDRESS."""

import datetime
import os
import pathlib
import socket
import time
import unittest
import uuid
from decimal import Decimal

import grpc
import meridian
import pandas as pd
import pyarrow as pa
from meridian.v1 import database_pb2 as v1

ADDRESS = os.environ["ADDRESS"]
client = meridian.connect(f"http://{ADDRESS}")


def one(sql, *parameters):
    return client.query(sql, *parameters).to_arrow()[0][0].as_py()


def stream(column, **options):
    table, sink = pa.table({"t": column}), pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema, options=pa.ipc.IpcWriteOptions(**options)) as writer:
        writer.write(table)
    return sink.getvalue().to_pybytes()


class Package(unittest.TestCase):
    def test_an_unnamed_index_keeps_its_times(self):
        columns = "time timestamptz DEFAULT now(), device text DEFAULT 'a', v float8"
        client.execute(f"CREATE TABLE indexed ({columns}); CREATE TABLE twice (seen timestamptz, {columns})")
        days = pd.date_range("2024-01-01", periods=2)
        levels = pd.MultiIndex.from_arrays([["b", "b"], days], names=["device", None])
        numbered = pd.MultiIndex.from_arrays([days, [7, 8]], names=["time", None])
        for index in [days, days.tz_localize("UTC").tz_convert("Asia/Tokyo"), days.to_period(), levels, numbered]:
            client.write("indexed", pd.DataFrame({"v": [1.0, 2.0]}, index=index))
        client.write("indexed", pd.DataFrame({"time": days, "v": [1.0, 2.0]}, index=days.shift(9)))
        self.assertEqual(one("SELECT count(*) FROM indexed WHERE time = date '2023-12-31' + v::int"), 12)
        self.assertEqual(one("SELECT count(*) FROM indexed WHERE device = 'b'"), 2)
        frame = pd.DataFrame({"v": [1.0, 2.0]}, index=days)
        with self.assertRaisesRegex(meridian.WriteError, "42702"):
            client.write("twice", frame)
        client.execute("SELECT create_hypertable('twice', 'time')")
        client.write("twice", frame)
        self.assertEqual(one("SELECT max(time)::date FROM twice"), datetime.date(2024, 1, 2))
        self.assertEqual(list(frame.columns), ["v"])

    def test_a_frame_comes_back(self):
        client.execute("CREATE TABLE frames (time timestamptz NOT NULL, device text, level int, v float8)")
        client.execute("SELECT create_hypertable('frames', 'time')")
        times = pd.date_range("2024-01-01", periods=100_000, freq="s", tz="Europe/Berlin", name="time", unit="ns")
        columns = {"device": pd.Categorical(["a", "b"] * 50_000), "level": [1, None] * 50_000, "v": 0.5}
        frame = pd.DataFrame(columns, index=times)
        self.assertEqual(client.write("frames", frame), meridian.Report(100_000, []))
        read = client.query("SELECT * FROM frames ORDER BY time").to_pandas()
        self.assertTrue((read["time"] == times).all())
        self.assertEqual(list(read["device"]), list(frame["device"]))
        self.assertEqual((read["level"].count(), read["v"].sum()), (50_000, 50_000))
        self.assertEqual(client.query("SELECT avg(level) FROM frames").to_pandas().iloc[0, 0], Decimal(1))
        self.assertEqual(client.query("SELECT v FROM frames WHERE false").to_pandas().shape, (0, 1))

    def test_dicts_are_json(self):
        client.execute("CREATE TABLE documents (n int, body jsonb)")
        bodies = [{"a": 1}, {"b": ["ü", {"c": None}]}, None]
        columns = {"n": [1, 2, 3], "body": bodies}
        frame = pd.DataFrame(columns)
        for data in [columns, frame, frame.to_dict("records")]:
            client.write("documents", data)
        read = client.query("SELECT body::text, count(*) FROM documents GROUP BY n, 1 ORDER BY n").to_arrow()
        self.assertEqual(read[0].to_pylist(), ['{"a": 1}', '{"b": ["ü", {"c": null}]}', None])
        self.assertEqual((read[1].to_pylist(), list(frame["body"])), ([3, 3, 3], bodies))
        self.assertEqual(one("SELECT count(*) FROM documents WHERE body = $1", {"a": 1}), 3)
        self.assertRegex(meridian.__version__, r"^\d+\.\d+\.\d+$")

    def test_parameters_keep_their_values(self):
        now = datetime.datetime.now(datetime.timezone.utc)
        for value in [1, 1.5, "ü'", True, None, b"\0", [1, 2], now, now.date(), now.time()]:
            self.assertEqual(one("SELECT $1", value), value)
        self.assertEqual(one("SELECT $1::text", datetime.timedelta(minutes=1)), "00:01:00")
        self.assertEqual(client.query("SELECT $1", Decimal("1.25")).to_pandas().iloc[0, 0], Decimal("1.25"))
        self.assertEqual(one("SELECT $1::text", uuid.UUID(int=1)), str(uuid.UUID(int=1)))

    def test_bad_rows_raise_or_are_skipped(self):
        client.execute("CREATE TABLE checked (n int CHECK (n <> 70000), note text)")
        with self.assertRaises(meridian.WriteError) as caught:
            client.write("checked", {"n": range(80_000)})
        self.assertEqual((caught.exception.sqlstate, caught.exception.report.rows_written), ("23514", 65_536))
        report = client.write("checked", pa.record_batch({"n": range(80_000)}), skip_bad_rows=True)
        self.assertEqual([(bad.row, bad.error.sqlstate) for bad in report.rejected], [(70_000, "23514")])
        client.write("checked", [{"n": 1}, {"note": "late key"}])
        self.assertEqual(one("SELECT ARRAY[count(n), count(note)] FROM checked"), [65_536 + 80_000, 1])

    def test_tls_passwords_and_a_dead_first_node(self):
        roots = pathlib.Path(os.environ["CERTS"], "ca.crt").read_bytes()
        with socket.socket() as dead:
            dead.bind(("127.0.0.1", 0))
            first = f"https://127.0.0.1:{dead.getsockname()[1]}"
            self.assertRaisesRegex(meridian.Error, "08001", meridian.connect, first)
            with meridian.connect(f"{first},https://{ADDRESS}", user="app", password="a:b", root_certificates=roots) as app:
                self.assertEqual(app.query("SELECT current_user").to_pandas().iloc[0, 0], "app")
        self.assertRaisesRegex(meridian.Error, "28P01", meridian.connect, f"http://{ADDRESS}", user="app")

    def test_dropped_rows_cancel_their_query(self):
        running = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT n FROM%'"
        rows = client.query("SELECT n FROM generate_series(1, 1000000000000) n")
        self.assertEqual(one(running), 1)
        del rows
        while one(running):
            time.sleep(0.02)

    def test_bad_messages_get_clear_statuses(self):
        client.execute("CREATE TABLE raw (t text)")
        channel = grpc.insecure_channel(ADDRESS, [("grpc.enable_http_proxy", 0)])
        ingest = channel.unary_unary("/meridian.v1.Database/Ingest", v1.IngestRequest.SerializeToString)
        for rows, code, text in [
            (b"", "INVALID_ARGUMENT", "no rows"),
            (b"not Arrow", "INVALID_ARGUMENT", "08P01"),
            (stream(["a"])[:-12], "INVALID_ARGUMENT", "cut off"),
            (stream(["a"]) * 2, "INVALID_ARGUMENT", "08P01"),
            (stream([{"a": 1}]), "INVALID_ARGUMENT", "42804"),
            (stream(["a"], compression="zstd"), "UNIMPLEMENTED", "compressed"),
            (stream(["a" * (32 << 20)]), "RESOURCE_EXHAUSTED", "limit of 33554432 bytes"),
            (stream(pa.DictionaryArray.from_arrays([0] * 1000, ["a" * 1_000_000])), "RESOURCE_EXHAUSTED", "expands"),
        ]:
            with self.assertRaisesRegex(grpc.RpcError, text) as caught:
                ingest(v1.IngestRequest(table="raw", rows=rows))
            self.assertEqual(caught.exception.code().name, code)
        ingest(v1.IngestRequest(table="raw", rows=stream(pa.chunked_array([["a"], ["b"]]).dictionary_encode())))
        self.assertEqual(one("SELECT array_agg(t ORDER BY t) FROM raw"), ["a", "b"])

    def test_the_generated_messages_are_current(self):
        stable = (pathlib.Path(meridian.__file__).parents[2] / "proto/stable.txt").read_text().splitlines()
        messages = v1.DESCRIPTOR.message_types_by_name.values()
        fields = {f"{field.full_name} = {field.number}" for message in messages for field in message.fields}
        self.assertEqual(fields, {line.split(":")[0] for line in stable if " = " in line})


unittest.main()
