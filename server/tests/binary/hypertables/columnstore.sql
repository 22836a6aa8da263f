-- covers function: add_columnstore_policy, remove_columnstore_policy, convert_to_columnstore, convert_to_rowstore
-- covers function: hypertable_columnstore_stats, chunk_columnstore_stats, hypertable_approximate_size
-- covers function: hypertable_approximate_detailed_size, enable_chunk_skipping, disable_chunk_skipping
-- covers function: add_compaction_policy, remove_compaction_policy
-- covers view: timescaledb_information.hypertable_columnstore_settings, timescaledb_information.chunk_columnstore_settings
-- covers view: timescaledb_information.hypertable_compression_settings, timescaledb_information.chunk_compression_settings
CREATE TABLE none (day date) WITH (tsdb.hypertable);
--> error 42703
CREATE TABLE m (day date, time timestamptz, device int, site text, v float8) WITH (tsdb.hypertable, tsdb.chunk_interval = '1 day');
SELECT primary_dimension, primary_dimension_type, compression_enabled FROM timescaledb_information.hypertables;
--> time|timestamp with time zone|t
SELECT proc_name, config, next_start > now() + INTERVAL '23 hours' FROM timescaledb_information.jobs;
--> policy_compression|{"hypertable_id": 1, "compress_after": "1 day"}|t

-- The default policy gives way to one that is asked for, once.
CALL add_columnstore_policy('m', after => INTERVAL '7 days', initial_start => '2100-01-01');
SELECT config->>'compress_after' FROM timescaledb_information.jobs;
--> 7 days
SELECT add_compression_policy('m', INTERVAL '8 days');
--> error 42710
CALL add_columnstore_policy('m', created_before => INTERVAL '8 days', if_not_exists => true);
SELECT add_columnstore_policy('m', INTERVAL '7 days');
--> error 42809
CALL remove_columnstore_policy('m');
CALL remove_columnstore_policy('m');
--> error 42704
CALL remove_columnstore_policy('m', if_exists => true);
BEGIN;
CREATE TABLE migrated (time timestamp) WITH (tsdb.hypertable);
SELECT add_compression_policy('migrated', INTERVAL '3 days') > 0;
CREATE TABLE counted (n int) WITH (tsdb.hypertable, tsdb.partition_column = 'n', tsdb.chunk_interval = 10);
CREATE TABLE switched (time timestamp) WITH (tsdb.hypertable);
ALTER TABLE switched SET (tsdb.columnstore = false);
COMMIT;
CREATE TABLE rows_only (time timestamp) WITH (tsdb.hypertable, tsdb.columnstore = false);
-- A dump states all that its table has.
CREATE TABLE dumped (time timestamp) WITH ("timescaledb.hypertable"='true', "timescaledb.partition_column"='time');
SELECT hypertable_name, config - 'hypertable_id' FROM timescaledb_information.jobs ORDER BY 1;
--> counted|{"compress_created_before": "7 days"}; migrated|{"compress_after": "3 days"}
SELECT hypertable_name FROM timescaledb_information.hypertables WHERE NOT compression_enabled ORDER BY 1;
--> dumped; rows_only; switched
ALTER TABLE rows_only RESET (timescaledb.segmentby);
ALTER TABLE switched SET (timescaledb.orderby = 'time');
SELECT hypertable::text, orderby FROM timescaledb_information.hypertable_compression_settings
    WHERE hypertable IN ('rows_only'::regclass, 'switched'::regclass) ORDER BY 1;
--> rows_only|-; switched|"time"
DROP TABLE migrated, counted, switched, rows_only, dumped;

-- An option changes while the others stay.
ALTER TABLE m SET (timescaledb.segmentby = 'device');
ALTER TABLE m SET (tsdb.order_by = 'v NULLS FIRST', fillfactor = 90);
ALTER TABLE m SET (timescaledb.enable_columnstore);
SELECT * FROM timescaledb_information.hypertable_columnstore_settings;
--> m|device|v NULLS FIRST,"time" DESC|-|-
INSERT INTO m SELECT NULL, timestamptz '2024-01-01' + n * INTERVAL '1 minute', n % 5, 's' || n % 3, n FROM generate_series(0, 2879) n;
SELECT count(compress_chunk(c)) FROM show_chunks('m') c;
--> 2
SELECT count(compress_chunk(c)) FROM show_chunks('m') c;
--> 2
SELECT compress_chunk(c, if_not_compressed => false) FROM show_chunks('m') c;
--> error 42710

-- Compressed chunks keep their rows through other settings, further rows, and the loss of their former columns.
ALTER TABLE m SET (timescaledb.segment_by = 'site');
ALTER TABLE m RESET (timescaledb.orderby);
ALTER TABLE m RESET (timescaledb.compress);
--> error 0A000
ALTER TABLE m SET (timescaledb.compress = false);
--> error 0A000
INSERT INTO m VALUES (NULL, '2024-01-01 10:00:30', 1, 's0', 0.5);
SELECT count(compress_chunk(c, if_not_compressed => false)) FROM show_chunks('m', older_than => '2024-01-02') c;
--> 1
SELECT count(*), sum(v), last(v, time) FROM m WHERE device = 1 AND site = 's0';
--> 193|276192.5|2871
ALTER TABLE m DROP COLUMN device;
SELECT site, count(*), last(v, time) FROM m GROUP BY 1 ORDER BY 1;
--> s0|961|2877; s1|960|2878; s2|960|2879
SELECT count(compress_chunk(c, recompress => true)) FROM show_chunks('m') c;
--> 2
SELECT site, count(*), last(v, time) FROM m GROUP BY 1 ORDER BY 1;
--> s0|961|2877; s1|960|2878; s2|960|2879
SELECT hypertable, chunk::text IN (SELECT show_chunks('m')), segmentby, orderby FROM timescaledb_information.chunk_columnstore_settings;
--> m|t|site|"time" DESC; m|t|site|"time" DESC
SELECT sum(total_chunks), sum(number_compressed_chunks) FROM hypertable_columnstore_stats('m');
--> 2|2
SELECT hypertable_approximate_size('m') = total_bytes, total_bytes > 0 FROM hypertable_approximate_detailed_size('m');
--> t|t
CALL convert_to_rowstore('_timescaledb_internal._hyper_1_' || (SELECT min(split_part(c, '_', 7)) FROM show_chunks('m') c) || '_chunk');
SELECT compression_status FROM chunk_columnstore_stats('m') ORDER BY 1;
--> Compressed; Uncompressed
SELECT count(*) FROM timescaledb_information.chunk_compression_settings;
--> 1
SELECT count(decompress_chunk(c)) FROM show_chunks('m') c;
--> 1
DO $$ DECLARE c regclass; BEGIN FOR c IN SELECT show_chunks('m') LOOP CALL convert_to_rowstore(c, if_columnstore => false); END LOOP; END $$;
--> error 55000
DO $$ DECLARE c regclass; BEGIN FOR c IN SELECT show_chunks('m') LOOP CALL convert_to_columnstore(c); END LOOP; END $$;
SELECT DISTINCT compression_status FROM chunk_columnstore_stats('m');
--> Compressed

-- Widths of chunks, also of an aggregate.
ALTER TABLE m SET (timescaledb.chunk_interval = '2 days');
ALTER TABLE m SET (timescaledb.chunk_interval = '0 days');
--> error 22023
CREATE MATERIALIZED VIEW days WITH (timescaledb.continuous, timescaledb.chunk_interval = '30 days') AS
    SELECT time_bucket('1 day', time) AS b, site, count(*) FROM m GROUP BY 1, 2;
SELECT time_interval FROM timescaledb_information.dimensions ORDER BY 1;
--> 2 days; 30 days
ALTER MATERIALIZED VIEW days SET (timescaledb.chunk_interval = '40 days', timescaledb.enable_columnstore);
ALTER MATERIALIZED VIEW days RESET (timescaledb.segmentby);
SELECT time_interval, segmentby, orderby FROM timescaledb_information.dimensions, timescaledb_information.hypertable_columnstore_settings
    WHERE column_name = 'b' AND hypertable <> 'm'::regclass;
--> 40 days|-|b

-- Hints are checked, and change no answer.
SELECT enabled FROM enable_chunk_skipping('m', 'v');
--> t
SELECT * FROM disable_chunk_skipping('m', 'v');
--> 1|v|f
SELECT enable_chunk_skipping('m', 'nothing');
--> error 42703
ALTER TABLE m SET (timescaledb.sparse_index = 'bloom(site), minmax(v)', tsdb.direct_compress);
ALTER TABLE m SET (timescaledb.sparse_index = 'bloom(nothing)');
--> error 42703
CREATE TABLE hinted (time timestamptz, v int) WITH (tsdb.hypertable, tsdb.segment_by = 'v', tsdb.index = 'bloom(v)', tsdb.direct_compress);
SELECT add_compaction_policy('m', max_chunks => 3) > 0;
--> t
SELECT add_compaction_policy('m', if_not_exists => true);
--> -1
CALL run_job((SELECT job_id FROM timescaledb_information.jobs WHERE proc_name = 'policy_compaction'));
SELECT remove_compaction_policy('m');
SELECT hypertable_name FROM timescaledb_information.jobs;
--> hinted
