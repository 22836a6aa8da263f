-- Large statements on a cluster, most of whose keys are not the space key. `recent` has the last quarter of `readings`.
-- A job or a url has about four rows, on any devices.
--: schema
CREATE TABLE readings (time timestamptz NOT NULL, device text NOT NULL, job bigint, url text, m0 float8, m1 float8, m2 float8);

CREATE TABLE recent (LIKE readings);

SELECT create_hypertable('readings', 'time', 'device', 32), create_hypertable('recent', 'time', 'device', 32);

ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');

ALTER TABLE recent SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');

CREATE TABLE devices AS SELECT 'device-' || n AS device, n % 50 AS site FROM generate_series(0, 1999) n
--: macros
CREATE MACRO readings(first_row) AS TABLE
SELECT timestamp '2024-03-01' + to_seconds(n // 2000 * 30), 'device-' || n % 2000, h % {300000} * 7919, '/shop/item/' || h // 7 % {300000},
       h % 90001 / 100, h % 9973 / 100, h % 997 / 10
FROM (SELECT n, (n * 48271 % 2147483647) * (n + 12345) % 2147483647 AS h FROM range(first_row, {1200000}) AS r (n))
--: rows readings
FROM readings(0)
--: rows recent
FROM readings({900000})
--: loaded
SELECT count(compress_chunk(c)) FROM show_chunks('readings') c;

SELECT count(compress_chunk(c)) FROM show_chunks('recent') c;

ANALYZE
--: query hourly means of all devices
SELECT time_bucket('1 hour', time), avg(m0), max(m1 - m2) FROM readings GROUP BY 1
--: query means by site
SELECT site, avg(m0 * m1) FROM readings JOIN devices USING (device) GROUP BY 1
--: query last point of each device
SELECT DISTINCT ON (device) * FROM readings ORDER BY device, time DESC
--: query window by device
SELECT max(d) FROM (SELECT m0 - lag(m0) OVER (PARTITION BY device ORDER BY time) d FROM readings) w
--: query join by device
SELECT count(*), sum(a.m0 - b.m1) FROM readings a JOIN recent b USING (device, time)
--: query many groups of numbers
SELECT job, count(*), avg(m0) FROM readings GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query many groups of strings
SELECT url, count(*) FROM readings GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query count(DISTINCT) by hour
SELECT time_bucket('1 hour', time), count(DISTINCT job) FROM readings GROUP BY 1
--: query percentile by hour
SELECT time_bucket('1 hour', time), percentile_cont(0.99) WITHIN GROUP (ORDER BY m0) FROM readings GROUP BY 1
--: query window by job
SELECT max(d) FROM (SELECT m0 - lag(m0) OVER (PARTITION BY job ORDER BY time, device) d FROM readings) w
--: query join by job
SELECT count(*), sum(a.m0 - b.m1) FROM readings a JOIN recent b USING (job)
--: query large sort
SELECT m0, device, time FROM readings ORDER BY 1, 2, 3 OFFSET {500000} LIMIT 10
--: query export
COPY (SELECT * FROM recent) TO STDOUT
--: before INSERT ... SELECT, same key
DROP TABLE IF EXISTS target; CREATE TABLE target (LIKE readings);

SELECT create_hypertable('target', 'time', 'device', 32)
--: query INSERT ... SELECT, same key
INSERT INTO target SELECT * FROM recent
--: before INSERT ... SELECT, other key
DROP TABLE IF EXISTS target; CREATE TABLE target (LIKE readings);

SELECT create_hypertable('target', 'time', 'job', 32)
--: query INSERT ... SELECT, other key
INSERT INTO target SELECT * FROM recent
--: before first refresh of an aggregate
DROP MATERIALIZED VIEW IF EXISTS rollup;

CREATE MATERIALIZED VIEW rollup WITH (timescaledb.continuous) AS
SELECT time_bucket('5 minutes', time) AS bucket, device, avg(m0), max(m1) FROM readings GROUP BY 1, 2 WITH NO DATA
--: query first refresh of an aggregate
CALL refresh_continuous_aggregate('rollup', NULL, NULL)
--: before repeated refresh
DROP MATERIALIZED VIEW IF EXISTS rollup;

CREATE MATERIALIZED VIEW rollup WITH (timescaledb.continuous) AS
SELECT time_bucket('5 minutes', time) AS bucket, device, avg(m0), max(m1) FROM readings GROUP BY 1, 2
--: query repeated refresh
CALL refresh_continuous_aggregate('rollup', NULL, NULL, force => true)
--: query UPDATE
UPDATE recent SET m2 = m2 + 1 WHERE m0 < 200
