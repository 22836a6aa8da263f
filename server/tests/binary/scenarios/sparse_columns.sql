-- A wide table in which most values are NULL, and some columns have none.
CREATE TABLE m (time int NOT NULL, device int NOT NULL, small smallint, big bigint, single real, double float8, fixed numeric(8, 2), free numeric, flag boolean, note text, bytes bytea, day date, moment timestamptz, span interval, id uuid, document jsonb, numbers int[], address inet, e1 float8, e2 float8, e3 text, e4 boolean, e5 int[], e6 uuid, e7 numeric, e8 float8);
--! SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => 1000);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m (time, device) VALUES (1, 0);
INSERT INTO m (time, device, small, big, single, double) VALUES (2, 1, -32768, -9223372036854775808, 'NaN', '-0'), (3, 1, NULL, 9223372036854775807, NULL, '-Infinity');
INSERT INTO m (time, device, fixed, free, flag, note) VALUES (4, 2, NULL, 'NaN', false, ''), (5, 2, -999999.99, NULL, NULL, NULL), (6, 2, NULL, 1e-30, true, 'é');
INSERT INTO m (time, device, bytes, day, moment, span) VALUES (7, 3, '', NULL, 'infinity', NULL), (8, 3, NULL, '-infinity', NULL, '1 month -1 day');
INSERT INTO m (time, device, id, document, numbers, address) VALUES (9, 0, NULL, 'null', '{}', NULL), (10, 0, '00000000-0000-0000-0000-000000000000', NULL, NULL, '::1'), (11, 0, NULL, NULL, '{NULL,1}', NULL);
SELECT * FROM m ORDER BY time;
-- Each device fills other columns.
INSERT INTO m (time, device, big, double, note, flag) SELECT t, t % 4, CASE WHEN t % 4 = 0 THEN t END, CASE WHEN t % 4 = 1 THEN t / 8.0 END, CASE WHEN t % 4 = 2 THEN 'n' || t % 7 END, CASE WHEN t % 40 = 3 THEN t % 3 = 0 END FROM generate_series(100, 1500) t;
SELECT device, count(*), count(big), sum(big), count(double), max(double), count(note), max(note), count(flag), count(e1), max(e3) FROM m GROUP BY device ORDER BY device;
SELECT * FROM m WHERE device = 2 ORDER BY time DESC LIMIT 2;
SELECT * FROM m WHERE device = 3 AND time BETWEEN 120 AND 128 ORDER BY time;
SELECT DISTINCT ON (device) * FROM m ORDER BY device, time DESC;
SELECT count(*) FROM m WHERE e1 IS NULL AND e3 IS NULL AND note IS NOT NULL;
UPDATE m SET double = double + 1 WHERE double > 180;
UPDATE m SET e2 = time, big = NULL WHERE time IN (1, 2, 5, 11, 104);
DELETE FROM m WHERE time IN (3, 4, 8, 9) OR note = 'n3';
ALTER TABLE m ADD COLUMN later int DEFAULT 5;
ALTER TABLE m ADD COLUMN never text;
INSERT INTO m (time, device, later) VALUES (12, 1, NULL);
SELECT * FROM m WHERE time <= 104 ORDER BY time;
SELECT count(*), sum(double) FILTER (WHERE time >= 100), count(note), sum(e2), sum(later), count(never) FROM m;
