-- Subqueries that run by themselves: beside side effects, in a recursion, and in deep nests.
CREATE TABLE t (id int PRIMARY KEY, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, NULL);
CREATE TABLE m (time int NOT NULL, dev int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4, chunk_time_interval => 100);
INSERT INTO m VALUES (1, 1), (2, 1), (3, 2), (4, 4), (5, NULL);
CREATE SEQUENCE n;
SET app.id = 0;
SET jit = off;

SELECT nextval('n'), (SELECT currval('n')) FROM t;
SELECT nextval('n'), (SELECT currval('n') + 0 * id) FROM t;
SELECT nextval('n') - (SELECT max(currval('n')) FROM t WHERE id <= time) FROM m;
SELECT (SELECT nextval('n') + 0 * id), currval('n') FROM t;
SELECT set_config('app.id', id::text, true), (SELECT count(*) FROM m WHERE dev = current_setting('app.id')::int AND id > 0) FROM t;
SELECT id FROM t WHERE EXISTS (SELECT FROM m WHERE nextval('n') > id);
SELECT nextval('n') FROM t ORDER BY id OFFSET 1 LIMIT 1;
SELECT id, nextval('n') FROM t ORDER BY id DESC OFFSET 1;
SELECT nextval('n') FROM t LIMIT (SELECT 1);
SELECT nextval('n') FROM t OFFSET 1 LIMIT 1;
SELECT count(*) FROM (SELECT id FROM t ORDER BY nextval('n')) x;
SELECT currval('n');
CREATE TABLE pairs (a bigint, b bigint);
INSERT INTO pairs SELECT nextval('n'), (SELECT currval('n') + 0 * id) FROM t;
INSERT INTO pairs VALUES (nextval('n'), (SELECT currval('n')));
UPDATE pairs SET a = nextval('n'), b = (SELECT currval('n') + a - b);
SELECT * FROM pairs;

WITH RECURSIVE x (n, r) AS (SELECT 0, NULL::float8 UNION ALL SELECT n + 1, (SELECT random()) FROM x WHERE n < 3) SELECT
  count(DISTINCT r) FROM x;
WITH RECURSIVE x (n, r) AS (SELECT 0, NULL::float8 UNION ALL SELECT n + 1, (SELECT random() + 0 * n) FROM x WHERE n < 3)
  SELECT count(DISTINCT r) FROM x;
WITH RECURSIVE x (k) AS (SELECT 0 UNION ALL SELECT k + 1 FROM x WHERE k < 3 AND k NOT IN (SELECT nextval('n') FROM t)) SELECT count(*) FROM x;
SELECT currval('n');

SELECT id FROM t WHERE id NOT IN (SELECT id FROM t WHERE id NOT IN (SELECT id FROM t WHERE id NOT IN (SELECT id FROM t
  WHERE id NOT IN (SELECT id FROM t WHERE id NOT IN (SELECT id FROM t WHERE id NOT IN (SELECT id FROM t WHERE id NOT IN
  (SELECT id FROM t WHERE id NOT IN (SELECT id FROM t WHERE id NOT IN (SELECT id FROM t WHERE id NOT IN (SELECT id FROM
  t WHERE id NOT IN (SELECT dev FROM m WHERE dev > 1)))))))))));
SELECT time FROM m m0 WHERE EXISTS (SELECT FROM m m1 WHERE m1.dev = m0.dev AND EXISTS (SELECT FROM m m2 WHERE m2.dev =
  m1.dev AND EXISTS (SELECT FROM m m3 WHERE m3.dev = m2.dev AND EXISTS (SELECT FROM m m4 WHERE m4.dev = m3.dev AND
  EXISTS (SELECT FROM m m5 WHERE m5.dev = m4.dev AND EXISTS (SELECT FROM m m6 WHERE m6.dev = m5.dev AND EXISTS (SELECT
  FROM m m7 WHERE m7.dev = m6.dev AND EXISTS (SELECT FROM m m8 WHERE m8.dev = m7.dev AND EXISTS (SELECT FROM m m9 WHERE
  m9.dev = m8.dev AND EXISTS (SELECT FROM m m10 WHERE m10.dev = m9.dev AND m10.time > m0.time))))))))));
SELECT id, (SELECT v + (SELECT v + (SELECT v + (SELECT v + (SELECT v + (SELECT v + (SELECT v + (SELECT v + (SELECT v +
  t0.id FROM t WHERE id = t0.id) FROM t WHERE id = t0.id) FROM t WHERE id = t0.id) FROM t WHERE id = t0.id) FROM t WHERE
  id = t0.id) FROM t WHERE id = t0.id) FROM t WHERE id = t0.id) FROM t WHERE id = t0.id) FROM t WHERE id = t0.id) FROM t
  t0;
SELECT id FROM t WHERE (id, v) = (SELECT id, v FROM t WHERE (id, v) = (SELECT id, v FROM t WHERE (id, v) = (SELECT id, v
  FROM t WHERE (id, v) = (SELECT id, v FROM t WHERE (id, v) = (SELECT id, v FROM t WHERE (id, v) = (SELECT id, v FROM t
  WHERE (id, v) = (SELECT id, v FROM t WHERE (id, v) = (SELECT id, v FROM t WHERE (id, v) = (SELECT id, v FROM t WHERE
  (id, v) = (SELECT id, v FROM t WHERE id = 2))))))))));
SELECT ((((((((((((((((((((((((v > 10, id) BETWEEN (true, 1) AND (true, 2.5)), id) BETWEEN (true, 1) AND (true, 2.5)),
  id) BETWEEN (true, 1) AND (true, 2.5)), id) BETWEEN (true, 1) AND (true, 2.5)), id) BETWEEN (true, 1) AND (true,
  2.5)), id) BETWEEN (true, 1) AND (true, 2.5)), id) BETWEEN (true, 1) AND (true, 2.5)), id) BETWEEN (true, 1) AND
  (true, 2.5)), id) BETWEEN (true, 1) AND (true, 2.5)), id) BETWEEN (true, 1) AND (true, 2.5)), id) BETWEEN (true, 1)
  AND (true, 2.5)), id) BETWEEN (true, 1) AND (true, 2.5)) FROM t;
SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM
  (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT *
  FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT
  * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM
  (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT *
  FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT
  * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM
  (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT *
  FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT * FROM (SELECT time FROM m ORDER BY time DESC) x) x) x) x)
  x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x)
  x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x) x LIMIT 2;
SELECT generate_series(2, generate_series(2, generate_series(2, generate_series(2, generate_series(2, generate_series(2,
  generate_series(2, generate_series(2, generate_series(2, generate_series(2, generate_series(2, generate_series(2,
  generate_series(2, generate_series(2, generate_series(2, generate_series(2, generate_series(2, generate_series(2,
  id)))))))))))))))))), generate_series(2, id) FROM t;
SELECT (v ISNULL) ISNULL, 'ab' ~ 'a' = true, 'a' ~ ANY (ARRAY['a']), id = ANY (ARRAY[1] || 2), id <> ALL ('{1}'::int[]) AND true FROM t;

SELECT x.id FROM t, LATERAL (SELECT id FROM t u WHERE u.id = t.id FOR UPDATE) x;
SELECT * FROM t LEFT JOIN LATERAL (SELECT time FROM m WHERE dev = id ORDER BY time DESC LIMIT 1 FOR SHARE NOWAIT) x ON
  true ORDER BY id;
SELECT x FROM t, LATERAL (SELECT time FROM m JOIN t u ON u.id = dev WHERE u.id = t.id FOR UPDATE OF m SKIP LOCKED) x;
DELETE FROM m WHERE time IN (SELECT time FROM t, LATERAL (SELECT time FROM m WHERE dev = id ORDER BY time LIMIT 1 FOR
  UPDATE) x);
SELECT time FROM m;
SELECT interval '2600000 hours' = interval '1 hour' * 2600000, extract(epoch FROM interval '-2600000 hours 1 us'), make_interval(hours => 2600000) = interval '1300000 hours' + interval '1300000 hours';
SELECT interval '1 hour' * 1e12;
--> error 22008
