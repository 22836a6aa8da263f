-- Transition tables. Each trigger leaves the rows that it saw in `log`, which the line after a write reads and empties.
CREATE TABLE devices (id int PRIMARY KEY);
CREATE TABLE m (time int NOT NULL, device int REFERENCES devices ON DELETE CASCADE ON UPDATE CASCADE, v numeric, PRIMARY KEY (device, time));
--! SELECT create_hypertable('m', 'time', 'device', 3, chunk_time_interval => 10);
CREATE TABLE log (entry text);
INSERT INTO devices VALUES (1), (2), (3);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE gone text; came text; BEGIN
  IF TG_OP <> 'INSERT' THEN SELECT string_agg(o::text, ' ' ORDER BY o::text) INTO gone FROM old_rows o; END IF; IF TG_OP <> 'DELETE'
  THEN came := (SELECT string_agg(n::text, ' ' ORDER BY n::text) FROM new_rows n); END IF; INSERT INTO log
  VALUES (format('%s %s: %s > %s', TG_NAME, TG_OP, gone, came)); RETURN NULL; END $$;
CREATE TRIGGER i AFTER INSERT ON m REFERENCING NEW TABLE AS new_rows EXECUTE FUNCTION note();
CREATE TRIGGER u AFTER UPDATE ON m REFERENCING NEW TABLE new_rows OLD TABLE old_rows FOR EACH STATEMENT EXECUTE FUNCTION note();
CREATE TRIGGER d AFTER DELETE ON m REFERENCING OLD TABLE AS old_rows EXECUTE FUNCTION note();
SELECT pg_get_triggerdef(oid), tgoldtable, tgnewtable FROM pg_trigger WHERE tgname IN ('i', 'u', 'd');
SELECT trigger_name, action_reference_old_table, action_reference_new_table FROM information_schema.triggers WHERE trigger_schema = 's';

INSERT INTO m VALUES (1, 1, 1.50), (12, 2, NULL), (23, 3, 3);
INSERT INTO m SELECT time + 1, device, v FROM m;
INSERT INTO m SELECT * FROM m WHERE false;
COPY m FROM STDIN <- SELECT g, 1, g FROM generate_series(30, 32) g;
DELETE FROM log RETURNING *;
UPDATE m SET v = v + 1 WHERE device = 1;
UPDATE m SET v = v WHERE device = 2 AND time = 12;
UPDATE m SET time = time + 100 WHERE device = 3 RETURNING *;
UPDATE m SET v = 0 WHERE false;
DELETE FROM m WHERE time >= 31 AND device = 1;
DELETE FROM m USING devices WHERE id = device AND time = 30;
DELETE FROM log RETURNING *;
INSERT INTO m VALUES (1, 1, 7), (5, 1, 8), (2, 1, 9) ON CONFLICT (device, time) DO UPDATE SET v = excluded.v WHERE excluded.v < 9;
INSERT INTO m VALUES (1, 1, 0), (6, 1, 0) ON CONFLICT DO NOTHING;
MERGE INTO m USING (VALUES (5), (6), (7)) x(time) ON m.time = x.time WHEN MATCHED AND v = 0 THEN DELETE
  WHEN MATCHED THEN UPDATE SET v = 50 WHEN NOT MATCHED THEN INSERT VALUES (x.time, 2, 4);
DELETE FROM log RETURNING *;

-- The parts of a statement share their tables, and so do the actions of foreign keys.
WITH first AS (INSERT INTO m VALUES (40, 1, 1)), gone AS (DELETE FROM m WHERE time = 7) INSERT INTO m VALUES (41, 2, 2);
UPDATE devices SET id = 4 WHERE id = 3;
DELETE FROM devices WHERE id IN (2, 4);
DELETE FROM log RETURNING *;
CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE);
CREATE TRIGGER whole AFTER DELETE ON tree REFERENCING OLD TABLE AS old_rows EXECUTE FUNCTION note();
INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 2), (4, NULL), (5, 4), (6, 5);
DELETE FROM tree WHERE id = 1;
DELETE FROM log RETURNING *;
-- A row trigger sees all rows so far. Later actions begin new tables.
CREATE TRIGGER single AFTER DELETE ON tree REFERENCING OLD TABLE AS old_rows FOR EACH ROW EXECUTE FUNCTION note();
DELETE FROM tree WHERE id = 4;
DELETE FROM log RETURNING *;

-- The rows are those that BEFORE triggers have left, with defaults, generated values, and all their types.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (n int, label text);
CREATE TABLE plain (n int, twice int GENERATED ALWAYS AS (n * 2) STORED, mood mood DEFAULT 'glad', pair pair, tags text[], doc jsonb);
CREATE FUNCTION only_odd() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.n % 2 = 0 THEN RETURN NULL; END IF; NEW.n := NEW.n * 11; RETURN NEW; END $$;
CREATE TRIGGER odd BEFORE INSERT ON plain FOR EACH ROW EXECUTE FUNCTION only_odd();
CREATE TRIGGER rows AFTER INSERT ON plain REFERENCING NEW TABLE AS new_rows FOR EACH ROW WHEN (NEW.n > 11) EXECUTE FUNCTION note();
CREATE TRIGGER gone AFTER DELETE ON plain REFERENCING OLD TABLE AS old_rows EXECUTE FUNCTION note();
INSERT INTO plain (n, pair, tags, doc) VALUES (1, '(1,a)', '{a}', '{"a": 1}'), (2, NULL, NULL, NULL), (3, NULL, '{}', '[]'), (3, NULL, '{}', '[]');
BEGIN;
ALTER TABLE plain DROP COLUMN pair;
DELETE FROM plain WHERE ctid IN (SELECT ctid FROM plain WHERE n = 33 LIMIT 1);
COMMIT;
DELETE FROM plain;
DELETE FROM log RETURNING *;

-- The name hides a table from the trigger's own statements, but not from the functions and views that they use.
CREATE TABLE source (n int);
CREATE TABLE fresh (n int);
INSERT INTO fresh VALUES (-1);
CREATE VIEW through_view AS SELECT n FROM fresh;
CREATE FUNCTION through_function() RETURNS int STABLE LANGUAGE sql AS 'SELECT max(n) FROM fresh';
CREATE FUNCTION inlined() RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT n FROM fresh';
CREATE FUNCTION peek() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE found_n int; dynamic int; BEGIN
  FOR attempt IN 1..5 LOOP SELECT n INTO found_n FROM fresh WHERE n = -1; END LOOP; EXECUTE 'SELECT max(n) FROM fresh'
  INTO dynamic; INSERT INTO log SELECT format('%s %s %s %s %s %s %s %s', TG_NAME, n, found_n, dynamic, (SELECT n FROM s.fresh),
  (SELECT n FROM through_view), through_function(), (SELECT * FROM inlined())) FROM fresh; RETURN NULL; END $$;
CREATE TRIGGER a AFTER INSERT ON source EXECUTE FUNCTION peek();
CREATE TRIGGER b AFTER INSERT ON source REFERENCING NEW TABLE AS fresh EXECUTE FUNCTION peek();
CREATE TRIGGER c AFTER INSERT ON source REFERENCING NEW TABLE AS other EXECUTE FUNCTION peek();
INSERT INTO source VALUES (1);
INSERT INTO source VALUES (2);
INSERT INTO source VALUES (3);
INSERT INTO source VALUES (4);
DELETE FROM log RETURNING *;
CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE TG_ARGV[0]; RETURN NULL; END $$;
CREATE TRIGGER r AFTER DELETE ON source REFERENCING OLD TABLE AS fresh EXECUTE FUNCTION run('DELETE FROM fresh');
DELETE FROM source;
--> error 0A000
CREATE OR REPLACE TRIGGER r AFTER DELETE ON source REFERENCING OLD TABLE AS fresh EXECUTE FUNCTION run('INSERT INTO fresh VALUES (1)');
DELETE FROM source;
--> error 0A000
CREATE OR REPLACE TRIGGER r AFTER DELETE ON source REFERENCING OLD TABLE AS fresh EXECUTE FUNCTION run('CREATE TABLE kept AS TABLE fresh');
DELETE FROM source WHERE n > 2;
SELECT * FROM kept;
CREATE OR REPLACE TRIGGER r AFTER DELETE ON source REFERENCING OLD TABLE AS gone EXECUTE FUNCTION run('CREATE VIEW lost AS TABLE gone');
DELETE FROM source;
--> error 42P01
SELECT * FROM new_rows;
--> error 42P01

-- A role needs no right to read the table, and no policy hides its own rows.
CREATE ROLE transition_writer;
CREATE TABLE secret (n int);
ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
CREATE POLICY adds ON secret FOR INSERT WITH CHECK (true);
CREATE TRIGGER i AFTER INSERT ON secret REFERENCING NEW TABLE AS new_rows EXECUTE FUNCTION note();
GRANT USAGE ON SCHEMA s TO transition_writer;
GRANT INSERT ON secret TO transition_writer;
GRANT ALL ON m, log TO transition_writer;
SET ROLE transition_writer;
INSERT INTO secret VALUES (1), (2);
INSERT INTO m VALUES (50, 1, 1), (1, 1, 2) ON CONFLICT (device, time) DO UPDATE SET v = excluded.v;
UPDATE m SET v = 9 WHERE device = 1 AND time = 50;
DELETE FROM m WHERE device = 1 AND time = 50;
DELETE FROM log RETURNING *;
RESET ROLE;
DROP OWNED BY transition_writer;
DROP ROLE transition_writer;

-- A cached plan gets the rows of each statement, and follows a change of their columns.
CREATE TABLE recurring (n int, label text);
CREATE FUNCTION list_rows() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE known int8; BEGIN FOR attempt IN 1..3 LOOP
  SELECT count(*) INTO known FROM fresh JOIN devices ON id = n; INSERT INTO log SELECT format('%s %s %s', attempt, known, f)
  FROM fresh f; END LOOP; RETURN NULL; END $$;
CREATE TRIGGER i AFTER INSERT ON recurring REFERENCING NEW TABLE AS fresh EXECUTE FUNCTION list_rows();
CREATE TRIGGER plain AFTER UPDATE ON recurring EXECUTE FUNCTION list_rows();
INSERT INTO recurring VALUES (1, 'a'), (2, 'b');
INSERT INTO recurring SELECT 1, 'none' WHERE false;
UPDATE recurring SET n = n + 1;
INSERT INTO recurring VALUES (3, 'c');
ALTER TABLE recurring ADD COLUMN further int DEFAULT 7;
INSERT INTO recurring VALUES (1, 'd');
SELECT entry FROM log ORDER BY entry COLLATE "C";
DELETE FROM log;

-- Totals that follow many rows.
CREATE VIEW numbers AS SELECT n FROM generate_series(1, 2500) n;
CREATE TABLE many (n int PRIMARY KEY, v int);
CREATE TABLE totals (bucket int PRIMARY KEY, total bigint);
CREATE FUNCTION add_up() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
  IF TG_OP = 'INSERT' THEN INSERT INTO totals SELECT n % 3, sum(v) FROM came GROUP BY 1
  ON CONFLICT (bucket) DO UPDATE SET total = totals.total + excluded.total; ELSIF TG_OP = 'UPDATE'
  THEN UPDATE totals SET total = total + change FROM (SELECT n % 3 AS b, sum(came.v - gone.v) AS change
  FROM came JOIN gone USING (n) GROUP BY 1) c WHERE b = bucket; ELSE UPDATE totals
  SET total = total - coalesce((SELECT sum(v) FROM gone WHERE n % 3 = bucket), 0); END IF; RETURN NULL; END $$;
CREATE TRIGGER i AFTER INSERT ON many REFERENCING NEW TABLE AS came EXECUTE FUNCTION add_up();
CREATE TRIGGER u AFTER UPDATE ON many REFERENCING OLD TABLE AS gone NEW TABLE AS came EXECUTE FUNCTION add_up();
CREATE TRIGGER d AFTER DELETE ON many REFERENCING OLD TABLE AS gone EXECUTE FUNCTION add_up();
COPY many FROM STDIN <- SELECT n, n FROM numbers;
UPDATE many SET v = v + 1;
INSERT INTO many SELECT n * 2, 1 FROM numbers ON CONFLICT (n) DO UPDATE SET v = 2;
DELETE FROM many WHERE n % 5 > 0;
SELECT bucket, total, total = (SELECT sum(v) FROM many WHERE n % 3 = bucket) FROM totals;

CREATE TRIGGER t AFTER INSERT OR UPDATE ON m REFERENCING NEW TABLE AS n EXECUTE FUNCTION note();
--> error 0A000
CREATE TRIGGER t AFTER UPDATE OF v ON m REFERENCING NEW TABLE AS n EXECUTE FUNCTION note();
--> error 0A000
CREATE TRIGGER t AFTER TRUNCATE ON m REFERENCING OLD TABLE AS o EXECUTE FUNCTION note();
--> error 0A000
CREATE TRIGGER t AFTER UPDATE ON m REFERENCING OLD ROW AS o EXECUTE FUNCTION note();
--> error 0A000
CREATE TRIGGER t BEFORE INSERT ON m REFERENCING NEW TABLE AS n EXECUTE FUNCTION note();
--> error 42P17
CREATE TRIGGER t AFTER INSERT ON m REFERENCING OLD TABLE AS o EXECUTE FUNCTION note();
--> error 42P17
CREATE TRIGGER t AFTER DELETE ON m REFERENCING NEW TABLE AS n EXECUTE FUNCTION note();
--> error 42P17
CREATE TRIGGER t AFTER UPDATE ON m REFERENCING NEW TABLE AS a NEW TABLE AS b EXECUTE FUNCTION note();
--> error 42P17
CREATE TRIGGER t AFTER UPDATE ON m REFERENCING NEW TABLE AS a OLD TABLE AS a EXECUTE FUNCTION note();
--> error 42P17
CREATE TRIGGER t AFTER UPDATE ON m REFERENCING EXECUTE FUNCTION note();
--> error 42601
