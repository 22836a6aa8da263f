-- ctid names one row, also among equal ones. Its values differ from PostgreSQL's, so no statement shows one.
CREATE TABLE t (k int, v text, x float8, j jsonb, a int[]);
INSERT INTO t SELECT n % 3, 'v' || n % 2, NULL, '{}', '{1}' FROM generate_series(1, 30) n;
SELECT count(*), count(DISTINCT ctid), count(DISTINCT t) FROM t;
SELECT count(*) FROM t a JOIN t b ON a.ctid = b.ctid;
SELECT count(*), count(b.ctid) FROM t a LEFT JOIN t b ON a.ctid = b.ctid AND b.k = 0;
SELECT ctid FROM t a, t b;
--> error 42702
SELECT ctid FROM (SELECT * FROM t) s;
--> error 42703

-- Deleting in batches.
DELETE FROM t WHERE ctid = ANY (ARRAY(SELECT ctid FROM t WHERE k = 0 LIMIT 3));
DELETE FROM t WHERE ctid = ANY (ARRAY(SELECT ctid FROM t WHERE k = 0 LIMIT 3));
DELETE FROM t WHERE ctid = ANY (ARRAY(SELECT ctid FROM t WHERE k = 0 LIMIT 3));
DELETE FROM t WHERE ctid IN (SELECT ctid FROM t WHERE k = 0 LIMIT 3 FOR UPDATE SKIP LOCKED);
WITH old AS (SELECT ctid FROM t WHERE k = 1 AND v = 'v0' LIMIT 2) DELETE FROM t USING old WHERE t.ctid = old.ctid RETURNING k, v;
UPDATE t SET x = 1 WHERE ctid = (SELECT min(ctid) FROM t WHERE k = 2 AND v = 'v1') RETURNING k, x, ctid IS NULL;
SELECT k, v, x, count(*) FROM t GROUP BY 1, 2, 3 ORDER BY 1, 2, 3;

-- Three ways to remove duplicates.
BEGIN;
DELETE FROM t a USING t b WHERE a.ctid < b.ctid AND a.k = b.k AND a.v = b.v;
SELECT k, v FROM t ORDER BY 1, 2;
ROLLBACK;
BEGIN;
DELETE FROM t WHERE ctid NOT IN (SELECT min(ctid) FROM t GROUP BY k);
SELECT k FROM t ORDER BY 1;
ROLLBACK;
BEGIN;
ALTER TABLE t DROP COLUMN v;
DELETE FROM t WHERE ctid IN (SELECT ctid FROM (SELECT ctid, row_number() OVER (PARTITION BY k) AS n FROM t) s WHERE n > 2);
SELECT k FROM t ORDER BY 1;
ROLLBACK;

-- In a view, a routine, and beside a trigger.
CREATE VIEW addressed AS SELECT ctid AS address, k FROM t;
ALTER TABLE t ADD COLUMN later int;
DELETE FROM t WHERE ctid IN (SELECT address FROM addressed WHERE k = 1 LIMIT 1);
DELETE FROM addressed WHERE ctid IS NULL;
--> error 42703
CREATE TABLE gone (k int);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO gone VALUES (OLD.k); RETURN OLD; END $$;
CREATE TRIGGER note BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION note();
DO $$ BEGIN FOR i IN 1..4 LOOP DELETE FROM t WHERE ctid IN (SELECT ctid FROM t WHERE k = 2 LIMIT 2); END LOOP; END $$;
SELECT k, count(*), (SELECT count(*) FROM gone) FROM t GROUP BY 1 ORDER BY 1;

-- With a primary key.
CREATE TABLE keyed (a int, b text, v int, PRIMARY KEY (a, b));
INSERT INTO keyed SELECT n, 'b', n FROM generate_series(1, 9) n RETURNING ctid IS NULL;
DELETE FROM keyed WHERE ctid IN (SELECT ctid FROM keyed ORDER BY a LIMIT 2 FOR UPDATE);
DELETE FROM keyed WHERE ctid IN (SELECT ctid FROM keyed ORDER BY a LIMIT 2);
DELETE FROM keyed WHERE ctid IN (SELECT ctid FROM keyed ORDER BY a LIMIT 2);
MERGE INTO keyed USING (SELECT ctid AS address FROM keyed WHERE a = 9) s ON keyed.ctid = address WHEN MATCHED THEN UPDATE SET v = 0;
SELECT a, v FROM keyed ORDER BY a;
SELECT count(keyed.ctid) FROM generate_series(1, 9) n LEFT JOIN keyed ON a = n;
--! SELECT count(*) FROM keyed WHERE ctid BETWEEN '(0,0)' AND '(100,0)';
--> error 0A000

-- On a hypertable, by a role that a policy restricts.
CREATE TABLE m (time timestamptz NOT NULL, device int, v int);
--! SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => interval '1 day');
INSERT INTO m SELECT timestamptz '2024-01-01 00:00Z' + n % 3 * interval '1 day', n % 4, 0 FROM generate_series(1, 120) n;
CREATE ROLE address_reader;
GRANT USAGE ON SCHEMA s TO address_reader;
GRANT SELECT, DELETE ON m TO address_reader;
ALTER TABLE m ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON m USING (device < 2);
SET ROLE address_reader;
DELETE FROM m WHERE (tableoid, ctid) IN (SELECT tableoid, ctid FROM m WHERE device <> 0 LIMIT 7);
SELECT count(*), count(DISTINCT (tableoid, ctid)) FROM m;
RESET ROLE;
SELECT device, count(*) FROM m GROUP BY 1 ORDER BY 1;
DROP OWNED BY address_reader;
DROP ROLE address_reader;

-- Each row's tableoid is the chunk that has it.
--! CREATE FUNCTION rows_of(chunk text) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE n bigint; BEGIN EXECUTE 'SELECT count(*) FROM ' || chunk INTO n; RETURN n; END $$;
--! SELECT bool_and(n = rows_of(chunk)), sum(n) FROM (SELECT tableoid::regclass::text AS chunk, count(*) AS n FROM m GROUP BY 1) s;
--> t|113
SELECT count(m.tableoid) FROM generate_series(3, 5) n LEFT JOIN m ON device = n;

-- A sample with a seed is the same each time, and draws equal rows one by one.
CREATE TABLE flags AS SELECT n % 2 AS flag FROM generate_series(1, 2000) n;
CREATE VIEW sampled AS SELECT count(*) AS n FROM flags TABLESAMPLE BERNOULLI (25) REPEATABLE (7);
SELECT n BETWEEN 400 AND 600, n = (SELECT count(*) FROM flags TABLESAMPLE BERNOULLI (25) REPEATABLE (7)) FROM sampled;
CREATE TABLE numbered (n int PRIMARY KEY);
INSERT INTO numbered SELECT generate_series(1, 2000);
SELECT count(*) FROM (SELECT n FROM numbered TABLESAMPLE BERNOULLI (50) REPEATABLE (1)
    EXCEPT SELECT n FROM numbered TABLESAMPLE BERNOULLI (50) REPEATABLE (1)) s;
SELECT count(*) BETWEEN 400 AND 600 FROM numbered a TABLESAMPLE BERNOULLI (50) REPEATABLE (1)
    JOIN numbered b TABLESAMPLE BERNOULLI (50) REPEATABLE (2.5) USING (n);
SELECT count(*) FROM m TABLESAMPLE SYSTEM (100) REPEATABLE (1);
SELECT count(*) FROM m TABLESAMPLE SYSTEM (0) REPEATABLE (1);
SELECT count(*) FROM m TABLESAMPLE SYSTEM (101) REPEATABLE (1);
--> error 2202H

-- A column of a composite type is part of its row's address.
CREATE TYPE labeled AS (n int, label text);
CREATE TABLE with_records (one labeled, many labeled[]);
INSERT INTO with_records VALUES ('(1,a)', '{"(2,)"}'), ('(1,a)', '{"(2,)"}'), ('(1,)', NULL), (NULL, '{NULL}');
SELECT count(DISTINCT ctid) FROM with_records;
DELETE FROM with_records WHERE ctid IN (SELECT ctid FROM with_records WHERE (one).label = 'a' LIMIT 1);
SELECT count(*) FROM with_records;

-- A table has no tableoid where an outer join has found no row of it.
CREATE TABLE lefts (n int);
CREATE TABLE rights (n int);
INSERT INTO lefts VALUES (1), (2), (NULL);
INSERT INTO rights VALUES (2), (3), (NULL);
SELECT l.n, r.n, l.tableoid::regclass, r.tableoid::regclass FROM lefts l FULL JOIN rights r ON l.n = r.n;
SELECT l.n, (SELECT l.tableoid IS NULL) FROM lefts l RIGHT JOIN rights r USING (n);
SELECT l.n FROM lefts l LEFT JOIN rights r ON l.n = r.n AND r.tableoid > 0 JOIN lefts again ON r.tableoid IS NULL AND again.n = 1;
SELECT m.tableoid IS NULL, count(*) FROM lefts LEFT JOIN m ON false GROUP BY 1;
CREATE VIEW sides AS SELECT r.tableoid = 'rights'::regclass AS side, count(*) FROM lefts LEFT JOIN rights r USING (n) GROUP BY r.tableoid;
SELECT * FROM sides;

-- A seed is any expression, but not NULL.
SELECT count(*) FROM lefts TABLESAMPLE BERNOULLI (50 + 50) REPEATABLE (-(1 + 2));
SELECT count(*) FROM (SELECT * FROM lefts TABLESAMPLE BERNOULLI (100) REPEATABLE (1) OFFSET 1) s;
CREATE VIEW seeded AS SELECT count(*) FROM lefts TABLESAMPLE SYSTEM (100) REPEATABLE ('-1');
SELECT * FROM seeded;
SELECT count(*) FROM lefts TABLESAMPLE BERNOULLI (50) REPEATABLE (NULL);
--> error 2202G
SELECT count(*) FROM lefts TABLESAMPLE BERNOULLI (NULL) REPEATABLE (1);
--> error 2202H
SELECT count(*) FROM lefts TABLESAMPLE BERNOULLI (50) REPEATABLE (1, 2);
--> error 42601
