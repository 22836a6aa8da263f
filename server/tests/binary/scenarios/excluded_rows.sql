-- No error comes from a row or a branch that the query excludes.
CREATE TABLE m (time timestamptz NOT NULL, dev int, id int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + i * interval '1 min', i % 20, i FROM generate_series(1, 400) i;
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 0);
CREATE TABLE states (time int NOT NULL, dev int, value text);
--! SELECT FROM create_hypertable('states', 'time', 'dev', 4, chunk_time_interval => 100);
INSERT INTO states VALUES (1, 1, '21'), (2, 1, '22'), (1, 2, 'on'), (1, 4, 'off');
CREATE TABLE meters AS SELECT 1 AS dev UNION ALL SELECT 9;

-- The value for an empty group.
SELECT (SELECT 100.0 * count(*) FILTER (WHERE id > 100) / count(*) FROM m WHERE dev = t.id) FROM t ORDER BY id;
SELECT (SELECT 100 / count(*) FROM m WHERE dev = t.v) FROM t;
--> error 22012
SELECT id FROM t WHERE (SELECT 100 / count(*) FROM m WHERE dev = t.id) = 5 ORDER BY id;
SELECT (SELECT 100 / (min(id) - 7) FROM m WHERE dev = t.id) FROM t ORDER BY id;
SELECT (SELECT count(*) + 1 FROM m WHERE dev = t.v), (SELECT max(id) - min(id) FROM m WHERE dev = t.v) FROM t ORDER BY id;

-- Series that no outer row asks for.
SELECT (SELECT value::int FROM states WHERE dev = t.id ORDER BY time DESC LIMIT 1) FROM t WHERE v = 10;
SELECT (SELECT value::int FROM states WHERE dev = t.id ORDER BY time DESC LIMIT 1) FROM t;
--> error 22P02
SELECT x.v FROM meters d, LATERAL (SELECT value::float8 v FROM states WHERE dev = d.dev ORDER BY time DESC LIMIT 1) x;
SELECT x.v FROM t, LATERAL (SELECT value::int v FROM states WHERE dev = t.id ORDER BY time DESC LIMIT 1) x WHERE t.v = 10 AND x.v > 0;
SELECT x.v FROM meters d LEFT JOIN LATERAL (SELECT coalesce(value::int, 0) v FROM states WHERE dev = d.dev ORDER BY time LIMIT 2) x ON true ORDER BY 1;
SELECT x.v FROM meters d, LATERAL (SELECT value::int v FROM states WHERE dev = d.dev) x ORDER BY 1;
SELECT x.v FROM meters d, LATERAL (SELECT avg(value::int) v FROM states WHERE dev = d.dev) x ORDER BY 1;
SELECT x.v FROM t, LATERAL (SELECT avg(value::int) v FROM states WHERE dev = t.id) x WHERE t.v = 10;
SELECT x.* FROM meters d, LATERAL (SELECT time, sum(value::int) FROM states WHERE dev = d.dev GROUP BY 1) x ORDER BY 1;
SELECT (SELECT max(value::int) FROM states WHERE dev = d.dev) FROM meters d ORDER BY 1;
SELECT (SELECT value::int FROM states WHERE dev = d.dev AND time = 1) FROM meters d ORDER BY 1;
SELECT (SELECT count(*) FROM states WHERE dev = d.dev AND value::int > 21) FROM meters d ORDER BY 1;
SELECT (SELECT time FROM states WHERE dev = d.dev AND value::int < 22 ORDER BY time DESC LIMIT 1) FROM meters d ORDER BY 1;
SELECT (SELECT time FROM states WHERE dev = d.dev ORDER BY value::int DESC LIMIT 1) FROM meters d ORDER BY 1;
SELECT (SELECT value::int FROM states WHERE dev = d.dev AND time <= d.dev ORDER BY time DESC LIMIT 1) FROM meters d ORDER BY 1;
SELECT ARRAY(SELECT value::int FROM states WHERE dev = d.dev ORDER BY time) FROM meters d ORDER BY dev;
SELECT 21 IN (SELECT value::int FROM states WHERE dev = d.dev) FROM meters d ORDER BY dev;
SELECT id FROM t WHERE v = 10 AND (SELECT max(value::int) FROM states WHERE dev = t.id) > 0;
SELECT x FROM (SELECT v, (SELECT max(value::int) FROM states WHERE dev = t.id) x FROM t) y WHERE v = 10;
SELECT d.dev, x.* FROM meters d LEFT JOIN LATERAL (SELECT value::int, 1 FROM states WHERE dev = d.dev) x ON true ORDER BY 1, 2;
CREATE VIEW numbers AS SELECT time, dev, value::int AS n FROM states;
SELECT (SELECT n FROM numbers WHERE dev = d.dev ORDER BY time DESC LIMIT 1) FROM meters d ORDER BY 1;
SELECT (SELECT sum(n) FROM numbers WHERE dev = d.dev) FROM meters d ORDER BY 1;
SELECT (SELECT count(value::int) FROM states WHERE dev = d.dev) FROM (VALUES (1), (NULL), (1), (9)) d (dev) ORDER BY 1;
SELECT (SELECT max((to_jsonb(value) #>> '{}')::numeric) FROM states WHERE dev = d.dev::float8) FROM meters d ORDER BY 1;
SELECT (SELECT min(sqrt(1 - dev)) FROM states WHERE dev = d.dev) FROM meters d ORDER BY 1;
SELECT (SELECT (SELECT max(value::int) FROM states WHERE dev = t.id) FROM t WHERE id = d.dev) FROM meters d ORDER BY 1;
UPDATE t SET v = (SELECT value::int - 12 FROM states WHERE dev = t.id ORDER BY time DESC LIMIT 1) WHERE v = 10 RETURNING *;

-- Conditions of joins.
SELECT count(*) FROM t a JOIN t b ON b.v = 0 OR a.id < 100 / b.v;
SELECT count(*) FROM t a JOIN t b ON CASE WHEN b.v = 0 THEN true ELSE a.id < 100 / b.v END;
SELECT count(*) FROM t a LEFT JOIN t b ON a.v <> 0 AND b.id < 100 / a.v;
SELECT count(*) FROM t a JOIN t b ON a.id = b.id AND (b.v = 0 OR a.id < 100 / b.v);
SELECT count(*) FROM t a WHERE EXISTS (SELECT FROM t b WHERE b.v = 0 OR a.id > 100 / b.v);

-- FILTER.
SELECT sum(100 / v) FILTER (WHERE v <> 0) OVER () FROM t;
SELECT array_agg(100 / v) FILTER (WHERE v <> 0) OVER (ORDER BY id ROWS 1 PRECEDING EXCLUDE CURRENT ROW) FROM t ORDER BY id;
SELECT sum(100 / v) FILTER (WHERE v <> 0), avg(100 / v) FILTER (WHERE v <> 0) FROM t;
SELECT dev, sum(value::int) FILTER (WHERE dev = 1), max(value::int) FILTER (WHERE dev = 1) FROM states GROUP BY 1 ORDER BY 1;
SELECT count(DISTINCT 100 / v) FILTER (WHERE v <> 0), array_agg(id ORDER BY 100 / v) FILTER (WHERE v <> 0) FROM t;

-- Branches.
SELECT CASE WHEN v <> 0 THEN (SELECT count(*) / t.v FROM m) END FROM t ORDER BY id;
SELECT CASE WHEN v = 0 THEN -1 ELSE (SELECT sum(id / t.v) FROM m) END FROM t ORDER BY id;
SELECT CASE v WHEN 10 THEN (SELECT max(value::int) FROM states WHERE dev = t.id) END FROM t ORDER BY id;
SELECT CASE WHEN v = 10 THEN (SELECT value::int FROM states WHERE dev = t.id ORDER BY time LIMIT 1) END FROM t ORDER BY id;
SELECT CASE WHEN v = 0 THEN (SELECT count(*) / t.v FROM m) END FROM t;
--> error 22012
SELECT coalesce(nullif(v, 10), (SELECT max(value::int) FROM states WHERE dev = t.id)) FROM t ORDER BY id;
SELECT id FROM t WHERE v = 0 OR EXISTS (SELECT FROM m WHERE id > 5000 / t.v) ORDER BY id;
SELECT sum(CASE WHEN v <> 0 THEN (SELECT count(*) / t.v FROM m) END) FROM t;
SELECT CASE WHEN v < 0 THEN (SELECT max(value::int) FROM states) END FROM t;
SELECT CASE WHEN v > 0 THEN (SELECT max(value::int) FROM states WHERE dev = 1) END FROM t ORDER BY id;
SELECT CASE WHEN EXISTS (SELECT FROM t WHERE v < 0) THEN (SELECT 1 / count(*) FROM t WHERE v < 0) ELSE 0 END;
SELECT coalesce((SELECT max(id) FROM t), (SELECT max(value::int) FROM states));
