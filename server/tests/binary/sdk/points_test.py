"""Points that arrive at ADDRESS more than once."""

import hashlib
import http.client
import json
import os
import random
import unittest
from concurrent.futures import ThreadPoolExecutor

import meridian

ADDRESS = os.environ["ADDRESS"]
client = meridian.connect(f"http://{ADDRESS}")
WRITTEN = (204, "")


def rows(sql):
    return list(zip(*(column.to_pylist() for column in client.query(sql).to_arrow().columns), strict=True))


def write(*lines, query="precision=s"):
    connection = http.client.HTTPConnection(ADDRESS)
    connection.request("POST", f"/write?{query}", "\n".join(lines))
    response = connection.getresponse()
    text = response.read()
    connection.close()
    return response.status, json.loads(text)["message"] if text else ""


class Points(unittest.TestCase):
    def assert_skipped(self, answer, count, line, sqlstate):
        self.assertEqual(answer[0], 400)
        self.assertRegex(answer[1], rf"^partial write: {count} skipped, the first in line {line}: .*\({sqlstate}\)")

    def test_a_new_table_has_a_key_a_space_dimension_and_compression(self):
        self.assertEqual(write("made,b=2,a=1 v=1 1"), WRITTEN)
        series = hashlib.sha256(b"a\x001\x00b\x002\x00").hexdigest()[:32]
        self.assertEqual(rows("SELECT replace(_series::text, '-', ''), _nanos FROM made"), [(series, 0)])
        of_table = "FROM timescaledb_information.{} WHERE hypertable_name = 'made'".format
        self.assertEqual(
            rows(f"SELECT column_name::text {of_table('dimensions')} ORDER BY 1"), [("_series",), ("time",)]
        )
        self.assertEqual(rows(f"SELECT proc_name::text {of_table('jobs')}"), [("policy_compression",)])
        segment_by = f"SELECT attname::text {of_table('compression_settings')} AND segmentby_column_index > 0"
        self.assertEqual(rows(f"{segment_by} ORDER BY segmentby_column_index"), [("a",), ("b",), ("_series",)])
        client.execute("INSERT INTO made (time, a, v) VALUES (now(), '1', 2), (now(), '1', 2)")
        self.assertEqual(rows("SELECT count(*) FROM made"), [(3,)])

    def test_the_lines_of_a_point_are_one_row_with_the_last_values(self):
        lines = ["sys,h=a,r=x load=1 1", "sys,r=x,h=a up=5i 1", 'sys,h=a,r=x load=2,text="t" 1', "sys,h=a,r=x load=3 1"]
        for _ in range(2):
            self.assertEqual(write(*lines, "sys,h=b,r=x up=6i 1"), WRITTEN)
            self.assertEqual(
                rows("SELECT h, load, up, text FROM sys ORDER BY h"), [("a", 3, 5, "t"), ("b", None, 6, None)]
            )
        self.assertEqual(write("sys,h=a,r=x up=7i,later=t 1"), WRITTEN)
        self.assertEqual(rows("SELECT load, up, later FROM sys WHERE h = 'a'"), [(3, 7, True)])

    def test_a_bad_line_costs_no_other_line_of_its_point(self):
        self.assert_skipped(write("mixed a=1 1", 'mixed a="x",b=2 1', "mixed c=3 1"), 1, 2, "22P02")
        self.assertEqual(rows("SELECT a, b, c FROM mixed"), [(1, None, 3)])

    def test_a_later_tag_a_missing_tag_and_a_nanosecond_make_other_points(self):
        self.assertEqual(write("apart,a=1 v=1 1000", query=""), WRITTEN)
        for _ in range(2):
            self.assertEqual(write("apart,a=1,b=2 v=2 1000", "apart v=3 1000", "apart v=4 1001", query=""), WRITTEN)
        expected = [("1", None, 0, 1), ("1", "2", 0, 2), (None, None, 0, 3), (None, None, 1, 4)]
        self.assertEqual(rows("SELECT a, b, _nanos, v FROM apart ORDER BY v"), expected)

    def test_random_requests_leave_what_a_model_holds(self):
        chance, model = random.Random(1), {}
        for request in range(6):
            lines = []
            for _ in range(60):
                tags = {key: str(chance.randrange(3)) for key in "ab"[: 1 + request // 3] if chance.random() < 0.8}
                fields = {key: chance.randrange(3) for key in chance.sample("xyz", chance.randint(1, 2))}
                time = chance.choice([1, 2, 5_000_000])
                model.setdefault((time, *map(tags.get, "ab")), {}).update(fields)
                series = "".join(f",{key}={value}" for key, value in tags.items())
                lines.append(f"model{series} {','.join(f'{key}={value}i' for key, value in fields.items())} {time}")
            self.assertEqual(write(*lines), WRITTEN)
            if request % 3 == 1:
                rows("SELECT compress_chunk(c, true)::text FROM show_chunks('model') c")
        expected = [(*point, *map(fields.get, "xyz")) for point, fields in model.items()]
        self.assertCountEqual(rows("SELECT extract(epoch FROM time)::int, a, b, x, y, z FROM model"), expected)

    def test_a_table_without_a_key_keeps_every_line(self):
        client.execute(
            "CREATE TABLE plain (time timestamptz NOT NULL, h text); SELECT create_hypertable('plain', 'time')"
        )
        for _ in range(2):
            self.assertEqual(write("plain,h=a v=1 1", "plain,h=a w=1 1"), WRITTEN)
        self.assertEqual(rows("SELECT count(*), count(v) FROM plain"), [(4, 2)])

    def test_an_own_key_merges_points_and_refuses_strangers(self):
        client.execute(
            """CREATE TABLE own (time timestamptz NOT NULL, h text, core text, v int DEFAULT 9, w int,
                                 twice int GENERATED ALWAYS AS (v * 2) STORED, CHECK (w IS NULL OR w < v),
                                 UNIQUE NULLS NOT DISTINCT (h, time));
               SELECT create_hypertable('own', 'time')"""
        )
        for _ in range(2):
            self.assertEqual(write("own,h=a,core=0 v=1 1", "own w=2 1"), WRITTEN)
        self.assert_skipped(write("own,h=a,core=0 w=0 1", "own,h=a,core=1 v=3 1", "own v=4 1"), 1, 2, "23505")
        self.assert_skipped(write("own v=1 1", "own v=5 2"), 1, 1, "23514")
        expected = [("a", 1, 0, 2), (None, 4, 2, 8), (None, 5, None, 10)]
        self.assertEqual(rows("SELECT h, v, w, twice FROM own ORDER BY v"), expected)

    def test_a_field_in_the_key_keeps_events_apart(self):
        client.execute("CREATE TABLE events (time timestamptz, id int, v int, w int, PRIMARY KEY (id, time))")
        self.assertEqual(write("events id=1,v=1 1", "events id=2,w=2 1", "events id=1,w=3 1"), WRITTEN)
        self.assertEqual(rows("SELECT id, v, w FROM events ORDER BY id"), [(1, 1, 3), (2, None, 2)])

    def test_a_refused_change_leaves_the_row_as_it_was(self):
        client.execute(
            """CREATE TABLE kinds (id int PRIMARY KEY); INSERT INTO kinds VALUES (1), (2);
               CREATE TABLE things (time timestamptz PRIMARY KEY, kind int REFERENCES kinds)"""
        )
        self.assertEqual(write("things kind=1 1", "things kind=1 2"), WRITTEN)
        self.assert_skipped(write("things kind=2 1", "things kind=7 2", "things kind=2 3"), 1, 2, "23503")
        self.assertEqual(rows("SELECT kind FROM things ORDER BY time"), [(2,), (1,), (2,)])

    def test_only_changes_fire_triggers(self):
        self.assertEqual(write("fired v=1 1"), WRITTEN)
        client.execute(
            """CREATE TABLE log (op text, v float8);
               CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                   IF NEW.v < 0 THEN RAISE 'negative'; END IF;
                   INSERT INTO log VALUES (TG_OP, NEW.v); RETURN NEW; END $$;
               CREATE TRIGGER a AFTER INSERT ON fired FOR EACH ROW EXECUTE FUNCTION note();
               CREATE TRIGGER b BEFORE UPDATE OF v ON fired FOR EACH ROW EXECUTE FUNCTION note()"""
        )
        for _ in range(2):
            self.assertEqual(write("fired v=2 1", "fired v=3 2"), WRITTEN)
        self.assert_skipped(write("fired v=4 1", "fired v=-1 2"), 1, 2, "P0001")
        self.assertEqual(rows("SELECT * FROM log ORDER BY v"), [("UPDATE", 2), ("INSERT", 3), ("UPDATE", 4)])
        self.assertEqual(rows("SELECT v FROM fired ORDER BY time"), [(4,), (3,)])

    def test_senders_of_the_same_points_with_other_fields_do_not_deadlock(self):
        self.assertEqual(write("shared,h=a " + ",".join(f"{field}=0" for field in "abcdefgh") + " 99"), WRITTEN)
        points = [(host, time) for host in "abcdefgh" for time in range(5)]

        def send(seed):
            draw = random.Random(seed)
            lines = [f"shared,h={host} {draw.choice('abcdefgh')}=1 {time}" for host, time in draw.sample(points, 40)]
            return write(*lines)

        with ThreadPoolExecutor(4) as senders:
            self.assertEqual(list(senders.map(send, range(16))), [WRITTEN] * 16)
        self.assertEqual(rows("SELECT count(*) FROM shared"), [(41,)])

    def test_a_table_without_the_time_column_costs_only_its_lines(self):
        client.execute("CREATE TABLE timeless (ts timestamptz NOT NULL) WITH (tsdb.hypertable)")
        self.assert_skipped(write("timed f=1 1", "timeless f=1 2", "timed f=3 3"), 1, 2, "42703")
        self.assertEqual(rows("SELECT sum(f) FROM timed"), [(4,)])
        self.assertEqual(client.query("SELECT * FROM timeless").to_arrow().column_names, ["ts"])

    def test_a_role_without_update_repeats_points_and_changes_none(self):
        self.assertEqual(write("limited v=1 0"), WRITTEN)
        client.execute("GRANT INSERT ON limited TO app")
        as_app = "precision=s&u=app&p=a%3Ab"
        for count in [1100, 1200]:
            self.assertEqual(write(*(f"limited v=1 {time}" for time in range(count)), query=as_app), WRITTEN)
        self.assert_skipped(write(*(f"limited v=2 {time}" for time in range(1300)), query=as_app), 1200, 1, "23505")
        self.assertEqual(rows("SELECT count(*), sum(v) FROM limited"), [(1300, 1400)])


unittest.main()
