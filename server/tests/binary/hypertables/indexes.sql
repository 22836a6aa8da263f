-- The default indexes of hypertables.
CREATE TABLE a (time date, host text);
SELECT create_hypertable('a', 'time', 'host', 2);
SELECT indexdef FROM pg_indexes WHERE tablename = 'a' ORDER BY 1;
--> CREATE INDEX a_host_time_idx ON public.a USING btree (host, "time" DESC)
--> CREATE INDEX a_time_idx ON public.a USING btree ("time" DESC)
CREATE INDEX a_time_idx ON a (time);
--> error 42P07
DROP INDEX a_time_idx;

-- A key on the same columns takes an index's place.
CREATE TABLE b (time date, host text, PRIMARY KEY (host, time));
BEGIN;
SELECT create_hypertable('b', 'time', 'host', 2);
CREATE INDEX ON b (time);
COMMIT;
CREATE TABLE c AS SELECT DATE '2024-01-01' AS day;
SELECT create_hypertable('c', by_range('day'), migrate_data => true);
CREATE TABLE d (time date) WITH (tsdb.hypertable, tsdb.partition_column = 'time');
CREATE TABLE e (time date);
SELECT create_hypertable('e', 'time', create_default_indexes => false);
SELECT indexname FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1;
--> a_host_time_idx; b_pkey; b_time_idx; b_time_idx1; c_day_idx; d_time_idx
SELECT add_reorder_policy('e', 'e_time_idx');
--> error 22023
