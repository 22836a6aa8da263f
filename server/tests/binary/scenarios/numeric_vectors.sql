-- Sums, comparisons and extremes of numerics without a precision, whose vectors are short, of mixed scales, or too long.
CREATE TABLE m (time int NOT NULL, g int, even numeric, mixed numeric, growing numeric, rare numeric, p numeric(12, 4), k int);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 1000);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'g');
INSERT INTO m SELECT n, n % 7, (n * 7919 % 20000 - 5000) * 0.001, CASE WHEN n % 11 > 0 THEN round((n * 104729 % 3000 - 1000) / 7.0, n % 7 * (n % 2)) END,
  round(n / 3.0, n / 400), CASE n WHEN 701 THEN 'NaN' WHEN 702 THEN 'Infinity' WHEN 1403 THEN 1e30 WHEN 1404 THEN round(1, 256) WHEN 2105 THEN 1e-25 ELSE n % 5 * 100 END,
  n % 900 / 8.0, nullif(n % 13, 0) FROM generate_series(1, 2900) n;
SELECT sum(even), avg(even), sum(mixed), avg(mixed), sum(growing), sum(rare) FROM m;
SELECT g, sum(even), avg(even), sum(mixed), avg(mixed), sum(growing), sum(rare), count(*) FROM m GROUP BY g ORDER BY g;
SELECT time / 500, g / 4, sum(growing), sum(mixed), sum(rare) FROM m GROUP BY 1, 2 ORDER BY 1, 2;
SELECT time % 11, sum(mixed), avg(mixed), max(mixed)::float8, min(even) FROM m GROUP BY 1 ORDER BY 1;
SELECT sum(even), avg(mixed) FROM m WHERE even > 100;
-- Each row of an expression has its own scale.
SELECT g, sum(even * p), sum(mixed * k), sum(mixed * growing), sum(mixed - even), sum(1.50 - mixed), sum(-growing), avg(mixed + p) FROM m GROUP BY g ORDER BY g;
SELECT g, sum(even * 1e15), sum(growing * growing * growing), sum(mixed + 1e18), sum(mixed * 1e-36), stddev(mixed) FROM m GROUP BY g ORDER BY g;
SELECT g, sum(mixed * p), sum(even), sum(rare) FROM m WHERE mixed > 10 AND even <= 7.5 AND k > 2 GROUP BY g ORDER BY g;
-- Comparisons ignore the scale.
SELECT count(*), sum(time) FROM m WHERE mixed = 100.00;
SELECT count(*), sum(time) FROM m WHERE mixed >= -3 AND mixed < 0;
SELECT count(*), sum(time) FROM m WHERE mixed <= 0 AND even > -0.5;
SELECT count(*), sum(time) FROM m WHERE growing > 333.33333333333333;
SELECT count(*), sum(time) FROM m WHERE rare > 400;
SELECT count(*), sum(time) FROM m WHERE rare < 'NaN' AND rare > '-Infinity';
SELECT count(*), sum(time) FROM m WHERE rare = 1;
SELECT g, max(even), min(even), max(rare), min(-rare), max(growing) FILTER (WHERE k = 3), min(even) FILTER (WHERE g = 1) FROM m GROUP BY g ORDER BY g;
-- Quotients and their squares have two and three words of digits.
SELECT g, stddev(r), avg(abs(r)), sum(r * r), sum(abs(-rare)) FROM (SELECT g, rare, p / (p + k) - 0.9 AS r FROM m) s GROUP BY g ORDER BY g;
-- Late and deleted rows.
INSERT INTO m VALUES (5, 0, 0.00, 1e-9, -0.5, 0, 1, 1), (6, 8, NULL, NULL, NULL, NULL, NULL, NULL);
DELETE FROM m WHERE time IN (701, 702) OR time % 14 = 13;
SELECT g, sum(even), sum(mixed * p), sum(rare), max(even) FROM m GROUP BY g ORDER BY g;
