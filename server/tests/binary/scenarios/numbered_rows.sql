-- The first rows of each key, which the shards pick before a window numbers them.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int, v float8, price numeric(12, 2), k int);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT timestamptz '2024-03-30Z' + (n / 2 * 5 + n / 90 * 200) * interval '1 minute', nullif(d, 3), n * 4 + d,
  CASE WHEN n % 97 <> 5 THEN (n * 37 + d) % 101 / 8.0 END, nullif((n * 13) % 50, 7) * 1.25, nullif(n / 3 * 2 - 40, 10)
FROM generate_series(0, 3) d, generate_series(0, 700) n WHERE d <> 2 OR n < 4;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m) w WHERE r = 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m) w WHERE r <= 10;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m) w WHERE r <= 11;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m) w WHERE r <= 300;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time, n DESC) r FROM m) w WHERE 4 > r AND r > 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m WHERE time < '2024-03-31 12:00Z') w WHERE r = 5 AND v > 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m WHERE v > 9) w WHERE r <= 7;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m WHERE device = 1) w WHERE r <= 7;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY k % 3, device ORDER BY v DESC, n) r FROM m) w WHERE r <= 3;
SELECT md5(string_agg(concat_ws(' ', device, r), ',' ORDER BY device, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device) r FROM m) w WHERE r <= 6;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY n) r FROM m) w WHERE r <= 2 OR r = 600;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY n) r FROM m) w WHERE r < 1;
SELECT d, t.n FROM generate_series(0, 4) d, LATERAL (SELECT n FROM m WHERE device = d ORDER BY time DESC, n LIMIT 3 OFFSET 2) t ORDER BY 1, 2;
SELECT d, t.n FROM generate_series(0, 4) d LEFT JOIN LATERAL (SELECT n FROM m WHERE device = d ORDER BY time, n LIMIT 2) t ON true ORDER BY 1, 2;
-- Deleted and late rows, and those of the open transaction.
DELETE FROM m WHERE n > 2790 OR n IN (2701, 0);
BEGIN;
INSERT INTO m VALUES ('2024-04-02 09:00Z', 1, 5001), ('2024-05-01Z', 0, 5002), ('2024-01-01Z', 2, 5003);
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m) w WHERE r <= 30;
COMMIT;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC, n) r FROM m) w WHERE r <= 30;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, row_number() OVER (PARTITION BY device ORDER BY time, n) r FROM m) w WHERE r <= 3;
-- Ranks keep all ties, also those of NULL, of both zeros and of numerics with several scales.
INSERT INTO m SELECT '2024-04-03Z', 0, 6000 + n, CASE n % 2 WHEN 0 THEN '-0'::float8 ELSE 0 END, 2, 9 FROM generate_series(1, 20000) n;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY time DESC) r FROM m) w WHERE r = 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, dense_rank() OVER (PARTITION BY device ORDER BY time) r FROM m) w WHERE r = 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY time DESC) r FROM m) w WHERE r <= 3;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY time) r FROM m) w WHERE r < 6;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY time) r FROM m) w WHERE r = 2;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, dense_rank() OVER (PARTITION BY device ORDER BY time DESC) r FROM m) w WHERE r <= 4;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY time DESC, n % 5) r FROM m) w WHERE r <= 2;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY v DESC) r FROM m) w WHERE r <= 2;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY v) r FROM m) w WHERE r = 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, dense_rank() OVER (PARTITION BY device ORDER BY v) r FROM m) w WHERE r <= 2;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, dense_rank() OVER (PARTITION BY k % 3 ORDER BY price NULLS FIRST) r FROM m) w WHERE r = 3;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY round(price::numeric, n % 2 + 2)) r FROM m) w WHERE r <= 20;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device) r FROM m) w WHERE r = 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device % 2 ORDER BY device) r FROM m) w WHERE r = 1;
SELECT md5(string_agg(concat_ws(' ', device, n, r), ',' ORDER BY device, n, r)), count(*) FROM (
  SELECT *, rank() OVER (PARTITION BY device ORDER BY time) r FROM m WHERE n < 0) w WHERE r = 1;
