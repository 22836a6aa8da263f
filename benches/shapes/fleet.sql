-- Narrow hypertables with an integer key, and the names in a plain table beside them, as TimescaleDB teaches.
-- At scale 1, 1000 devices report each minute for four days (5.8 M rows), and 2000 series are scraped each minute for a
-- day (2.9 M). A larger scale has more devices and series. A smaller one keeps only some minutes, so that the devices and
-- days that the queries name are still there.
--: peers duckdb clickhouse
--: schema
CREATE TABLE sites (id int PRIMARY KEY, name text NOT NULL, region text NOT NULL);

CREATE TABLE devices (id int PRIMARY KEY, name text NOT NULL, site int NOT NULL, model text NOT NULL, max_temperature float8 NOT NULL);

CREATE TABLE readings (time timestamptz NOT NULL, device int NOT NULL, temperature float8, power float8, state text, trace bigint);

CREATE TABLE alarms (time timestamptz NOT NULL, device int NOT NULL, level int NOT NULL);

CREATE TABLE samples (time timestamptz NOT NULL, name text NOT NULL, labels jsonb NOT NULL, value float8)
--: schema @clickhouse
CREATE TABLE sites (id int, name text NOT NULL, region text NOT NULL) ORDER BY (id);

CREATE TABLE devices (id int, name text NOT NULL, site int NOT NULL, model text NOT NULL, max_temperature Float64 NOT NULL) ORDER BY (id);

CREATE TABLE readings (time DateTime64(6, 'UTC') NOT NULL, device int NOT NULL, temperature Float64, power Float64, state text, trace bigint) ORDER BY (device, time);

CREATE TABLE alarms (time DateTime64(6, 'UTC') NOT NULL, device int NOT NULL, level int NOT NULL) ORDER BY (device, time);

CREATE TABLE samples (time DateTime64(6, 'UTC') NOT NULL, name text NOT NULL, labels String NOT NULL, value Float64) ORDER BY (name, time)
--: schema hypertables @meridian
SELECT create_hypertable('readings', 'time', 'device', 16, chunk_time_interval => interval '1 day');

SELECT create_hypertable('alarms', 'time', 'device', 16, chunk_time_interval => interval '1 day');

SELECT create_hypertable('samples', 'time', 'name', 16, chunk_time_interval => interval '1 day');

ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');

ALTER TABLE alarms SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');

ALTER TABLE samples SET (timescaledb.compress, timescaledb.compress_segmentby = 'name')
--: macros
CREATE MACRO r(n, salt, m) AS (hash(n::bigint * 1000003 + salt) % m)::int;
CREATE MACRO scaled(n) AS (n * greatest(getvariable('scale'), 1))::bigint;
CREATE MACRO is_kept(minute) AS minute % greatest(1 / getvariable('scale'), 1)::bigint = 0
--: rows sites
SELECT i AS id, 'site-' || i AS name, 'region-' || i % 5 AS region FROM range(50) t(i)
--: rows devices
SELECT i AS id, 'device-' || i AS name, r(i, 1, 50) AS site, 'model-' || r(i, 2, 12) AS model,
  70 + r(i, 3, 10) AS max_temperature
FROM range(scaled(1020)) t(i)
--: rows readings
SELECT timestamp '2024-03-01' + to_minutes(minute) AS time, device,
  round(45 + 25 * sin(minute / 200 + device) + r(i, 4, 50) / 10, 1) AS temperature, r(i, 5, 5000) / 10 AS power,
  CASE WHEN r(minute // 60 * scaled(1000) + device, 6, 10) = 0 THEN 'idle' ELSE 'running' END AS state,
  (hash(i) >> 12)::bigint AS trace
FROM (SELECT i, i // scaled(1000) AS minute, i % scaled(1000) AS device FROM range(5760 * scaled(1000)) t(i))
WHERE is_kept(minute)
--: rows alarms
SELECT timestamp '2024-03-01' + to_microseconds((i * 17e6 / getvariable('scale'))::bigint) AS time,
  r(i, 7, scaled(1000)) AS device, r(i, 8, 4) AS level
FROM range((20000 * getvariable('scale'))::bigint) t(i)
--: rows samples
SELECT timestamp '2024-03-01' + to_minutes(minute) AS time, 'metric_' || series % 10 AS name,
  json_object('job', 'job-' || series // 10 % 8, 'instance', 'host-' || series // 10,
    'zone', 'zone-' || series // 10 % 3) AS labels,
  minute * 10 + r(i, 9, 10) AS value
FROM (SELECT i, i // scaled(2000) AS minute, i % scaled(2000) AS series FROM range(1440 * scaled(2000)) t(i))
WHERE is_kept(minute)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('readings') c;

SELECT count(compress_chunk(c)) FROM show_chunks('alarms') c;

SELECT count(compress_chunk(c)) FROM show_chunks('samples') c
--: loaded @duckdb
CREATE OR REPLACE TABLE readings AS FROM readings ORDER BY device, time;

CREATE OR REPLACE TABLE alarms AS FROM alarms ORDER BY device, time;

CREATE OR REPLACE TABLE samples AS FROM samples ORDER BY name, time;

CHECKPOINT
--: loaded @clickhouse
OPTIMIZE TABLE sites FINAL;

OPTIMIZE TABLE devices FINAL;

OPTIMIZE TABLE readings FINAL;

OPTIMIZE TABLE alarms FINAL;

OPTIMIZE TABLE samples FINAL
--: do NULL from outer joins and from aggregates of no rows @clickhouse
SET join_use_nulls = 1, aggregate_functions_null_for_empty = 1
--: query one-device-by-name
SELECT date_trunc('minute', r.time) AS minute, max(r.temperature) FROM readings r JOIN devices d ON d.id = r.device
WHERE d.name = 'device-77' AND r.time >= '2024-03-03 06:00' AND r.time < '2024-03-03 18:00' GROUP BY 1 ORDER BY 1
--: query one-device-by-id
SELECT date_trunc('minute', r.time) AS minute, max(r.temperature) FROM readings r
WHERE r.device = 77 AND r.time >= '2024-03-03 06:00' AND r.time < '2024-03-03 18:00' GROUP BY 1 ORDER BY 1
--: query devices-in-subquery
SELECT date_trunc('hour', time) AS hour, avg(power) FROM readings WHERE device IN (SELECT id FROM devices WHERE site = 7) GROUP BY 1 ORDER BY 1
--: query power-by-region
SELECT s.region, date_trunc('hour', r.time) AS hour, sum(r.power) FROM readings r JOIN devices d ON d.id = r.device JOIN sites s ON s.id = d.site GROUP BY 1, 2 ORDER BY 1, 2
--: query small-table-last
SELECT d.model, count(*) FROM sites s, readings r, devices d WHERE d.id = r.device AND s.id = d.site AND s.name = 'site-3' GROUP BY 1 ORDER BY 1
--: query over-own-limit
SELECT d.name, count(*) FROM devices d JOIN readings r ON r.device = d.id AND r.temperature > d.max_temperature GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query last-point-lateral
SELECT d.name, l.time, l.temperature FROM devices d, LATERAL (SELECT time, temperature FROM readings r WHERE r.device = d.id ORDER BY time DESC LIMIT 1) l ORDER BY 1
--: query last-point-subquery
SELECT d.name, (SELECT max(time) FROM readings r WHERE r.device = d.id) FROM devices d WHERE d.site = 7 ORDER BY 1
--: query silent-devices
SELECT d.name FROM devices d WHERE NOT EXISTS (SELECT 1 FROM readings r WHERE r.device = d.id) ORDER BY 1
--: query as-of
SELECT a.level, avg(l.temperature) FROM alarms a, LATERAL (SELECT temperature FROM readings r WHERE r.device = a.device AND r.time <= a.time ORDER BY time DESC LIMIT 1) l GROUP BY 1 ORDER BY 1
--: query around-alarms
SELECT a.level, avg(r.power), count(*) FROM alarms a JOIN readings r ON r.device = a.device AND r.time BETWEEN a.time - interval '10 minutes' AND a.time GROUP BY 1 ORDER BY 1
--: query day-before
SELECT avg(a.power - b.power), count(*) FROM readings a JOIN readings b ON b.device = a.device AND b.time = a.time - interval '24 hours' WHERE a.time >= '2024-03-04'
--: query newest-hour
SELECT count(*), avg(power) FROM readings WHERE time > (SELECT max(time) FROM readings) - interval '1 hour'
--: query jumps
SELECT device, count(*) FROM (SELECT device, temperature - lag(temperature) OVER (PARTITION BY device ORDER BY time) AS step FROM readings) t WHERE step > 4.55 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query busiest-buckets
SELECT device, time_bucket('5 minutes', time) AS bucket, sum(power) FROM readings GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 10
--: query medians
SELECT device, percentile_cont(0.5) WITHIN GROUP (ORDER BY power) FROM readings GROUP BY 1 ORDER BY 1
--: query distinct-traces
SELECT state, count(DISTINCT trace) FROM readings GROUP BY 1 ORDER BY 1
--: query find-trace
SELECT time, device FROM readings WHERE trace = 1234567890123
--: query device-by-key
SELECT * FROM devices WHERE id = 512
--: query by-label
SELECT date_trunc('hour', time) AS hour, labels ->> 'job', avg(value) FROM samples WHERE name = 'metric_3' AND labels ->> 'zone' = 'zone-1' GROUP BY 1, 2 ORDER BY 1, 2
--: query label-values
SELECT DISTINCT labels ->> 'instance' FROM samples ORDER BY 1
--: query as-of @duckdb
SELECT a.level, avg(r.temperature) FROM alarms a ASOF JOIN readings r ON r.device = a.device AND r.time <= a.time GROUP BY 1 ORDER BY 1
--: query by-label @duckdb
SELECT date_trunc('hour', time) AS hour, labels ->> 'job', avg(value) FROM samples WHERE name = 'metric_3' AND (labels ->> 'zone') = 'zone-1' GROUP BY 1, 2 ORDER BY 1, 2
--: query one-device-by-name @clickhouse
SELECT date_trunc('minute', r.time) AS minute, max(r.temperature) FROM readings r JOIN devices d ON d.id = r.device
WHERE d.name = 'device-77' AND r.time >= '2024-03-03 06:00:00' AND r.time < '2024-03-03 18:00:00' GROUP BY 1 ORDER BY 1
--: query one-device-by-id @clickhouse
SELECT date_trunc('minute', r.time) AS minute, max(r.temperature) FROM readings r
WHERE r.device = 77 AND r.time >= '2024-03-03 06:00:00' AND r.time < '2024-03-03 18:00:00' GROUP BY 1 ORDER BY 1
--: query last-point-lateral @clickhouse
SELECT d.name, l.newest, l.temperature FROM devices d
JOIN (SELECT device, max(time) AS newest, argMax(temperature, time) AS temperature FROM readings GROUP BY 1) l ON l.device = d.id ORDER BY 1
--: query last-point-subquery @clickhouse
SELECT d.name, l.newest FROM devices d
LEFT JOIN (SELECT device, max(time) AS newest FROM readings WHERE device IN (SELECT id FROM devices WHERE site = 7) GROUP BY 1) l ON l.device = d.id
WHERE d.site = 7 ORDER BY 1
--: query silent-devices @clickhouse
SELECT name FROM devices WHERE id NOT IN (SELECT DISTINCT device FROM readings) ORDER BY 1
--: query as-of @clickhouse
SELECT a.level, avg(r.temperature) FROM alarms a ASOF JOIN readings r ON r.device = a.device AND r.time <= a.time GROUP BY 1 ORDER BY 1
--: query jumps @clickhouse
SELECT device, count(*) FROM (SELECT device, temperature - lag(toNullable(temperature)) OVER (PARTITION BY device ORDER BY time) AS step FROM readings) t
WHERE step > 4.55 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query busiest-buckets @clickhouse
SELECT device, toStartOfFiveMinutes(time) AS bucket, sum(power) FROM readings GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 10
--: query medians @clickhouse
SELECT device, quantileExactInclusive(0.5)(power) FROM readings GROUP BY 1 ORDER BY 1
--: query by-label @clickhouse
SELECT date_trunc('hour', time) AS hour, JSONExtractString(labels, 'job'), avg(value) FROM samples
WHERE name = 'metric_3' AND JSONExtractString(labels, 'zone') = 'zone-1' GROUP BY 1, 2 ORDER BY 1, 2
--: query label-values @clickhouse
SELECT DISTINCT JSONExtractString(labels, 'instance') FROM samples ORDER BY 1
