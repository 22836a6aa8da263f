-- A write is bound as a whole: all its clauses share one scope, and each expression is evaluated once for a row.
CREATE TABLE m (time timestamptz NOT NULL, dev int, v int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + i * interval '3 days', i, i FROM generate_series(1, 6) i;
CREATE TYPE pair AS (a int, b text);
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TABLE t (id int, v int);
CREATE TABLE k (id int PRIMARY KEY, v int DEFAULT 7);
CREATE TABLE u (id int, x text, p pair, e mood, n numeric);
CREATE SEQUENCE n;
INSERT INTO t VALUES (1, 1), (1, 1), (2, 2), (NULL, NULL);
INSERT INTO k VALUES (1, 1), (2, 2);
INSERT INTO u VALUES (1, 'one', (1, 'a'), 'sad', 1.50), (2, 'two', NULL, 'ok', NULL), (3, 'three', (3, NULL), NULL, 3);

-- RETURNING sees the joined tables, at any depth and as whole rows.
UPDATE t SET v = v + 1 FROM u WHERE u.id = t.id RETURNING (SELECT u.x), (SELECT max(k.v) + t.v FROM k WHERE k.id <= u.id);
UPDATE m SET v = v + 1 FROM u WHERE u.id = dev RETURNING v, ROW(u, dev)::text, (p).b, e > 'sad', n, to_jsonb(u) ->> 'x';
UPDATE k SET v = 0 FROM u JOIN (VALUES (1, 'z')) w (id, y) USING (id) WHERE u.id = k.id RETURNING *;
UPDATE m SET v = 0 FROM u LEFT JOIN k USING (id) WHERE u.id = dev RETURNING dev, k::text, k IS NULL;
UPDATE m SET v = 1 FROM (SELECT id, k AS whole, 'k'::regclass r FROM k) j WHERE id = dev RETURNING (whole).v, r::text;
DELETE FROM m USING generate_series(6, 7) g WHERE g = dev RETURNING g, EXISTS (SELECT FROM k WHERE id = g - 5);
UPDATE t SET v = length(t::text) FROM u WHERE u.id = t.id AND t IS NOT NULL RETURNING t::text;
UPDATE k SET v = 1 FROM u WHERE u.id = k.id RETURNING id;
--> error 42702
UPDATE k SET v = 1 RETURNING count(*);
--> error 42803
UPDATE k x SET v = 1 RETURNING k.v;
--> error 42P01
UPDATE k SET v = 1, v = 2;
--> error 42601
INSERT INTO k VALUES (3) RETURNING tableoid::regclass::text, k::text;
INSERT INTO k VALUES (3) ON CONFLICT (id) DO UPDATE SET v = 1 RETURNING excluded.v;
--> error 42P01
INSERT INTO k VALUES (3, 5), (2, 2) ON CONFLICT (id) DO UPDATE SET (v) = (SELECT length(excluded::text) + s.k.v)
    WHERE k IS DISTINCT FROM excluded RETURNING *;
PREPARE tagged AS UPDATE k SET v = $1 FROM u WHERE u.id = k.id AND u.id = $2 RETURNING (SELECT u.n + $1), u.p, u.e;
EXECUTE tagged (4, 1);
DEALLOCATE tagged;

-- Forms of INSERT.
CREATE TABLE l (id int GENERATED ALWAYS AS IDENTITY, v int);
INSERT INTO t (VALUES (4, 4));
INSERT INTO k AS x ((VALUES ('4', DEFAULT))) RETURNING x.v;
INSERT INTO t (WITH c AS (SELECT 5, 5) TABLE c);
INSERT INTO t WITH c AS ( VALUES (0, 0)) VALUES (6, 6) RETURNING *;
WITH a AS (INSERT INTO t TABLE k RETURNING id), b AS (INSERT INTO s.t (v, id) TABLE k) SELECT count(*) FROM a;
WITH x AS (DELETE FROM t WHERE id > 4 RETURNING *) INSERT INTO l OVERRIDING SYSTEM VALUE SELECT * FROM x;
WITH x AS (INSERT INTO l (id, v) OVERRIDING SYSTEM VALUE TABLE k RETURNING v) INSERT INTO l (v) SELECT sum(v) FROM x;
WITH x AS (INSERT INTO l OVERRIDING SYSTEM VALUE VALUES (8)) INSERT INTO l VALUES (9);
--> error 428C9
MERGE INTO l USING u ON false WHEN NOT MATCHED AND u.id = 1 THEN INSERT OVERRIDING SYSTEM VALUE VALUES (20)
    WHEN NOT MATCHED THEN INSERT VALUES (21);
--> error 428C9
DO $$ DECLARE given int := 30; BEGIN INSERT INTO l OVERRIDING SYSTEM VALUE VALUES (given, given); END $$;
SELECT * FROM l ORDER BY 1, 2;
INSERT INTO u (p, p.a) VALUES (NULL, 1);
--> error 42701

-- Results of writes keep their types.
WITH a AS (UPDATE u SET n = n RETURNING u AS whole, ROW(id, x) r, 'k'::regclass c)
    SELECT (whole).x, to_jsonb(r), c = 'k'::regclass FROM a ORDER BY 1;
WITH a AS (DELETE FROM t) TABLE a;
--> error 0A000
SELECT * FROM (WITH a AS (DELETE FROM t RETURNING id) TABLE a) x;
--> error 0A000
WITH a AS (INSERT INTO t VALUES (nextval('n'))) SELECT missing;
--> error 42703
SELECT nextval('n');
SELECT k.id FROM (k JOIN u USING (id)) ORDER BY x LIMIT 2 FOR UPDATE;
SELECT count(*) FROM k FOR UPDATE;
--> error 0A000

-- MERGE evaluates ON once: each row of the source is either matched or not.
TRUNCATE k, t;
INSERT INTO k SELECT generate_series(1, 300), 0;
INSERT INTO t TABLE k;
MERGE INTO k USING generate_series(1, 300) g ON id = g AND random() < 0.5
    WHEN MATCHED THEN UPDATE SET v = g WHEN NOT MATCHED THEN INSERT VALUES (-g, g);
SELECT count(*), count(DISTINCT v) FROM k WHERE v > 0;
MERGE INTO t USING generate_series(1, 300) g ON id = g AND id IN (SELECT v FROM k ORDER BY random() LIMIT 200)
    WHEN MATCHED THEN UPDATE SET v = g WHEN NOT MATCHED THEN INSERT VALUES (-g, g);
SELECT count(*), count(DISTINCT v) FROM t WHERE v > 0;
TRUNCATE k, t;
INSERT INTO t VALUES (1, 0), (1, 0), (2, 2), (NULL, NULL);
MERGE INTO t USING (VALUES (1), (2), (3), (NULL)) w (i) ON id IS NOT DISTINCT FROM i
    WHEN MATCHED AND v = 0 THEN UPDATE SET v = nextval('n') WHEN MATCHED AND v IS NULL THEN DELETE
    WHEN MATCHED THEN UPDATE SET (id, v) = (SELECT id, 10 / v) WHEN NOT MATCHED THEN INSERT VALUES (i, 6 / (i - 1));
WITH w AS (SELECT 3 id) MERGE INTO t USING w JOIN u USING (id) ON t.id = w.id WHEN MATCHED THEN UPDATE SET v = (p).a + v;
MERGE INTO t USING u ON t.id = u.id AND EXISTS (SELECT FROM m WHERE dev = t.v AND dev > u.id + 1)
    WHEN MATCHED THEN DELETE WHEN NOT MATCHED AND id > 1 THEN INSERT VALUES (id + 10);
MERGE INTO t USING u ON t.id = (SELECT min(dev) FROM m WHERE dev > u.id) WHEN MATCHED THEN DO NOTHING
    WHEN NOT MATCHED AND EXISTS (SELECT FROM m WHERE dev = id) THEN INSERT VALUES (id + 20);
MERGE INTO t USING u ON t.id = u.id WHEN NOT MATCHED THEN DO NOTHING;
MERGE INTO t USING u ON t.id = 3 WHEN MATCHED AND u.id = 1 THEN DELETE WHEN MATCHED AND u.id = 2 THEN UPDATE SET v = 0;
--> error 21000
MERGE INTO t USING u ON t.id = u.id WHEN NOT MATCHED THEN INSERT VALUES (t.id);
--> error 42P01
SELECT *, currval('n') FROM t ORDER BY 1, 2;
MERGE INTO m USING generate_series(4, 7) g ON dev = g AND time > '2024-01-14Z'
    WHEN MATCHED THEN UPDATE SET dev = 50 WHEN NOT MATCHED THEN INSERT VALUES ('2025-01-01Z', g);
SELECT dev, v FROM m ORDER BY 1, 2;
-- A condition is evaluated only for the rows that reach it.
MERGE INTO t USING u ON t.id = u.id WHEN MATCHED AND 1 / (u.id - 2) = 1 THEN UPDATE SET v = 1;
MERGE INTO t USING u ON t.id = u.id WHEN MATCHED AND random() < 2 AND nextval('n') > 0 THEN UPDATE SET v = 2;
SELECT currval('n');
MERGE INTO t USING u ON t.id = u.id WHEN MATCHED AND v > 1 AND x <> 'one' THEN DELETE;

-- The references of the main statement are checked before the actions of a write that it does not read.
CREATE TABLE p (id int PRIMARY KEY);
CREATE TABLE c (id int, p int REFERENCES p ON UPDATE CASCADE ON DELETE CASCADE);
INSERT INTO p VALUES (7), (8);
INSERT INTO c VALUES (0, 8);
WITH a AS (UPDATE p SET id = 9 WHERE id = 7) INSERT INTO c VALUES (1, 7);
--> error 23503
WITH a AS (DELETE FROM p WHERE id = 7) UPDATE c SET p = 7;
--> error 23503
WITH a AS (UPDATE p SET id = 9 WHERE id = 7 RETURNING id) INSERT INTO c SELECT 2, 7 FROM a;
WITH a AS (UPDATE p SET id = 10 WHERE id = 9) INSERT INTO c VALUES (3, 10);
SELECT * FROM c ORDER BY 1;

-- A cached write is not taken for a query, and gets the constants of its own text.
WITH w AS (SELECT id FROM u WHERE id = 1) INSERT INTO k TABLE w RETURNING id;
WITH w AS (SELECT id FROM u WHERE id = 2) INSERT INTO k TABLE w RETURNING id;
WITH w AS (SELECT id FROM u WHERE id = 3) INSERT INTO k TABLE w RETURNING id;
UPDATE u SET x = 'ä''1' WHERE id = 1; UPDATE k SET v = 11 WHERE id = 1; UPDATE k SET v = 12 -- ö
    WHERE id = 2; UPDATE k SET v = 13 WHERE id = 3;
SELECT * FROM k ORDER BY 1;

-- The type of a whole row.
CREATE TABLE typed (id int PRIMARY KEY, name varchar(9), live bool);
INSERT INTO typed VALUES (1, 'a', true) RETURNING pg_typeof(typed), pg_typeof(ARRAY[typed]), pg_typeof(typed) = 'typed'::regtype;

-- The key of ON CONFLICT is bound like any expression.
CREATE UNIQUE INDEX ON typed (lower((name)::text)) WHERE live AND id = ANY (ARRAY[1, 2]);
INSERT INTO typed AS x VALUES (2, 'A', true) ON CONFLICT (lower(x.name)) WHERE id IN (1, 2) AND live = true DO NOTHING;
INSERT INTO typed VALUES (1) ON CONFLICT (id) WHERE absent DO NOTHING;
--> error 42703
EXPLAIN INSERT INTO typed VALUES (1) ON CONFLICT (name) DO NOTHING;
--> error 42P10

-- FOR UPDATE reaches into subqueries, and leaves functions alone.
SELECT 1 FOR UPDATE;
SELECT x, n FROM (SELECT id + 1 FROM typed ORDER BY name) x, generate_series(1, 2) n, (VALUES (1)) v FOR UPDATE;
SELECT * FROM (SELECT DISTINCT id FROM typed) x FOR UPDATE;
--> error 0A000
WITH unread AS (SELECT 1 / (id - 1) FROM typed FOR UPDATE) SELECT 1;
