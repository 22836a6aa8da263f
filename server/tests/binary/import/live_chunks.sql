-- Follows timescaledb.sql. It adds the tables from which a follower learns of chunks, as TimescaleDB 2.13 has them.
SET search_path = _timescaledb_catalog;
DROP TABLE chunk;
CREATE TABLE chunk (id int PRIMARY KEY, hypertable_id int, schema_name name, table_name name, compressed_chunk_id int);
CREATE TABLE dimension (id, hypertable_id, column_name) AS VALUES (1, 1, 'time');
CREATE TABLE dimension_slice (id int PRIMARY KEY, dimension_id int, range_start bigint, range_end bigint);
CREATE TABLE chunk_constraint (chunk_id int, dimension_slice_id int);
INSERT INTO chunk VALUES (1, 1, '_timescaledb_internal', '_hyper_1_1_chunk', 7), (2, 1, 'public', '_hyper_1_2_chunk', NULL),
    (6, 1, '_timescaledb_internal', '_hyper_1_6_chunk', NULL), (7, 9, '_timescaledb_internal', 'compress_hyper_9_7_chunk', NULL);
INSERT INTO dimension_slice VALUES
    (1, 1, 1704067200000000, 1704153600000000), (2, 1, 1704153600000000, 1704240000000000), (6, 1, 0, 86400000000);
INSERT INTO chunk_constraint VALUES (1, 1), (2, 2), (6, 6);
CREATE TABLE _timescaledb_internal.compress_hyper_9_7_chunk AS SELECT 1 AS segment;
ALTER TABLE continuous_agg ADD direct_view_schema name DEFAULT '_timescaledb_internal',
                           ADD direct_view_name name DEFAULT '_direct_view_3';
-- The imitation cannot compute buckets, so the source refreshes nothing.
DELETE FROM timescaledb_information.jobs WHERE proc_name ~ 'refresh';
RESET search_path;
