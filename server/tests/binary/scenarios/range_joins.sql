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
