-- covers statement: ALTER EXTENSION, CLUSTER, REINDEX
-- covers function: create_hypertable, drop_chunks, compress_chunk, move_chunk

-- create_hypertable runs once for each row, for all of them or for none.
CREATE TABLE m (time int PRIMARY KEY, v int);
CREATE TABLE archive (LIKE m);
SELECT create_hypertable('m', 'time') WHERE false;
SELECT * FROM create_hypertable('m', 'time') WHERE NOT EXISTS (SELECT 1 FROM pg_class WHERE relname = 'm');
SELECT create_hypertable(t, 'time') FROM unnest(ARRAY['m', 'nothing']) t;
--> error 42P01
SELECT create_hypertable(t::regclass, by_range('time', 10)) FROM unnest(ARRAY['m', 'archive']) t;
--> (1,t); (2,t)
INSERT INTO m SELECT t, 1 FROM generate_series(0, 59, 5) t;
CREATE VIEW state AS SELECT count(*), sum(v), (SELECT count(*) FROM show_chunks('m')) AS chunks FROM m;

-- Functions with effects obey CASE and LIMIT, and run even if nobody reads their values.
ALTER TABLE m SET (timescaledb.enable_columnstore, tsdb.orderby = 'time');
CREATE VIEW chunks AS SELECT chunk_schema || '.' || chunk_name AS name, range_start_integer AS start, is_compressed
    FROM timescaledb_information.chunks;
SELECT compress_chunk(name::regclass) FROM chunks ORDER BY start LIMIT 1;
SELECT CASE WHEN start = 20 THEN compress_chunk(name::regclass) END FROM chunks;
SELECT count(*) FROM (SELECT compress_chunk(name::regclass) FROM chunks WHERE start = 40) s;
SELECT start FROM chunks WHERE is_compressed ORDER BY 1;
--> 0; 20; 40
SELECT CASE WHEN count > 100 THEN set_chunk_time_interval('m', 5) END FROM state;
SELECT DISTINCT integer_interval FROM timescaledb_information.dimensions;
--> 10
SELECT CASE WHEN count > 100 THEN (SELECT count(*) FROM drop_chunks('m', 60)) END FROM state;
--> error 0A000
SELECT * FROM drop_chunks('m', 60) WHERE (SELECT count > 100 FROM state);
TABLE state;
--> 12|12|6
SELECT start, drop_chunks('m', start) FROM chunks ORDER BY start LIMIT 1;
--> error 0A000
SELECT drop_chunks('m', start) FROM (SELECT start FROM chunks ORDER BY start LIMIT 1) oldest;

-- drop_chunks is a part of its transaction.
BEGIN;
SELECT drop_chunks('m', 20);
TABLE state;
--> 8|8|4
ROLLBACK;
CREATE PROCEDURE move_out(fails bool) LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO archive SELECT * FROM m WHERE time < 10; PERFORM drop_chunks('m', 10); ASSERT NOT fails; END $$;
CALL move_out(true);
--> error P0004
DO $$ BEGIN CALL move_out(true); EXCEPTION WHEN assert_failure THEN END $$;
TABLE state;
--> 12|12|6
CALL move_out(false);
SELECT *, (SELECT count(*) FROM archive) FROM state;
--> 10|10|5|2

-- Rows that are written after the drop stay, also with the keys of dropped rows.
BEGIN;
INSERT INTO m VALUES (21, 1);
CREATE TEMPORARY TABLE coarse ON COMMIT DROP AS SELECT min(time), sum(v) FROM m WHERE time < 30;
SELECT drop_chunks('m', 30);
INSERT INTO m SELECT * FROM coarse;
COMMIT;
TABLE state;
--> 7|11|4
BEGIN; SELECT drop_chunks('m', 20); SAVEPOINT s; INSERT INTO m VALUES (11, 1); ROLLBACK TO s; COMMIT;
TABLE state;
--> 6|6|3
CREATE FUNCTION purge() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM drop_chunks('m', 40); RETURN NEW; END $$;
CREATE TRIGGER purge BEFORE INSERT ON m EXECUTE FUNCTION purge();
INSERT INTO m VALUES (31, 1);
--> error 0A000
INSERT INTO m VALUES (41, 1);
TABLE state;
--> 5|5|2

-- Accepted without effect.
ALTER EXTENSION timescaledb UPDATE;
CREATE INDEX by_value ON m (v) TABLESPACE slow;
ALTER TABLE m SET TABLESPACE slow;
ALTER TABLE m SET (fillfactor = 90, toast.autovacuum_enabled = false);
ALTER TABLE m CLUSTER ON by_value;
CLUSTER m USING by_value;
REINDEX TABLE m;
SELECT move_chunk(chunk => c, destination_tablespace => 'slow', index_destination_tablespace => 'slow') FROM show_chunks('m') c;
ALTER TABLE nothing SET TABLESPACE slow;
--> error 42P01

-- distributed_exec leaves the rows of other nodes alone.
CREATE TABLE wide (time int, device int) WITH (tsdb.hypertable, tsdb.partition_column = 'time', tsdb.hash_partitions = 'device 2',
    tsdb.columnstore = false);
INSERT INTO wide SELECT 1, d FROM generate_series(1, 40) d;
CALL distributed_exec('DROP TABLE wide', '{dn1}');
--> error 0A000
CALL distributed_exec($$ SELECT drop_chunks('wide', newer_than => 0) $$, '{dn1}');
SELECT DISTINCT data_nodes FROM timescaledb_information.chunks WHERE hypertable_name = 'wide';
--> {dn2}

-- Sets are sorted by columns that are not selected, and arrays see the columns around them.
CREATE TABLE pairs (a int, b int);
INSERT INTO pairs VALUES (1, 9), (2, 8);
SELECT unnest(ARRAY[b, a]) FROM pairs ORDER BY b LIMIT 3;
--> 8; 2; 9
SELECT x FROM pairs p, LATERAL (SELECT ARRAY[p.a, b] AS x) l ORDER BY a;
--> {1,9}; {2,8}

-- ONLY finds no rows in a hypertable, and all rows in another table.
DELETE FROM ONLY m;
UPDATE ONLY (m) x SET v = 7;
WITH gone AS (DELETE FROM ONLY public.m AS x USING ONLY pairs RETURNING x.v) SELECT count(*) FROM gone;
--> 0
TRUNCATE ONLY m;
--> error 42809
TABLE state;
--> 5|5|2
CREATE VIEW root AS SELECT * FROM ONLY m;
ALTER TABLE m ADD COLUMN note text;
SELECT count(*), count(v), (SELECT count(*) FROM root) FROM ONLY pairs LEFT JOIN ONLY m ON true;
--> 2|0|0

-- pg_dump --inserts gets the rows despite ONLY.
BEGIN;
DECLARE _pg_dump_cursor CURSOR FOR SELECT v FROM ONLY public.m;
FETCH 100 FROM _pg_dump_cursor;
--> 1; 1; 1; 1; 1
COMMIT;

-- No job starts during a restore.
SELECT timescaledb_pre_restore(), _timescaledb_functions.ping_data_node('dn1');
--> t|t
CREATE PROCEDURE idle(job int, config jsonb) LANGUAGE sql AS 'SELECT 1';
SELECT add_job('idle', '1 hour');
SELECT max_retries, scheduled FROM alter_job((SELECT max(job_id) FROM timescaledb_information.jobs), max_retries => 3);
--> 3|t
SELECT (alter_job(job_id, '2 hours')).schedule_interval FROM timescaledb_information.jobs;
--> 02:00:00
SELECT count(*) FROM timescaledb_information.job_stats WHERE total_runs > 0;
--> 0
SELECT timescaledb_post_restore();
--> t

-- The functions that partition a table stand wherever a function may.
CREATE TABLE o1 (time timestamptz NOT NULL, k int);
CREATE TABLE o2 (time bigint NOT NULL, k int);
CREATE TABLE o3 (time timestamptz NOT NULL, k int);
SELECT table_name AS name, created::text FROM create_hypertable('o1', 'time', chunk_time_interval => interval '1 day');
--> o1|true
SELECT count(*) FROM create_hypertable('o1', 'time', if_not_exists => true) WHERE table_name = 'o1' AND NOT created;
--> 1
SELECT (create_hypertable('o2', by_range('time', 1000))).created, 1;
--> t|1
SELECT d.column_name, d.created::text FROM add_dimension('o2', 'k', 4) d;
--> k|true
SELECT CASE WHEN k > 1 THEN (create_hypertable('o3', 'time')).created ELSE false END FROM (VALUES (1)) x(k);
--> error 0A000
SELECT hypertable_name, column_name, coalesce(time_interval::text, integer_interval::text, num_partitions::text)
FROM timescaledb_information.dimensions WHERE hypertable_name LIKE 'o_' ORDER BY 1, 2;
--> o1|time|1 day; o2|k|4; o2|time|1000
SELECT created::text FROM create_hypertable('o3', 'nothing');
--> error 42703
CREATE FUNCTION cutoff() RETURNS timestamptz STABLE RETURN now();
SELECT count(*) FROM timescaledb_information.hypertables h, drop_chunks(h.hypertable_name, older_than => cutoff())
WHERE h.hypertable_name = 'o1';
--> 0

-- Arguments mean the same whether they are constants, parameters or variables, and LIMIT limits the calls.
DO $$ BEGIN FOR i IN 1..6 LOOP EXECUTE format('CREATE TABLE arg%s (time timestamptz NOT NULL, k int)', i); END LOOP; END $$;
SELECT create_hypertable(t, 'time', chunk_time_interval => '3600') FROM unnest(ARRAY['arg1', 'arg2']) t ORDER BY t LIMIT 1;
PREPARE partition_by AS SELECT created FROM create_hypertable($1, by_range($2, $3));
EXECUTE partition_by('arg3', 'time', '86400000000');
DO $$ DECLARE t oid := 'arg4'::regclass; width interval := '1 month'; r record; BEGIN r := create_hypertable(t, 'time', chunk_time_interval := width); PERFORM add_dimension(r.table_name, by_hash('k', 3::int8)); END $$;
SELECT to_jsonb(c) -> 'created' FROM create_hypertable('arg5', 'time', number_partitions => 2, partitioning_column => 'k') c;
--> true
SELECT hypertable_id / 0 FROM create_hypertable('arg6', 'time');
--> error 22012
SELECT create_hypertable('arg6', 'time', partitioning_func => 'f');
--> error 0A000
SELECT create_hypertable('arg6', 'time', nonsense => 1);
--> error 42883
SELECT create_hypertable('arg6', 'time', 'k', 0);
--> error 22023
SELECT add_dimension('arg1', 'k');
--> error 22023
SELECT hypertable_name, coalesce(time_interval::text, num_partitions::text)
FROM timescaledb_information.dimensions WHERE hypertable_name LIKE 'arg_' ORDER BY 1, 2;
--> arg1|01:00:00; arg3|1 day; arg4|3; arg4|30 days; arg5|2; arg5|7 days
