-- The statistics of pairs: in one step, merged from several shards, and merged from the blocks of a long frame.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int, v float8, flat float8);
--! SELECT created FROM create_hypertable('m', 'time', 'device', 4, chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT timestamptz '2024-03-30Z' + n * interval '7 minutes', n % 5, n, nullif(n * 37 % 101, 5) / 8.0 + n / 64, 7
FROM generate_series(0, 900) n;
SELECT device, regr_count(v, n), round(corr(v, n) * 1e6), round(covar_pop(v, n) * 7), round(covar_samp(v, n) * 7),
  round(regr_avgx(v, n) * 1e3), round(regr_avgy(v, n) * 1e3), round(regr_slope(v, n) * 1e7), round(regr_intercept(v, n) * 1e5),
  round(regr_r2(v, n) * 1e6), round(regr_sxx(v, n) / 7), round(regr_sxy(v, n) / 7), round(regr_syy(v, n) * 7)
FROM m GROUP BY ROLLUP (device) ORDER BY device;
SELECT device, regr_count(v, n) FILTER (WHERE device > 0 AND n < 3), corr(v, n) FILTER (WHERE n < 3),
  covar_pop(v, n) FILTER (WHERE n < 3), covar_samp(v, n) FILTER (WHERE n < 3) FROM m GROUP BY device ORDER BY device;
SELECT regr_count(v, n), corr(v, n), regr_avgx(v, n) FROM m WHERE n < 0;
SELECT d, (SELECT regr_count(v, n) FROM m WHERE device = d) FROM generate_series(4, 5) d ORDER BY d;
-- A column that never changes has no correlation.
SELECT corr(flat, v), corr(v, flat), covar_pop(flat, v), regr_slope(v, flat), regr_r2(flat, v) FROM m;
SELECT count(c), count(*) FROM (SELECT corr(flat, v) OVER (ORDER BY n ROWS 499 PRECEDING) c FROM m) w;
SELECT regr_count(DISTINCT device, n % 2), regr_avgy(DISTINCT device, n % 2), regr_count(device, n % 2) FROM m;
SELECT device, regr_count(DISTINCT flat, n % 3), regr_avgx(DISTINCT flat, n % 3) FROM m GROUP BY device ORDER BY device;
-- Values that are not finite, and finite ones that are too large.
SELECT odd, corr(y, x), covar_pop(y, x), regr_avgx(y, x), regr_avgy(y, x), regr_sxx(y, x), regr_syy(y, x), regr_slope(y, x)
FROM unnest('{NaN, Infinity, -Infinity}'::float8[]) odd, LATERAL (VALUES (1, 2), (odd, 4), (4, 6)) t (y, x) GROUP BY odd ORDER BY odd;
SELECT corr(y, x) FROM (VALUES (1e200::float8, 1), (-1e200, 2)) t (y, x);
--> error 22003
-- A short frame has PostgreSQL's last digits.
SELECT md5(string_agg(concat_ws(' ', n, a, b, c), ',' ORDER BY n)), count(*) FROM (
  SELECT n, corr(v / 7, n) OVER w a, regr_intercept(v / 7, n) OVER w b, regr_r2(v / 7, n) OVER w c
  FROM m WINDOW w AS (ORDER BY n ROWS 59 PRECEDING)) w;
DROP TABLE m;
