-- Look-ups and writes of single rows that a routine repeats. They are copied and joined (R78, R79), and must still
-- behave as if each ran by itself.
CREATE TABLE m (time timestamptz NOT NULL, device int NOT NULL, value float8);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
CREATE TABLE devices (id int PRIMARY KEY, name varchar(20) UNIQUE, factor float8, price numeric(6, 2), tags text[]);
INSERT INTO devices SELECT n, 'd' || n, n / 2.0, n / 4.0, ARRAY['t' || n] FROM generate_series(0, 19) n;
CREATE VIEW source AS SELECT timestamptz '2024-01-01' + (n * 7 % 100) * INTERVAL '1 hour' AS time, n % 12 AS device, n::float8 AS value, n FROM generate_series(1, 400) n;

-- The last value of each device, with a log. Some devices have a row before, and some rows come late.
CREATE TABLE latest (device int PRIMARY KEY REFERENCES devices, time timestamptz, value numeric(8, 1), updates int DEFAULT 0 CHECK (updates < 500), twice int GENERATED ALWAYS AS (updates * 2) STORED);
CREATE TABLE log (id serial, device int, note text);
INSERT INTO latest VALUES (1, '2024-01-03', -1), (2, '2030-01-01', -2);
CREATE FUNCTION track() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO latest AS l VALUES (NEW.device, NEW.time, NEW.value / 3)
    ON CONFLICT (device) DO UPDATE SET time = excluded.time, value = l.value / 7 + NEW.value, updates = l.updates + 1 WHERE l.time < excluded.time; IF NEW.value > 380 THEN
    INSERT INTO log (device, note) VALUES (NEW.device, TG_OP || NEW.value); END IF; RETURN NULL; END $$;
CREATE TRIGGER track AFTER INSERT ON m FOR EACH ROW EXECUTE FUNCTION track();
INSERT INTO m SELECT time, device, value FROM source ORDER BY n;
SELECT * FROM latest ORDER BY device;
SELECT device, note FROM log ORDER BY id;
COPY m FROM STDIN <- SELECT time + INTERVAL '2 days', device + 3, value FROM source WHERE n < 200 ORDER BY n;
SELECT * FROM latest ORDER BY device;
INSERT INTO m SELECT time, device + 10, value FROM source ORDER BY n;
--> error 23503
SELECT count(*), sum(updates) FROM latest;
DROP TRIGGER track ON m;

-- Loops of each kind of write, with keys that repeat, are missing or are NULL.
CREATE TABLE counters (a int, b text, n int NOT NULL CHECK (n < 1000), UNIQUE (a, b));
DO $$ BEGIN FOR i IN 1..60 LOOP INSERT INTO counters VALUES (nullif(i % 7, 6), 'k' || i % 2, 1) ON CONFLICT (a, b) DO UPDATE SET n = counters.n * 2 + i % 3; END LOOP; END $$;
SELECT * FROM counters ORDER BY a, b, n;
DO $$ BEGIN FOR i IN 1..60 LOOP INSERT INTO counters VALUES (i % 9, 'k0', i) ON CONFLICT DO NOTHING; END LOOP; END $$;
DO $$ BEGIN FOR i IN 1..90 LOOP UPDATE counters SET n = n / 2 + i WHERE b = 'k0' AND a = nullif(i % 11, 3)::int8 AND n % 5 <> 0; END LOOP; END $$;
DO $$ BEGIN FOR i IN 1..30 LOOP DELETE FROM counters WHERE a = i % 10 AND b = 'k1' AND n > 2 * i; END LOOP; END $$;
SELECT * FROM counters ORDER BY a, b, n;

-- A version between the first and the last one is checked too, and the first error is that of the first execution.
DO $$ BEGIN FOR i IN 1..20 LOOP UPDATE counters SET n = CASE WHEN i = 10 THEN 5000 ELSE i END WHERE a = 1 AND b = 'k0'; END LOOP; END $$;
--> error 23514
DO $$ BEGIN FOR i IN 1..20 LOOP INSERT INTO counters VALUES (CASE WHEN i < 9 THEN 100 + i ELSE 101 END, 'e', 100 / (15 - i)); END LOOP; END $$;
--> error 23505
DO $$ BEGIN FOR i IN 1..20 LOOP INSERT INTO counters VALUES (100 + i, 'e', nullif(i, 12)); END LOOP; RAISE division_by_zero; END $$;
--> error 23502
CREATE FUNCTION fill() RETURNS void LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..20 LOOP INSERT INTO counters VALUES (100 + i, 'e', nullif(i, 12)); END LOOP; END $$;
CREATE FUNCTION caught() RETURNS text LANGUAGE plpgsql AS $$ DECLARE done int := 0; BEGIN BEGIN FOR i IN 1..20 LOOP INSERT INTO counters VALUES (100 + i % 13, 'e', i); done := i; END LOOP; EXCEPTION
    WHEN unique_violation THEN done := -done; END; PERFORM fill(); RETURN 'filled'; EXCEPTION WHEN not_null_violation THEN RETURN done; END $$;
SELECT caught();
SELECT count(*) FROM counters WHERE b = 'e';

-- FOUND and ROW_COUNT, and reads between the writes.
CREATE TABLE totals (id int PRIMARY KEY, total int);
CREATE FUNCTION total_up() RETURNS text LANGUAGE plpgsql AS $$ DECLARE seen text := ''; c int; t int; BEGIN FOR i IN 1..50 LOOP
    UPDATE totals SET total = total + i WHERE id = i % 4; GET DIAGNOSTICS c = ROW_COUNT; IF NOT FOUND THEN INSERT INTO totals VALUES (i % 4, 0); END IF; IF i % 15 = 0 THEN
    DELETE FROM totals WHERE id = 1; END IF; IF i % 10 = 0 THEN SELECT total INTO t FROM totals WHERE id = 2; seen := seen || ' ' || t || ' '; END IF; seen := seen || c; END LOOP; RETURN seen; END $$;
SELECT total_up();
SELECT * FROM totals ORDER BY id;
CREATE FUNCTION chain(n int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE t int; BEGIN FOR i IN 10..n LOOP
    INSERT INTO totals VALUES (i, coalesce(t, 0) + i); SELECT total INTO STRICT t FROM totals WHERE id = i; END LOOP; RETURN t; END $$;
SELECT chain(40);

-- Look-ups of all forms.
CREATE FUNCTION describe(wanted int) RETURNS text LANGUAGE plpgsql STABLE AS $$ DECLARE d devices; r record; p numeric; BEGIN
    SELECT * INTO d FROM devices WHERE id = wanted; IF NOT FOUND THEN RETURN 'none'; END IF; SELECT price * 2 AS doubled, tags INTO r FROM devices WHERE name = d.name AND factor > 1; p :=
    1 + (SELECT price FROM devices WHERE id = wanted % 5 - 1); RETURN concat_ws('/', d, r.doubled, r.tags, p, EXISTS (SELECT FROM totals WHERE id = wanted)); END $$;
SELECT n, describe(nullif(n, 7)) FROM generate_series(-1, 22) n ORDER BY n;
CREATE FUNCTION factor_of(d int) RETURNS float8 LANGUAGE sql STABLE AS 'SELECT factor FROM devices WHERE id = d';
SELECT sum(value * factor_of(device + 12)), count(factor_of(device + 12)) FROM source;
CREATE FUNCTION only_one(d int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE found_n int; BEGIN SELECT n INTO STRICT found_n FROM counters WHERE a = d; RETURN found_n; END $$;
INSERT INTO counters SELECT n, 'one', n FROM generate_series(200, 220) n UNION ALL SELECT 220, 'two', 0;
SELECT sum(only_one(n)) FROM generate_series(200, 219) n;
SELECT sum(only_one(n)) FROM generate_series(200, 220) n;
--> error P0003
SELECT sum(only_one(n)) FROM generate_series(190, 219) n;
--> error P0002

-- A BEFORE trigger sees the earlier rows of its statement, also if it sometimes does more than look.
CREATE FUNCTION skip_known() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.device := NEW.device % 10; IF EXISTS (SELECT 1 FROM m WHERE device = NEW.device AND time = NEW.time) THEN
    RETURN NULL; END IF; IF NEW.value::int % 150 = 0 THEN INSERT INTO log (device, note) SELECT NEW.device, count(*) FROM m; END IF; RETURN NEW; END $$;
DELETE FROM m WHERE value > 30;
DELETE FROM log;
CREATE TRIGGER skip_known BEFORE INSERT ON m FOR EACH ROW EXECUTE FUNCTION skip_known();
INSERT INTO m SELECT time, device, value FROM source ORDER BY n;
INSERT INTO m SELECT time + INTERVAL '1 min', device % 10, value FROM source ORDER BY n;
SELECT count(*), sum(value) FROM m;
SELECT device, note FROM log ORDER BY id;
DROP TRIGGER skip_known ON m;

-- Writes that cannot be joined share their bindings, and keep their changes at the access node for a while.
CREATE FUNCTION singly(n int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE t int; k int; seen text := ''; BEGIN FOR i IN 1..n LOOP k := 100 + i % 3; BEGIN
    INSERT INTO totals VALUES (k, i) RETURNING total INTO t; EXCEPTION WHEN unique_violation THEN UPDATE totals SET total = total + i WHERE id = k RETURNING total INTO t; END; INSERT INTO totals
    VALUES (k, 1) ON CONFLICT (id) DO UPDATE SET total = totals.total + i RETURNING id INTO k; UPDATE totals SET total = total - 1 WHERE id = k RETURNING total INTO t; BEGIN UPDATE totals SET total = 0
    WHERE id = k; t := t / (i % 2); EXCEPTION WHEN division_by_zero THEN NULL; END; seen := seen || ' ' || t || ':' || (SELECT sum(total) FROM totals WHERE id >= 100); END LOOP; RETURN seen; END $$;
SELECT singly(10);
SELECT n, singly(n) FROM generate_series(1, 3) n;
BEGIN;
CREATE TEMP TABLE fresh (id int PRIMARY KEY, n int);
DO $$ DECLARE t int; BEGIN FOR i IN 1..20 LOOP INSERT INTO fresh VALUES (i % 6, i) ON CONFLICT (id) DO UPDATE SET n = fresh.n + i; END LOOP; FOR i IN 1..20 LOOP
    SELECT n INTO t FROM fresh WHERE id = i % 7; INSERT INTO log (device, note) VALUES (i, t); END LOOP; END $$;
SELECT string_agg(note, ' ' ORDER BY id) FROM log;
ROLLBACK;

-- A write that must run singly costs another one no numbers, and a default sees the depth of its trigger.
CREATE TABLE numbered (id serial, n int, depth int DEFAULT pg_trigger_depth());
DO $$ DECLARE wide int8; BEGIN FOR i IN 1..12 LOOP INSERT INTO numbered (n) VALUES (i); wide := CASE i WHEN 9 THEN 3000000000 ELSE 100 END; UPDATE totals SET total = total + 1 WHERE id = wide; END LOOP; END $$;
CREATE FUNCTION number_it() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO numbered (n) VALUES (NEW.device); RETURN NEW; END $$;
CREATE TRIGGER number_it BEFORE INSERT ON log FOR EACH ROW WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION number_it();
INSERT INTO log (device) SELECT generate_series(1, 10);
CREATE OR REPLACE TRIGGER number_it AFTER INSERT ON log FOR EACH ROW EXECUTE FUNCTION number_it();
INSERT INTO log (device) SELECT generate_series(1, 10);
SELECT depth, count(*), max(id) FROM numbered GROUP BY depth ORDER BY depth;

-- The depth returns after each row, also if a function has a role or settings of its own.
CREATE TABLE stamped (n int, first_depth int, second_depth int);
CREATE FUNCTION stamp_first() RETURNS trigger LANGUAGE plpgsql SET search_path = s AS $$ BEGIN NEW.first_depth := 1; RETURN NEW; END $$;
CREATE FUNCTION stamp_second() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.second_depth := pg_trigger_depth(); RETURN NEW; END $$;
CREATE TRIGGER a BEFORE INSERT ON stamped FOR EACH ROW WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION stamp_first();
INSERT INTO stamped SELECT generate_series(1, 10);
CREATE TRIGGER b BEFORE INSERT ON stamped FOR EACH ROW WHEN (NEW.n > 0) EXECUTE FUNCTION stamp_second();
INSERT INTO stamped SELECT generate_series(1, 10);
SELECT first_depth, second_depth, count(*) FROM stamped GROUP BY 1, 2 ORDER BY 1, 2;

-- Volatile routines that change nothing are called for whole batches.
CREATE FUNCTION next_of(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN n + 1; END $$;
SELECT sum(next_of(n) + next_of(device)) FROM source WHERE next_of(n) > (SELECT max(next_of(id)) FROM devices);
CREATE FUNCTION inverse(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN 6 / n; END $$;
SELECT EXISTS (SELECT FROM generate_series(-2, 2) n WHERE next_of(n) < 9 AND inverse(n) < 0);
CREATE SEQUENCE drawn;
CREATE FUNCTION draw(n int8 DEFAULT nextval('drawn')) RETURNS int8 LANGUAGE plpgsql AS $$ BEGIN RETURN n; END $$;
CREATE FUNCTION last_drawn() RETURNS int8 LANGUAGE plpgsql AS $$ BEGIN RETURN currval('drawn'); END $$;
SELECT draw() = last_drawn() FROM generate_series(1, 3);

-- Privileges and policies hold for each execution.
CREATE ROLE repeating;
GRANT USAGE ON SCHEMA s TO repeating;
GRANT SELECT, INSERT ON m TO repeating;
GRANT SELECT ON source, totals, devices TO repeating;
ALTER TABLE devices ENABLE ROW LEVEL SECURITY;
CREATE POLICY even ON devices USING (id % 2 = 0);
CREATE FUNCTION count_up() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE totals SET total = total + 1 WHERE id = NEW.device; RETURN NULL; END $$;
CREATE TRIGGER count_up AFTER INSERT ON m FOR EACH ROW EXECUTE FUNCTION count_up();
SET ROLE repeating;
SELECT count(factor_of(device)) FROM source;
INSERT INTO m SELECT time, device, value FROM source;
--> error 42501
SELECT sum(only_one(n)) FROM generate_series(200, 219) n;
--> error 42501
RESET ROLE;
ALTER FUNCTION count_up() SECURITY DEFINER SET search_path = s;
SET ROLE repeating;
INSERT INTO m SELECT time, device, value FROM source;
SELECT current_user, sum(total) FROM totals;
RESET ROLE;
DROP OWNED BY repeating;
DROP ROLE repeating;
