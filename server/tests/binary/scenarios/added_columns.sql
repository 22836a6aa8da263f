-- Columns that are added with a default, and the rows that are older than they are.
CREATE TABLE m (time int NOT NULL, device int, v int);
--! SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => 20);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT t, t % 3, t FROM generate_series(1, 30) t;
DELETE FROM m WHERE v % 5 = 0;
ALTER TABLE m ADD a int DEFAULT 3 + 4, ADD b varchar(5) NOT NULL DEFAULT 'old', ADD c float8 DEFAULT 1.5;
SELECT count(*), count(a), min(a), max(b), min(c) FROM m;
SELECT device, count(a), sum(a), avg(c) FROM m GROUP BY 1 ORDER BY 1;
SELECT DISTINCT ON (device) * FROM m ORDER BY device, time DESC;
SELECT count(*) FROM m WHERE a = 7 AND b IN ('old', 'new') AND c > 1;
SELECT (SELECT count(*) FROM m WHERE a > 7), (SELECT count(*) FROM m WHERE a IS NULL);
-- A later default is for later rows. Rows that differ only in the new column are different rows.
ALTER TABLE m ALTER a SET DEFAULT 8, ALTER c DROP DEFAULT, ALTER b TYPE text;
INSERT INTO m VALUES (1, 1, 1, NULL, 'old', 1.5), (2, 2, 2, NULL, 'old', 1.5), (3, 0, 3, DEFAULT, DEFAULT, DEFAULT);
DELETE FROM m WHERE time = 1 AND a = 7 OR time = 2 AND a IS NULL;
UPDATE m SET a = a + 10 WHERE time = 4 RETURNING *;
SELECT * FROM m WHERE time < 7 ORDER BY time, a;
INSERT INTO m (time, b) VALUES (1, NULL);
--> error 23502
ALTER TABLE m ALTER a TYPE text USING a || '!', DROP c, ADD c int;
SELECT a, b, c, count(*) FROM m GROUP BY 1, 2, 3 ORDER BY 1;
-- Transactions.
CREATE TABLE t (id int PRIMARY KEY);
INSERT INTO t VALUES (1), (2), (3);
BEGIN;
INSERT INTO t VALUES (4), (5);
DELETE FROM t WHERE id IN (1, 5);
SAVEPOINT s;
ALTER TABLE t ADD a int NOT NULL DEFAULT 1;
DELETE FROM t WHERE id = 2 RETURNING *;
ROLLBACK TO s;
ALTER TABLE t ADD a int NOT NULL DEFAULT 2, ADD at timestamptz DEFAULT now();
INSERT INTO t VALUES (3), (6) ON CONFLICT (id) DO UPDATE SET a = t.a + 1;
SELECT id, a, at = now() FROM t ORDER BY 1;
COMMIT;
BEGIN;
ALTER TABLE t ADD b int DEFAULT 1;
DELETE FROM t WHERE id = 2;
ROLLBACK;
ALTER TABLE t ADD b int DEFAULT 5;
CREATE INDEX ON t (b);
SELECT id, a, at < now() FROM t WHERE b = 5 ORDER BY 1;
-- Constraints see the value.
ALTER TABLE t ADD x int DEFAULT 1 UNIQUE;
--> error 23505
ALTER TABLE t ADD x int DEFAULT 3 CHECK (x > id);
--> error 23514
ALTER TABLE t ADD x int DEFAULT 9 REFERENCES t;
--> error 23503
ALTER TABLE t ADD x int NOT NULL DEFAULT nullif(1, 1);
--> error 23502
ALTER TABLE t ADD x varchar(2) DEFAULT 'abc';
--> error 22001
ALTER TABLE t DROP CONSTRAINT t_pkey, ADD tenant int DEFAULT 1, ADD PRIMARY KEY (tenant, id);
INSERT INTO t (id) VALUES (2);
--> error 23505
-- Volatile defaults are computed for each row, and others once.
CREATE FUNCTION counted() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM m';
CREATE DOMAIN drawn AS float8 DEFAULT random();
ALTER TABLE t ADD n bigint DEFAULT counted(), ADD r float8 DEFAULT random(), ADD s serial, ADD d drawn, ADD l text DEFAULT repeat('x', 5000);
SELECT min(n), count(DISTINCT r), count(DISTINCT s), count(DISTINCT d), sum(length(l)) FROM t;
-- Types.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN positive AS int DEFAULT 4 CHECK (VALUE > 0);
CREATE TABLE u (id int);
ALTER TABLE u ADD unused positive DEFAULT 0;
INSERT INTO u VALUES (1, 1), (2, 2);
ALTER TABLE u ADD x positive DEFAULT 0;
--> error 23514
ALTER TABLE u ADD a bool DEFAULT true, ADD b numeric(5,1) DEFAULT 1.26, ADD c numeric DEFAULT 1.50, ADD d char(3) DEFAULT 'a',
  ADD e jsonb DEFAULT '{"b":1,"a":[]}', ADD f text[] DEFAULT '{a,NULL}', ADD g int[] DEFAULT '{}', ADD h bytea DEFAULT '',
  ADD i uuid DEFAULT 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', ADD j interval DEFAULT '1 day', ADD k mood DEFAULT 'glad',
  ADD l pair DEFAULT ROW(1, 'x'), ADD n positive, ADD o real DEFAULT 'NaN', ADD p timestamp(0) DEFAULT '2020-01-01 00:00:00.7';
DELETE FROM u WHERE id = 1;
SELECT u::text FROM u;
CREATE TABLE w (LIKE u);
INSERT INTO w (id) VALUES (1);
SELECT w::text FROM w;
