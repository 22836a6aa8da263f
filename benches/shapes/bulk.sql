-- Statements that return, copy or change many rows. Only PostgreSQL sends its results through a socket, as Meridian does.
--: peers postgresql duckdb
--: schema
CREATE TABLE readings (time timestamptz NOT NULL, device int NOT NULL, site text, a float8, b float8, n int);
CREATE TABLE copied (time timestamptz NOT NULL, device int NOT NULL, site text, a float8, b float8, n int);
CREATE TABLE keyed (time timestamptz NOT NULL, device int NOT NULL, a float8, PRIMARY KEY (device, time));
CREATE TABLE generated (time timestamptz NOT NULL, device int NOT NULL, a float8)
--: schema hypertables @meridian
SELECT create_hypertable('readings', 'time', chunk_time_interval => INTERVAL '1 day'), create_hypertable('copied', 'time'), create_hypertable('keyed', 'time'), create_hypertable('generated', 'time');

ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')
--: rows readings
SELECT ago(({2500} - i // 200) * 60000), i % 200, 'site-' || i % 200 // 10, round(100 * u(i, 1), 2), round(u(i, 2), 4), pick(i, 3, 1000) FROM range({500000}) AS r (i)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('readings') c
--: loaded @postgresql
CREATE INDEX ON readings (device, time);

VACUUM ANALYZE
--: query all rows -duckdb
SELECT * FROM readings
--: query all rows by time -duckdb
SELECT * FROM readings ORDER BY time
--: query COPY of all rows -duckdb
COPY (SELECT * FROM readings) TO STDOUT (FORMAT csv)
--: query rows as JSON -duckdb
SELECT row_to_json(r) FROM readings r WHERE device < 80
--: query a page far from the first
SELECT time, device, a FROM readings ORDER BY time, device OFFSET {200000} LIMIT 100
--: query the page after a key
SELECT time, device, a FROM readings WHERE (device, time) > (100, timestamptz '2024-06-30 23:00') ORDER BY device, time LIMIT 100
--: write INSERT ... SELECT
INSERT INTO copied SELECT * FROM readings
-- check
SELECT count(*), sum(a) FROM copied
--: write INSERT of generated rows
INSERT INTO generated SELECT t, d, d * 0.5 FROM generate_series(timestamptz '2024-07-01' - {2500} * INTERVAL '1 minute', timestamptz '2024-07-01', INTERVAL '1 minute') AS g (t), generate_series(1, 100) AS h (d)
-- check
SELECT count(*), sum(a) FROM generated
--: write INSERT ... SELECT with a key
INSERT INTO keyed SELECT time, device, a FROM readings WHERE device < 80
--: write upsert of known rows
INSERT INTO keyed SELECT time, device, b FROM readings WHERE device < 40 ON CONFLICT (device, time) DO UPDATE SET a = excluded.a
-- check
SELECT count(*), sum(a) FROM keyed
--: write UPDATE from another table
UPDATE keyed k SET a = r.n FROM readings r WHERE r.device = k.device AND r.time = k.time AND r.device >= 30
-- check
SELECT count(*), sum(a) FROM keyed
--: write MERGE
MERGE INTO keyed k USING (SELECT * FROM readings WHERE device BETWEEN 60 AND 99) r ON r.device = k.device AND r.time = k.time
WHEN MATCHED THEN UPDATE SET a = r.b WHEN NOT MATCHED THEN INSERT VALUES (r.time, r.device, r.a)
-- check
SELECT count(*), sum(a) FROM keyed
--: write UPDATE of one column in half of the rows
UPDATE readings SET a = a * 2 WHERE device < 100
-- check
SELECT count(*), sum(a) FROM readings
--: query buckets after that UPDATE -postgresql
SELECT time_bucket('1 hour', time) AS h, avg(a) FROM readings GROUP BY h
--: write DELETE of a tenth of the devices
DELETE FROM readings WHERE device >= 180
-- check
SELECT count(*), sum(a) FROM readings
--: write DELETE of the older rows
DELETE FROM copied WHERE time < timestamptz '2024-07-01' - {500} * INTERVAL '1 minute'
-- check
SELECT count(*), sum(a) FROM copied
--: query buckets after that DELETE -postgresql
SELECT time_bucket('1 hour', time) AS h, avg(a) FROM copied GROUP BY h
