-- Groups of time that are aggregated by spans. The rows lie a microsecond before, at and after the spans' ends: at a
-- clock change, around 1970, under a zone's odd offset, and where a quotient's last digit is rounded.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, v int);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '3650 days');
INSERT INTO m SELECT start + n * interval '150 s' + us * interval '1 us', n % 2, n * 7 + us % 11
FROM unnest('{2024-03-30 23:00Z, 1969-12-31 23:00Z, 1985-12-31 17:00Z, 1890-01-01Z, 2090-01-01Z, 9000-01-01Z}'::timestamptz[]) start,
  generate_series(0, 80) n, unnest(ARRAY[-500001, -500000, -250000, -1, 0, 1, 499999, 500000]) us;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) / 600) * 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(date_part('epoch', time) / 600) * 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) / 86400.0) * 86400.00 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT ceil(extract(epoch FROM time) / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT ceil(date_part('epoch', time) / 600) + 0 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT round(extract(epoch FROM time) / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT round(date_part('epoch', time) / 600) + 0 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT trunc(extract(epoch FROM time) / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor((extract(epoch FROM time) - 1700000100) / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT trunc((extract(epoch FROM time) - 1711847100) / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor((date_part('epoch', time) + 0.5) / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) / 600 + 1) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) / -600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM time)::bigint / 600 * 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT ceil(extract(epoch FROM time)::bigint / 600.0) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT round(floor(extract(epoch FROM time)) / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT round(floor(extract(epoch FROM time)) / 7) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time)::float8 / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT div(extract(epoch FROM time), 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM time) - extract(epoch FROM time) % 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time AT TIME ZONE 'Asia/Kathmandu') / 3600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time + interval '0.25 s') / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM date_trunc('hour', time) + interval '5 min' * floor(extract(minute FROM time) / 5)) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM date_bin('7 min', time, '2001-01-01 00:00:01Z')) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(second FROM time)) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(second FROM time) / 30) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(date_part('second', time) / 7) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(second FROM time)::int AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT ceil(extract(second FROM time) / 5) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT trunc((extract(second FROM time) - 30) / 60) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) / 0.2) * 0.2 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT round(extract(epoch FROM time) / 0.5) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(date_part('epoch', time) / 0.1) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
-- Milliseconds and microseconds. A double of them is exact only at whole seconds.
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) * 1000 / 600000) * 600000 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(1000 * extract(epoch FROM time) / 250) * 250 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT ceil((extract(epoch FROM time) * 1000.0 + 250) / 500) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT (extract(epoch FROM time) * 1000)::bigint / 300000 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) * 1000)::bigint / 300000 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT (extract(epoch FROM time) * 1000000)::bigint / 300000000 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM time)::bigint * 1000 / 300000 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT (extract(epoch FROM time)::bigint * 1000 + 500) / 1500 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM time) * 1000 - extract(epoch FROM time) * 1000 % 300000 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor((extract(epoch FROM time) * 1000)::float8 / 250) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT (extract(epoch FROM time) / 300)::bigint AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(date_part('epoch', time) * 1000 / 300000) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT ceil(date_part('epoch', time) * 1000 / 300000) + 0 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(date_part('epoch', time) * 1000 / 1) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor((floor(extract(epoch FROM time) / 600) * 600 + 300) / 900) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(extract(epoch FROM time) * 7 / 600) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
-- Only the times before the end of a span round up to minus zero.
SELECT count(*) FILTER (WHERE k = '0'), count(*) FILTER (WHERE k = '-0') FROM (
  SELECT ceil((date_part('epoch', time) - 1711846800) / 600)::text AS k FROM m
  WHERE time BETWEEN '2024-03-30Z' AND '2024-04-01Z' ORDER BY time LIMIT 1000) r;
SET timezone = 'Europe/Berlin';
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'YYYY-MM-DD HH24') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'YYYY-MM-DD OF') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'Dy AM MI') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'SSSS') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'SS.US') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(dow FROM time) * 100 + extract(hour FROM time) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT CASE WHEN extract(hour FROM time) < 2 THEN 'night' ELSE to_char(time, 'IW') END AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT time::date AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM date_trunc('day', time)) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
-- Local days are added across a clock change, and into the hour that it skips.
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT date_trunc('week', time + interval '1 day') + interval '-1 day' AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time - interval '1 day', 'MM-DD HH24') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(hour FROM time + interval '210 days') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT date_bin('2 hours', time + interval '364 days', '2001-01-01Z') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SET timezone = 'Asia/Kathmandu';
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT (time + interval '1 day')::date AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT date_trunc('hour', time - interval '20000 days') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'YYYY-MM-DD HH24') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'YYYY-MM-DD OF') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'Dy AM MI') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'SSSS') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT to_char(time, 'SS.US') AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(dow FROM time) * 100 + extract(hour FROM time) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT CASE WHEN extract(hour FROM time) < 2 THEN 'night' ELSE to_char(time, 'IW') END AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT time::date AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT extract(epoch FROM date_trunc('day', time)) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT floor(extract(epoch FROM time) / 3600) * 3600, device, count(*) FILTER (WHERE v > 100), max(v::text) FROM m
WHERE v % 3 <> 0 GROUP BY 1, 2 ORDER BY 1, 2;
RESET timezone;
DROP TABLE m;
CREATE TABLE m (at bigint NOT NULL, device int, v int);
--! SELECT created FROM create_hypertable('m', 'at', chunk_time_interval => 100000);
INSERT INTO m SELECT start + n * 100 + step, n % 2, n * 7 + step
FROM unnest(ARRAY[-3000, 1711847400, 1711847400000000000]) start, generate_series(0, 60) n, unnest(ARRAY[-8, -7, -1, 0, 1]) step;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT at / 600 * 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(at / 600) * 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT floor(at / 600.0) AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT at - at % 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT (at + 7) / 600 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
SELECT md5(string_agg(concat_ws(' ', k, n, s), ',' ORDER BY k::text COLLATE "C")), count(*) FROM (
  SELECT ceil(at / 600::float8) + 0 AS k, count(*) AS n, sum(v) AS s FROM m GROUP BY 1) g;
