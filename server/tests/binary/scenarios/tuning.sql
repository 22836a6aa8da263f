-- Loading without foreign keys, and statements and settings that tune PostgreSQL.
CREATE TABLE parent (id int PRIMARY KEY, note text) WITH (fillfactor = 70, autovacuum_enabled = false);
CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE);
ALTER TABLE child DISABLE TRIGGER ALL;
INSERT INTO child VALUES (1, 1);
ALTER TABLE child ENABLE TRIGGER ALL;
INSERT INTO child VALUES (2, 2);
--> error 23503
ALTER TABLE child DISABLE TRIGGER USER;
INSERT INTO child VALUES (2, 2);
--> error 23503
INSERT INTO parent VALUES (1), (2);
BEGIN;
ALTER TABLE parent DISABLE TRIGGER ALL;
DELETE FROM parent WHERE id = 1;
ALTER TABLE parent ENABLE TRIGGER ALL;
COMMIT;
SELECT * FROM child;
SET session_replication_role = replica;
INSERT INTO child VALUES (2, 2), (3, 3);
RESET session_replication_role;
INSERT INTO child VALUES (4, 3);
--> error 23503
DELETE FROM parent;
SELECT * FROM child;

ALTER TABLE parent ALTER COLUMN note SET STATISTICS 500, ALTER note SET STORAGE EXTERNAL;
ALTER TABLE parent ALTER nothing SET STATISTICS 500;
--> error 42703
ALTER TABLE parent REPLICA IDENTITY FULL;
ALTER TABLE nothing REPLICA IDENTITY FULL;
--> error 42P01
CREATE INDEX by_note ON parent (note);
ALTER INDEX by_note SET (fillfactor = 80);
CREATE STATISTICS both_columns ON id, note FROM parent;
DROP STATISTICS both_columns;
CHECKPOINT;
SET jit_above_cost = 1000;
SHOW deadlock_timeout;
--! SELECT name FROM pg_settings WHERE name IN ('jit', 'TimeZone') AND extra_desc LIKE '%no effect%';
--> jit
--! SET array_nulls = off;
--> error 0A000
