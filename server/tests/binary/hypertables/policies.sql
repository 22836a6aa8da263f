-- covers function: add_retention_policy, remove_retention_policy, add_compression_policy, remove_compression_policy
-- covers function: add_continuous_aggregate_policy, remove_continuous_aggregate_policy, set_integer_now_func
-- covers function: add_reorder_policy, remove_reorder_policy, alter_job, run_job, delete_job
-- covers view: timescaledb_information.jobs, timescaledb_information.job_stats, timescaledb_information.job_errors
-- All jobs start in 2100, so that only run_job runs them.
CREATE TABLE m (time timestamptz NOT NULL, v int);
SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
INSERT INTO m SELECT now() - days * INTERVAL '1 day', days FROM unnest(ARRAY[0, 3, 40, 100]) days;
BEGIN;
CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time), sum(v) FROM m GROUP BY 1 WITH NO DATA;
SELECT add_continuous_aggregate_policy('daily', start_offset => INTERVAL '50 days', end_offset => '1 day',
    schedule_interval => INTERVAL '1 day', initial_start => '2100-01-01', timezone => 'Europe/Berlin');
--> 1000
COMMIT;
SELECT application_name, proc_name, config, fixed_schedule, hypertable_name FROM timescaledb_information.jobs;
--> Refresh Continuous Aggregate Policy [1000]|policy_refresh_continuous_aggregate|{"end_offset": "1 day", "start_offset": "50 days", "mat_hypertable_id": 2}|t|_materialized_hypertable_2
CALL run_job(1000);
SELECT sum FROM daily ORDER BY 1;
--> 3; 40
SELECT alter_job(job_id, config => jsonb_set(config, '{start_offset}', 'null')) FROM timescaledb_information.jobs;
CALL run_job(1000);
SELECT sum FROM daily ORDER BY 1;
--> 3; 40; 100
SELECT add_continuous_aggregate_policy('daily', NULL, NULL, '1 hour');
--> error 42710
SELECT add_continuous_aggregate_policy('daily', NULL, NULL, '1 hour', if_not_exists => true);
--> -1
SELECT remove_continuous_aggregate_policy('daily');
SELECT add_continuous_aggregate_policy('daily', INTERVAL '2 days', INTERVAL '1 day', '1 hour');
--> error 22023

-- Aggregates take the policies of hypertables.
ALTER MATERIALIZED VIEW daily SET (timescaledb.compress = true);
SELECT add_retention_policy('daily', INTERVAL '60 days', initial_start => '2100-01-01');
SELECT add_compression_policy('daily', INTERVAL '20 days', initial_start => '2100-01-01');
CALL run_job(1001);
CALL run_job(1002);
SELECT is_compressed FROM timescaledb_information.chunks WHERE hypertable_name <> 'm' ORDER BY range_start;
--> t; f
SELECT remove_compression_policy('daily');
--> t
DROP MATERIALIZED VIEW daily;

-- By the time of creation.
SELECT add_retention_policy('m', drop_created_before => INTERVAL '1 hour', initial_start => '2100-01-01');
CALL run_job(1003);
SELECT count(*) FROM m;
--> 4
SELECT alter_job(1003, config => '{"hypertable_id": 1, "drop_created_before": "0 s"}');
CALL run_job(1003);
SELECT count(*) FROM m;
--> 0
SELECT remove_retention_policy('m');
SELECT add_reorder_policy('m', 'm_time_idx', initial_start => '2100-01-01');
CALL run_job(1004);
SELECT remove_reorder_policy('m');

-- Integer time.
CREATE TABLE ticks (tick bigint NOT NULL);
SELECT create_hypertable('ticks', 'tick', chunk_time_interval => 10);
INSERT INTO ticks VALUES (5), (75), (95);
SELECT add_retention_policy('ticks', 20);
--> error 22023
CREATE FUNCTION newest() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT max(tick) FROM ticks';
SELECT set_integer_now_func('ticks', 'newest');
SELECT set_integer_now_func('ticks', 'newest');
--> error 42710
SELECT integer_now_func FROM timescaledb_information.dimensions WHERE hypertable_name = 'ticks';
--> newest
SELECT add_retention_policy('ticks', BIGINT '20', initial_start => '2100-01-01');
CALL run_job(1005);
SELECT * FROM ticks ORDER BY 1;
--> 75; 95
SELECT job_id, job_status, next_start, total_runs FROM timescaledb_information.job_stats;
--> 1005|Scheduled|2100-01-01 00:00:00+00|0
SELECT count(*) FROM timescaledb_information.job_errors;
--> 0
SELECT next_start FROM alter_job(1005, next_start => 'infinity');
--> infinity
SELECT delete_job(1005);
