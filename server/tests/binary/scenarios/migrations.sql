-- Schema changes with rows, alone and within transactions.
-- covers statement: CREATE TABLE, ALTER TABLE, CREATE INDEX, CREATE VIEW
BEGIN;
CREATE TABLE d (id serial PRIMARY KEY, "order" text);
CREATE TABLE m (id int PRIMARY KEY, time int NOT NULL, device int REFERENCES d, v int);
ALTER TABLE m DROP CONSTRAINT m_pkey;
--! SELECT create_hypertable('m', 'time', 'device', 3, chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO d ("order") VALUES ('1'), ('2'), ('3');
INSERT INTO m SELECT t, t, 1 + t % 3, t FROM generate_series(1, 19) t;
ALTER TABLE m DROP COLUMN id;
DELETE FROM m WHERE v = 3;
COMMIT;
BEGIN;
ALTER TABLE m ADD COLUMN w text;
UPDATE m SET w = 'v' || v;
ALTER TABLE m ALTER w SET NOT NULL, DROP COLUMN v;
INSERT INTO m VALUES (1, 1, 'new');
UPDATE m SET w = upper(w) WHERE time < 3 RETURNING *;
SAVEPOINT s;
ALTER TABLE m RENAME w TO x;
ALTER TABLE m ADD y int NOT NULL DEFAULT 4, ALTER x TYPE int USING length(x);
SELECT * FROM m;
ALTER TABLE m ADD CHECK (y > 4);
--> error
ROLLBACK TO s;
SELECT * FROM m ORDER BY w;
COMMIT;
SELECT * FROM m;
BEGIN;
ALTER TABLE m DROP w;
INSERT INTO m VALUES (2, 2);
DROP TABLE d CASCADE;
ROLLBACK;
SELECT * FROM m;
ALTER TABLE d ALTER id TYPE bigint, ALTER "order" TYPE int USING "order"::int, ADD u int UNIQUE, ADD n serial;
INSERT INTO d ("order") VALUES (1) RETURNING *;
DELETE FROM d WHERE id = 1;
--> error
ALTER TABLE d ADD z int DEFAULT 1, ADD UNIQUE ("order");
--> error
ALTER TABLE d ALTER u SET NOT NULL;
--> error
ALTER TABLE d DROP id;
--> error
ALTER TABLE m ADD e int DEFAULT 9 REFERENCES d;
--> error
CREATE INDEX CONCURRENTLY IF NOT EXISTS by_w ON m (w, time DESC);
CREATE INDEX IF NOT EXISTS by_w ON m (w);
CREATE UNIQUE INDEX once ON m (time, device);
INSERT INTO m VALUES (1, 1, 'again');
--> error
ALTER INDEX once RENAME TO unique_points;
SELECT indexname, indexdef FROM pg_indexes WHERE schemaname = 's' AND tablename = 'd';
DROP INDEX CONCURRENTLY by_w;
DROP INDEX unique_points;
BEGIN;
DELETE FROM d WHERE id = 4;
CREATE TABLE d2 AS SELECT id, "order" + 1 AS next FROM d;
DROP TABLE d CASCADE;
ALTER TABLE d2 RENAME TO d;
INSERT INTO d VALUES (9, 9);
COMMIT;
SELECT * FROM d;
CREATE VIEW joined AS SELECT * FROM d JOIN m ON id = device WHERE time = 1;
CREATE VIEW nexts AS SELECT next FROM d;
ALTER TABLE d ADD extra int DEFAULT 0;
ALTER TABLE d RENAME next TO later;
ALTER TABLE d RENAME TO devices;
SELECT * FROM joined;
SELECT * FROM nexts;
ALTER TABLE devices DROP later;
--> error
ALTER TABLE devices DROP extra;
DROP TABLE devices;
--> error
DROP TABLE devices CASCADE;
SELECT * FROM nexts;
--> error
