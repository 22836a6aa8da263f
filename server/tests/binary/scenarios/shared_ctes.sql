-- All readers of a CTE or of a MERGE's source get the same rows, in a query and in all parts of a write.
CREATE TABLE m (time timestamptz NOT NULL, dev int, id int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4);
INSERT INTO m SELECT timestamptz '2024-01-01Z' + i * interval '1 min', i % 20, i FROM generate_series(1, 2000) i;
CREATE TABLE archive (LIKE m);
CREATE TABLE t (id int, v int);
CREATE TABLE k (id int PRIMARY KEY, v int);
CREATE SEQUENCE n;

-- Queries without a volatile function.
WITH c AS (SELECT * FROM m LIMIT 50) SELECT count(*) FROM c JOIN c d USING (id);
WITH c AS (SELECT * FROM m OFFSET 1950) SELECT count(*) FROM (TABLE c UNION TABLE c) x;
WITH c AS (SELECT * FROM m TABLESAMPLE BERNOULLI (50)) SELECT count(*) FROM (TABLE c EXCEPT TABLE c) x;
WITH c AS (SELECT DISTINCT ON (id % 7) id FROM m) SELECT count(*) FROM c JOIN c d USING (id);
WITH c AS (SELECT id, row_number() OVER () r FROM m) SELECT count(*) FROM c JOIN c d USING (id, r);
WITH c AS (SELECT stddev(1 / id::float8) x FROM m GROUP BY id % 7) SELECT count(*) FROM c WHERE x IN (TABLE c);
WITH c AS (SELECT ARRAY(SELECT id FROM m) a) SELECT c.a = d.a FROM c, c d;
CREATE VIEW drawn AS SELECT * FROM m TABLESAMPLE BERNOULLI (50);
WITH b AS (TABLE drawn), c AS (SELECT id FROM b) SELECT count(*) FROM (TABLE c EXCEPT TABLE c) x;
WITH RECURSIVE c AS (SELECT nextval('n') x), r (i, x) AS (SELECT 0, 0::int8 UNION ALL SELECT i + 1, c.x FROM r, c WHERE i < 3)
    SELECT * FROM r ORDER BY i;

-- The shared rows keep their order.
WITH c AS (SELECT dev, avg(id) a FROM m GROUP BY dev ORDER BY a DESC)
    SELECT (SELECT array_agg(dev) FROM c), (SELECT dev FROM c LIMIT 1);
WITH c AS (SELECT id FROM m ORDER BY time DESC LIMIT 5) SELECT (SELECT array_agg(id) FROM c), (SELECT id FROM c OFFSET 4);
WITH c AS (SELECT DISTINCT ON (dev) id FROM m ORDER BY dev, time) SELECT (SELECT array_agg(id) FROM c), (TABLE c LIMIT 1);
SELECT array_agg(dev) FROM (WITH c AS (SELECT dev, avg(id) a FROM m GROUP BY dev) SELECT dev FROM c JOIN c d USING (dev) ORDER BY c.a) x;
WITH c AS (SELECT dev, avg(id)::int a FROM m GROUP BY dev) SELECT dev, (SELECT max(a) FROM c), nextval('n') FROM c ORDER BY a DESC;
WITH c AS (SELECT dev, avg(id)::int a FROM m GROUP BY dev)
    SELECT dev, (SELECT max(a) FROM c d WHERE d.a < c.a), nextval('n') FROM c ORDER BY a DESC LIMIT 12;

-- A correlated CTE is computed once for an outer row.
SELECT o, (WITH c AS (SELECT id FROM m WHERE dev = o AND random() < 0.5 LIMIT 5) SELECT count(*) FROM c JOIN c d USING (id))
    FROM (VALUES (1), (2), (2), (NULL), (99)) v (o) ORDER BY 1;
SELECT o, x.* FROM (VALUES (1.5::float8), (3), (NULL)) v (o), LATERAL (WITH c AS (SELECT id FROM m WHERE dev < o AND random() < 0.5 LIMIT 5)
    SELECT count(*) FROM c WHERE id IN (TABLE c)) x ORDER BY 1;
SELECT o, x.* FROM generate_series(1, 3) o LEFT JOIN LATERAL (WITH b AS (SELECT id FROM m WHERE dev = o ORDER BY time DESC LIMIT 3),
    c AS (SELECT avg(id)::int a FROM b) SELECT id, (TABLE c) FROM b WHERE id > (TABLE c)) x ON o < 3 ORDER BY 1;
SELECT o, (WITH c AS (SELECT id FROM m WHERE dev = o ORDER BY time DESC LIMIT 3) SELECT (TABLE c LIMIT 1) - (SELECT min(id) FROM c))
    FROM generate_series(1, 3) o ORDER BY 1;
SELECT o, ARRAY(WITH c AS (SELECT id FROM m WHERE dev = o ORDER BY time LIMIT 2) SELECT c.id + d.id FROM c, c d ORDER BY 1 DESC)
    FROM generate_series(1, 3) o ORDER BY 1;
SELECT o, (SELECT x FROM (WITH c AS (SELECT dev, avg(id)::int x FROM m GROUP BY dev)
    SELECT d.x FROM c, c d WHERE c.dev = o AND d.x < c.x ORDER BY 1 DESC) y LIMIT 1) FROM generate_series(5, 7) o ORDER BY 1;

-- Parts of a write.
WITH batch AS MATERIALIZED (SELECT * FROM m LIMIT 50), saved AS (INSERT INTO archive SELECT * FROM batch)
    DELETE FROM m WHERE id IN (SELECT id FROM batch);
WITH batch AS (SELECT * FROM m ORDER BY random() LIMIT 50), ids AS (SELECT id FROM batch),
    saved AS (INSERT INTO archive SELECT * FROM batch) DELETE FROM m USING ids WHERE ids.id = m.id;
PREPARE move (int) AS WITH batch AS (SELECT * FROM m ORDER BY random() LIMIT $1), saved AS (INSERT INTO archive SELECT * FROM batch),
    gone AS (DELETE FROM m WHERE id IN (SELECT id FROM batch)) SELECT count(*) FROM batch;
EXECUTE move (10);
EXECUTE move (0);
DEALLOCATE move;
SELECT count(*), count(DISTINCT id) FROM (TABLE m UNION ALL TABLE archive) x;
WITH c (i) AS (SELECT nextval('n')), a AS (INSERT INTO t SELECT i, -1 FROM c) INSERT INTO t SELECT i, -2 FROM c;
WITH c AS (SELECT nextval('n')) INSERT INTO t VALUES ((TABLE c), (TABLE c)), ((TABLE c), 0) RETURNING (TABLE c);
INSERT INTO t WITH c AS (SELECT nextval('n')) VALUES ((TABLE c), (TABLE c));
WITH a AS (WITH c AS (SELECT nextval('n')) INSERT INTO t SELECT * FROM c RETURNING id, (TABLE c)) TABLE a;
WITH c AS (SELECT nextval('n')) UPDATE t SET v = (TABLE c) WHERE v = 0 RETURNING v, (TABLE c);
WITH a AS (INSERT INTO k VALUES (1, 1) RETURNING id), c AS (SELECT id, nextval('n') FROM a), b AS (INSERT INTO t SELECT * FROM c) TABLE c;
WITH c AS (SELECT nextval('n') i) INSERT INTO k SELECT 1, i FROM c ON CONFLICT (id) DO UPDATE SET v = excluded.v - (TABLE c) RETURNING v;
WITH c AS (SELECT nextval('n')), unread AS (SELECT FROM c, c d), a AS (DELETE FROM k WHERE false) SELECT 1;
WITH c AS (SELECT statement_timestamp() x), a AS (INSERT INTO archive SELECT * FROM c RETURNING time) SELECT x = time FROM a, c;
WITH c AS (SELECT 1 / (id - id) FROM m LIMIT 1), a AS (INSERT INTO t SELECT * FROM c) TABLE c;
--> error 22012
--! EXPLAIN WITH c AS (SELECT nextval('n')) INSERT INTO t VALUES ((TABLE c), (TABLE c));
--! EXPLAIN ANALYZE WITH c AS (SELECT random() * 1e6) INSERT INTO archive VALUES ('2000-01-01', (TABLE c), (TABLE c));
--! SELECT dev = id FROM archive WHERE time < '2001-01-01';
--> t
SELECT *, currval('n') FROM t ORDER BY 1, 2;

-- Stored rows keep their types and their order.
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TYPE pair AS (a int, b text);
WITH c AS (SELECT k AS whole, 'k'::regclass r, 'ok'::mood e, (1, 'x')::pair p, 1.50 x, 'a'::char(3) ch, '{"a": 1}'::jsonb j, 1 d, 2 d FROM k LIMIT 1),
    a AS (INSERT INTO t SELECT (whole).id FROM c) SELECT *, to_jsonb(whole), e > 'sad', (p).b, j -> 'a' FROM c;
WITH c AS (SELECT FROM k LIMIT 1), a AS (INSERT INTO t SELECT 1 FROM c) SELECT count(*) FROM c;
WITH c AS (SELECT dev, avg(id) FROM m GROUP BY dev ORDER BY dev DESC), a AS (INSERT INTO t SELECT * FROM c) SELECT array_agg(dev) FROM c;

-- MERGE: half of the rows have a match.
TRUNCATE k;
INSERT INTO k SELECT id, 0 FROM m ORDER BY dev LIMIT 900;
MERGE INTO k USING (SELECT * FROM m LIMIT 50) x ON k.id = x.id
    WHEN MATCHED THEN UPDATE SET v = 1 WHEN NOT MATCHED THEN INSERT VALUES (id, 1);
WITH x AS (SELECT * FROM m ORDER BY random() LIMIT 50) MERGE INTO k USING x ON k.id = x.id
    WHEN MATCHED THEN UPDATE SET v = 2 WHEN NOT MATCHED THEN INSERT VALUES (id, 2);
MERGE INTO k USING (SELECT id, NULL AS nothing FROM m ORDER BY random() LIMIT 500) x JOIN m USING (id) ON k.id = x.id
    WHEN MATCHED THEN UPDATE SET v = s.m.dev WHEN NOT MATCHED THEN INSERT VALUES (id, m.dev);
CREATE VIEW some_rows AS SELECT * FROM m ORDER BY random() LIMIT 70;
MERGE INTO k USING some_rows ON k.id = s.some_rows.id
    WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (id, (to_jsonb(some_rows) ->> 'dev')::int);
TRUNCATE k;
INSERT INTO k VALUES (1, 0);
WITH c AS (SELECT nextval('n')) MERGE INTO k USING generate_series(1, 2) g ON id = g
    WHEN MATCHED THEN UPDATE SET v = (TABLE c) WHEN NOT MATCHED THEN INSERT VALUES (g, (TABLE c));
SELECT * FROM k ORDER BY 1;
MERGE INTO k USING (SELECT generate_series(2, 3) g LIMIT 2) x LEFT JOIN (SELECT 2 g) y USING (g) ON id = g
    WHEN MATCHED THEN UPDATE SET v = length(y::text) WHEN NOT MATCHED THEN INSERT VALUES (g, length(y::text));
SELECT * FROM k ORDER BY 1;
