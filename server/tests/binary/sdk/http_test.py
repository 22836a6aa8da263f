"""Line protocol and remote write at ADDRESS, by InfluxDB's three clients and by plain requests."""

import gzip
import hashlib
import http.client
import json
import os
import struct
import unittest
from concurrent.futures import ThreadPoolExecutor

import influxdb
import meridian
import pyarrow as pa
from influxdb_client import InfluxDBClient, Point
from influxdb_client.client.write_api import SYNCHRONOUS
from influxdb_client.rest import ApiException
from influxdb_client_3 import InfluxDBClient3
from influxdb_client_3.exceptions import InfluxDBError, InfluxDBPartialWriteError

ADDRESS = os.environ["ADDRESS"]
client = meridian.connect(f"http://{ADDRESS}")


def rows(sql):
    return list(zip(*(column.to_pylist() for column in client.query(sql).to_arrow().columns), strict=True))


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

    def test_points_go_to_the_database_that_they_name(self):
        client.execute("CREATE DATABASE plant")
        for path in ["/write?db=plant", "/api/v2/write?bucket=plant/autogen", "/write?db=any&database=plant"]:
            self.assertEqual(post(path, f"routed v={len(path)}")[0], 204)
        for path in ["/write?db=unknown", "/write?db=postgres"]:
            self.assertEqual(post(path, f"routed v={len(path)}")[0], 204)
        self.assertEqual(post("/write?database=unknown", "routed v=1")[0], 404)
        plant = meridian.connect(f"http://{ADDRESS}", database="plant")
        for table, count in [("routed", 2), ('"any".routed', 1)]:
            self.assertEqual(plant.query(f"SELECT count(*) FROM {table}").to_arrow()[0][0].as_py(), count)
        self.assertEqual(rows("SELECT a.v, b.v FROM routed a, postgres.routed b"), [(17, 18)])

    def test_bad_lines_are_named_and_the_others_kept(self):
        lines = [
            b'# a="',
            b"part v=1\r",
            b"part v=",
            b"part v=t",
            b'part v="x"',
            b'part s="open',
            b"",
            b"part,a=b v=2u",
        ]
        lines += [b"part time=1", b'part s="\xb0"', b"part v=1e999", b"part,a=c v=.5 "]
        status, message = post("/write?db=any", b"\xef\xbb\xbf" + b"\n".join(lines))
        self.assertEqual(status, 400)
        self.assertIn("partial write: 7 skipped, the first in line 3", message)
        self.assertEqual(
            rows("SELECT v FROM part WHERE time > now() - INTERVAL '1 hour' ORDER BY v"), [(0.5,), (1,), (2,)]
        )

    def test_any_number_of_bad_values_costs_no_good_one(self):
        client.execute("CREATE TABLE checked (time timestamptz, v int CHECK (v < 10))")
        status, message = post("/write", "\n".join(f"checked v={v}" for v in [1.5, *range(1500)]))
        self.assertEqual((status, message[:45]), (400, "partial write: 1491 skipped, the first in lin"))
        self.assertEqual(rows("SELECT sum(v) FROM checked"), [(45,)])

    def test_names_that_sql_cannot_take_follow_a_rule(self):
        long = "x" * 53 + "ü" * 6
        short = "x" * 53 + "_" + hashlib.sha256(long.encode()).hexdigest()[:8]
        lines = [f"{long},a=t,time=u,_series=s a=1,b=2,time=3,{long}=4 1", f"{long} a=5 2", f"{long},b=t b=6 3"]
        for _ in range(2):
            self.assertEqual(post("/write?precision=s", "\n".join(lines).encode()), (204, ""))
        self.assertEqual(
            rows(
                f"""SELECT a, "a::field", "b::tag", b, "time::tag", "_series::tag", {short} FROM {short} ORDER BY time"""
            ),
            [
                ("t", 1, None, 2, "u", "s", 4),
                (None, 5, None, None, None, None, None),
                (None, None, "t", 6, None, None, None),
            ],
        )

    def test_influxdb_3_learns_which_lines_were_skipped(self) -> None:
        options = {"database": "any", "token": "meridian:", "write_use_v2_api": False}
        with InfluxDBClient3(f"http://{ADDRESS}", **options) as sender:
            sender.write("listed v=1 1")
            with self.assertRaises(InfluxDBPartialWriteError) as raised:
                sender.write("listed v=2 2\nlisted v= 3\nlisted v=4 4\nlisted v=\"x\" 5")
        self.assertEqual([line.line_number for line in raised.exception.line_errors], [2, 4])
        self.assertEqual(rows("SELECT sum(v) FROM listed"), [(7,)])

    def test_the_client_of_influxdb_1(self):
        host, port = ADDRESS.split(":")
        client.execute("CREATE SCHEMA staging")
        for value, database in enumerate(["staging", "prod"]):
            sender = influxdb.InfluxDBClient(host, int(port), "meridian", "", database, gzip=bool(value))
            self.assertRegex(sender.ping(), r"^\d+\.\d+")
            sender.create_database(database)
            sender.write_points([{"measurement": "one", "tags": {"a b": "c"}, "fields": {"v": value}, "time": 1}], "s")
            with self.assertRaisesRegex(influxdb.exceptions.InfluxDBClientError, "read points with SQL"):
                sender.query("SELECT * FROM one")
            sender.close()
        client.execute("CREATE TABLE older (time timestamptz NOT NULL, v bigint)")
        self.assertEqual(post("/write?db=staging", "older v=7i"), (204, ""))
        self.assertEqual(rows("SELECT v FROM older"), [(7,)])
        self.assertEqual(post("/api/v2/write?bucket=staging/autogen", "one v=2i"), (204, ""))
        self.assertEqual(
            (rows("SELECT v FROM staging.one ORDER BY v"), rows("SELECT v FROM one")), ([(0,), (2,)], [(1,)])
        )

    def test_the_client_of_influxdb_2(self):
        with InfluxDBClient(f"http://{ADDRESS}", "none") as sender:
            self.assertEqual((sender.health().status, sender.ready().status), ("pass", "ready"))
        influx(Point("two").tag("path", r"\\nas\logs").field("v", 1))
        self.assertEqual(rows("SELECT path FROM two"), [(r"\\nas\logs",)])

    def test_the_client_of_influxdb_3(self):
        login = {"host": f"http://{ADDRESS}", "database": "any", "token": "meridian:", "auth_scheme": "Bearer"}
        with InfluxDBClient3(
            **login, write_use_v2_api=False, write_accept_partial=False, write_timeout=60_000
        ) as sender:
            self.assertRegex(sender.get_server_version(), r"^\d+\.\d+")
            sender.write("three v=1 1700000000", write_precision="s")
            with self.assertRaisesRegex(InfluxDBError, "nothing was written: 1 skipped"):
                sender.write(["three v=2 1", 'three v="x" 2'])
        for zeros in [0, 3, 6, 9]:
            self.assertEqual(post("/api/v3/write_lp?db=any", f"three w={zeros} 1700000000{'0' * zeros}"), (204, ""))
        self.assertEqual(rows("SELECT time::text, v, w FROM three"), [("2023-11-14 22:13:20+00", 1, 9)])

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
        for line, token, status in [
            ("granted v=4", "app:x", 401),
            ("granted w=4", "app:a:b", 403),
            ("new v=4", "app:a:b", 403),
        ]:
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
            series += field(2, b"\x09" + value + bytes([0x10, value[0]]))
        body = pa.compress(field(1, series + field(4, b"")), "snappy", asbytes=True)
        status, message = post("/api/v1/write?table=samples", body, {"Content-Encoding": "snappy"})
        self.assertEqual((status, "native histograms" in message), (400, True))
        stored = rows("SELECT name, labels, value FROM samples ORDER BY value")
        self.assertEqual(stored, [("up", '{"job": "a"}', 1), ("up", '{"job": "a"}', None)])

    def test_bad_labels_cost_their_series_and_known_samples_nothing(self):
        def series(*labels):
            pairs = b"".join(field(1, field(1, name) + field(2, value)) for name, value in labels)
            return field(1, pairs + field(2, b"\x09" + struct.pack("<d", 1)))

        def send(body):
            return post(
                "/api/v1/write?table=labelled",
                pa.compress(body, "snappy", asbytes=True),
                {"Content-Encoding": "snappy"},
            )

        up = (b"__name__", b"up")
        good = series(up) + series(up, (b"a", b"")) + series((b"a", b"nameless"))
        status, message = send(good + series(up, (b"a", b"\xb0")) + series(up, (b"a", b"1"), (b"a", b"2")))
        self.assertEqual((status, message[:47]), (400, "partial write: 2 skipped, the first in series 4"))
        self.assertEqual(send(good + b"".join(series(up, (b"n", b"%d" % n)) for n in range(1100))), (204, ""))
        self.assertEqual(send(good + b"".join(series(up, (b"n", b"%d" % n)) for n in range(1200))), (204, ""))
        self.assertEqual(rows("SELECT count(*), count(name), count(labels->>'a') FROM labelled"), [(1202, 1201, 1)])


unittest.main()
