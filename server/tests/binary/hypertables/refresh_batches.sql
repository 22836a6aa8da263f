-- covers function: add_continuous_aggregate_policy, refresh_continuous_aggregate
CREATE TABLE m (time timestamptz, v int) WITH (tsdb.hypertable, tsdb.columnstore = false);
INSERT INTO m SELECT timestamptz '2024-01-01 12:00' + n * INTERVAL '1 day', n FROM generate_series(0, 9) n;
CREATE MATERIALIZED VIEW days WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time) AS day, sum(v) FROM m GROUP BY 1 WITH NO DATA;
SELECT add_continuous_aggregate_policy('days', NULL, INTERVAL '30 days', '1 hour', buckets_per_batch => -1);
--> error 22023
SELECT add_continuous_aggregate_policy('days', NULL, INTERVAL '30 days', '1 hour', initial_start => '2100-01-01',
    include_tiered_data => false, buckets_per_batch => 2, max_batches_per_execution => 2);
--> 1000

-- A run does its batches, the newest first, and the next run goes on.
CALL run_job(1000);
SELECT array_agg(sum ORDER BY day) FROM days;
--> {6,7,8,9}
SELECT config - 'mat_hypertable_id' - 'start_offset' - 'end_offset', application_name
    FROM alter_job(1000, config_merge => '{"refresh_newest_first": false, "buckets_per_batch": 1}', job_name => 'history');
--> {"buckets_per_batch": 1, "include_tiered_data": false, "refresh_newest_first": false, "max_batches_per_execution": 2}|history [1000]
CALL run_job(1000);
SELECT array_agg(sum ORDER BY day) FROM days;
--> {0,1,6,7,8,9}
CALL refresh_continuous_aggregate('days', NULL, NULL, options => '{"buckets_per_batch": 3}');
SELECT count(*), sum(sum) FROM days;
--> 10|45
DELETE FROM m WHERE v < 3;
CALL run_job(1000);
SELECT count(*) FROM days;
--> 8
CALL run_job(1000);
CALL run_job(1000);
SELECT count(*), sum(sum) FROM days;
--> 7|42
CALL refresh_continuous_aggregate('days', NULL, NULL, force => true, options => '{"buckets_per_batch": 2}');
UPDATE m SET v = v + 1;
DO $$ BEGIN CALL refresh_continuous_aggregate('days', NULL, NULL, options => '{"buckets_per_batch": 2}'); END $$;
SELECT count(*), sum(sum) FROM days;
--> 7|49
CALL refresh_continuous_aggregate('days', NULL, NULL, options => '[]');
--> error 22023

-- Buckets of unequal length are counted, too.
INSERT INTO m SELECT timestamptz '2023-01-01' + n * INTERVAL '1 month', 100 FROM generate_series(0, 11) n;
CREATE MATERIALIZED VIEW months WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 month', time, 'Europe/Berlin') AS month, count(*) FROM m GROUP BY 1 WITH NO DATA;
CALL refresh_continuous_aggregate('months', NULL, NULL, options => '{"max_batches_per_execution": 1}');
SELECT count(*) FROM months;
--> 10

-- An aggregate takes several policies whose windows do not overlap.
SELECT add_continuous_aggregate_policy('days', INTERVAL '31 days', INTERVAL '1 day', '1 hour');
--> error 42710
SELECT add_continuous_aggregate_policy('days', INTERVAL '30 days', NULL, '1 hour', initial_start => '2100-01-01');
--> 1001
SELECT alter_job(1001, config_merge => '{"start_offset": "40 days"}');
--> error 42710
SELECT alter_job(1001, config => '{}', config_merge => '{}');
--> error 22023
SELECT timescaledb_experimental.alter_policies('days', refresh_start_offset => INTERVAL '6 days');
--> error 0A000
INSERT INTO m VALUES (now(), 1000);
CALL run_job(1001);
SELECT max(sum) FROM days;
--> 1000
SELECT application_name FROM timescaledb_information.jobs ORDER BY job_id;
--> history [1000]; Refresh Continuous Aggregate Policy [1001]
SELECT remove_continuous_aggregate_policy('days');
SELECT count(*) FROM timescaledb_information.jobs;
--> 0
