-- As-of joins of a short time, whose inner rows from outside of that time come from the ends of series. Device 2 falls
-- silent early, device 3 begins late, device 4 has no quotes, and device 5 no trades. `slotted` is joined on shards.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int);
CREATE TABLE slotted (LIKE m);
CREATE TABLE trades (LIKE m);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
--! SELECT created FROM create_hypertable('slotted', 'time', 'device', 2, chunk_time_interval => INTERVAL '1 day');
--! SELECT created FROM create_hypertable('trades', 'time', 'device', 2, chunk_time_interval => INTERVAL '1 day');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + n * interval '20 minutes', nullif(d, 4), n * 8 + d
FROM generate_series(0, 5) d, generate_series(0, 299) n WHERE (d <> 2 OR n < 30) AND (d <> 3 OR n > 280);
INSERT INTO slotted SELECT * FROM m;
INSERT INTO trades SELECT timestamptz '2024-01-01Z' + n * interval '30 minutes', nullif(d, 5), n * 6 + d
FROM generate_series(0, 5) d, generate_series(0, 229) n;
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04 20:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t INNER JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time < t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time BETWEEN '2024-01-02Z' AND '2024-01-02 03:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time >= t.time ORDER BY q.time LIMIT 1) q ON true WHERE t.time < '2024-01-01 05:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time > t.time ORDER BY q.time LIMIT 1) q ON true WHERE t.time BETWEEN '2024-01-03Z' AND '2024-01-03 05:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = 2 AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time AND q.n % 5 = 0 ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time - interval '30 hours' ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.n = 300;
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-05 12:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04 20:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t INNER JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time < t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time BETWEEN '2024-01-02Z' AND '2024-01-02 03:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time >= t.time ORDER BY q.time LIMIT 1) q ON true WHERE t.time < '2024-01-01 05:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time > t.time ORDER BY q.time LIMIT 1) q ON true WHERE t.time BETWEEN '2024-01-03Z' AND '2024-01-03 05:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = 2 AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time <= t.time AND q.n % 5 = 0 ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time <= t.time - interval '30 hours' ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.n = 300;
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM slotted q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-05 12:00Z';
-- The last rows before the trades are deleted, and others come late.
DELETE FROM m WHERE device = 2 AND n > 200 OR device = 1 AND time BETWEEN '2024-01-03 12:00Z' AND '2024-01-04 22:00Z';
INSERT INTO m VALUES ('2024-01-01 23:59Z', 3, 5000), ('-infinity', 4, 5001), ('infinity', 2, 5002);
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04 20:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t INNER JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time < t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time BETWEEN '2024-01-02Z' AND '2024-01-02 03:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time >= t.time ORDER BY q.time LIMIT 1) q ON true WHERE t.time < '2024-01-01 05:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time > t.time ORDER BY q.time LIMIT 1) q ON true WHERE t.time BETWEEN '2024-01-03Z' AND '2024-01-03 05:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = 2 AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time AND q.n % 5 = 0 ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time - interval '30 hours' ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-04Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.n = 300;
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM trades t LEFT JOIN LATERAL (
  SELECT n FROM m q WHERE q.device = t.device AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-01-05 12:00Z';
-- The gateway must sort the inner rows of a table without series. A few outer rows bound them all the same.
CREATE TABLE unsorted (LIKE m);
--! SELECT created FROM create_hypertable('unsorted', 'time', chunk_time_interval => INTERVAL '1 day');
INSERT INTO unsorted SELECT * FROM m;
CREATE TABLE alarms AS SELECT * FROM trades WHERE time BETWEEN '2024-01-03Z' AND '2024-01-03 01:00Z';
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM alarms t LEFT JOIN LATERAL (
  SELECT n FROM unsorted q WHERE q.device = t.device AND q.time <= t.time AND q.n % 5 = 0 ORDER BY q.time DESC LIMIT 1) q ON true;
SELECT count(*), count(q.n), sum(t.n::bigint * q.n) FROM alarms t LEFT JOIN LATERAL (
  SELECT n FROM unsorted q WHERE q.device = t.device AND q.time > t.time ORDER BY q.time LIMIT 1) q ON true;
