-- Names in statements that write mean what they mean in a query.
CREATE SCHEMA former;
CREATE TABLE t (id int, a int[]);
CREATE TABLE k (id int PRIMARY KEY, v int);
INSERT INTO t SELECT i, '{0}' FROM generate_series(1, 9) i;
INSERT INTO k SELECT i, 0 FROM generate_series(1, 9) i;
CREATE TABLE former.t AS SELECT 1 AS id, '{7}'::int[] AS a;
CREATE TABLE former.k AS SELECT 1 AS id, 7 AS v;

-- A table of the same name in another schema.
UPDATE s.t SET a = '{1}' WHERE EXISTS (SELECT FROM former.t WHERE former.t.id = s.t.id);
UPDATE s.k SET v = (SELECT s.k.id + k.v FROM former.k) WHERE id = 2 RETURNING v, (SELECT s.k.id FROM former.k);
UPDATE t SET a[2] = former.t.a[1] FROM former.t WHERE former.t.id = s.t.id RETURNING *, former.t.*, s.t.a, former.t.a;
UPDATE s.k SET v = former.k.v FROM former.k WHERE former.k.id = s.k.id AND s.k.v = 0 RETURNING s.k.*;
UPDATE former.k SET v = 8 FROM k WHERE s.k.id = 2 RETURNING *;
UPDATE k SET v = 1 FROM former.k WHERE k.id = 1;
--> error 42P09
UPDATE k SET v = 1 FROM former.k RETURNING k.id;
--> error 42P09
UPDATE k SET v = 1 FROM s.k;
--> error 42712
DELETE FROM s.t x WHERE EXISTS (SELECT FROM former.t WHERE s.t.id = 1);
--> error 42P01
DELETE FROM t WHERE former.t.id = 1;
--> error 42P01
DELETE FROM s.t WHERE id = 3 AND EXISTS (SELECT FROM k t WHERE t.id = s.t.id + 1);
DELETE FROM t WHERE s.t.id = 2 RETURNING s.t.id;
DELETE FROM s.t WHERE EXISTS (SELECT FROM former.t WHERE former.t.id = s.t.id);
DELETE FROM t USING former.t WHERE s.t.id = former.t.id + 3;
INSERT INTO k VALUES (3, 5) ON CONFLICT (id) DO UPDATE SET v = s.k.v + 1 WHERE s.k.id = 3 RETURNING s.k.v;
INSERT INTO s.k VALUES (3, 5) ON CONFLICT (id) DO UPDATE SET v = (SELECT s.k.v + k.v FROM former.k) RETURNING (SELECT s.k.v FROM former.k);
MERGE INTO s.k USING generate_series(1, 10) g ON s.k.id = g
    WHEN MATCHED AND EXISTS (SELECT FROM former.k WHERE former.k.id = s.k.id) THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (g);
SELECT s.k.id FROM k, former.k WHERE s.k.id = former.k.id + 1 FOR UPDATE;
BEGIN;
ALTER TABLE t DROP a;
UPDATE t SET id = 50 FROM former.t WHERE s.t.id = former.t.id + 4 RETURNING s.t.id;
ROLLBACK;
CREATE TEMP TABLE brief AS SELECT 1 AS id;
UPDATE pg_temp.brief SET id = 2 WHERE pg_temp.brief.id = 1 RETURNING pg_temp.brief.id;
DROP TABLE brief;

-- CTEs with the name of a table or of another CTE.
DELETE FROM k WHERE id IN (WITH t AS (SELECT 9 AS id) SELECT id FROM (SELECT id FROM k WHERE id IN (SELECT t.id FROM t) FOR UPDATE) x)
    RETURNING id;
WITH c AS (SELECT 2 AS id) SELECT * FROM c, (WITH b AS (SELECT id + 1 AS id FROM c), c AS (TABLE b),
    l AS (SELECT k.id FROM k JOIN c USING (id) FOR UPDATE) SELECT * FROM l) x;
SELECT * FROM (WITH t AS (SELECT id FROM k ORDER BY random() LIMIT 3)
    SELECT count(*) FROM t JOIN (SELECT id FROM k WHERE id IN (TABLE t) FOR UPDATE) l USING (id)) x;
SELECT (WITH c AS (SELECT k.id) SELECT * FROM c) FROM k WHERE id = 2 FOR UPDATE;
WITH t AS (SELECT 1) SELECT id FROM k ORDER BY id LIMIT (SELECT count(*) FROM t) FOR UPDATE SKIP LOCKED;
WITH c AS (SELECT 20 AS id) INSERT INTO k WITH c AS (SELECT id + 1 AS id FROM c) TABLE c RETURNING id, (TABLE c);
INSERT INTO k WITH t AS (SELECT 22) TABLE t RETURNING (SELECT count(*) FROM t);
WITH RECURSIVE c AS (SELECT 1) INSERT INTO k WITH t (id) AS (SELECT 30 UNION SELECT id + 30 FROM t WHERE id < 6) TABLE t;
WITH RECURSIVE c AS (SELECT id FROM t), t AS (SELECT 2 AS id) DELETE FROM k WHERE id IN (TABLE c) RETURNING id;
WITH c AS (SELECT min(id) FROM t), t AS (SELECT 6 AS id) DELETE FROM t WHERE id IN (TABLE c UNION TABLE t);
WITH c AS (SELECT 1), c AS (SELECT 2) DELETE FROM t;
--> error 42712
WITH c AS (WITH d AS (DELETE FROM t RETURNING id) INSERT INTO k SELECT * FROM d) SELECT 1;
--> error 0A000
SELECT * FROM t ORDER BY id;
SELECT * FROM k ORDER BY id;
DROP SCHEMA former CASCADE;
