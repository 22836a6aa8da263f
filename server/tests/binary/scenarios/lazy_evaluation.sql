-- A join or a batch may reach a row that the query excludes. Only the rows that the query needs raise errors.
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 0);
CREATE TABLE m (time int NOT NULL, dev int, value text);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4, chunk_time_interval => 100);
INSERT INTO m VALUES (1, 1, '21'), (2, 1, '22'), (1, 2, 'on'), (1, 4, 'off'), (3, NULL, NULL);
CREATE TABLE d (dev int);
INSERT INTO d VALUES (1), (9);
CREATE VIEW ratios AS SELECT *, (SELECT 100 * min(dev) / t.v FROM d) AS x FROM t;
CREATE FUNCTION same(int) RETURNS int LANGUAGE plpgsql AS $$BEGIN RETURN $1; END$$;

-- Branches.
SELECT CASE WHEN v <> 0 THEN x END FROM ratios;
SELECT CASE WHEN v <> 10 THEN x END FROM ratios;
--> error 22012
SELECT id FROM ratios WHERE v = 0 OR x > 5;
PREPARE ratio (int) AS SELECT CASE WHEN v <> $1 THEN x END FROM ratios;
EXECUTE ratio (0);
SELECT CASE WHEN v <> 0 THEN (SELECT x) END FROM (SELECT *, 100 / v AS x FROM t) q;
SELECT CASE WHEN CASE WHEN CASE WHEN CASE WHEN CASE WHEN CASE WHEN CASE WHEN CASE WHEN CASE WHEN CASE WHEN v <> 0 THEN
  (SELECT 100 / t.v) END > 0 THEN 1 END > 0 THEN 2 END > 0 THEN 3 END > 0 THEN 4 END > 0 THEN 5 END > 0 THEN 6 END > 0
  THEN 7 END > 0 THEN 8 END > 0 THEN 9 END FROM t;
SELECT x FROM (SELECT dev, value::int + time + time + time + time + time + time + time + time + time + time + time +
  time + time + time + time + time + time + time + time + time AS x FROM m) q JOIN d USING (dev);
SELECT id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id +
  0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id + 0 * id IN (3, 100 / v) FROM t;
SELECT id FROM t WHERE id = 3 OR id = (SELECT 10 / v) OR id = (SELECT 20 / v) OR id = (SELECT 30 / v) OR id = (SELECT 40
  / v) OR id = (SELECT 50 / v) OR id = (SELECT 60 / v) OR id = (SELECT 70 / v) OR id = (SELECT 80 / v) OR id = (SELECT
  90 / v) OR id = (SELECT 100 / v) OR id = (SELECT 110 / v) OR id = (SELECT 120 / v) OR id = (SELECT 130 / v) OR id =
  (SELECT 140 / v) OR id = (SELECT 150 / v) OR id = (SELECT 160 / v) OR id = (SELECT 170 / v) OR id = (SELECT 180 / v)
  OR id = (SELECT 190 / v) OR id = (SELECT 200 / v) OR id = (SELECT 210 / v) OR id = (SELECT 220 / v) OR id = (SELECT
  230 / v) OR id = (SELECT 240 / v) OR id = (SELECT 250 / v) OR id = (SELECT 260 / v) OR id = (SELECT 270 / v) OR id =
  (SELECT 280 / v) OR id = (SELECT 290 / v) OR id = (SELECT 300 / v) OR id = (SELECT 310 / v) OR id = (SELECT 320 / v)
  OR id = (SELECT 330 / v);
SELECT (id, same(100 / v)) < (0, 1), (id, same(100 / v), 1) < (2, 6, 1) FROM t;
WITH c AS MATERIALIZED (SELECT 1 / v AS x FROM t) SELECT CASE WHEN id > 5 THEN (SELECT max(x) FROM c) END FROM t;
WITH c AS MATERIALIZED (SELECT 1 / v AS x FROM t) SELECT CASE WHEN id > 2 THEN (SELECT max(x) FROM c) END FROM t;
--> error 22012
SELECT id FROM t, d WHERE EXISTS (SELECT FROM d WHERE dev = 5) AND 100 / v > 0;

-- Limits.
SELECT id FROM t WHERE 100 / v > 0 LIMIT (SELECT count(*) FROM d);
SELECT id FROM t WHERE 100 / v > 0 LIMIT (SELECT count(*) FROM t);
--> error 22012
SELECT 100 / v FROM t OFFSET (SELECT min(dev) FROM d) LIMIT 1;
SELECT time FROM m WHERE dev > 1 LIMIT 5000000000;
SELECT time FROM m LIMIT 5000000000;
WITH c AS MATERIALIZED (SELECT 100 / v AS x FROM t) SELECT x FROM c LIMIT 1;
WITH c AS (SELECT 1 / v AS x FROM t LIMIT 5) SELECT 1 UNION ALL SELECT a.x FROM c a, c b LIMIT 1;
SELECT a.id FROM t a JOIN t b ON a.id = b.id AND a.v / b.v > 0 LIMIT 1;
SELECT id FROM t WHERE 100 / v > 0 AND same(id) > 0 LIMIT 1;
SELECT id FROM t WHERE 100 / v > 0 AND same(id) > 2 LIMIT 1;
--> error 22012
SELECT id FROM t WHERE 100 / v > random() LIMIT 1;
SELECT id FROM t WHERE (SELECT 100 / v) > 0 LIMIT 1;

-- Correlated subqueries. The third run has a cached plan.
SELECT dev FROM d WHERE dev > 0 AND EXISTS (SELECT FROM t WHERE 100 / v > d.dev);
SELECT dev FROM d WHERE dev > 1 AND EXISTS (SELECT FROM t WHERE 100 / v > d.dev);
SELECT dev FROM d WHERE dev > 2 AND EXISTS (SELECT FROM t WHERE 100 / v > d.dev);
SELECT dev FROM d WHERE EXISTS (SELECT FROM t WHERE 100 / v > d.dev + 5);
--> error 22012
SELECT time, dev, NOT EXISTS (SELECT FROM t WHERE 100 / v > m.time) FROM m;
SELECT (SELECT id FROM t WHERE 100 / v > d.dev LIMIT 1), ARRAY(SELECT id FROM t WHERE 200 / v > d.dev LIMIT 2) FROM d;
SELECT dev IN (SELECT id FROM t WHERE 100 / v > d.dev LIMIT 1), (dev, 10) NOT IN (SELECT * FROM t), dev > ALL (SELECT id
  FROM t) FROM d;
SELECT dev, sum((SELECT id FROM t WHERE 100 / v > time LIMIT 1)) FROM m GROUP BY dev HAVING EXISTS (SELECT FROM t WHERE
  100 / v > max(time));
SELECT dev FROM d WHERE EXISTS (SELECT FROM m WHERE m.dev = d.dev AND EXISTS (SELECT FROM t WHERE 100 / v > d.dev +
  time));
SELECT (SELECT value::int FROM m WHERE dev = d.dev AND time <= d.dev + 5 AND value::int > 0 ORDER BY time DESC LIMIT 1)
  FROM d ORDER BY dev;
SELECT * FROM d LEFT JOIN LATERAL (SELECT time, value FROM m WHERE dev = d.dev AND time <= d.dev + 5 AND value::int > 0
  ORDER BY time DESC LIMIT 1) x ON true ORDER BY dev;
SELECT * FROM d, LATERAL (SELECT id FROM t WHERE 200 / v > d.dev LIMIT 2) x;

-- Readers that stop early.
BEGIN;
DECLARE c CURSOR FOR SELECT 100 / v FROM t;
FETCH 1 FROM c;
FETCH 1 FROM c;
FETCH 1 FROM c;
--> error 22012
ROLLBACK;
DO $$DECLARE x int; n int; BEGIN SELECT id INTO x FROM t WHERE 100 / v > 0; GET DIAGNOSTICS n = ROW_COUNT; ASSERT (x, n) = (1, 1); END$$;
DO $$DECLARE x int; BEGIN SELECT id INTO STRICT x FROM t WHERE 100 / v > 0; END$$;
--> error P0003
DO $$DECLARE x int; BEGIN SELECT id INTO STRICT x FROM t WHERE 100 / v > 5; END$$;
--> error 22012
DO $$DECLARE x int; c CURSOR FOR SELECT 100 / v FROM t; BEGIN OPEN c; FETCH c INTO x; ASSERT x = 10; END$$;
DO $$BEGIN PERFORM 100 / v FROM t; END$$;
--> error 22012

-- Writes happen once, and side effects are never repeated.
CREATE TABLE copied AS SELECT dev FROM d WHERE EXISTS (SELECT FROM t WHERE 100 / v > d.dev);
INSERT INTO copied SELECT CASE WHEN v <> 0 THEN x END FROM ratios;
BEGIN;
WITH added AS (INSERT INTO copied VALUES (2) RETURNING dev) INSERT INTO copied SELECT (SELECT -id FROM t WHERE 100 / v >
  dev LIMIT 1) FROM added;
UPDATE copied SET dev = dev + (SELECT id FROM t WHERE 200 / v > dev LIMIT 1) WHERE dev > 0;
COMMIT;
DELETE FROM copied WHERE dev > 9 AND EXISTS (SELECT FROM t WHERE 200 / v > dev);
SELECT dev FROM copied;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT CASE WHEN v <> 0 THEN x END FROM ratios;
INSERT INTO copied SELECT CASE WHEN v <> 0 THEN x END FROM ratios;
COMMIT;
CREATE SEQUENCE n;
SELECT setval('n', nextval('n')) / (SELECT min(v) FROM t);
--> error 22012
SELECT currval('n');
SELECT has_table_privilege('no.such', 'SELECT') WHERE EXISTS (SELECT FROM pg_class WHERE relname = 'such');
SELECT current_setting('no.such') WHERE EXISTS (SELECT FROM t WHERE id < 0);
SELECT to_date('zz', 'YYYY'), 'no'::text::regclass WHERE EXISTS (SELECT FROM t WHERE id < 0);
SELECT random() < 2 WHERE EXISTS (SELECT FROM t WHERE id > 0);
