-- Subqueries for the few rows next to an outer time. Three rows share each time, device 2 has few rows, and one device
-- is NULL. Outer rows repeat, and have NULL and infinite times.
SET timezone = 'UTC';
CREATE TABLE m (time timestamptz NOT NULL, device int, n int, k int);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT timestamptz '1969-12-30Z' + n / 3 * interval '20 minutes', nullif(d, 3), n * 4 + d, nullif(n / 5, 7)
FROM generate_series(0, 3) d, generate_series(0, 900) n WHERE d <> 2 OR n < 2;
CREATE TABLE asked (id int, device int, at timestamptz, level float8);
INSERT INTO asked SELECT n, nullif(n % 5, 3), timestamptz '1969-12-29 20:00Z' + n * interval '130 minutes', n FROM generate_series(0, 60) n;
INSERT INTO asked VALUES (70, 0, NULL, 0), (71, 1, 'infinity', 0), (72, 1, '-infinity', 0), (73, 0, '1970-01-01Z', 0), (73, 0, '1970-01-01Z', '-0');
SELECT md5(string_agg(concat_ws(' ', a.id, t.time), ',' ORDER BY a.id, t.time)), count(*) FROM asked a, LATERAL (
  SELECT time FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC LIMIT 3) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.time), ',' ORDER BY a.id, t.time)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT time FROM m WHERE device = a.device AND time > a.at ORDER BY time LIMIT 4 OFFSET 1) t ON true;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n FROM m WHERE device = a.device AND time < a.at ORDER BY time DESC, n LIMIT 4) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT n FROM m WHERE device = a.device AND time >= a.at ORDER BY time, n DESC LIMIT 1) t ON true;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n FROM m WHERE device = a.device AND time <= a.at AND time > a.at - interval '50 minutes' ORDER BY time DESC, n LIMIT 8) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n FROM m WHERE device = a.device AND time <= a.at ORDER BY time, n LIMIT 2) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n FROM m WHERE device = a.device AND time <= a.at AND n % 7 = 0 ORDER BY time DESC, n LIMIT 5000) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n FROM m WHERE time <= a.at ORDER BY time DESC, n LIMIT 5) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT n FROM m WHERE device = a.device AND k < a.id ORDER BY k DESC, n LIMIT 7) t ON true;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n + a.level AS n FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC, abs(m.n - a.id * 9), m.n LIMIT 2) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT sum(n / 12) AS n FROM (SELECT n FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC LIMIT 6) l) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT n FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC LIMIT 0) t ON true;
SELECT id, ARRAY(SELECT n FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC, n LIMIT 4) FROM asked a WHERE id > 55 ORDER BY 1;
SELECT id, CASE WHEN id % 2 = 0 THEN (SELECT n FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC, n LIMIT 1 OFFSET 3) END FROM asked a WHERE id > 50 ORDER BY 1;
-- No outer row asks for the rows whose division fails.
SELECT count(*) FROM asked a, LATERAL (SELECT n FROM m WHERE device = a.device AND time <= a.at AND 8 / (n - 5) < 9 ORDER BY time DESC LIMIT 2) t WHERE a.device IN (0, 2);
-- Outer rows of a short time take the rows before it from the ends of series, also among deleted and late rows.
DELETE FROM asked WHERE id NOT BETWEEN 24 AND 32;
SELECT md5(string_agg(concat_ws(' ', a.id, t.time), ',' ORDER BY a.id, t.time)), count(*) FROM asked a, LATERAL (
  SELECT time FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC LIMIT 3) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.time), ',' ORDER BY a.id, t.time)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT time FROM m WHERE device = a.device AND time > a.at ORDER BY time LIMIT 4 OFFSET 1) t ON true;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n FROM m WHERE device = a.device AND time < a.at ORDER BY time DESC, n LIMIT 4) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT n FROM m WHERE device = a.device AND time >= a.at ORDER BY time, n DESC LIMIT 1) t ON true;
DELETE FROM m WHERE time BETWEEN '1969-12-31 20:00Z' AND '1970-01-01 09:00Z' AND n % 11 > 0;
BEGIN;
INSERT INTO m VALUES ('1969-12-31 23:59:59.999999Z', 0, 9001), ('1970-01-01Z', 4, 9002), ('1970-01-02 12:00Z', 2, 9003);
SELECT md5(string_agg(concat_ws(' ', a.id, t.time), ',' ORDER BY a.id, t.time)), count(*) FROM asked a, LATERAL (
  SELECT time FROM m WHERE device = a.device AND time <= a.at ORDER BY time DESC LIMIT 3) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.time), ',' ORDER BY a.id, t.time)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT time FROM m WHERE device = a.device AND time > a.at ORDER BY time LIMIT 4 OFFSET 1) t ON true;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a, LATERAL (
  SELECT n FROM m WHERE device = a.device AND time < a.at ORDER BY time DESC, n LIMIT 4) t;
SELECT md5(string_agg(concat_ws(' ', a.id, t.n), ',' ORDER BY a.id, t.n)), count(*) FROM asked a LEFT JOIN LATERAL (
  SELECT n FROM m WHERE device = a.device AND time >= a.at ORDER BY time, n DESC LIMIT 1) t ON true;
COMMIT;

-- The second subquery needs its outer rows in an order that the first one has only by a column which it drops.
CREATE TABLE wide_keys (at timestamptz NOT NULL, k int);
--! SELECT created FROM create_hypertable('wide_keys', 'at', chunk_time_interval => INTERVAL '1 day');
CREATE TABLE narrow_keys (at timestamptz NOT NULL, k smallint);
--! SELECT created FROM create_hypertable('narrow_keys', 'at', chunk_time_interval => INTERVAL '1 day');
--! SELECT created FROM add_dimension('narrow_keys', 'k', 4);
INSERT INTO wide_keys VALUES ('2024-01-01', 2), ('2024-01-01', 0), ('2024-01-02', 1);
INSERT INTO narrow_keys SELECT timestamptz '2024-01-01' + n * interval '1 hour', n % 3 FROM generate_series(1, 12) n;
CREATE TABLE earlier AS SELECT at, k::int FROM narrow_keys;
SELECT count(*), sum(extract(hour FROM e.at)) FROM wide_keys w,
  LATERAL (SELECT * FROM narrow_keys t WHERE t.k = w.k ORDER BY t.at DESC LIMIT 2) n,
  LATERAL (SELECT * FROM earlier t WHERE n.k = t.k AND t.at < n.at ORDER BY t.at LIMIT 1) e;
