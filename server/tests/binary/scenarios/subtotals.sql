-- Grouping sets that are computed from their finest groups, and pages behind a large OFFSET.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int, v float8, price numeric(12, 2), note text);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '3 days');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + n / 4 * interval '2 minutes', nullif(n % 4, 3), n,
  CASE n % 1000 WHEN 1 THEN NULL WHEN 2 THEN '-0' ELSE (n * 7919 % 3001 - 1500) / 4.0::float8 END, nullif(n % 77, 5) * 1.25,
  CASE WHEN n % 9 > 0 THEN (ARRAY['', 'é', 'a long prefix ', 'b'])[n % 7 % 4 + 1] || n % 5 END
FROM generate_series(0, 25999) n;
DELETE FROM m WHERE n % 101 = 0;
INSERT INTO m VALUES ('2024-01-02Z', 7, 30000, 'NaN', NULL, 'late'), ('2023-12-01Z', NULL, 30001, '-Infinity', -1, NULL);
SELECT md5(string_agg(r::text, ',' ORDER BY r::text)), count(*) FROM (
  SELECT date_trunc('day', time) d, device, grouping(date_trunc('day', time), device), count(*), sum(v), min(n), avg(price)
  FROM m GROUP BY ROLLUP (1, 2)) r;
SELECT md5(string_agg(r::text, ',' ORDER BY r::text)), count(*) FROM (
  SELECT note, device, count(v), max(time), sum(n) FILTER (WHERE v > 0), count(DISTINCT price) FROM m GROUP BY CUBE (note, device)) r;
SELECT md5(string_agg(r::text, ',' ORDER BY r::text)), count(*) FROM (
  SELECT device, price, count(*) FROM m WHERE time < '2024-01-02Z' GROUP BY GROUPING SETS ((device), (device), (price), (), ()) HAVING count(*) > 30) r;
SELECT md5(string_agg(r::text, ',' ORDER BY r::text)), count(*) FROM (
  SELECT device, note FROM m WHERE time > '2024-01-09Z' GROUP BY GROUPING SETS ((device), (note))) r;
SELECT md5(string_agg(r::text, ',' ORDER BY r::text)), count(*) FROM (
  SELECT device, count(*), sum(v), max(note) FROM m WHERE n % 2 = 5 GROUP BY ROLLUP (device)) r;
SELECT md5(string_agg(r::text, ',' ORDER BY r::text)), count(*) FROM (
  SELECT device, count(*) FROM m WHERE n % 2 = 5 GROUP BY GROUPING SETS ((device), (device, n))) r;
SELECT md5(string_agg(r::text, ',' ORDER BY r::text)), count(*) FROM (
  SELECT device, sum(n) FROM m WHERE time < '2024-01-01 12:00Z' AND time > '2024-01-01Z' GROUP BY ROLLUP (device) ORDER BY 2 DESC LIMIT 2) r;
SELECT n FROM m ORDER BY time, n OFFSET 10500 LIMIT 5;
SELECT n, v FROM m ORDER BY v DESC, n OFFSET 10001 LIMIT 5;
SELECT n, v FROM m ORDER BY v NULLS FIRST, n DESC OFFSET 25740 LIMIT 9;
SELECT n, note FROM m ORDER BY note COLLATE "C" DESC NULLS LAST, n OFFSET 12000 LIMIT 4;
SELECT n + 1 FROM m ORDER BY price, n OFFSET 11000 LIMIT 3;
SELECT n FROM m ORDER BY device, n OFFSET 19400 LIMIT 3;
SELECT n FROM m ORDER BY v, n OFFSET 30000 LIMIT 3;
SELECT count(*), sum(n) FROM (SELECT n FROM m ORDER BY v, n LIMIT 10100) s;
SELECT count(*), sum(n) FROM (SELECT n FROM m ORDER BY price DESC, n OFFSET 7 LIMIT 11000) s;
