-- Clauses of other dialects are syntax errors, and change nothing.
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 30);
CREATE PROCEDURE wipe() LANGUAGE sql AS 'DELETE FROM t';
PREPARE by_id(int) AS DELETE FROM t WHERE id = $1;
TRUNCATE TABLE t PARTITION (id = 1);
--> error 42601
TRUNCATE t ON CLUSTER other;
--> error 42601
DELETE FROM t TABLESAMPLE BERNOULLI (0);
--> error 42601
DELETE FROM t PARTITION (p1);
--> error 42601
DELETE FROM t x (v, id) WHERE id = 1;
--> error 42601
DELETE FROM t x OUTPUT deleted.id INTO archive;
--> error 42601
DELETE FROM t WITH (READPAST);
--> error 42601
WITH d AS (DELETE FROM t TABLESAMPLE BERNOULLI (0)) SELECT 1;
--> error 42601
DO $$ BEGIN DELETE FROM t TABLESAMPLE BERNOULLI (0); END $$;
--> error 42601
UPDATE t TABLESAMPLE BERNOULLI (0) SET v = 0;
--> error 42601
UPDATE t SET v = 0 OUTPUT inserted.id;
--> error 42601
MERGE INTO t TABLESAMPLE BERNOULLI (0) USING (SELECT 1) s ON true WHEN MATCHED THEN DELETE;
--> error 42601
INSERT OR REPLACE INTO t VALUES (4, 4);
--> error 42601
INSERT OR IGNORE INTO t VALUES (4, 4);
--> error 42601
INSERT OVERWRITE t VALUES (4, 4);
--> error 42601
INSERT INTO t (id) PARTITION (v = 4) VALUES (4);
--> error 42601
INSERT INTO t (id) OUTPUT inserted.id VALUES (4);
--> error 42601
SELECT * FROM t WITH (UPDLOCK);
--> error 42601
SELECT * FROM t WITH ORDINALITY;
--> error 42601
SELECT * FROM t x (a text);
--> error 42601
WITH x (a text) AS (SELECT 1) TABLE x;
--> error 42601
SELECT * FROM generate_series(1, 3) g TABLESAMPLE BERNOULLI (0);
--> error 42601
SELECT * FROM t LIMIT 1 FETCH FIRST 2 ROWS ONLY;
--> error 42601
(SELECT * FROM t FOR JSON AUTO);
--> error 42601
SELECT * FROM t ORDER BY id FETCH FIRST 1 ROW WITH TIES FOR UPDATE SKIP LOCKED;
--> error 42601
SELECT coalesce(v, 0) FILTER (WHERE false) FROM t;
--> error 42601
SELECT greatest(v, 0) OVER () FROM t;
--> error 42601
CALL wipe() WHERE false;
--> error 42601
EXECUTE by_id(1 2);
--> error 42601
CREATE SCHEMA k CLONE public;
--> error 42601
CREATE TEMP SCHEMA k;
--> error 42601
CREATE TEMP UNIQUE INDEX ON t (id);
--> error 42601
CREATE TABLE n (id int) PARTITIONED BY (day date);
--> error 42601
CREATE TABLE n (id int) STORED AS PARQUET LOCATION 'elsewhere';
--> error 42601
CREATE TABLE n (id int AUTO_INCREMENT);
--> error 42601
CREATE TABLE n (id int IDENTITY);
--> error 42601
CREATE TABLE n (id int DEFAULT 1 DEFAULT 2);
--> error 42601
CREATE TABLE n (id int PRIMARY KEY NOT ENFORCED);
--> error 42601
ALTER TABLE t ADD CHECK (v > 0) NOT ENFORCED;
--> error 42601
ALTER TABLE t ADD w int UNIQUE NOT ENFORCED;
--> error 42601
ALTER TABLE t RENAME TO public.n;
--> error 42601
--! ALTER TABLE t RENAME TO s.n;
--! ALTER TABLE n RENAME TO t;
CREATE SECURE VIEW n AS TABLE t;
--> error 42601
CREATE SQL SECURITY INVOKER VIEW n AS TABLE t;
--> error 42601
SELECT row_number() FILTER (WHERE false) OVER () FROM t;
--> error 0A000
SELECT * FROM t ORDER BY id;
SELECT count(*) FROM (SELECT * FROM t TABLESAMPLE BERNOULLI (100) OFFSET 2) x;
--> 1

-- Harmless clauses remain.
--! SELECT count(*) FROM t WITH (NOLOCK);
--> 3
--! CREATE TABLE n (id int PRIMARY KEY ENFORCED) STRICT;
--! INSERT OR ABORT INTO n VALUES (1);

-- Clauses within expressions, and after the end of a statement.
SELECT 'a' LIKE ANY (ARRAY['a']) ESCAPE 'a';
--> error 42601
SELECT 'a' LIKE ALL (ARRAY['a']) FILTER (WHERE false);
--> error 42601
SELECT float8(v) FILTER (WHERE false) FROM t;
--> error 42809
SELECT id FROM t GROUP BY GROUPING SETS (ROLLUP (id, *));
--> error 42601
SELECT rank(1, *) WITHIN GROUP (ORDER BY id) FROM t;
--> error 42601
SELECT 'é'::varchar(1 OCTETS);
--> error 42601
SELECT * FROM generate_series(1, 2) g (a text);
--> error 42601
UPDATE t SET (id, v) = ROW(1, 2) FILTER (WHERE false);
--> error 42601
COPY (TABLE t) TO STDOUT WHERE id = 1;
--> error 42601
COPY t TO STDOUT (FORMAT csv) LIMIT 1;
--> error 42601
COPY t FROM STDIN (FORMAT csv) HEADER;
--> error 42601
COPY t FROM STDIN WHERE id = 1) LIMIT (1;
--> error 42601
DROP TABLE t CASCADE RESTRICT;
--> error 42601
SET TIME ZONE INTERVAL '5' SECOND;
--> error 42601
CREATE SCHEMA k.l;
--> error 42601
CREATE TABLE k (id serial DEFAULT 5);
--> error 42601
CREATE TABLE k (id int GENERATED ALWAYS AS);
--> error 42601
CREATE UNIQUE INDEX ON t (id) WHERE missing;
--> error 42703
--! ALTER TABLE t VALIDATE CONSTRAINT missing;
--! SELECT 1 FROM t WINDOW w AS (ORDER BY sum(v));
--> error 0A000
--! SELECT last(nullif(v, 30), id) IGNORE NULLS FROM t;
--> 20
CREATE FUNCTION f(int) RETURNS int PARALLEL STRICT RETURN 1;
--> error 42601
ALTER PROCEDURE wipe RESTRICT SECURITY DEFINER;
--> error 42601
CREATE TABLE k (id int COLLATE "C");
--> error 42804
CREATE TABLE k (id int UNIQUE NULLS NOT DISTINCT, name text COLLATE pg_catalog."default") USING heap WITHOUT OIDS;
INSERT INTO k VALUES (NULL), (NULL);
--> error 23505
SELECT U&"\0069d" FROM t ORDER BY 1 FOR READ ONLY;
SET TIME ZONE INTERVAL '90' MINUTE;
SELECT extract(timezone FROM now());
