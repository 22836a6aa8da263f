-- Windows, sorted views and UNION ALL give their rows in PostgreSQL's order.
CREATE TABLE m (time timestamptz NOT NULL, dev int, id int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + i * interval '1 min', i % 20, i FROM generate_series(1, 400) i;
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 0);

-- Windows in opposite directions.
SELECT array_agg(id) OVER (ORDER BY id), row_number() OVER (ORDER BY id DESC) FROM t ORDER BY id;
SELECT array_agg(id) OVER (ORDER BY id DESC), json_agg(id) OVER (ORDER BY id) FROM t ORDER BY id;
SELECT string_agg(id::text, ',') OVER w, bool_and(v > 0) OVER w, bit_or(id) OVER w, rank() OVER (ORDER BY id DESC)
FROM t WINDOW w AS (ORDER BY id) ORDER BY id;
SELECT array_agg(id) OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) FROM t ORDER BY id DESC;
SELECT array_agg(id) OVER (ORDER BY id) FROM (SELECT * FROM t ORDER BY id DESC LIMIT 3) x ORDER BY id;
SELECT array_agg(id) OVER (PARTITION BY dev ORDER BY time), lag(id) OVER (PARTITION BY dev ORDER BY time DESC)
FROM m WHERE id < 70 AND dev < 2 ORDER BY id;
SELECT nth_value(id, 2) OVER (ORDER BY id), max(v) OVER (ORDER BY id), rank() OVER (ORDER BY id DESC) FROM t ORDER BY id;

-- Sorted views and CTEs.
CREATE VIEW newest AS SELECT * FROM m ORDER BY time DESC;
CREATE VIEW newest_ids AS SELECT dev, id FROM m ORDER BY time DESC;
CREATE VIEW fenced WITH (security_barrier) AS SELECT dev, id FROM m ORDER BY time DESC;
WITH x AS MATERIALIZED (SELECT * FROM m ORDER BY time DESC) SELECT id FROM x LIMIT 1;
SELECT (SELECT id FROM newest WHERE dev = t.id LIMIT 1) FROM t ORDER BY t.id;
SELECT (SELECT id FROM newest_ids WHERE dev = t.id OFFSET 2 LIMIT 1) FROM t ORDER BY t.id;
SELECT (SELECT id FROM fenced WHERE dev = t.id LIMIT 1) FROM t ORDER BY t.id;
SELECT (SELECT id FROM newest WHERE id < t.v LIMIT 1) FROM t ORDER BY t.id;
SELECT (SELECT id + t.v FROM newest LIMIT 1) FROM t ORDER BY t.id;
SELECT x.id FROM t, LATERAL (SELECT id FROM newest_ids WHERE dev = t.id LIMIT 2) x ORDER BY 1;
SELECT (SELECT id FROM (SELECT * FROM newest LIMIT 50) x WHERE dev = t.id LIMIT 1) FROM t ORDER BY t.id;
SELECT (SELECT id FROM (SELECT id FROM m WHERE dev = t.id ORDER BY time DESC) x WHERE id % 3 = 0 LIMIT 1) FROM t ORDER BY t.id;
SELECT (SELECT id FROM (SELECT id FROM m WHERE dev = t.id ORDER BY time DESC LIMIT 5) x OFFSET 4) FROM t ORDER BY t.id;
SELECT (SELECT id FROM (SELECT DISTINCT ON (dev) id FROM m ORDER BY dev DESC, time) x WHERE id < t.v LIMIT 1) FROM t ORDER BY t.id;
WITH x AS MATERIALIZED (TABLE newest) SELECT (SELECT id FROM x WHERE dev = t.id LIMIT 1) FROM t ORDER BY t.id;
SELECT ARRAY(SELECT id FROM newest_ids WHERE dev = t.id AND id < 90) FROM t ORDER BY t.id;
SELECT ARRAY(SELECT id FROM newest_ids WHERE dev = t.id LIMIT 3) FROM t ORDER BY t.id;
SELECT (SELECT string_agg(id::text, ' ') FROM newest WHERE dev = t.id) FROM t ORDER BY t.id;
SELECT (SELECT json_agg(id) FROM (SELECT id FROM m WHERE dev = t.id ORDER BY time DESC LIMIT 4) x) FROM t ORDER BY t.id;
SELECT x.* FROM t, LATERAL (SELECT id, row_number() OVER () n FROM newest WHERE dev = t.id) x WHERE n < 3 ORDER BY 1;
SELECT id FROM newest_ids LIMIT (SELECT 1);
SELECT id FROM newest WHERE dev IN (SELECT id FROM t) LIMIT 1;
SELECT id, (SELECT count(*) FROM t WHERE t.id > dev) FROM newest LIMIT 1;
SELECT sum(id) FROM (SELECT DISTINCT ON (dev) id FROM (SELECT * FROM m ORDER BY dev, time DESC) x) y;

-- A value, or else a default.
(SELECT id FROM m ORDER BY time DESC LIMIT 1) UNION ALL SELECT -1 LIMIT 1;
(SELECT id FROM m WHERE id < 0 LIMIT 1) UNION ALL SELECT max(id) FROM m UNION ALL SELECT -1 LIMIT 1;
SELECT * FROM (SELECT id FROM m WHERE id = 7 UNION ALL SELECT -1) x WHERE id <> 0 LIMIT 1;
SELECT (SELECT id FROM m WHERE id = t.v UNION ALL SELECT -1 LIMIT 1) FROM t ORDER BY t.id;
(SELECT id FROM m ORDER BY time DESC LIMIT 3) UNION ALL SELECT -1 OFFSET 2 LIMIT 1;
SELECT ARRAY((SELECT id FROM m ORDER BY time DESC LIMIT 3) UNION ALL SELECT -1);

DELETE FROM m WHERE id NOT IN (SELECT id FROM newest n WHERE n.dev = m.dev LIMIT 2);
SELECT count(*), min(id) FROM m;

-- Sorted groups below a limit that no input reaches.
CREATE TABLE repeats AS SELECT g % 3 AS id FROM generate_series(1, 6) g;
SELECT array_agg(id) FROM (SELECT DISTINCT id FROM repeats ORDER BY id DESC) x;
WITH x AS MATERIALIZED (SELECT DISTINCT id FROM repeats ORDER BY id DESC) SELECT * FROM x;
SELECT DISTINCT id FROM repeats ORDER BY id DESC LIMIT 2147483647;

-- A subquery becomes a join, which must not mix the rows that it is computed for.
CREATE TABLE letters AS SELECT g AS id, chr(96 + g) AS name FROM generate_series(1, 9) g;
SELECT array_agg((SELECT name FROM letters WHERE id = s.id)) FROM (SELECT id FROM letters ORDER BY id DESC) s;
SELECT string_agg(name, '') FROM (SELECT * FROM letters ORDER BY id DESC) s WHERE EXISTS (SELECT FROM letters WHERE id = s.id + 1);
SELECT ARRAY(SELECT (SELECT name FROM letters WHERE id = g) FROM unnest(ARRAY[3, 1, 5, 2, 9, 7]) g);
SELECT json_agg((SELECT name FROM letters WHERE id = g)) FROM (VALUES (3), (1), (5), (2), (9), (7)) v (g);
SELECT array_agg(n || (SELECT name FROM letters WHERE id = g)) FROM unnest(ARRAY[3, 1, 5, 2, 20, 7]) WITH ORDINALITY u (g, n);
SELECT ARRAY(SELECT (SELECT name FROM letters WHERE id = h) FROM (SELECT 10 - g AS h FROM generate_series(1, 9) g WHERE g <> 4) s);
SELECT ARRAY(SELECT (SELECT name FROM letters WHERE id = g) FROM generate_series(t.id + 5, 1, -1) g) FROM t ORDER BY id;
SELECT ARRAY(SELECT (SELECT name FROM letters WHERE id = g) FROM generate_series(9, 1, -1) g LIMIT 3);
SELECT g, (SELECT name FROM letters WHERE id = g) FROM generate_series(9, 1, -1) g;
SELECT id, (SELECT name FROM letters WHERE id = s.id) FROM (SELECT id FROM letters ORDER BY id DESC LIMIT 7) s;
SELECT id, lag((SELECT name FROM letters WHERE id = s.id)) OVER () FROM (SELECT id FROM letters ORDER BY id DESC) s ORDER BY id;
SELECT string_agg((SELECT name FROM letters WHERE id = g), ''), string_agg(g::text, '' ORDER BY g), count(DISTINCT g) FROM generate_series(9, 1, -1) g;
-- A running extreme is NULL until its first value, so it is not sorted with its NULLs last.
SELECT max(nullif(g, 1)) OVER (ORDER BY g) FROM generate_series(1, 4) g ORDER BY 1;
SELECT min(nullif(-g, -1)) OVER (ORDER BY g) FROM generate_series(1, 4) g ORDER BY 1 DESC NULLS LAST;
SELECT k, max(nullif(g, 1)) OVER (PARTITION BY k ORDER BY g) FROM generate_series(1, 2) k, generate_series(1, 3) g ORDER BY 1, 2;
-- A window without an order sees the rows as a window with a frame of time has sorted them.
CREATE TABLE shuffled AS SELECT date '2024-01-01' + n AS day, n FROM unnest(ARRAY[3, 1, 4, 2]) n;
SELECT n, row_number() OVER (), sum(n) OVER (ORDER BY day RANGE '1 day' PRECEDING) FROM shuffled;
SELECT n, lag(n) OVER (PARTITION BY n % 2), sum(n) OVER (PARTITION BY n % 2 ORDER BY day RANGE '2 days' PRECEDING) FROM shuffled ORDER BY n;
-- VALUES keeps its order, whatever its rows compute.
VALUES (1), ((SELECT 2)), (3), ((SELECT max(n) FROM shuffled)), (5);
SELECT x * 2 FROM (VALUES (1), (2 + (random() * 0)::int), (3), ((SELECT count(*) FROM shuffled)), (5)) v (x) WHERE x <> 3;
-- Of equal values, a window's extreme is the last one. That of GREATEST and LEAST is the first.
CREATE TABLE ties (id int, n numeric, span interval, zero float8);
INSERT INTO ties VALUES (1, 1.0, '1 day', 0), (2, 1.000, '24 hours', '-0'), (3, 1.00, '1 day', 0), (4, 1, '1 day', '-0'), (5, 1.0, '24 hours', 0);
SELECT min(n) OVER w, max(n) OVER w, min(span) OVER w, max(span) OVER w, min(zero) OVER w, max(zero) OVER w FROM ties WINDOW w AS (ORDER BY id) ORDER BY id;
SELECT min(n) OVER w, max(n) OVER w, min(span) OVER w, max(zero) OVER w FROM ties WINDOW w AS (ORDER BY id ROWS 2 PRECEDING) ORDER BY id;
SELECT min(n) OVER w, max(n) OVER w, max(span) OVER w FROM ties WINDOW w AS (ORDER BY id GROUPS 1 PRECEDING) ORDER BY id;
SELECT max(n) OVER (ORDER BY id), min(span) OVER (ORDER BY id), rank() OVER (ORDER BY id DESC) FROM ties ORDER BY id;
SELECT greatest(1.00, n), least(n, NULL, 1.00), greatest(n, id / 2.0) FROM ties ORDER BY id;
SELECT min(ARRAY[n]) OVER (ORDER BY id), max(ARRAY[span]) OVER (ORDER BY id ROWS 1 PRECEDING) FROM ties ORDER BY id;
-- Beside `first_value`, an extreme is computed row by row.
SELECT min(n) OVER w, max(n) OVER w, min(zero) OVER w, max(zero::real) OVER w, first_value(id) OVER w FROM ties WINDOW w AS (ORDER BY id) ORDER BY id;
SELECT min(zero::real) OVER w, max(zero) OVER w, first_value(id) OVER w FROM ties WINDOW w AS (ORDER BY id ROWS 2 PRECEDING) ORDER BY id;
-- OFFSET 0 leaves the order alone.
SELECT array_agg(id), string_agg(name, '') FROM (SELECT * FROM letters ORDER BY id DESC OFFSET 0) x;
SELECT json_agg(id) FROM (SELECT * FROM (SELECT DISTINCT ON (id) id FROM letters ORDER BY id DESC) x OFFSET 0) y;
SELECT ARRAY(SELECT id FROM letters ORDER BY id DESC OFFSET 0);
WITH x AS MATERIALIZED (SELECT id FROM letters ORDER BY id DESC LIMIT NULL OFFSET 0) SELECT * FROM x;
