"""Line protocol and remote write at ADDRESS, by influxdb-client and by plain requests."""

import gzip
import http.client
import json
import os
import struct
import unittest
from concurrent.futures import ThreadPoolExecutor

import meridian
import pyarrow as pa
from influxdb_client import InfluxDBClient, Point
from influxdb_client.client.write_api import SYNCHRONOUS
from influxdb_client.rest import ApiException

ADDRESS = os.environ["ADDRESS"]
client = meridian.connect(f"http://{ADDRESS}")


def rows(sql):
    return [tuple(row.values()) for row in client.query(sql).to_arrow().to_pylist()]


def post(path, body, headers=None):
    connection = http.client.HTTPConnection(ADDRESS)
    connection.request("POST", path, body, headers or {})
    response = connection.getresponse()
    text = response.read()
    connection.close()
    return response.status, json.loads(text)["message"] if text else ""


def influx(record, token="meridian:", **options):
    roots = os.path.join(os.environ["CERTS"], "ca.crt")
    with InfluxDBClient(f"https://{ADDRESS}", token, org="any", ssl_ca_cert=roots, timeout=60_000, **options) as sender:
        assert sender.ping()
        sender.write_api(SYNCHRONOUS).write("any", record=record)


def field(number, value):
    """A protobuf field of less than 128 bytes."""
    return bytes([number << 3 | 2, len(value)]) + value


class Http(unittest.TestCase):
    def test_points_create_their_hypertable_and_columns(self):
        point = Point("Air q's").tag("room, no", "a=b c").field("t", 1.5).field("n", 2).field("ok", True)
        influx(point.field("note", 'say "hi"\nü').time(1_700_000_000, "s"))
        influx(Point("Air q's").field("t", 3).field("late", 1.0).time(1_700_000_001_000_001_999), enable_gzip=True)
        self.assertEqual(
            rows("""SELECT time::text, "room, no", t, n, ok, note, late FROM "Air q's" ORDER BY 1"""),
            [
                ("2023-11-14 22:13:20+00", "a=b c", 1.5, 2, True, 'say "hi"\nü', None),
                ("2023-11-14 22:13:21.000001+00", None, 3.0, None, None, None, 1.0),
            ],
        )
        self.assertIn(("Air q's",), rows("SELECT hypertable_name FROM timescaledb_information.hypertables"))

    def test_bad_lines_are_named_and_the_others_kept(self):
        lines = ["# remark", "part v=1\r", "part v=", "part v=t", 'part v="x"', "part,v=a v=1", "", "part v=2u"]
        status, message = post("/write?db=any", "\n".join(lines + ["part time=1", "p" * 64 + " v=1"]))
        self.assertEqual(status, 400)
        self.assertIn("partial write: 6 skipped, the first in line 3", message)
        self.assertEqual(rows("SELECT v FROM part WHERE time > now() - INTERVAL '1 hour' ORDER BY v"), [(1,), (2,)])

    def test_senders_race_for_a_new_table(self):
        with ThreadPoolExecutor(4) as pool:
            answers = list(pool.map(lambda n: post("/write", f"race f{n}=1i"), range(4)))
        self.assertEqual(answers, [(204, "")] * 4)
        self.assertEqual(rows("SELECT count(*)::int, sum(coalesce(f0, f1, f2, f3))::int FROM race"), [(4, 4)])

    def test_privileges_are_those_of_sql(self):
        influx("granted v=1")
        client.execute("GRANT INSERT ON granted TO app")
        influx("granted v=2", "app:a:b")
        self.assertEqual(post("/write?u=app&p=a%3Ab", "granted v=3"), (204, ""))
        for line, token, status in [("granted v=4", "app:x", 401), ("granted w=4", "app:a:b", 403), ("new v=4", "app:a:b", 403)]:
            with self.assertRaises(ApiException) as caught:
                influx(line, token)
            self.assertEqual(caught.exception.status, status)
        self.assertEqual(rows("SELECT sum(v) FROM granted"), [(6,)])

    def test_bad_requests_get_clear_statuses(self):
        for status, *request in [
            (400, "/write?precision=d", "bad v=1"),
            (400, "/write?precision=s", "bad v=1 1700000000000"),
            (400, "/write", b"bad v=\xff"),
            (400, "/write", "bad v=1", {"Content-Encoding": "gzip"}),
            (400, "/api/v1/write", "bad", {"Content-Encoding": "snappy"}),
            (401, "/write", "bad v=1", {"Authorization": "Token opaque"}),
            (403, "/write", "bad v=1", {"Origin": "null"}),
            (404, "/write?schema=nowhere", "bad v=1"),
            (404, "/nowhere", ""),
            (413, "/write", b"#" * (33 << 20)),
            (413, "/write", gzip.compress(b"#" * (33 << 20), 1), {"Content-Encoding": "gzip"}),
            (415, "/write", "bad v=1", {"Content-Encoding": "br"}),
            (415, "/api/v1/write", "", {"Content-Type": "application/x-protobuf;proto=io.prometheus.write.v2.Request"}),
        ]:
            answer = post(*request)
            self.assertEqual(answer[0], status, answer)
        self.assertEqual(rows("SELECT 1 FROM pg_class WHERE relname = 'bad'"), [])

    def test_stale_markers_are_null_and_histograms_reported(self):
        series = field(1, field(1, b"__name__") + field(2, b"up")) + field(1, field(1, b"job") + field(2, b"a"))
        for value in [struct.pack("<d", 1), struct.pack("<Q", 0x7FF0000000000002)]:
            series += field(2, b"\x09" + value)
        body = pa.compress(field(1, series + field(4, b"")), "snappy", asbytes=True)
        status, message = post("/api/v1/write?table=samples", body, {"Content-Encoding": "snappy"})
        self.assertEqual((status, "native histograms" in message), (400, True))
        stored = rows("SELECT name, labels, value FROM samples ORDER BY value")
        self.assertEqual(stored, [("up", '{"job": "a"}', 1), ("up", '{"job": "a"}', None)])


unittest.main()
