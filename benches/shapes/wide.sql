-- 500 columns, of which each of 100 machines fills 25.
--: peers duckdb
--: schema +postgresql
CREATE TABLE signals (time timestamptz NOT NULL, machine int NOT NULL, {for 500: c# float8})
--: schema hypertables @meridian
SELECT create_hypertable('signals', 'time');

ALTER TABLE signals SET (timescaledb.compress, timescaledb.compress_segmentby = 'machine')
--: rows signals
SELECT ago(({500} - i // 100) * 60000), i % 100, {for 500: CASE WHEN i % 20 = # % 20 THEN (i * 7 + # * 13) % 997 / 10 END} FROM range({50000}) AS r (i)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('signals') c
--: loaded @postgresql
CREATE INDEX ON signals (machine, time);

VACUUM ANALYZE
--: query one column by hour
SELECT time_bucket('1 hour', time) AS b, avg(c7) FROM signals GROUP BY b
--: query last row of a machine +postgresql
SELECT * FROM signals WHERE machine = 7 ORDER BY time DESC LIMIT 1
--: query an hour of a machine +postgresql
SELECT * FROM signals WHERE machine = 7 AND time >= '2024-06-30 23:00'
--: query last row of each machine
SELECT DISTINCT ON (machine) * FROM signals ORDER BY machine, time DESC
--: query averages of all columns
SELECT machine, {for 500: avg(c#)} FROM signals GROUP BY machine
--: query last known value of 100 columns
SELECT machine, {for 100: last(c#, time) FILTER (WHERE c# IS NOT NULL)} FROM signals GROUP BY machine
--: write 300 INSERTs of three columns +postgresql -duckdb
DO $$ BEGIN FOR i IN 1..300 LOOP INSERT INTO signals (time, machine, c1, c21, c41) VALUES (timestamptz '2024-07-01' + i * INTERVAL '1 s', 1, i, 2, 3); COMMIT; END LOOP; END $$
-- check
SELECT count(*), sum(c1) FROM signals
--: query last row, among new ones +postgresql -duckdb
SELECT * FROM signals WHERE machine = 1 ORDER BY time DESC LIMIT 1
--: write UPDATE of one column +postgresql
UPDATE signals SET c7 = c7 + 1 WHERE c7 IS NOT NULL
-- check
SELECT sum(c7) FROM signals
