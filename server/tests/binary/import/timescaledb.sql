-- An imitation of a database of TimescaleDB 2.13, for which Debian has no package. Chunks inherit from their
-- hypertable, and tables stand in for the information views.
CREATE SCHEMA timescaledb_information;
CREATE SCHEMA _timescaledb_internal;
CREATE SCHEMA _timescaledb_config;
CREATE SCHEMA _timescaledb_catalog;
CREATE SCHEMA extensions;
INSERT INTO pg_extension VALUES (4000000001, 'timescaledb', 10, 'extensions'::regnamespace, false, '2.13.1'),
                                (4000000002, 'timescaledb_toolkit', 10, 'extensions'::regnamespace, false, '1.18.0');
CREATE TABLE _timescaledb_catalog.hypertable AS SELECT 1 AS id, 'public' AS schema_name, 'conditions' AS table_name;
CREATE TABLE _timescaledb_catalog.chunk AS SELECT 1 AS id, 1 AS hypertable_id, 0 AS status;
SET search_path = public, extensions;
CREATE FUNCTION extensions.time_bucket(interval, timestamptz) RETURNS timestamptz IMMUTABLE
RETURN date_bin($1, $2, '2000-01-03Z');
ALTER EXTENSION timescaledb ADD FUNCTION time_bucket;
CREATE FUNCTION _timescaledb_internal.insert_blocker() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';

CREATE TABLE conditions (time timestamptz NOT NULL, device text NOT NULL, temperature int);
CREATE INDEX ON conditions (time DESC);
CREATE TRIGGER ts_insert_blocker BEFORE INSERT ON conditions
FOR EACH ROW EXECUTE FUNCTION _timescaledb_internal.insert_blocker();
CREATE TABLE _timescaledb_internal._hyper_1_1_chunk () INHERITS (conditions);
CREATE TABLE _hyper_1_2_chunk () INHERITS (conditions);
INSERT INTO _timescaledb_internal._hyper_1_1_chunk VALUES ('2024-01-01 01:00Z', 'a', 1), ('2024-01-01 02:00Z', 'a', 2);
INSERT INTO _hyper_1_2_chunk VALUES ('2024-01-02 00:00Z', 'a', 4), ('2024-01-02 05:00Z', 'b', 8);

CREATE TABLE ticks (tick bigint NOT NULL, value int);
INSERT INTO ticks VALUES (1, 1), (1000, 2);
CREATE FUNCTION current_tick() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT 2000::bigint';
CREATE FUNCTION doubled() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.value := NEW.value * 2; RETURN NEW; END';
CREATE TRIGGER doubled BEFORE INSERT ON ticks FOR EACH ROW EXECUTE FUNCTION doubled();
CREATE PROCEDURE greet(job_id int, config jsonb) LANGUAGE plpgsql AS 'BEGIN RAISE NOTICE ''%'', config; END';

-- The real-time aggregate has a bucket whose rows were dropped, and lacks the second day.
CREATE VIEW _timescaledb_internal._direct_view_3 AS
SELECT time_bucket('1 day', time) AS day, device, sum(temperature) AS total FROM conditions GROUP BY 1, 2;
CREATE TABLE _timescaledb_internal._materialized_hypertable_3 AS
SELECT * FROM _timescaledb_internal._direct_view_3 WHERE day < '2024-01-02Z'
UNION ALL VALUES ('2023-06-01Z'::timestamptz, 'a', 77);
CREATE VIEW daily AS TABLE _timescaledb_internal._materialized_hypertable_3
UNION ALL SELECT * FROM _timescaledb_internal._direct_view_3 WHERE day >= '2024-01-02Z';

-- Two rows have come since: a stray one, whose day was refreshed, and a late one, whose day is stale.
CREATE TABLE _timescaledb_internal._hyper_1_6_chunk () INHERITS (conditions);
INSERT INTO _timescaledb_internal._hyper_1_6_chunk VALUES ('1970-01-01Z', 'a', 5);
INSERT INTO _timescaledb_internal._hyper_1_1_chunk VALUES ('2024-01-01 03:00Z', 'a', 16);
INSERT INTO _timescaledb_internal._materialized_hypertable_3 VALUES ('1970-01-01Z', 'a', 5);

-- An aggregate that does not show its bucket, and one that Meridian refuses.
CREATE TABLE _timescaledb_internal._materialized_hypertable_5 AS
SELECT 9::bigint AS n, '2023-06-01Z'::timestamptz AS time_partition_col;
CREATE VIEW counts AS SELECT n FROM _timescaledb_internal._materialized_hypertable_5;
CREATE TABLE _timescaledb_internal._materialized_hypertable_6 AS SELECT '2023-06-01Z'::timestamptz AS day, 7 AS top;
CREATE VIEW tops AS TABLE _timescaledb_internal._materialized_hypertable_6;

SET search_path = _timescaledb_catalog;
CREATE TABLE continuous_agg (mat_hypertable_id, raw_hypertable_id, user_view_schema, user_view_name) AS
VALUES (3, 1, 'public', 'daily'), (4, 1, 'public', 'spread'), (5, 1, 'public', 'counts'), (6, 1, 'public', 'tops');
CREATE TABLE continuous_aggs_watermark (mat_hypertable_id, watermark) AS
VALUES (3, 1704153600000000), (4, 1704240000000000), (5, 1685664000000000), (6, 1685664000000000);
CREATE TABLE continuous_aggs_invalidation_threshold (hypertable_id, watermark) AS VALUES (1, 1704153600000000);
CREATE TABLE continuous_aggs_hypertable_invalidation_log (hypertable_id, lowest_modified_value, greatest_modified_value)
AS VALUES (1, 1704078000000000, 1704078000000000);

SET search_path = timescaledb_information, public, extensions;
CREATE TABLE hypertables (hypertable_schema name, hypertable_name name, compression_enabled bool, replication_factor int2);
INSERT INTO hypertables VALUES ('public', 'conditions', true, 1), ('public', 'ticks', false, NULL);

CREATE TABLE dimensions (
    hypertable_schema name, hypertable_name name, dimension_number bigint, column_name name, column_type regtype,
    time_interval interval, integer_interval bigint, integer_now_func name, num_partitions int2);
INSERT INTO dimensions VALUES
    ('public', 'conditions', 1, 'time', 'timestamptz', '1 day', NULL, NULL, NULL),
    ('public', 'conditions', 2, 'device', 'text', NULL, NULL, NULL, 3),
    ('public', 'ticks', 1, 'tick', 'bigint', NULL, 1000, 'current_tick', NULL),
    ('_timescaledb_internal', '_materialized_hypertable_3', 1, 'day', 'timestamptz', '10 days', NULL, NULL, NULL),
    ('_timescaledb_internal', '_materialized_hypertable_5', 1, 'time_partition_col', 'timestamptz', '10 days', NULL, NULL, NULL),
    ('_timescaledb_internal', '_materialized_hypertable_6', 1, 'day', 'timestamptz', '10 days', NULL, NULL, NULL);

CREATE TABLE chunks (
    hypertable_schema name, hypertable_name name, chunk_schema name, chunk_name name, range_start timestamptz,
    range_end timestamptz, range_start_integer bigint, range_end_integer bigint, is_compressed bool);
INSERT INTO chunks VALUES
    ('public', 'conditions', '_timescaledb_internal', '_hyper_1_6_chunk', '1970-01-01Z', '1970-01-02Z', NULL, NULL, true),
    ('public', 'conditions', '_timescaledb_internal', '_hyper_1_1_chunk', '2024-01-01Z', '2024-01-02Z', NULL, NULL, true),
    ('public', 'conditions', 'public', '_hyper_1_2_chunk', '2024-01-02Z', '2024-01-03Z', NULL, NULL, false),
    ('public', 'ticks', '_timescaledb_internal', '_hyper_2_3_chunk', NULL, NULL, 0, 1000, false),
    ('public', 'ticks', '_timescaledb_internal', '_hyper_2_4_chunk', NULL, NULL, 1000, 2000, false);

CREATE TABLE compression_settings (
    hypertable_schema name, hypertable_name name, attname name, segmentby_column_index int2, orderby_column_index int2,
    orderby_asc bool, orderby_nullsfirst bool);
INSERT INTO compression_settings VALUES
    ('public', 'conditions', 'device', 1, NULL, NULL, NULL), ('public', 'conditions', 'time', NULL, 1, false, true);

CREATE TABLE continuous_aggregates (
    view_schema name, view_name name, materialized_only bool, compression_enabled bool,
    materialization_hypertable_schema name, materialization_hypertable_name name, view_definition text);
INSERT INTO continuous_aggregates VALUES
    ('public', 'daily', false, true, '_timescaledb_internal', '_materialized_hypertable_3',
     replace(pg_get_viewdef('_timescaledb_internal._direct_view_3'::regclass), 'time_bucket', 'extensions.time_bucket')),
    ('public', 'counts', true, false, '_timescaledb_internal', '_materialized_hypertable_5',
     ' SELECT count(*) AS n FROM conditions GROUP BY time_bucket(''1 day'', time)'),
    ('public', 'tops', true, false, '_timescaledb_internal', '_materialized_hypertable_6',
     ' SELECT time_bucket(''1 day'', time) AS day, highest(temperature) AS top FROM conditions GROUP BY 1');

-- An aggregate with summaries of the toolkit, whose texts mean nothing to Meridian.
CREATE DOMAIN public.statssummary1d AS text;
CREATE FUNCTION public.stats_step(statssummary1d, int) RETURNS statssummary1d RETURN '(version:1)';
CREATE AGGREGATE public.stats_agg(int) (sfunc = stats_step, stype = statssummary1d);
ALTER EXTENSION timescaledb_toolkit ADD DOMAIN statssummary1d;
ALTER EXTENSION timescaledb_toolkit ADD FUNCTION stats_step;
ALTER EXTENSION timescaledb_toolkit ADD AGGREGATE stats_agg(int);
CREATE VIEW public.spread AS SELECT time_bucket('1 day', time) AS day, stats_agg(temperature) FROM conditions GROUP BY 1;
CREATE TABLE _timescaledb_internal._materialized_hypertable_4 AS TABLE spread;
INSERT INTO dimensions VALUES ('_timescaledb_internal', '_materialized_hypertable_4', 1, 'day', 'timestamptz', '10 days');
CREATE TABLE _timescaledb_internal._hyper_4_5_chunk () INHERITS (_timescaledb_internal._materialized_hypertable_4);
INSERT INTO _timescaledb_internal._hyper_4_5_chunk VALUES ('2023-06-01Z', '(version:1)');
INSERT INTO chunks VALUES ('_timescaledb_internal', '_materialized_hypertable_4', '_timescaledb_internal',
    '_hyper_4_5_chunk', '2023-06-01Z', '2023-06-11Z');
INSERT INTO continuous_aggregates VALUES ('public', 'spread', true, false, '_timescaledb_internal',
    '_materialized_hypertable_4', pg_get_viewdef('spread'::regclass));

CREATE TABLE jobs (
    job_id int, proc_name name, hypertable_schema name, hypertable_name name, config jsonb,
    proc_schema name DEFAULT '_timescaledb_functions', schedule_interval interval DEFAULT '2 hours',
    max_runtime interval DEFAULT '0', max_retries int DEFAULT 7, retry_period interval DEFAULT '5 min',
    scheduled bool DEFAULT true, fixed_schedule bool DEFAULT true, initial_start timestamptz DEFAULT '2100-01-01Z');
INSERT INTO jobs VALUES
    (1, 'policy_telemetry', NULL, NULL, NULL),
    (1000, 'policy_retention', 'public', 'conditions', '{"hypertable_id": 1, "drop_after": "100 years"}'),
    (1001, 'policy_compression', 'public', 'conditions', '{"hypertable_id": 1, "compress_after": "7 days"}'),
    (1002, 'policy_retention', 'public', 'ticks', '{"hypertable_id": 2, "drop_after": 5000}'),
    (1003, 'policy_refresh_continuous_aggregate', '_timescaledb_internal', '_materialized_hypertable_3',
     '{"mat_hypertable_id": 3, "start_offset": "1 mon", "end_offset": null, "buckets_per_batch": 5}'),
    (1004, 'greet', NULL, NULL, '{"whom": "all"}'),
    (1005, 'policy_retention', 'public', 'daily', '{"hypertable_id": 3, "drop_after": "1 day"}'),
    (1006, 'policy_refresh_continuous_aggregate', 'public', 'daily',
     '{"mat_hypertable_id": 3, "start_offset": "1 year", "end_offset": "1 mon"}');
UPDATE jobs SET proc_schema = 'public' WHERE job_id = 1004;
UPDATE jobs SET scheduled = false WHERE job_id = 1005;
CREATE TABLE _timescaledb_config.bgw_job AS SELECT 1000 AS id, 'Europe/Berlin' AS timezone;
RESET search_path;
