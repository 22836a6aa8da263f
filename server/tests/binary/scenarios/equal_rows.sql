-- A statement deletes only rows that it saw, and only as many copies of a row as it chose.
CREATE TABLE m (n int NOT NULL, v int);
--! SELECT create_hypertable('m', 'n', chunk_time_interval => 5);
--! ALTER TABLE m SET (timescaledb.compress);
CREATE VIEW seed (n, v) AS VALUES (1, 10), (1, 10), (1, 10), (7, 70);
CREATE SEQUENCE calls;
-- True for one of the three equal rows.
CREATE FUNCTION third(n int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN IF n <> 1 THEN RETURN false; END IF; RETURN nextval('calls') % 3 = 0; END $$;

-- Parts of a statement add rows that equal the ones which it deletes.
INSERT INTO m SELECT * FROM seed;
WITH kept AS (INSERT INTO m SELECT DISTINCT * FROM m) DELETE FROM m;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
WITH copied AS (INSERT INTO m SELECT * FROM m) UPDATE m SET v = v + 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
WITH moved AS (UPDATE m SET n = 1, v = 10 WHERE n = 7) DELETE FROM m WHERE n = 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
WITH copied AS (INSERT INTO m SELECT * FROM m) MERGE INTO m USING (VALUES (1), (7)) s (k) ON n = k WHEN MATCHED AND k = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET v = 0;
SELECT * FROM m ORDER BY n, v;

-- So does a function.
TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
CREATE FUNCTION copied(a int, b int) RETURNS int LANGUAGE sql AS 'INSERT INTO m VALUES (a, b) RETURNING v';
UPDATE m SET v = copied(n, v) + 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
DELETE FROM m WHERE copied(n, v) > 0;
SELECT * FROM m ORDER BY n, v;

-- A volatile condition picks some copies. Later parts find the others.
TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
DELETE FROM m WHERE third(n);
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
DELETE FROM m WHERE EXISTS (SELECT FROM (VALUES (1)) x (k) WHERE k = n AND third(n));
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
WITH copied AS (INSERT INTO m SELECT * FROM m) UPDATE m SET v = 0 WHERE third(n);
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
WITH one AS (DELETE FROM m WHERE third(n) RETURNING v) UPDATE m SET v = v + 1 WHERE (SELECT count(*) FROM one) = 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
WITH one AS (UPDATE m SET v = v WHERE third(n) RETURNING v) DELETE FROM m WHERE (SELECT count(*) FROM one) = 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
MERGE INTO m USING (VALUES (1)) s (k) ON n = k WHEN MATCHED AND third(n) THEN DELETE WHEN MATCHED THEN UPDATE SET v = 0;
SELECT * FROM m ORDER BY n, v;

-- A BEFORE trigger keeps a copy of the old row.
TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO m VALUES (OLD.n, OLD.v); IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; RETURN NEW; END $$;
CREATE TRIGGER act BEFORE UPDATE OR DELETE ON m FOR EACH ROW EXECUTE FUNCTION act();
UPDATE m SET v = v + 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
DELETE FROM m;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
MERGE INTO m USING (VALUES (1), (7)) s (k) ON n = k WHEN MATCHED AND k = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET v = 0;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
BEGIN;
INSERT INTO m VALUES (1, 10);
SAVEPOINT a;
UPDATE m SET v = 0;
ROLLBACK TO a;
UPDATE m SET v = 1 WHERE n = 1;
SAVEPOINT b;
DELETE FROM m;
ROLLBACK TO b;
COMMIT;
SELECT * FROM m ORDER BY n, v;

-- A BEFORE trigger skips one of several equal rows.
TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
CREATE OR REPLACE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF third(OLD.n) THEN RETURN NULL; ELSIF TG_OP = 'DELETE' THEN RETURN OLD; END IF; RETURN NEW; END $$;
DELETE FROM m;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
UPDATE m SET v = v + 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
MERGE INTO m USING (VALUES (1)) s (k) ON n = k WHEN MATCHED THEN UPDATE SET v = 0;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
WITH copied AS (INSERT INTO m SELECT * FROM m) DELETE FROM m;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
CREATE TABLE parent (v int PRIMARY KEY);
INSERT INTO parent VALUES (10), (70);
ALTER TABLE m ADD CONSTRAINT up FOREIGN KEY (v) REFERENCES parent ON DELETE CASCADE;
DELETE FROM parent;
ALTER TABLE m DROP CONSTRAINT up;
SELECT * FROM m ORDER BY n, v;

-- A BEFORE trigger deletes a row that equals the new one.
TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
CREATE OR REPLACE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; DELETE FROM m WHERE n = 1; RETURN NEW; END $$;
UPDATE m SET n = 1, v = 10 WHERE n = 7;
SELECT * FROM m ORDER BY n, v;

-- A statement trigger adds equal rows, and data nodes make the change.
TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
DROP TRIGGER act ON m;
CREATE OR REPLACE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO m SELECT * FROM m; RETURN NULL; END $$;
CREATE TRIGGER act BEFORE UPDATE OR DELETE ON m FOR EACH STATEMENT EXECUTE FUNCTION act();
UPDATE m SET v = v + 1;
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
DELETE FROM m;
DROP TRIGGER act ON m;
SELECT * FROM m ORDER BY n, v;

-- Rows that are inserted after a function's deletion stay.
TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
CREATE FUNCTION cleared() RETURNS int LANGUAGE sql AS 'DELETE FROM m WHERE n = 1; SELECT 10';
INSERT INTO m VALUES (1, cleared());
SELECT * FROM m ORDER BY n, v;

TRUNCATE m;
INSERT INTO m SELECT * FROM seed;
INSERT INTO m SELECT 1, cleared();
SELECT * FROM m ORDER BY n, v;

-- A function's statement changes a row that has returned to the values of a replaced one.
CREATE TABLE lamp AS SELECT false AS is_on;
CREATE FUNCTION switched() RETURNS bigint LANGUAGE sql AS 'WITH u AS (UPDATE lamp SET is_on = NOT is_on RETURNING 1) SELECT count(*) FROM u';
WITH gone AS (DELETE FROM m RETURNING n) SELECT sum(switched()) FROM generate_series(1, 5);
SELECT * FROM lamp;

-- The trigger of one WHEN clause cannot replace a row that another has yet to change.
INSERT INTO m SELECT * FROM seed;
CREATE OR REPLACE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE m SET v = 5 WHERE n <> OLD.n; RETURN OLD; END $$;
CREATE TRIGGER act BEFORE UPDATE OR DELETE ON m FOR EACH ROW WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION act();
MERGE INTO m USING (VALUES (1), (7)) s (k) ON n = k WHEN MATCHED AND k = 7 THEN DELETE WHEN MATCHED THEN UPDATE SET v = 0;
--> error 27000
SELECT * FROM m ORDER BY n, v;

-- Values that compare as equal but can be told apart are different rows.
CREATE TABLE spelled (x numeric, f float8, i interval);
INSERT INTO spelled VALUES (1.0, 0, '1 day'), (1.00, 0, '1 day'), (1.0, '-0', '1 day'), (1.0, 0, '24 hours');
DELETE FROM spelled WHERE x::text = '1.0' AND f::text = '0' AND i::text = '1 day';
SELECT count(*) FROM spelled;
