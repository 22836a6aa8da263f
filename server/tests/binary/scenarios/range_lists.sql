-- Long lists of ranges of one column. They overlap, touch, are empty or open, and meet NULLs and the ends of types.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, k int, big int8, day date);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '7 days');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT t, n % 3, nullif(n * 7 % 1000 - 500, 9),
  (ARRAY[-9223372036854775808, 9223372036854775807, NULL, n])[1 + n % 4], CASE WHEN n % 50 = 0 THEN 'infinity' ELSE t::date END
FROM generate_series(0, 4000) n, LATERAL (SELECT timestamptz '2024-01-01' + n * interval '10 min') AS x (t);
CREATE VIEW chosen AS SELECT * FROM m WHERE time >= '2024-01-09 09:00Z' AND time < '2024-01-09 10:30Z'
  OR time >= '2024-01-01 01:00Z' AND time < '2024-01-01 02:30Z'
  OR time >= '2024-01-02 02:00Z' AND time < '2024-01-02 03:30Z'
  OR time >= '2024-01-03 03:00Z' AND time < '2024-01-03 04:30Z'
  OR time >= '2024-01-05 05:00Z' AND time < '2024-01-05 06:30Z'
  OR time >= '2024-01-08 08:00Z' AND time < '2024-01-08 09:30Z'
  OR time >= '2024-01-13 13:00Z' AND time < '2024-01-13 14:30Z'
  OR time >= '2024-01-14 14:00Z' AND time < '2024-01-14 15:30Z'
  OR time >= '2024-01-20 20:00Z' AND time < '2024-01-20 21:30Z'
  OR time >= '2024-01-21 21:00Z' AND time < '2024-01-21 22:30Z';
SELECT device, count(*), sum(k) FROM chosen GROUP BY 1 ORDER BY 1;
SELECT count(*), sum(m.k) FROM chosen JOIN m USING (time);
SELECT count(*), count(chosen.k) FROM m LEFT JOIN chosen USING (time);
SELECT count(*), sum(k) FROM m WHERE device = 1 AND (k < -498 OR k > -500 AND k <= -490 OR k > 3 AND k <= 2 OR k > 0 AND k <= 10
  OR k > 5 AND k <= 20 OR k > 20 AND k <= 21 OR k > 100 AND k <= 101
  OR k > 400 AND k <= 499 OR k > -1 AND k <= 0 OR k > 7 AND k <= 8);
SELECT count(*), sum(k) FROM m WHERE NOT (k > -500 AND k <= -490 OR k > 3 AND k <= 2 OR k > 0 AND k <= 10
  OR k > 5 AND k <= 20 OR k > 20 AND k <= 21 OR k > 100 AND k <= 101
  OR k > 400 AND k <= 499 OR k > -1 AND k <= 0 OR k > 7 AND k <= 8);
SELECT (k > -500 AND k <= -490 OR k > 3 AND k <= 2 OR k > 0 AND k <= 10
  OR k > 5 AND k <= 20 OR k > 20 AND k <= 21 OR k > 100 AND k <= 101
  OR k > 400 AND k <= 499 OR k > -1 AND k <= 0 OR k > 7 AND k <= 8) AS is_listed, count(*) FROM m GROUP BY 1 ORDER BY 1;
SELECT count(*) FROM m WHERE k = 9 AND (k > -500 AND k <= -490 OR k > 3 AND k <= 2 OR k > 0 AND k <= 10
  OR k > 5 AND k <= 20 OR k > 20 AND k <= 21 OR k > 100 AND k <= 101
  OR k > 400 AND k <= 499 OR k > -1 AND k <= 0 OR k > 7 AND k <= 8);
SELECT count(*) FROM m WHERE device < 1 OR k > -500 AND k <= -490 OR k > 3 AND k <= 2 OR k > 0 AND k <= 10
  OR k > 5 AND k <= 20 OR k > 20 AND k <= 21 OR k > 100 AND k <= 101
  OR k > 400 AND k <= 499 OR k > -1 AND k <= 0 OR k > 7 AND k <= 8;
SELECT count(*) FROM m WHERE k < NULL OR k > -500 AND k <= -490 OR k > 3 AND k <= 2 OR k > 0 AND k <= 10
  OR k > 5 AND k <= 20 OR k > 20 AND k <= 21 OR k > 100 AND k <= 101
  OR k > 400 AND k <= 499 OR k > -1 AND k <= 0 OR k > 7 AND k <= 8;
SELECT count(*), count(DISTINCT big) FROM m WHERE big >= 9223372036854775807 OR big < -9223372036854775807
  OR big >= 0 AND big < 30 OR big >= 400 AND big < 430 OR big >= 800 AND big < 830
  OR big >= 1200 AND big < 1230 OR big >= 1600 AND big < 1630 OR big >= 2000 AND big < 2030
  OR big >= 2400 AND big < 2430 OR big >= 2800 AND big < 2830;
SELECT count(*), sum(k) FROM m WHERE day >= 'infinity' OR day BETWEEN '2024-01-01' AND '2024-01-02' OR day BETWEEN '2024-01-04' AND '2024-01-04'
  OR day BETWEEN '2024-01-07' AND '2024-01-08' OR day BETWEEN '2024-01-10' AND '2024-01-10'
  OR day BETWEEN '2024-01-13' AND '2024-01-14' OR day BETWEEN '2024-01-16' AND '2024-01-16'
  OR day BETWEEN '2024-01-19' AND '2024-01-20' OR day BETWEEN '2024-01-22' AND '2024-01-22'
  OR day BETWEEN '2024-01-25' AND '2024-01-26';
INSERT INTO m VALUES ('2024-01-02 02:00Z', 0, 1, 1, NULL), ('2024-01-02 03:30Z', 0, 1, 1, NULL);
DELETE FROM m WHERE k > -500 AND k <= -490 OR k > 3 AND k <= 2 OR k > 0 AND k <= 10
  OR k > 5 AND k <= 20 OR k > 20 AND k <= 21 OR k > 100 AND k <= 101
  OR k > 400 AND k <= 499 OR k > -1 AND k <= 0 OR k > 7 AND k <= 8;
SELECT device, count(*), sum(k) FROM chosen GROUP BY 1 ORDER BY 1;
