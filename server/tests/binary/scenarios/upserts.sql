-- ON CONFLICT and MERGE.
-- covers statement: INSERT, MERGE
CREATE TABLE m (time int, device int, v int DEFAULT 7, CONSTRAINT point PRIMARY KEY (time, device));
--! SELECT create_hypertable('m', 'time', 'device', 3, chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT t, t % 3, t FROM generate_series(1, 15) t;
INSERT INTO m VALUES (1, 1, 0), (1, 2, 0), (1, 2, 5) ON CONFLICT DO NOTHING RETURNING *;
INSERT INTO m AS x VALUES (2, 0, 1), (2, 2, 9), (3, 0, 1) ON CONFLICT ON CONSTRAINT point DO UPDATE SET v = x.v + excluded.v WHERE x.v < excluded.v RETURNING x.*;
INSERT INTO m VALUES (2, 2, 1), (2, 2, 2) ON CONFLICT (device, time) DO UPDATE SET v = 1;
--> error
INSERT INTO m VALUES (2, 2, 1) ON CONFLICT (time) DO NOTHING;
--> error
INSERT INTO m VALUES (4, 1, 0), (4, 1, 1) ON CONFLICT (time, device) DO UPDATE SET time = m.time + 10 RETURNING *;
INSERT INTO m VALUES (5, 2, 0) ON CONFLICT (time, device) DO UPDATE SET time = 8;
--> error
CREATE TABLE u (id int PRIMARY KEY, mail text UNIQUE);
INSERT INTO u VALUES (1, 'a'), (2, 'b');
INSERT INTO u VALUES (3, 'a'), (3, 'c') ON CONFLICT DO NOTHING RETURNING *;
INSERT INTO u VALUES (1, 'b') ON CONFLICT (mail) DO NOTHING;
INSERT INTO u VALUES (1, 'z'), (4, 'a') ON CONFLICT (id) DO UPDATE SET mail = excluded.mail;
INSERT INTO u VALUES (5, 'q'), (1, 'q') ON CONFLICT (id) DO UPDATE SET mail = excluded.mail;
--> error
SELECT * FROM u;
CREATE TABLE src AS SELECT t AS time, t % 3 AS device, t % 4 AS v FROM generate_series(10, 19) t;
MERGE INTO m USING src s ON m.time = s.time AND m.device = s.device WHEN MATCHED AND s.v = 0 THEN DELETE WHEN MATCHED AND s.v = 1 THEN DO NOTHING WHEN MATCHED THEN UPDATE SET v = m.v + s.v WHEN NOT MATCHED AND v > 1 THEN INSERT VALUES (time, device, v) WHEN NOT MATCHED THEN INSERT (device, v, time) VALUES (s.device, DEFAULT, s.time);
SELECT * FROM m;
MERGE INTO m USING src ON m.device = src.device WHEN MATCHED THEN DELETE;
--> error
MERGE INTO u USING (VALUES (1, 1), (1, 2)) s (id, n) ON u.id = s.id WHEN MATCHED AND n = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET mail = 'x';
--> error
MERGE INTO u USING (VALUES (1), (9)) s (id) ON u.id = s.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (2);
--> error
MERGE INTO u USING src ON false WHEN MATCHED THEN DELETE WHEN MATCHED THEN DELETE;
--> error
PREPARE put AS WITH s AS (SELECT $1::int AS id) MERGE INTO u t USING s ON t.id = s.id WHEN MATCHED THEN UPDATE SET mail = $2 WHEN NOT MATCHED THEN INSERT VALUES (id, $2);
EXECUTE put(1, 'one');
EXECUTE put(8, 'eight');
SELECT * FROM u;
MERGE INTO src USING u ON src.v = u.id WHEN MATCHED THEN UPDATE SET v = -1;
SELECT * FROM src;
INSERT INTO u VALUES (1, 'p') ON CONFLICT (id) WHERE id > 0 DO UPDATE SET mail = 'p' WHERE u.id = 2;
MERGE INTO src USING u ON false WHEN NOT MATCHED THEN INSERT DEFAULT VALUES;

-- An untyped literal in a select list takes the type of its column.
CREATE TABLE dated (day date, n int);
INSERT INTO dated SELECT '2024-01-01', generate_series(1, 3);
INSERT INTO dated SELECT '2024-01-02', n FROM dated ORDER BY -n LIMIT 2;
INSERT INTO dated SELECT * FROM (SELECT '2024-01-03' AS day, 1) typed;
--> error
SELECT * FROM dated;

-- A key matches whether or not its casts are written.
CREATE TABLE casts (n int, big int8, small int2, code varchar(5), day date);
CREATE UNIQUE INDEX ON casts ((n::int8 + big));
CREATE UNIQUE INDEX ON casts (lower(code)) WHERE small::numeric > 1.5;
CREATE UNIQUE INDEX ON casts (sqrt(n), date_trunc('month', day::timestamp));
CREATE UNIQUE INDEX ON casts (coalesce(small::int8, big));
INSERT INTO casts VALUES (4, 1, 2, 'a', '2024-01-01');
INSERT INTO casts VALUES (4, 1, 2, 'a', '2024-01-01') ON CONFLICT (lower(code::text)) WHERE small > 1.5 DO NOTHING;
INSERT INTO casts VALUES (4, 1, 2, 'a', '2024-01-01') ON CONFLICT (sqrt(n::float8), date_trunc('month', day::timestamp)) DO NOTHING;
INSERT INTO casts VALUES (4, 1, 2, 'a', '2024-01-01') ON CONFLICT (coalesce(small, big)) DO UPDATE SET code = 'b';
INSERT INTO casts VALUES (4, 1, 2, 'a', '2024-01-01') ON CONFLICT ((n::numeric + big)) DO NOTHING;
--> error 42P10
SELECT * FROM casts;
