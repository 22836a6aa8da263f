-- Functions and triggers that write while a statement with several parts runs.
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 0), (1, 0), (2, 0), (3, 0);
CREATE TABLE log (id int);

-- Rows whose deletion was rolled back are there for a later part.
CREATE FUNCTION undone(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN DELETE FROM t WHERE id = n; RAISE 'no'; EXCEPTION WHEN OTHERS THEN RETURN n; END $$;
CREATE FUNCTION undone_parts(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN WITH d AS (DELETE FROM t WHERE id = n) INSERT INTO log VALUES (n); RAISE 'no'; EXCEPTION WHEN OTHERS THEN RETURN n; END $$;
WITH a AS (INSERT INTO log SELECT undone(1) RETURNING id) UPDATE t SET v = 1 WHERE id IN (TABLE a);
WITH a AS (INSERT INTO log SELECT undone_parts(2) RETURNING id) DELETE FROM t WHERE id IN (TABLE a);
SELECT * FROM t ORDER BY id, v;

-- The rollback leaves the changes of earlier parts in force.
WITH u AS (UPDATE t SET v = 2 WHERE id = 3 RETURNING id), a AS (INSERT INTO log SELECT undone(id) FROM u RETURNING id)
UPDATE t SET v = 3 WHERE id IN (TABLE a);
SELECT * FROM t ORDER BY id, v;

-- A handler gets the violations of its own statements, and no others.
CREATE TABLE devices (id int PRIMARY KEY);
CREATE TABLE readings (dev int REFERENCES devices);
INSERT INTO devices VALUES (1);
CREATE FUNCTION tried(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN INSERT INTO readings VALUES (n); RETURN 1; EXCEPTION WHEN foreign_key_violation THEN RETURN 0; END $$;
CREATE FUNCTION tried_parts(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN WITH r AS (INSERT INTO readings VALUES (n)) INSERT INTO log VALUES (n); RETURN 1; EXCEPTION WHEN foreign_key_violation THEN RETURN 0; END $$;
WITH k AS (SELECT 7 AS n) INSERT INTO log SELECT tried(n) FROM k RETURNING id, (SELECT n FROM k);
WITH a AS (INSERT INTO log SELECT tried_parts(7) RETURNING id) SELECT * FROM a;
WITH r AS (INSERT INTO readings VALUES (8) RETURNING dev) INSERT INTO devices SELECT 7 + tried_parts(dev - 7) FROM r;
SELECT * FROM readings ORDER BY dev;

-- A row that the trigger of an upsert has replaced is not replaced again. PostgreSQL rejects the statement.
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE t SET v = 8 WHERE id = 3; RETURN NEW; END $$;
CREATE TRIGGER touch BEFORE UPDATE ON devices FOR EACH ROW EXECUTE FUNCTION touch();
--! WITH a AS (INSERT INTO devices VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 1 RETURNING 3) UPDATE t SET v = 9 WHERE id IN (TABLE a);
SELECT count(*) FROM t WHERE id = 3;
