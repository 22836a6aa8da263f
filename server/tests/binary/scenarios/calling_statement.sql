-- A routine has the clocks of the statement that calls it.
CREATE TABLE clocks (id int, statement timestamptz, transaction timestamptz);
CREATE FUNCTION stable_start() RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$ BEGIN PERFORM count(*) FROM clocks; RETURN statement_timestamp(); END $$;
CREATE FUNCTION volatile_start() RETURNS timestamptz LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.002); RETURN statement_timestamp(); END $$;
CREATE FUNCTION volatile_now() RETURNS timestamptz LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.002); RETURN now(); END $$;
SELECT stable_start() = statement_timestamp(), volatile_start() = statement_timestamp(), volatile_now() = now();
SELECT stable_start() = statement_timestamp(), volatile_start() = statement_timestamp(), volatile_now() = now();
SELECT stable_start() = statement_timestamp(), volatile_start() = statement_timestamp(), volatile_now() = now();
DO $$ BEGIN FOR i IN 1..3 LOOP INSERT INTO clocks VALUES (i, statement_timestamp(), now()); PERFORM pg_sleep(0.002); COMMIT; END LOOP; END $$;
SELECT count(DISTINCT statement), count(DISTINCT transaction), statement_timestamp() > max(statement) FROM clocks;
TRUNCATE clocks;
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.002); NEW.transaction := statement_timestamp(); RETURN NEW; END $$;
CREATE TRIGGER stamp BEFORE INSERT ON clocks FOR EACH ROW EXECUTE FUNCTION stamp();
INSERT INTO clocks SELECT i, statement_timestamp() FROM generate_series(1, 3) i RETURNING statement = transaction;
BEGIN;
INSERT INTO clocks VALUES (4);
SELECT volatile_start() > now(), volatile_start() > max(transaction) FROM clocks;
COMMIT;

-- A trigger function that is not volatile sees no change of its statement, but those of earlier statements.
CREATE TABLE t (id int PRIMARY KEY, by_stable bigint, by_volatile bigint, has_previous bool);
CREATE FUNCTION count_stably() RETURNS trigger LANGUAGE plpgsql STABLE AS $$ BEGIN NEW.by_stable := (SELECT count(*) FROM t); RETURN NEW; END $$;
CREATE FUNCTION look_stably() RETURNS trigger LANGUAGE plpgsql STABLE SECURITY DEFINER AS $$ BEGIN NEW.has_previous := EXISTS (SELECT FROM t WHERE id = NEW.id - 1); RETURN NEW; END $$;
CREATE FUNCTION count_now() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.by_volatile := (SELECT count(*) FROM t); RETURN NEW; END $$;
CREATE TRIGGER a BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION look_stably();
INSERT INTO t SELECT generate_series(1, 12);
CREATE TRIGGER c BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION count_stably();
BEGIN;
INSERT INTO t VALUES (13), (14);
INSERT INTO t VALUES (15), (16);
COMMIT;
CREATE TRIGGER b BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION count_now();
INSERT INTO t SELECT generate_series(17, 28);
SELECT * FROM t ORDER BY id;

CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql STABLE AS $$ BEGIN ASSERT (SELECT count(*) FROM t WHERE id > 100) = TG_ARGV[0]::int; RETURN NULL; END $$;
CREATE TRIGGER after_insert AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION report(0);
CREATE TRIGGER after_update AFTER UPDATE ON t EXECUTE FUNCTION report(2);
CREATE TRIGGER after_delete AFTER DELETE ON t FOR EACH ROW EXECUTE FUNCTION report(3);
INSERT INTO t VALUES (101), (102);
UPDATE t SET id = 103 WHERE id = 1;
DELETE FROM t WHERE id > 100;

-- A session keeps its compiled routines only while their names and constants mean the same.
CREATE TABLE kept (id int PRIMARY KEY, v int);
INSERT INTO kept VALUES (1, 7);
CREATE FUNCTION halved() RETURNS text LANGUAGE plpgsql STABLE AS $$ DECLARE r record; BEGIN SELECT * INTO r FROM kept; RETURN r.v / 2; END $$;
CREATE FUNCTION shown(at timestamptz) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN at::text || ' ' || current_setting('timezone'); END $$;
CREATE FUNCTION is_current() RETURNS bool LANGUAGE plpgsql STABLE AS $$ DECLARE started timestamptz := now(); BEGIN RETURN started = (SELECT now() FROM kept); END $$;
SELECT halved(), shown('2024-01-01Z'), is_current();
SELECT halved(), shown('2024-01-01Z'), is_current();
SET timezone = 'Asia/Tokyo';
SELECT halved(), shown('2024-01-01Z'), is_current();
RESET timezone;
CREATE FUNCTION step(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 + 1';
CREATE FUNCTION stepped(n int) RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN step(n) + (SELECT v FROM kept WHERE id = n); END $$;
SELECT stepped(1);
SELECT stepped(1);
BEGIN;
CREATE OR REPLACE FUNCTION step(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 + 100';
SELECT stepped(1);
ROLLBACK;
SELECT stepped(1), stepped(2);
