-- covers function: add_policies, alter_policies, show_policies, remove_policies, remove_all_policies
-- covers view: timescaledb_experimental.policies
CREATE TABLE raw (time date) WITH (tsdb.hypertable, tsdb.partition_column = 'time');
CREATE MATERIALIZED VIEW days WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time), count(*) FROM raw GROUP BY 1;
SELECT timescaledb_experimental.add_policies('raw', drop_after => INTERVAL '9 days');
--> error 22023
-- A call that fails adds none of its policies.
SELECT timescaledb_experimental.add_policies('days', false, '5 days', '1 day', '7 days', '9 days');
--> error 0A000
ALTER MATERIALIZED VIEW days SET (timescaledb.compress);
SELECT timescaledb_experimental.add_policies('days', false, '5 days', '1 day', '7 days', '9 days');
--> t
SELECT timescaledb_experimental.add_policies('days', drop_after => INTERVAL '9 days');
--> error 42710
SELECT timescaledb_experimental.alter_policies('days', refresh_start_offset => INTERVAL '8 days');
--> error 22023
SELECT timescaledb_experimental.alter_policies('days', refresh_start_offset => INTERVAL '6 days');
--> t
SELECT timescaledb_experimental.show_policies('days');
--> {"policy_name": "policy_refresh_continuous_aggregate", "refresh_interval": "01:00:00", "refresh_end_offset": "1 day", "refresh_start_offset": "6 days"}
--> {"policy_name": "policy_compression", "compress_after": "7 days", "compress_interval": "12:00:00"}
--> {"drop_after": "9 days", "policy_name": "policy_retention", "retention_interval": "1 day"}
SELECT timescaledb_experimental.remove_policies('days', false, 'policy_refresh_continuous_aggregate', 'policy_compression');
--> t
SELECT timescaledb_experimental.remove_policies('days', true, 'policy_compression');
--> f
SELECT relation_name, proc_name, shown->>'drop_after'
    FROM timescaledb_experimental.policies, timescaledb_experimental.show_policies(relation_name) shown;
--> days|policy_retention|9 days
SELECT * FROM timescaledb_experimental.remove_all_policies('days');
--> t
SELECT count(*) FROM timescaledb_experimental.show_policies('days');
--> 0

-- Retention by a table of one's own.
INSERT INTO raw VALUES (current_date), (current_date - 50), (current_date - 100);
CREATE TABLE keep AS SELECT * FROM (VALUES ('raw', INTERVAL '80 days'), ('raw', INTERVAL '30 days')) v (name, age);
SELECT age, count(c) FROM keep, show_chunks(name, older_than => age) c GROUP BY 1 ORDER BY 1;
--> 30 days|2; 80 days|1
SELECT drop_chunks(name::regclass, older_than => age) LIKE '%chunk' FROM keep WHERE age > '60 days';
--> t
SELECT drop_chunks(name, 5) FROM keep;
--> error 22023
SELECT * FROM keep, drop_chunks(name, age) WHERE name = 'other';
SELECT drop_chunks('raw', INTERVAL '1 day') FROM keep WHERE name = 'other';
SELECT age, count(chunk_name), min(total_bytes) > 0 FROM keep, LATERAL chunks_detailed_size(name) GROUP BY 1 ORDER BY 1;
--> 30 days|2|t; 80 days|2|t
SELECT count(*) FROM raw;
--> 2
