-- Joins without a key whose one side has ranges. These are disjoint, touch, overlap, are empty, or lack an end.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int, v float8, price numeric(12, 2), k int);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT timestamptz '2024-03-30Z' + (n / 2 * 5 + n / 90 * 200) * interval '1 minute', nullif(d, 3), n * 4 + d,
  CASE WHEN n % 97 <> 5 THEN (n * 37 + d) % 101 / 8.0 END, nullif((n * 13) % 50, 7) * 1.25, nullif(n / 3 * 2 - 40, 10)
FROM generate_series(0, 3) d, generate_series(0, 700) n WHERE d <> 2 OR n < 4;
CREATE TABLE spans (id int, a timestamptz, b timestamptz, low int, high int);
INSERT INTO spans SELECT n, timestamptz '2024-03-30Z' + n * interval '2 hours',
  timestamptz '2024-03-30Z' + (n + CASE n % 9 WHEN 2 THEN 3 WHEN 6 THEN -1 WHEN 7 THEN 0 ELSE 1 END) * interval '2 hours', n * 10, n * 10 + 10
FROM generate_series(0, 39) n;
INSERT INTO spans VALUES (40, NULL, '2024-04-01Z', NULL, 5), (41, '2024-04-01Z', NULL, 2147483647, 2147483647),
  (42, '2024-04-03Z', 'infinity', -2147483648, -30), (43, '-infinity', '2024-03-30Z', 20, 20);
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM spans s JOIN m ON m.time >= s.a AND m.time < s.b;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM spans s LEFT JOIN m ON m.time > s.a AND m.time <= s.b;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM spans s RIGHT JOIN m ON m.time BETWEEN s.a AND s.b;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM spans s LEFT JOIN m ON s.a < m.time AND s.a + interval '1 hour' > m.time AND m.device = s.id % 2;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM spans s JOIN m ON m.k > s.low AND m.k <= s.high;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM spans s LEFT JOIN m ON m.k >= s.low AND m.k < s.high AND m.time >= s.a;
SELECT count(*), sum(id) FROM spans s WHERE EXISTS (SELECT FROM m WHERE m.time >= s.a AND m.time < s.b);
SELECT count(*), sum(n) FROM m WHERE NOT EXISTS (SELECT FROM spans s WHERE m.time > s.a AND m.time < s.b);
SELECT count(*), sum(c * extract(epoch FROM t)) FROM (
  SELECT t, count(m.v) c FROM generate_series(timestamptz '2024-03-29Z', '2024-04-05Z', interval '10 minutes') t
  LEFT JOIN m ON m.time >= t AND m.time < t + interval '10 minutes' AND m.device < 2 GROUP BY t) g;
SELECT count(*), sum(n) FROM generate_series(0, 9) d JOIN m ON m.time::date >= date '2024-03-28' + d AND m.time::date < date '2024-03-29' + d;
-- Too many ranges overlap for sections, and their lengths differ widely.
CREATE TABLE wide AS SELECT n AS id, timestamptz '2024-03-29Z' + n * interval '17 minutes' AS a,
  timestamptz '2024-03-29Z' + (n + (ARRAY[3, 0, 40, -2, 1, 7])[n % 6 + 1]) * interval '17 minutes' AS b,
  n / 8.0::float8 - 20 AS low, n / 8.0::float8 - 19 AS high, 'name of ' || n AS name
FROM generate_series(0, 399) n;
INSERT INTO wide VALUES (400, NULL, '2024-04-01Z', 'NaN', 'NaN', NULL), (401, '2024-04-01Z', NULL, '-0', '-0', ''),
  (402, '2024-04-02Z', 'infinity', 12, 'NaN', 'name'), (403, '-infinity', '2024-03-30 01:00Z', '-Infinity', 1, 'z');
INSERT INTO m VALUES ('2024-03-29 12:00Z', 1, 9000, 'NaN', 1, 1), ('2024-05-01Z', 1, 9001, '-0', 2, 2);
DELETE FROM m WHERE n % 41 = 3;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s JOIN m ON m.time >= s.a AND m.time < s.b;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s LEFT JOIN m ON m.time > s.a AND m.time <= s.b AND m.device = s.id % 3 + m.n % 2;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s RIGHT JOIN m ON m.time BETWEEN s.a AND s.b AND s.id < 300;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s LEFT JOIN m ON m.v BETWEEN s.low AND s.high;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s LEFT JOIN m ON s.a BETWEEN m.time - interval '1 hour' AND m.time;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s JOIN m ON s.a < m.time + interval '30 minutes' AND s.b > m.time;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s LEFT JOIN m ON s.id * 0.25 BETWEEN m.price AND m.price + 1;
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s LEFT JOIN m ON 'name of ' || m.k >= s.name AND 'name of ' || m.k < s.name || '5';
SELECT count(*), count(s.id), count(m.n), sum(s.id * m.n) FROM wide s LEFT JOIN m ON m.k <> 0 AND s.id >= 1000 / m.k AND s.id <= 1000 / m.k + 3;
SELECT count(*), sum(id) FROM wide s WHERE EXISTS (SELECT FROM m WHERE m.time >= s.a AND m.time < s.b);
SELECT count(*), sum(id) FROM wide s WHERE NOT EXISTS (SELECT FROM m WHERE m.time >= s.a AND m.time < s.b);
SELECT count(*), sum(id) FROM wide s WHERE id < 5 OR EXISTS (SELECT FROM m WHERE m.time >= s.a AND m.time < s.b);
SELECT count(*), sum(n) FROM m WHERE EXISTS (SELECT FROM wide s WHERE m.time > s.a AND m.time < s.b AND s.id % 6 = 0);
SELECT count(*), sum(n) FROM m WHERE NOT EXISTS (SELECT FROM wide s WHERE m.time > s.a AND m.time < s.b AND s.id <> m.n);
SELECT count(*), sum(n) FROM m WHERE n < 9 OR EXISTS (SELECT FROM wide s WHERE m.v > s.low AND m.v < s.high - 0.9);
SELECT count(*), sum(a.n - b.n) FROM m a JOIN m b ON b.time BETWEEN a.time - interval '10 minutes' AND a.time;
SELECT count(*), sum(c * extract(epoch FROM t)) FROM (
  SELECT t, count(m.v) c FROM generate_series(timestamptz '2024-03-29Z', '2024-04-05Z', interval '10 minutes') t
  LEFT JOIN m ON m.time >= t - interval '1 hour' AND m.time < t GROUP BY t) g;
