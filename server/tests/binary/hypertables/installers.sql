-- What the installers of applications ask for.
-- covers function: time_bucket_ng, stop_background_workers, start_background_workers, restart_background_workers
CREATE EXTENSION btree_gin;
CREATE EXTENSION IF NOT EXISTS btree_gist;
CREATE EXTENSION pg_trgm;
SELECT extname FROM pg_extension WHERE extname ~ 'btree|trgm' ORDER BY 1;
--> btree_gin; btree_gist; pg_trgm
SELECT similarity('a', 'b');
--> error 0A000
SELECT int4_dist(1, 2);
--> error 0A000
CREATE EXTENSION postgis;
--> error 0A000
CREATE TABLE places (spot geometry(Point, 4326));
--> error 0A000
CREATE TABLE documents (embedding vector(3));
--> error 0A000
SELECT '[1,2]'::vector;
--> error 0A000
SELECT 'a.b'::ltree;
--> error 0A000
SELECT st_makepoint(1, 2);
--> error 0A000
CREATE TABLE bookings (room int, during tstzrange, EXCLUDE USING gist (room WITH =, during WITH &&));
--> error 0A000
CREATE DOMAIN ltree AS text;
CREATE TABLE paths (path ltree);
CREATE TABLE documents (embedding vector(3));
--> error 0A000
SELECT '[1,2]'::vector;
--> error 0A000
SELECT 'a.b'::ltree;
--> a.b

SELECT timescaledb_experimental.time_bucket_ng('1 week', date '2024-01-10'),
    timescaledb_experimental.time_bucket_ng('3 months', timestamp '2024-05-10 10:00'),
    timescaledb_experimental.time_bucket_ng('1 week', date '2024-01-10', origin => '2024-01-01');
--> 2024-01-06|2024-04-01 00:00:00|2024-01-08
SET timezone = 'Europe/Berlin';
SELECT time_bucket_ng('1 day', t), time_bucket_ng('1 week', t, timezone => 'Asia/Tokyo'),
    time_bucket_ng('1 week', t, timestamptz '2024-01-01'), time_bucket_ng('1 week', t, '2024-01-01 00:00+00', 'UTC')
    FROM (VALUES (timestamptz '2024-07-10 23:30+00')) v (t);
--> 2024-07-11 00:00:00+02|2024-07-05 17:00:00+02|2024-07-08 00:00:00+02|2024-07-08 02:00:00+02
SET timezone = UTC;

CREATE TABLE m (time timestamptz NOT NULL, dev int, v int);
SELECT FROM create_hypertable('m', 'time', 'dev', 2, chunk_time_interval => interval '1 day');
CREATE INDEX ON m USING gin (dev);
INSERT INTO m SELECT timestamptz '2024-01-01' + i * interval '1 hour', i, i FROM generate_series(0, 47) i;
ALTER TABLE m SET (timescaledb.compress);
SELECT count(compress_chunk(c)) FROM show_chunks('m', older_than => timestamptz '2024-01-02') c;
--> 2
SELECT schema_name, table_name, num_dimensions, compression_state FROM _timescaledb_catalog.hypertable;
--> public|m|2|1
SELECT column_name, num_slices, interval_length FROM _timescaledb_catalog.dimension ORDER BY id;
--> time|-|86400000000; dev|2|-
SELECT to_timestamp(s.range_start / 1e6), count(*), count(c.compressed_chunk_id), sum(c.status)
    FROM _timescaledb_catalog.chunk c
    JOIN _timescaledb_catalog.chunk_constraint k ON k.chunk_id = c.id
    JOIN _timescaledb_catalog.dimension_slice s ON s.id = k.dimension_slice_id
    JOIN _timescaledb_catalog.dimension d ON d.id = s.dimension_id AND d.hypertable_id = c.hypertable_id
    GROUP BY 1 ORDER BY 1;
--> 2024-01-01 00:00:00+00|2|2|2; 2024-01-02 00:00:00+00|2|0|0
SELECT count(*) FROM _timescaledb_catalog.chunk
    JOIN timescaledb_information.chunks ON (chunk_schema, chunk_name) = (schema_name, table_name);
--> 4
CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time), sum(v) FROM m GROUP BY 1;
SELECT user_view_name, h.table_name, bucket_width, to_timestamp(watermark / 1e6)
    FROM _timescaledb_catalog.continuous_agg a JOIN _timescaledb_catalog.continuous_aggs_watermark USING (mat_hypertable_id)
    JOIN _timescaledb_catalog.hypertable h ON h.id = a.raw_hypertable_id;
--> daily|m|86400000000|2024-01-03 00:00:00+00
SELECT count(*) FROM information_schema.tables WHERE table_schema = '_timescaledb_catalog';
--> 7
DELETE FROM _timescaledb_catalog.chunk;
--> error

-- Earlier releases let users create that schema, as a stand-in.
CREATE SCHEMA _timescaledb_catalog;
CREATE TABLE _timescaledb_catalog.hypertable AS SELECT 'mine' AS table_name;
SELECT * FROM _timescaledb_catalog.hypertable;
--> mine
SELECT count(*), count(d.objid) FROM pg_namespace n LEFT JOIN pg_depend d ON d.objid = n.oid AND deptype = 'e'
    WHERE nspname = '_timescaledb_catalog';
--> 1|0

SELECT _timescaledb_internal.stop_background_workers(), _timescaledb_functions.start_background_workers(),
    _timescaledb_functions.restart_background_workers();
--> t|t|t

-- pgloader keeps its tables in a column of regclass, which is a text here.
CREATE TABLE "Loaded" (id int);
CREATE TEMPORARY TABLE loaded_tables (oid) AS VALUES ('"Loaded"'::regclass);
SELECT relname FROM pg_class WHERE oid IN (SELECT oid FROM loaded_tables);
--> Loaded
SELECT relname FROM pg_class c JOIN loaded_tables t ON t.oid = c.oid;
--> Loaded
SELECT nspname FROM pg_namespace n JOIN loaded_tables t ON t.oid = n.oid;
--> error 42883
