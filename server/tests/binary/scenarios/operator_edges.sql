-- Aggregates, windows and comparisons at the edges of their inputs.
CREATE TABLE m (time timestamptz NOT NULL, dev int, id int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + i * interval '1 min', i % 20, i FROM generate_series(1, 400) i;
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 0);

SELECT regr_r2(5, id), regr_r2(id, 5), regr_r2(2 * id, id), regr_r2(5, id) FILTER (WHERE id = 1), corr(5, id), regr_slope(5, id) FROM t;
SELECT regr_r2(dev, id) FROM m WHERE dev < 3 GROUP BY dev;
SELECT regr_r2(5, id) OVER (ORDER BY id ROWS 1 PRECEDING) FROM t ORDER BY id;
SELECT json_object_agg(DISTINCT 'a'::text, 1) FROM t;
SELECT json_object_agg(DISTINCT dev % 2 * 8 + 2, nullif(id % 3, 0)), jsonb_object_agg(DISTINCT dev % 2, id % 11) FROM m;
SELECT json_object_agg(DISTINCT dev % 2, id % 3 ORDER BY id % 3 DESC), count(*) FROM m;
SELECT json_object_agg(DISTINCT id, v) FROM t WHERE false;
SELECT string_agg(DISTINCT (id % 2)::text, (id % 3)::text) FROM m;

-- Rows compare field by field.
SELECT (1, 2) < ALL (SELECT 1, NULL::int), (1, 2) > ANY (SELECT 1, NULL::int), (0, 2) < ALL (SELECT 1, NULL::int);
SELECT (1, 2) <> ANY (SELECT 1, NULL::int), (1, 2) = ALL (SELECT 1, NULL::int), (0, 2) = ALL (SELECT 1, NULL::int);
SELECT (id, nullif(v, 0)) >= ALL (SELECT id, v FROM t), (id, v) <= ANY (SELECT id, v FROM t WHERE false) FROM t ORDER BY id;
SELECT (id, v) < ANY (SELECT dev, id FROM m WHERE dev = t.id), (id, v) <> ANY (SELECT t.id, 10) FROM t ORDER BY id;
SELECT (SELECT max(dev) FROM m WHERE id = t.id) IN (SELECT 1), ((SELECT 1), id) < ANY (TABLE t) FROM t ORDER BY id;

-- Equal digits in a timestamp and a timestamptz.
CREATE TABLE sites AS SELECT 'Asia/Tokyo' AS zone;
SELECT timestamp '2024-01-01' AT TIME ZONE zone, timestamptz '2024-01-01Z' AT TIME ZONE zone FROM sites;
SELECT timestamp '2024-01-01' AT TIME ZONE zone, timestamptz '2024-01-01Z' AT TIME ZONE zone FROM sites;
SELECT max(timestamp '2024-01-01' AT TIME ZONE zone), max(timestamptz '2024-01-01Z' AT TIME ZONE zone) FROM sites;
SELECT timestamp '2024-01-01' AT TIME ZONE zone, timestamptz '2024-01-01Z' AT TIME ZONE zone FROM sites GROUP BY 1, 2;
SELECT max(timestamp '2024-01-01'), max(timestamptz '2024-01-01Z') FROM m;
SELECT lag(timestamp '2024-01-01') OVER (ORDER BY id), lag(timestamptz '2024-01-01Z') OVER (ORDER BY id) FROM t ORDER BY id;
SELECT extract(hour FROM timestamp '2024-01-01' AT TIME ZONE zone) = extract(hour FROM timestamptz '2024-01-01Z' AT TIME ZONE zone) FROM sites;
CREATE TABLE stamps (a timestamp, b timestamptz);
INSERT INTO stamps SELECT localtimestamp - g * interval '1 s', now() - g * interval '1 s' FROM generate_series(1, 2) g;
INSERT INTO stamps SELECT CASE WHEN v > 0 THEN localtimestamp END, CASE WHEN v > 0 THEN now() END FROM t;
INSERT INTO stamps SELECT max(localtimestamp), max(now()) FROM t;
INSERT INTO stamps SELECT (SELECT localtimestamp), (SELECT now());
SELECT count(*) FROM stamps WHERE a = b;

-- ORDER BY decides between rows of one time.
--! SELECT first(id, dev ORDER BY id), last(id, dev ORDER BY id), first(id, dev ORDER BY id DESC), last(id, nullif(dev, 19) ORDER BY id DESC) FROM m;
--> 20|19|400|398
--! SELECT first(id, dev ORDER BY time DESC), last(id, time ORDER BY id) FILTER (WHERE id < 9) FROM m WHERE dev IN (1, 2) GROUP BY dev ORDER BY dev;
--> 381|1; 382|2
SELECT bool_or(v = 0 ORDER BY id), corr(id, id ORDER BY v), stddev(id::float8 ORDER BY v), count(v ORDER BY id), bit_or(v ORDER BY v) FROM t;
--! SELECT histogram(id, 0, 4, 2 ORDER BY v), num_vals(stats_agg(v ORDER BY id)) FROM t;
--> {0,1,2,0}|3

-- Intervals.
SELECT avg(id * interval '2000 hours'), avg(interval '1 mon 1 day' - id * interval '2000:00:01') FROM m;
SELECT sum(interval '200000 hours') = interval '1 day' * 3333333 + interval '8 hours', extract(epoch FROM sum(interval '200000 hours')) FROM m;
SELECT avg(interval '2000000 hours') OVER (ORDER BY id ROWS 1 PRECEDING) FROM t;
SELECT avg(x), avg(DISTINCT x), sum(DISTINCT x) FROM (SELECT id % 3 * interval '1 hour' x FROM m) v;
SELECT sum(DISTINCT x) = interval '25 hours' FROM (VALUES (interval '1 day'), ('24 hours'), ('1 hour'), (NULL)) v (x);
SELECT 'int4'::"regtype";

-- Sizes of windows that come from a table.
SELECT ntile((SELECT max(id) - 1 FROM t)) OVER (ORDER BY id), ntile((SELECT NULL::int)) OVER () FROM t ORDER BY id;
SELECT ntile(dev + 1) OVER (PARTITION BY dev ORDER BY id) FROM m WHERE id < 110 AND dev IN (1, 3, 9) ORDER BY dev, id;
SELECT ntile((SELECT 0)) OVER () FROM t;
--> error 22014
SELECT sum(v) OVER (ORDER BY id ROWS (SELECT min(id) FROM t) PRECEDING) FROM t ORDER BY id;
SELECT first_value(v) OVER w, last_value(v) OVER w, count(*) OVER w, rank() OVER w
FROM t WINDOW w AS (ORDER BY id ROWS BETWEEN (SELECT 1) FOLLOWING AND 5 FOLLOWING) ORDER BY id;
SELECT sum(id) OVER (ORDER BY id / 2 GROUPS BETWEEN (SELECT 1) PRECEDING AND CURRENT ROW EXCLUDE TIES) FROM m WHERE id < 8 ORDER BY id;
SELECT sum(id) OVER (PARTITION BY dev ORDER BY time DESC RANGE (SELECT interval '30 min') PRECEDING) FROM m WHERE dev = 1 ORDER BY id;
SELECT sum(id) OVER (ORDER BY nullif(v, 0) RANGE BETWEEN CURRENT ROW AND (SELECT 10) FOLLOWING) FROM t ORDER BY id;
SELECT sum(v) OVER (ORDER BY id ROWS (SELECT -1) PRECEDING) FROM t;
--> error 22013
SELECT sum(v) OVER (ORDER BY id ROWS (SELECT NULL::int) PRECEDING) FROM t;
--> error 22004

CREATE FUNCTION add_dimension(a int, b int) RETURNS int LANGUAGE sql AS 'SELECT a + b';
CREATE FUNCTION create_hypertable(a text, b text) RETURNS text LANGUAGE sql AS 'SELECT a || b';
SELECT s.add_dimension(1, 2);
SELECT * FROM s.create_hypertable('t', 'id');
--! SELECT created FROM extensions.create_hypertable('t', by_range('id', 10), migrate_data => true);
--> t
