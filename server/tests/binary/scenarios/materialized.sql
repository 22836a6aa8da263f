-- Materialized views without TimescaleDB.
CREATE TABLE t (k int PRIMARY KEY, v text);
INSERT INTO t VALUES (1, 'a'), (2, 'b');
CREATE MATERIALIZED VIEW mv (id) AS SELECT k, upper(v) AS v FROM t;
CREATE MATERIALIZED VIEW mv AS SELECT 1;
--> error 42P07
CREATE MATERIALIZED VIEW IF NOT EXISTS mv AS SELECT 1;
INSERT INTO t VALUES (3, 'c');
SELECT * FROM mv;
REFRESH MATERIALIZED VIEW mv;
SELECT * FROM mv;
INSERT INTO mv VALUES (4, 'D');
--> error 42809
UPDATE mv SET v = 'x';
--> error 42809
DELETE FROM mv;
--> error 42809
TRUNCATE mv;
--> error 42809
DROP TABLE mv;
--> error 42809
DROP VIEW mv;
--> error 42809
DROP MATERIALIZED VIEW t;
--> error 42809
REFRESH MATERIALIZED VIEW nothing;
--> error 42P01
CREATE UNIQUE INDEX mv_id ON mv (id);
DELETE FROM t WHERE k = 1;
REFRESH MATERIALIZED VIEW CONCURRENTLY mv;
SELECT * FROM mv;
BEGIN;
DELETE FROM t;
REFRESH MATERIALIZED VIEW mv;
SELECT count(*) FROM mv;
ROLLBACK;
SELECT count(*) FROM mv;
REFRESH MATERIALIZED VIEW mv WITH NO DATA;
SELECT * FROM mv;
--> error 55000
SELECT schemaname, matviewname, hasindexes, ispopulated FROM pg_matviews;
SELECT relname, relkind, relispopulated FROM pg_class WHERE relnamespace = 's'::regnamespace;
SELECT table_name FROM information_schema.tables WHERE table_schema = 's';
SELECT tablename FROM pg_tables WHERE schemaname = 's';
SELECT viewname FROM pg_views WHERE schemaname = 's';
ALTER MATERIALIZED VIEW mv RENAME TO kept;
REFRESH MATERIALIZED VIEW kept;
COMMENT ON MATERIALIZED VIEW kept IS 'a copy';
SELECT obj_description('kept'::regclass), count(*) FROM kept;
CREATE MATERIALIZED VIEW later AS SELECT count(*) FROM kept WITH NO DATA;
CREATE UNIQUE INDEX ON later (count);
DROP MATERIALIZED VIEW kept;
--> error 2BP01
REFRESH MATERIALIZED VIEW later;
SELECT * FROM later;
DROP MATERIALIZED VIEW later;
DROP MATERIALIZED VIEW IF EXISTS later;
DROP TABLE t;
--> error 2BP01
DROP TABLE t CASCADE;
SELECT count(*) FROM pg_class WHERE relnamespace = 's'::regnamespace;
CREATE MATERIALIZED VIEW goes_with_its_schema AS SELECT 1 AS one;
