-- covers statement: CREATE EXTENSION, CREATE TABLESPACE
-- covers function: create_hypertable, by_range, by_hash, add_dimension, set_number_partitions, set_chunk_time_interval
-- covers function: show_chunks, drop_chunks, reorder_chunk, attach_tablespace, detach_tablespace, show_tablespaces
-- covers function: hypertable_size, hypertable_detailed_size, chunks_detailed_size, hypertable_index_size
-- covers function: approximate_row_count
-- covers view: timescaledb_information.hypertables, timescaledb_information.dimensions, timescaledb_information.chunks
-- covers view: timescaledb_information.compression_settings
CREATE EXTENSION timescaledb;
CREATE TABLE m (time bigint NOT NULL, v int);
SELECT * FROM create_hypertable('m', by_range('time', 10), create_default_indexes => false);
--> 1|t
INSERT INTO m VALUES (1, 1), (2, 2);
INSERT INTO m VALUES (15, 3);
SELECT set_chunk_time_interval('m', 100);
INSERT INTO m VALUES (150, 4);
SELECT chunk_name, range_start_integer, range_end_integer, chunk_creation_time <= now() FROM timescaledb_information.chunks;
--> _dist_hyper_1_1_chunk|0|10|t; _dist_hyper_1_2_chunk|10|20|t; _dist_hyper_1_3_chunk|100|200|t
SELECT count(*), sum(v) FROM _timescaledb_internal._hyper_1_1_chunk;
--> 2|3
SELECT * FROM _timescaledb_internal._dist_hyper_1_2_chunk;
--> 15|3
CREATE ROLE stranger;
SET ROLE stranger;
SELECT * FROM _timescaledb_internal._hyper_1_1_chunk;
--> error 42501
RESET ROLE;

-- Sizes count rows that are still in memory.
CREATE INDEX by_value ON m (v);
SELECT hypertable_size('m') > 0, approximate_row_count('m'), hypertable_index_size('by_value');
--> t|4|0
SELECT count(*) FROM chunks_detailed_size('m') WHERE total_bytes > 0;
--> 3
SELECT sum(total_bytes) > 0 FROM hypertable_detailed_size('m');
--> t

-- Accepted without effect.
CREATE TABLESPACE slow LOCATION '/mnt/slow';
SELECT attach_tablespace('slow', 'm'), reorder_chunk('_timescaledb_internal._hyper_1_1_chunk', 'by_value');
SELECT count(*) FROM show_tablespaces('m');
--> 0
SELECT detach_tablespace('slow', 'm');

SELECT drop_chunks('m', older_than => 25, newer_than => 5);
--> _timescaledb_internal._dist_hyper_1_2_chunk
SELECT count(*) FROM show_chunks('m', created_before => INTERVAL '1 hour');
--> 0
SELECT drop_chunks('m', older_than => 5, created_before => now());
--> error 22023
SELECT drop_chunks('m', older_than => INTERVAL '1 day');
--> error 22023
SELECT count(*) FROM drop_chunks('m', created_after => now() - INTERVAL '1 hour');
--> 2

CREATE TABLE days (day date, host text);
SELECT created FROM create_hypertable('days', 'day', chunk_time_interval => 2 * INTERVAL '1 day');
--> t
SELECT add_dimension('days', by_hash('host', 2));
SELECT set_number_partitions('days', 4);
INSERT INTO days VALUES ('2024-01-01', 'a'), ('2024-01-09', 'a');
SELECT set_number_partitions('days', 8);
SELECT * FROM timescaledb_information.dimensions WHERE hypertable_name = 'days';
--> public|days|1|day|date|Time|2 days|-|-|-; public|days|2|host|text|Space|-|-|-|8
SELECT count(*) FROM drop_chunks('days', DATE '2024-01-05');
--> 1

-- migrate_data keeps the rows, and all that belongs to the table.
CREATE TABLE old (gone int, id serial, time timestamp, v int CHECK (v > 0), twice int GENERATED ALWAYS AS (2 * v) STORED,
    UNIQUE (id, time));
ALTER TABLE old DROP COLUMN gone;
CREATE VIEW sums AS SELECT sum(twice) FROM old;
COMMENT ON TABLE old IS 'kept';
GRANT SELECT ON old TO stranger;
INSERT INTO old (time, v) VALUES ('2024-01-01', 1), ('2024-02-01', 2), (NULL, 3);
SELECT create_hypertable('old', 'time');
--> error 0A000
SELECT create_hypertable('old', 'time', migrate_data => true);
--> error 23502
DELETE FROM old WHERE v = 3;
SELECT create_hypertable('old', 'time', migrate_data => true);
INSERT INTO old (time, v) VALUES ('2024-03-01', 4) RETURNING id, twice;
--> 4|8
INSERT INTO old (id, time, v) VALUES (1, '2024-01-01', 1);
--> error 23505
SELECT sum, obj_description('old'::regclass), has_table_privilege('stranger', 'old', 'SELECT') FROM sums;
--> 14|kept|t
ALTER TABLE old SET (timescaledb.compress, timescaledb.compress_segmentby = 'id');
SELECT * FROM timescaledb_information.compression_settings;
--> public|old|id|1|-|-|-; public|old|time|-|1|f|t
SELECT num_dimensions, num_chunks, compression_enabled FROM timescaledb_information.hypertables WHERE hypertable_name = 'old';
--> 1|3|t

-- The views have TimescaleDB's numbers of columns.
SELECT table_name, count(*) FROM information_schema.columns WHERE table_schema = 'timescaledb_information' GROUP BY 1 ORDER BY 1;
--> chunk_columnstore_settings|5; chunk_compression_settings|5; chunks|14; compression_settings|7
--> continuous_aggregates|11; data_nodes|3; dimensions|10; hypertable_columnstore_settings|5
--> hypertable_compression_settings|5; hypertables|12; job_errors|8; job_history|11; job_stats|12; jobs|18

CREATE TABLE bound (time int) TABLESPACE slow;
PREPARE make (text, int) AS SELECT created FROM create_hypertable($1, by_range('time', $2));
EXECUTE make ('bound', 10);
--> t
