-- Triggers. Each call leaves a row in `log`, which the line after a write reads and empties.
-- covers statement: CREATE TRIGGER, ALTER TRIGGER, DROP TRIGGER, ALTER TABLE DISABLE TRIGGER
CREATE TABLE devices (id int PRIMARY KEY);
CREATE TABLE m (time int NOT NULL, device int REFERENCES devices ON DELETE CASCADE ON UPDATE CASCADE, v int CHECK (v <= 100), edits int NOT NULL, PRIMARY KEY (device, time));
--! SELECT create_hypertable('m', 'time', 'device', 3, chunk_time_interval => 10);
CREATE TABLE log (entry text);
INSERT INTO devices VALUES (1), (2);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (concat_ws(' ', TG_NAME, TG_WHEN, TG_LEVEL, TG_OP, TG_TABLE_NAME, TG_ARGV[0], OLD, NEW, pg_trigger_depth())); RETURN coalesce(NEW, OLD); END $$;
CREATE FUNCTION mend() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.v < 0 THEN RETURN NULL; ELSIF NEW.v = 13 THEN RAISE 'unlucky'; END IF; NEW.v := least(NEW.v, 100); NEW.edits := coalesce(OLD.edits + 1, 0); RETURN NEW; END $$;
CREATE TRIGGER a BEFORE INSERT OR UPDATE ON m FOR EACH ROW EXECUTE FUNCTION mend();
CREATE TRIGGER b BEFORE INSERT OR UPDATE OR DELETE ON m FOR EACH ROW EXECUTE PROCEDURE note('x');
CREATE TRIGGER c AFTER INSERT OR UPDATE OR DELETE ON m FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER d AFTER UPDATE OF v ON m FOR EACH ROW WHEN (NEW.v > OLD.v AND OLD.* IS DISTINCT FROM NEW.*) EXECUTE FUNCTION note();
CREATE TRIGGER e AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON m EXECUTE FUNCTION note();
CREATE TRIGGER e AFTER INSERT ON m EXECUTE FUNCTION note();
--> error
CREATE TRIGGER f AFTER INSERT ON m FOR EACH ROW WHEN (OLD.v > 0) EXECUTE FUNCTION note();
--> error
SELECT note();
--> error
INSERT INTO m VALUES (1, 1, 5), (2, 1, -1), (30, 2, 500) RETURNING *;
INSERT INTO m SELECT g, 1, g FROM generate_series(12, 13) g;
--> error
DELETE FROM log RETURNING *;
INSERT INTO m VALUES (30, 2, 0), (1, 1, 9), (3, 1, 3) ON CONFLICT (device, time) DO UPDATE SET v = excluded.v - 1 RETURNING *;
INSERT INTO m VALUES (1, 1, 0) ON CONFLICT DO NOTHING;
DELETE FROM log RETURNING *;
UPDATE m SET v = v * 2 - 7, time = time + 10 RETURNING *;
MERGE INTO m USING (VALUES (3), (11), (4)) x(time) ON m.time = x.time WHEN MATCHED AND v = 3 THEN DELETE WHEN MATCHED THEN UPDATE SET v = 50 WHEN NOT MATCHED THEN INSERT VALUES (x.time, 1, 4);
DELETE FROM log RETURNING *;
UPDATE devices SET id = 3 WHERE id = 2;
DELETE FROM devices WHERE id = 3;
WITH gone AS (DELETE FROM m WHERE time = 4 RETURNING *) INSERT INTO m SELECT 5, device, v FROM gone;
DELETE FROM log RETURNING *;
BEGIN;
INSERT INTO m VALUES (6, 1, 6); INSERT INTO m VALUES (7, 1, 7); SAVEPOINT p; INSERT INTO m VALUES (8, 1, 8); ROLLBACK TO p;
COMMIT;
ALTER TABLE m ADD COLUMN unit text DEFAULT 'C';
DELETE FROM log RETURNING *;

-- Definitions
SELECT tgname, tgtype, tgenabled, tgfoid::regproc, pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal AND tgqual IS NULL;
DROP FUNCTION mend;
--> error
DROP FUNCTION mend CASCADE;
ALTER TABLE m DROP COLUMN v;
--> error
ALTER TABLE m DISABLE TRIGGER b; DROP TRIGGER c ON m; ALTER TRIGGER d ON m RENAME TO rising; ALTER TABLE m RENAME v TO value;
UPDATE m SET value = 7;
TRUNCATE m;
DELETE FROM log RETURNING *;

-- A trigger sees the earlier rows of its statement, and may write to its own table.
CREATE TABLE once (n int);
CREATE FUNCTION skip_known() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF EXISTS (SELECT 1 FROM once WHERE n = NEW.n) THEN RETURN NULL; END IF; IF NEW.n > 10 THEN INSERT INTO once VALUES (NEW.n / 10); END IF; RETURN NEW; END $$;
CREATE TRIGGER skip BEFORE INSERT ON once FOR EACH ROW EXECUTE FUNCTION skip_known();
INSERT INTO once VALUES (1), (1), (200), (2);
CREATE FUNCTION interfere() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM once; RETURN NEW; END $$;
CREATE TRIGGER interfere BEFORE UPDATE ON once FOR EACH ROW EXECUTE FUNCTION interfere();
UPDATE once SET n = 0;
--> error
SELECT * FROM once;

-- Records in parentheses and in ROW.
CREATE TABLE watched (id int, v int); CREATE TABLE versions (id int, v int); INSERT INTO watched VALUES (1, 1), (2, NULL);
CREATE FUNCTION keep_version() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF ROW(NEW.*) IS DISTINCT FROM ROW(OLD.*) AND ROW(NEW.id, 1) = ROW((OLD).id, 1) THEN EXECUTE 'INSERT INTO versions SELECT ($1).*' USING OLD; INSERT INTO versions SELECT (NEW).*; END IF; RETURN NULL; END $$;
CREATE TRIGGER keep_version AFTER UPDATE ON watched FOR EACH ROW EXECUTE FUNCTION keep_version();
UPDATE watched SET v = 1;
SELECT * FROM versions ORDER BY v;
-- A condition keeps the times that it had at CREATE.
CREATE FUNCTION spare() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
CREATE TABLE spared (t timestamptz);
SET timezone = 'Asia/Tokyo';
CREATE TRIGGER young BEFORE DELETE ON spared FOR EACH ROW WHEN (OLD.t >= '2020-01-01') EXECUTE FUNCTION spare();
INSERT INTO spared VALUES ('2020-01-01 05:00'), ('2019-12-31 23:00');
SET timezone = 'UTC';
DELETE FROM spared;
SELECT * FROM spared;
