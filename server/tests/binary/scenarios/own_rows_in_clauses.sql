-- The statement's earlier rows are also seen from RETURNING, WHERE, CHECK OPTION, MERGE and the actions of foreign keys.
CREATE TABLE m (id int PRIMARY KEY, v int);
--! SELECT create_hypertable('m', 'id', chunk_time_interval => 5);
--! ALTER TABLE m SET (timescaledb.compress);
CREATE FUNCTION tally(wanted int) RETURNS int LANGUAGE sql AS 'SELECT count(*) FROM m WHERE v = wanted';
INSERT INTO m VALUES (1, 0) RETURNING tally(v);
INSERT INTO m VALUES (1, 0), (2, 0), (3, 0) ON CONFLICT DO NOTHING RETURNING id, tally(v);
INSERT INTO m SELECT i, 0 FROM generate_series(4, 9) i WHERE tally(0) < 5 RETURNING id;
INSERT INTO m SELECT i, 1 / (i - i) FROM generate_series(6, 7) i WHERE tally(0) < 5 RETURNING tally(v);
UPDATE m SET v = 1 RETURNING tally(1);
UPDATE m SET v = 0 WHERE id = 1 RETURNING tally(0);
WITH gone AS (DELETE FROM m WHERE id > 3 RETURNING tally(1) AS n) SELECT sum(n) FROM gone;
UPDATE m SET v = 2 WHERE tally(2) < 2 RETURNING v;
CREATE VIEW few AS SELECT * FROM m WHERE tally(3) < 3 WITH CHECK OPTION;
INSERT INTO few SELECT generate_series(6, 8), 3;
--> error 44000
--! UPDATE few SET v = 3;
--> error 44000
UPDATE m SET v = 0;
MERGE INTO m USING generate_series(1, 3) i ON id = i WHEN MATCHED THEN UPDATE SET v = tally(0);
SELECT v FROM m ORDER BY v;
MERGE INTO m USING generate_series(1, 6) i ON id = i
  WHEN NOT MATCHED AND tally(8) < 2 THEN INSERT VALUES (i, 8) WHEN MATCHED AND tally(7) = 2 THEN DELETE
  WHEN MATCHED THEN UPDATE SET v = 7;
SELECT v FROM m ORDER BY v;
MERGE INTO m USING generate_series(1, 2) i ON true WHEN MATCHED THEN UPDATE SET v = tally(0);
--> error 21000
ALTER TABLE m ALTER v SET DEFAULT tally(0), ADD CHECK (tally(9) < 2);
--! UPDATE m SET v = 9;
--> error 23514
UPDATE m SET v = 0;
UPDATE m SET v = DEFAULT RETURNING v;
UPDATE m SET v = 0;
INSERT INTO m TABLE m ON CONFLICT (id) DO UPDATE SET v = tally(0) RETURNING v;

-- A key that changes. Unlike in PostgreSQL, it may be one that a later row frees.
CREATE TABLE parents (id int PRIMARY KEY, n int);
CREATE TABLE children (id int REFERENCES parents ON UPDATE CASCADE ON DELETE CASCADE, n int);
INSERT INTO parents SELECT generate_series(1, 3);
INSERT INTO children VALUES (1), (1), (1), (2);
CREATE FUNCTION number_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT coalesce(max(n), 0) + 1 FROM s.' || TG_TABLE_NAME INTO NEW.n; RETURN NEW; END $$;
CREATE TRIGGER number_row BEFORE UPDATE ON parents FOR EACH ROW EXECUTE FUNCTION number_row();
CREATE TRIGGER number_row BEFORE UPDATE ON children FOR EACH ROW EXECUTE FUNCTION number_row();
UPDATE parents SET id = id + 10 RETURNING n;
SELECT n FROM children ORDER BY n;
MERGE INTO parents USING generate_series(11, 13) i ON id = i WHEN MATCHED THEN UPDATE SET n = 0;
SELECT n FROM parents ORDER BY n;
UPDATE parents SET id = 12;
--> error 23505
--! UPDATE parents SET id = id + 1;
--! UPDATE parents SET id = id - 1;
SELECT id, count(children.id) FROM parents LEFT JOIN children USING (id) GROUP BY id ORDER BY id;

-- A function may change other rows than those that the statement is about to change.
CREATE FUNCTION reset_last() RETURNS int LANGUAGE sql AS 'UPDATE children SET n = 0 WHERE id = 12 RETURNING n';
UPDATE children SET n = reset_last() WHERE id = 11;
SELECT count(*), count(DISTINCT n) FROM children;
--! UPDATE children SET n = reset_last();
--> error 27000

-- The BEFORE triggers of an action run as the owner of their table, and its AFTER triggers as the caller.
CREATE ROLE action_owner;
CREATE ROLE action_caller;
CREATE TABLE log (timing text, level text, who text);
GRANT USAGE ON SCHEMA s TO PUBLIC;
GRANT ALL ON parents, log TO PUBLIC;
ALTER TABLE children OWNER TO action_owner;
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (TG_WHEN, TG_LEVEL, current_user); ASSERT OLD.id IS DISTINCT FROM 11; RETURN OLD; END $$;
CREATE TRIGGER a BEFORE DELETE ON children EXECUTE FUNCTION tell();
CREATE TRIGGER b BEFORE DELETE ON children FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER c AFTER DELETE ON children FOR EACH ROW EXECUTE FUNCTION tell();
SET ROLE action_caller;
DELETE FROM parents WHERE id = 12;
DELETE FROM parents WHERE id = 11;
--> error P0004
SELECT *, current_user::text FROM log ORDER BY 1, 2;
RESET ROLE;
DROP TABLE children;
DROP ROLE action_owner, action_caller;

-- A subquery waits for its branch and its operand, and keeps the statement's snapshot.
CREATE TABLE shares (v int);
INSERT INTO shares VALUES (0), (5), (5), (5);
CREATE FUNCTION share_count() RETURNS bigint LANGUAGE plpgsql AS $$BEGIN RETURN (SELECT count(*) FROM shares); END$$;
CREATE FUNCTION share_sum() RETURNS bigint STABLE LANGUAGE plpgsql AS $$BEGIN RETURN (SELECT sum(v) FROM shares); END$$;
UPDATE shares SET v = CASE WHEN v <> 0 THEN (SELECT sum(o.v) / shares.v + share_sum() FROM shares o) + share_count() END;
DELETE FROM shares WHERE v > 0 AND share_count() IN (SELECT count(*) FROM shares);
SELECT v FROM shares;
