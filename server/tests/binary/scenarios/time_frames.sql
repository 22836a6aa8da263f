-- RANGE frames over times: across changes of the clock and ends of months, beside infinite times and NULL, and in
-- partitions of several batches. Each function takes another way to its frames.
SET timezone = 'Europe/Berlin';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int, v float8, at timestamptz);
--! SELECT created FROM create_hypertable('m', 'time', 'device', 2, chunk_time_interval => INTERVAL '100 days');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT t, d, n * 2 + d, nullif(n % 13, 5) / 4.0,
  CASE n % 40 WHEN 1 THEN 'infinity' WHEN 2 THEN '-infinity' WHEN 3 THEN NULL ELSE t END
FROM generate_series(0, 1) d, generate_series(0, 359) n,
  LATERAL (SELECT (ARRAY['2024-02-28Z', '2024-03-29Z', '2024-10-25Z'])[n / 120 + 1]::timestamptz + n % 120 * interval '40 minutes') s (t);
INSERT INTO m VALUES ('infinity', 0, 1000, 1, NULL), ('-infinity', 0, 1001, 2, NULL), ('infinity', 1, 1002, 4, NULL);
DELETE FROM m WHERE n % 31 = 7;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(time) OVER w d, last_value(time) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY time RANGE '1 day' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(time) OVER w d, last_value(time) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY time DESC RANGE BETWEEN '1 day' PRECEDING AND '1 day 1 hour' FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(time) OVER w d, last_value(time) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY time RANGE '1 month' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at RANGE BETWEEN '2 hours' PRECEDING AND '1 hour' FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at DESC RANGE BETWEEN '2 days' PRECEDING AND '1 day' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at NULLS FIRST RANGE BETWEEN '1 day' FOLLOWING AND '1 month' FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at DESC NULLS LAST RANGE BETWEEN UNBOUNDED PRECEDING AND '1 day' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at RANGE BETWEEN '1 day' FOLLOWING AND UNBOUNDED FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at RANGE BETWEEN '24 hours' PRECEDING AND '1 day' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at RANGE BETWEEN '1 day' PRECEDING AND '1 day' FOLLOWING EXCLUDE GROUP)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at) OVER w d, last_value(at) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at RANGE (SELECT interval '1 day') PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at::date) OVER w d, last_value(at::date) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at::date RANGE BETWEEN '1 day' PRECEDING AND '1 month' FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(v) OVER w b, bit_xor(n) OVER w c, first_value(at::timestamp) OVER w d, last_value(at::timestamp) OVER w e,
    sum(n) FILTER (WHERE v > 1) OVER w f, bit_or(n) FILTER (WHERE v < 1) OVER w g, rank() OVER w h
  FROM m WINDOW w AS (PARTITION BY device ORDER BY at::timestamp DESC RANGE BETWEEN '1 month' FOLLOWING AND '2 months' FOLLOWING)) w;
-- Shards finish these windows. The same text then runs in other zones.
CREATE VIEW daily AS SELECT device, sum(c * n) FROM (
  SELECT device, n, count(*) OVER (PARTITION BY device ORDER BY time RANGE BETWEEN '1 month' PRECEDING AND '1 day' FOLLOWING) c FROM m) w
GROUP BY device;
SELECT * FROM daily ORDER BY device;
SELECT * FROM daily ORDER BY device;
SELECT * FROM daily ORDER BY device;
SET timezone = 'UTC';
SELECT * FROM daily ORDER BY device;
SET TIME ZONE INTERVAL '-09:30' HOUR TO MINUTE;
SELECT * FROM daily ORDER BY device;
SET timezone = 'Europe/Berlin';
CREATE TABLE long AS SELECT n, CASE WHEN n < 3 THEN '-infinity' WHEN n > 19990 THEN 'infinity' WHEN n % 1000 = 5 THEN NULL
  ELSE timestamptz '2024-03-25Z' + n / 3 * interval '3 minutes' END AS at FROM generate_series(1, 20000) n;
SELECT md5(string_agg(concat_ws(' ', n, a, b), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(n) OVER w b FROM long WINDOW w AS (ORDER BY at RANGE BETWEEN '1 day' PRECEDING AND '5 minutes' FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(n) OVER w b FROM long WINDOW w AS (ORDER BY at DESC RANGE BETWEEN UNBOUNDED PRECEDING AND '1 day' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, sum(n) OVER w b FROM long WINDOW w AS (ORDER BY n ROWS BETWEEN 9000 PRECEDING AND 2 FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c), ',' ORDER BY n)), count(*) FROM (
  SELECT n, bit_xor(n) OVER w a, first_value(at) OVER w b, cardinality(array_agg(n) OVER w) c
  FROM long WINDOW w AS (PARTITION BY n / 15000 ORDER BY at RANGE BETWEEN '10 minutes' PRECEDING AND '4 minutes' FOLLOWING)) w;
-- States pass from batch to batch, and end with their partitions.
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j), ',' ORDER BY n)), count(*) FROM (
  SELECT n, rank() OVER w a, dense_rank() OVER w b, count(at) OVER w c, sum(n) OVER w d, avg(n::numeric(9, 1)) OVER w e,
    max(n * 7919 % 10007) OVER w f, min(nullif(n % 5000, 0)) OVER w g, sum(n / 4.0::float8) OVER w h,
    round(stddev(n::float8) OVER w) i, regr_count(nullif(n % 3, 0), n) OVER w j
  FROM long WINDOW w AS (PARTITION BY n / 9000 ORDER BY at)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f), ',' ORDER BY n)), count(*) FROM (
  SELECT n, row_number() OVER w a, lag(at) OVER w b, lead(n, 9000) OVER w c, lag(n::text, 8500, 'none') OVER w d,
    lag(n, -2) OVER w e, lead(n, 0) OVER w f
  FROM long WINDOW w AS (PARTITION BY n / 18000 ORDER BY n DESC)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c), ',' ORDER BY n)), count(*) FROM (
  SELECT n, regr_slope(y, x) OVER w a, corr(y, x) OVER w b, covar_pop(y, x) OVER w c
  FROM (SELECT n, CASE n WHEN 700 THEN 'Infinity' WHEN 900 THEN 'NaN' ELSE n * 37 % 101 / 7.0::float8 END y,
          CASE WHEN n % 500 > 0 THEN n % 13 * 0.1::float8 END x FROM long WHERE n < 3000) p
  WINDOW w AS (PARTITION BY n / 2000 ORDER BY n ROWS 19 PRECEDING)) w;
