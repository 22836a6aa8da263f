-- Dimensions that are added or changed later, and the copies of continuous aggregates.

CREATE TABLE m (time int NOT NULL, seen timestamptz, host int, site int, note text, UNIQUE (time, seen, host, site));
SELECT create_hypertable('m', by_range('time', 10));
SELECT add_dimension('m', by_range('note', 5));
--> error 42804
SELECT add_dimension('m', by_range('seen'));
--> error 22023
SELECT add_dimension('m', by_range('site', INTERVAL '1 day'));
--> error 22023
SELECT add_dimension('m', 'note', 2);
--> error TS103
BEGIN;
SELECT add_dimension('m', 'site', chunk_time_interval => 5);
SELECT add_dimension('m', 'host', 2);
INSERT INTO m VALUES (1, now(), 1, 1);
--> error 0A000
ROLLBACK;
BEGIN;
SELECT add_dimension('m', by_hash('host', 2));
--> (2,t)
SELECT add_dimension('m', by_range('seen', INTERVAL '1 day'));
--> (3,t)
SELECT add_dimension('m', by_hash('site', 1));
--> (4,t)
COMMIT;
SELECT add_dimension('m', by_range('seen', INTERVAL '1 day'), if_not_exists => true);
--> (3,f)
INSERT INTO m VALUES (1, NULL, 1, 1);
--> error 23502
INSERT INTO m SELECT 1, to_timestamp(n * 86400), n, 0 FROM generate_series(1, 20) n;
SELECT set_chunk_time_interval('m', 20);
--> error 22023
SELECT set_chunk_time_interval('m', INTERVAL '2 days', 'seen');

-- Later times get the new number of partitions, and a host is still one group.
SELECT set_number_partitions('m', 7, 'host');
SELECT set_number_partitions('m', 7, 'seen');
--> error TS002
INSERT INTO m SELECT 11, seen, host, site FROM m;
INSERT INTO m SELECT * FROM m WHERE host = 3;
--> error 23505
SELECT count(*), min(n) FROM (SELECT count(*) AS n FROM m GROUP BY host, site) hosts;
--> 20|2
SELECT num_dimensions, num_chunks FROM timescaledb_information.hypertables;
--> 4|9
SELECT column_name, dimension_type, time_interval, num_partitions FROM timescaledb_information.dimensions;
--> time|Time|-|-; host|Space|-|7; seen|Time|2 days|-; site|Space|-|1
ALTER TABLE m DROP COLUMN seen;
--> error 0A000

BEGIN;
DROP TABLE _timescaledb_internal._hyper_1_1_chunk;
ROLLBACK;
CREATE ROLE guest;
SET ROLE guest;
DROP TABLE _timescaledb_internal._hyper_1_1_chunk;
--> error 42501
RESET ROLE;
DROP TABLE _timescaledb_internal._hyper_1_1_chunk, _timescaledb_internal._hyper_1_2_chunk;
SELECT min(time), count(*) FROM m;
--> 11|20

-- A dump creates the table from its options.
SELECT reloptions[4], reloptions[5] FROM pg_class WHERE relname = 'm';
--> timescaledb.hash_partitions=host 7, site 1|timescaledb.range_partitions=seen 172800000000
CREATE TABLE restored (time int, seen timestamptz, host int, site int) WITH (tsdb.hypertable,
    tsdb.partition_column = 'time', tsdb.hash_partitions = 'host 7, site 1', tsdb.range_partitions = 'seen 172800000000');
SELECT time_interval, num_partitions FROM timescaledb_information.dimensions WHERE hypertable_name = 'restored';
--> -|-; -|7; -|1; 2 days|-
DROP TABLE m, restored;

SHOW timescaledb.hypertable_replication_factor_default;
--> 1
SET timescaledb.hypertable_replication_factor_default = 0;
--> error 22023
BEGIN;
SET LOCAL timescaledb.hypertable_replication_factor_default = 2;
CREATE TABLE raw (time timestamptz NOT NULL, host int);
SELECT create_hypertable('raw', 'time', 'host', 2);
CREATE MATERIALIZED VIEW hours WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 hour', time) AS hour, host, count(*) AS n FROM raw GROUP BY 1, 2 WITH NO DATA;
COMMIT;
INSERT INTO raw SELECT '2024-01-01', n FROM generate_series(1, 20) n;
CALL refresh_continuous_aggregate('hours', NULL, NULL);
CREATE MATERIALIZED VIEW days WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', hour), sum(n) FROM hours GROUP BY 1;
SELECT replication_factor, count(DISTINCT table_name) FROM meridian_information.placement GROUP BY 1;
--> 2|3
SELECT set_replication_factor('raw', 1);
SELECT replication_factor, count(DISTINCT table_name) FROM meridian_information.placement GROUP BY 1;
--> 1|3
SELECT detach_data_node('dn1');
--> 1
SELECT attach_data_node('dn1', 'raw');
SELECT attach_data_node('dn1', 'days');
--> error TS172
SELECT detach_data_node('dn2', 'raw');
CREATE MATERIALIZED VIEW later WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time), host, count(*) FROM raw GROUP BY 1, 2;
SELECT detach_data_node('dn2', 'later');
--> error TS173
SELECT sum(count) FROM later;
--> 20
