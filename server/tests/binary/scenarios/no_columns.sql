-- Tables without columns.
CREATE TABLE t ();
SELECT * FROM t;
INSERT INTO t DEFAULT VALUES;
INSERT INTO t DEFAULT VALUES;
INSERT INTO t DEFAULT VALUES;
INSERT INTO t DEFAULT VALUES;
INSERT INTO t SELECT FROM generate_series(1, 3);
INSERT INTO t VALUES (1);
--> error 42601
COPY t FROM STDIN <- SELECT FROM generate_series(1, 2);
SELECT count(*) FROM t;
SELECT * FROM t;
SELECT * FROM t;
SELECT * FROM t;
SELECT t, to_jsonb(t) FROM t LIMIT 1;
SELECT count(*), count(b) FROM t a LEFT JOIN t b ON false;
DELETE FROM t WHERE ctid IN (SELECT ctid FROM t LIMIT 2);
SELECT count(*) FROM t;
SELECT relnatts, (SELECT count(*) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) FROM pg_class c WHERE oid = 't'::regclass;
SELECT count(*) FROM information_schema.columns WHERE table_schema = 's';

INSERT INTO t ("meridian.dropped.all") VALUES (true);
--> error 42703
CREATE TABLE counts (n bigint);
CREATE FUNCTION count_rows() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO counts SELECT count(*) FROM added; RETURN NULL; END $$;
CREATE TRIGGER counted AFTER INSERT ON t REFERENCING NEW TABLE AS added EXECUTE FUNCTION count_rows();
MERGE INTO t USING generate_series(1, 2) ON false WHEN NOT MATCHED THEN INSERT DEFAULT VALUES;
SELECT * FROM counts;

-- The rows stay while columns come and go.
ALTER TABLE t RENAME TO u;
ALTER TABLE u ENABLE ROW LEVEL SECURITY;
ALTER TABLE u ADD COLUMN id serial PRIMARY KEY, ADD COLUMN label text DEFAULT 'a';
SELECT * FROM u;
ALTER TABLE u DROP COLUMN id, DROP COLUMN label;
SELECT * FROM u;
ALTER TABLE u ADD COLUMN label int;
SELECT * FROM u;
ALTER TABLE u DROP COLUMN label, ADD COLUMN label date DEFAULT '2024-01-01';
SELECT * FROM u;
BEGIN;
ALTER TABLE u DROP COLUMN label;
INSERT INTO u DEFAULT VALUES;
SAVEPOINT s;
ALTER TABLE u ADD COLUMN n int DEFAULT 1;
INSERT INTO u VALUES (2);
ROLLBACK TO s;
ALTER TABLE u RENAME TO t;
COMMIT;
SELECT count(*) FROM t;
BEGIN;
ALTER TABLE t ADD COLUMN n int NOT NULL DEFAULT 3;
ROLLBACK;
DELETE FROM t;
SELECT count(*) FROM t;

-- As a migration creates a table.
BEGIN;
CREATE TABLE m ();
ALTER TABLE m ADD COLUMN time int NOT NULL;
ALTER TABLE m ADD COLUMN v int;
COMMIT;
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
INSERT INTO m VALUES (1, 2);
SELECT * FROM m;

CREATE TABLE copied AS SELECT FROM generate_series(1, 3);
CREATE TEMPORARY TABLE alike (LIKE copied);
INSERT INTO alike TABLE copied;
CREATE VIEW counted AS SELECT count(*) FROM copied;
SELECT count(*), (TABLE counted) FROM alike;
TRUNCATE copied;
TABLE counted;
DROP TABLE alike;
