-- INSERT, UPDATE and DELETE in their forms, on a table without a key.
-- covers statement: UPDATE, DELETE
-- covers function: create_hypertable
CREATE TABLE m (time int NOT NULL, device text, v int, note text DEFAULT 'none');
--! SELECT create_hypertable('m', 'time', 'device', 3, chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
CREATE TABLE o (device text, factor int);
INSERT INTO o VALUES ('d0', 10), ('d1', 100), ('d1', 100);
INSERT INTO m SELECT t / 2, 'd' || t / 2 % 3, t / 2 FROM generate_series(0, 39) t;
INSERT INTO m VALUES (1, 'it''s', -1, DEFAULT), (2, NULL, 2.5, 7), ('3', '', 1e2, true) RETURNING *;
INSERT INTO m VALUES ('4'::bigint, 'x'::varchar, 1), ('5'::bigint, NULL, (SELECT max(v) FROM m)) RETURNING *;
INSERT INTO m VALUES ('4'::bigint, 'y'::varchar, 1) RETURNING *;
INSERT INTO m VALUES (1, 'a', 1), (2, 'b');
--> error
INSERT INTO m VALUES (1, 'a', 0) RETURNING 1 / v;
--> error
UPDATE m SET v = 0 RETURNING 1 / v;
--> error
UPDATE m SET v = 1, v = 2;
--> error
UPDATE m SET nothing = DEFAULT;
--> error
UPDATE m SET v = v * o.factor FROM o WHERE o.device = m.device AND time < 5 RETURNING *;
UPDATE s.m SET time = s.m.time + 10, device = 'moved' WHERE s.m.v = 5 RETURNING s.m.time;
UPDATE m AS x SET (v, note) = (SELECT max(factor), min(o.device) FROM o WHERE o.device = x.device) WHERE time BETWEEN 7 AND 8;
UPDATE m SET (v, note) = (-v, DEFAULT) WHERE time = 7 RETURNING v, note, (SELECT count(*) FROM m);
DELETE FROM m USING o WHERE o.device = m.device AND factor = 10 AND time > 10 RETURNING m.time, factor + v;
DELETE FROM m WHERE v = (SELECT max(v) FROM m) OR time IN (SELECT factor FROM o);
WITH last AS (SELECT max(time) AS t FROM m) DELETE FROM m USING last WHERE time = t;
SELECT count(*), min(time), max(time), max(v), sum(v) FROM m;
SELECT DISTINCT ON (device) device, time FROM m ORDER BY device, time DESC;
CREATE TABLE archive (LIKE m INCLUDING DEFAULTS, reason text);
WITH moved AS (DELETE FROM m WHERE time < 2 RETURNING *) INSERT INTO archive SELECT *, 'old' FROM moved;
WITH a AS (INSERT INTO o VALUES ('new', 1) RETURNING factor), b AS (UPDATE archive SET v = 0) SELECT factor, (SELECT count(*) FROM o) FROM a;
WITH a AS (INSERT INTO o VALUES ('newer', 2) RETURNING factor) INSERT INTO archive (time) VALUES ((SELECT factor FROM a));
WITH a AS (DELETE FROM o RETURNING factor) SELECT 1 / (factor - 1) FROM a;
--> error
SELECT * FROM o;
SELECT * FROM archive;
PREPARE bump AS UPDATE m SET v = v + $1, note = $2 WHERE time = $3 RETURNING v;
EXECUTE bump(1, 'bumped', 11);
CREATE TABLE sums (name, total) AS SELECT device, sum(v) FROM m GROUP BY 1;
SELECT * INTO copied FROM sums WHERE total > 0;
SELECT * FROM copied;
CREATE TABLE broken AS SELECT 1 / (time - 11) AS q FROM m;
--> error
SELECT * FROM broken;
--> error
SELECT * FROM m JOIN o USING (device) WHERE time = 13 FOR UPDATE;
SELECT time FROM m ORDER BY time LIMIT 2 OFFSET 3 FOR UPDATE SKIP LOCKED;
WITH c AS (SELECT 13 AS time) SELECT v FROM m JOIN c USING (time) FOR KEY SHARE;
SELECT v FROM m JOIN o USING (device) WHERE time = 13 FOR NO KEY UPDATE OF m, o NOWAIT;
BEGIN READ ONLY;
DELETE FROM m;
--> error
ROLLBACK;
SELECT * FROM m;
