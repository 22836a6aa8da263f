-- Aggregates over moving frames, which are computed for whole partitions at once. Times have peers and gaps.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int, v float8, price numeric(12, 2), k int);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT timestamptz '2024-03-30Z' + (n / 2 * 5 + n / 90 * 200) * interval '1 minute', nullif(d, 3), n * 4 + d,
  CASE WHEN n % 97 <> 5 THEN (n * 37 + d) % 101 / 8.0 END, nullif((n * 13) % 50, 7) * 1.25, nullif(n / 3 * 2 - 40, 10)
FROM generate_series(0, 3) d, generate_series(0, 700) n WHERE d <> 2 OR n < 4;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY time)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY n ROWS 19 PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY n ROWS 399 PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY n DESC ROWS BETWEEN 3 FOLLOWING AND 300 FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY n ROWS BETWEEN 9 PRECEDING AND 9 PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY n ROWS BETWEEN 2 PRECEDING AND UNBOUNDED FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY time RANGE INTERVAL '1 hour' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY time DESC RANGE BETWEEN INTERVAL '1 day' PRECEDING AND INTERVAL '5 minutes' PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY time RANGE BETWEEN CURRENT ROW AND INTERVAL '1 month' FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY k RANGE BETWEEN 4 PRECEDING AND 2 FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY k DESC RANGE BETWEEN 2 FOLLOWING AND 9 FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY k NULLS FIRST RANGE BETWEEN UNBOUNDED PRECEDING AND 2 PRECEDING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY k DESC NULLS LAST RANGE BETWEEN 6 PRECEDING AND UNBOUNDED FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d, e, f, g, h, i, j, l), ',' ORDER BY n)), count(*) FROM (
  SELECT n, count(*) OVER w a, count(v) OVER w b, sum(v) OVER w c, avg(v) OVER w d, sum(k) OVER w e, avg(price) OVER w f,
    sum(price) OVER w g, min(v) OVER w h, max(time) OVER w i, max(price) OVER w j, round(stddev(v) OVER w * 1e6) l
  FROM m WINDOW w AS (PARTITION BY device ORDER BY k GROUPS BETWEEN CURRENT ROW AND CURRENT ROW)) w;
-- Short frames have PostgreSQL's last digits.
SELECT md5(string_agg(concat_ws(' ', n, a, b, c), ',' ORDER BY n)), count(*) FROM (
  SELECT n, sum(v / 7) OVER w a, stddev(v / 7) OVER w b, var_pop(v / 7) OVER w c
  FROM m WINDOW w AS (ORDER BY n ROWS 59 PRECEDING)) w;
-- Long frames of aggregates that cannot forget a row.
SELECT md5(string_agg(concat_ws(' ', n, a, b, c, d), ',' ORDER BY n)), count(*) FROM (
  SELECT n, round(regr_slope(v, n) OVER w * 1e7) + 0 a, regr_count(v, n) OVER w b, bit_xor(n) OVER w c, bool_and(n % 900 > 0) OVER w d
  FROM m WINDOW w AS (ORDER BY n ROWS BETWEEN 599 PRECEDING AND 3 FOLLOWING)) w;
SELECT md5(string_agg(concat_ws(' ', n, a), ',' ORDER BY n)), count(*) FROM (
  SELECT n, bit_xor(n) OVER (ORDER BY time RANGE INTERVAL '13 hours' PRECEDING) a
  FROM m) w;
SELECT md5(string_agg(concat_ws(' ', n, a, b), ',' ORDER BY n)), count(*) FROM (
  SELECT n, sum(v) FILTER (WHERE k > 0) OVER w a, round(stddev(v) FILTER (WHERE k > 0) OVER w * 1e6) b
  FROM m WINDOW w AS (ORDER BY n ROWS 499 PRECEDING)) w;
-- A value that has left the frame leaves no trace.
SELECT string_agg(concat_ws(' ', a, b, c), ',' ORDER BY n) FROM (
  SELECT n, sum(v) OVER w a, stddev(v) OVER w b, max(v) OVER w c
  FROM (SELECT n, CASE n WHEN 5 THEN 'NaN' WHEN 17 THEN 'Infinity' WHEN 30 THEN 1e100 ELSE n::float8 END v FROM generate_series(1, 45) n) t
  WINDOW w AS (ORDER BY n ROWS 2 PRECEDING)) w;
SELECT max(d) FROM (SELECT stddev(n * 1e300::float8) OVER (ORDER BY n ROWS 2 PRECEDING) d FROM generate_series(1, 45) n) w;
--> error 22003
SELECT t, count(*) OVER (ORDER BY t RANGE BETWEEN INTERVAL '2 hours' PRECEDING AND INTERVAL '1 hour' PRECEDING)
FROM unnest('{-infinity, 2024-01-01 00:00, 2024-01-01 01:00, infinity, infinity, NULL}'::timestamp[]) t ORDER BY t;
-- An offset beyond all times, which PostgreSQL rejects, reaches no infinite one.
--! SELECT sum(n) OVER (ORDER BY t RANGE BETWEEN UNBOUNDED PRECEDING AND INTERVAL '200000000 days' PRECEDING) FROM (VALUES ('-infinity'::timestamp, 1::float8), ('2024-01-01', 2), ('infinity', 4)) v (t, n) ORDER BY t;
--> 1; 1; 7
--! SELECT sum(n) OVER (ORDER BY t RANGE BETWEEN INTERVAL '200000000 days' FOLLOWING AND UNBOUNDED FOLLOWING) FROM (VALUES ('-infinity'::timestamp, 1::float8), ('2024-01-01', 2), ('infinity', 4)) v (t, n) ORDER BY t;
--> 7; 4; 4
