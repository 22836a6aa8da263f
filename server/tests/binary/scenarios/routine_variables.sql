-- Variables are typed parameters of a routine's statements, and records keep their fields wherever they stand.
CREATE TYPE mood AS ENUM ('sad', 'happy');
CREATE TYPE pair AS (x int, feeling mood);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TABLE t (a int, b text);
CREATE TABLE copied (op text, a int, b text);
CREATE TABLE log (n serial, entry text);
CREATE PROCEDURE note(entry anyelement) LANGUAGE sql AS $$ INSERT INTO log (entry) VALUES (entry::text) $$;

-- NEW and OLD as values.
CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO log (entry) VALUES (jsonb_build_object('row', NEW, 'was', OLD)), (json_build_array(NEW.*)), (to_jsonb(coalesce(NEW, OLD))), (to_json(ARRAY[OLD, NEW])), (NEW), (concat_ws(' ', NEW = OLD, NEW > OLD, OLD IS NULL, NEW IS NOT NULL, NEW.* IS DISTINCT FROM OLD.*, ROW(NEW.*) = ROW(OLD.*), (NEW).a, TG_ARGV[0], TG_ARGV[0:1], TG_RELID::regclass)); INSERT INTO copied VALUES (TG_OP, NEW.*); RETURN coalesce(NEW, OLD); END $$;
CREATE TRIGGER watch BEFORE INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION watch('p', 'q', 'r');
INSERT INTO t VALUES (9, 'x "y"');
UPDATE t SET a = 10, b = NULL;
UPDATE t SET a = a;
DELETE FROM t;
DELETE FROM log RETURNING n, entry;
DROP TRIGGER watch ON t;
INSERT INTO t VALUES (1, 'one'), (2, 'two'), (3, NULL);

-- All fields of a record.
DO $$ DECLARE r t := (4, 'four'); BEGIN INSERT INTO copied VALUES ('enclosed', (r).*), ('plain', r.*); INSERT INTO copied SELECT 'query', r.*; WITH w AS (INSERT INTO copied VALUES ('with', r.*) RETURNING a) SELECT a + 1 INTO r.a FROM w; EXECUTE 'INSERT INTO copied VALUES ($2, $1.*)' USING r, 'dynamic'; EXECUTE 'INSERT INTO copied SELECT $1.b, $1.*' USING r; MERGE INTO copied USING (SELECT 1) one ON false WHEN NOT MATCHED THEN INSERT VALUES ('merge', r.*); END $$;
SELECT * FROM copied;

-- Records within records, arrays and results.
DO $$ DECLARE r record; q record; all_rows t[]; one t; BEGIN SELECT t AS whole, ROW(1.50, 'happy'::mood, 't'::regclass) AS built, (1, 'sad')::pair AS typed, 2 AS "end" INTO r FROM t WHERE a = 1; CALL note(to_jsonb(r)); CALL note((r.whole).b || r."end"); CALL note((r.typed).feeling < 'happy'); q := ROW(1, 'a'); CALL note(to_json(q)); q := (SELECT t FROM t WHERE a = 2); CALL note(q.b); SELECT array_agg(t ORDER BY a) INTO all_rows FROM t; all_rows := all_rows || ROW(7, 's')::t; FOREACH one IN ARRAY all_rows LOOP CALL note(one); END LOOP; CALL note((all_rows[2]).b); INSERT INTO log (entry) SELECT jsonb_agg(q) FROM t; END $$;
DO $$ DECLARE r record; d positive := 1; moods mood[]; m mood; BEGIN SELECT ARRAY['happy', 'sad']::mood[] AS list INTO r; FOREACH m IN ARRAY r.list LOOP CALL note(m > 'sad' AND r.list[1] > r.list[2]); END LOOP; CALL note(concat(pg_typeof(d), pg_typeof(1), pg_typeof(m), pg_typeof(r), pg_typeof(r.list))); END $$;
DO $$ DECLARE r record; source text; BEGIN FOREACH source IN ARRAY ARRAY['SELECT 1 AS a, 2 AS b', 'SELECT 3 AS b, 4 AS a'] LOOP EXECUTE source INTO r; INSERT INTO log (entry) VALUES (r.a * 10 + r.b); END LOOP; END $$;
DELETE FROM log RETURNING n, entry;
DO $$ DECLARE r record; BEGIN PERFORM r.a; END $$;
--> error 55000
DO $$ DECLARE r t; BEGIN PERFORM r.c FROM t; END $$;
--> error 42703
CREATE FUNCTION whole_rows() RETURNS SETOF t LANGUAGE sql AS 'SELECT t FROM t';
SELECT * FROM whole_rows();

-- The columns of functions, VALUES and set operations hide the parameters of SQL, and conflict with PL/pgSQL's.
CREATE FUNCTION elements(value jsonb) RETURNS SETOF jsonb LANGUAGE sql AS 'SELECT value FROM jsonb_array_elements($1)';
SELECT elements('[1,2]');
CREATE FUNCTION hidden(column1 int, ordinality int, unnest int, b text) RETURNS text LANGUAGE sql AS $$ SELECT concat(column1, ordinality, unnest, b, hidden.b) FROM (VALUES (5)) v, unnest(ARRAY[6]) WITH ORDINALITY, whole_rows() WHERE a = 1 $$;
SELECT hidden(0, 0, 0, 'p');
DO $$ DECLARE key text := 'a'; BEGIN DELETE FROM t WHERE EXISTS (SELECT FROM jsonb_each('{"b": 1}') WHERE key = 'a'); END $$;
--> error 42702
DO $$ DECLARE b text := 'v'; n int; BEGIN SELECT count(*) INTO n FROM (SELECT one.* FROM (SELECT 1) one, t) q WHERE b = 'v'; ASSERT n = 3; END $$;

-- A variable has its type, unlike a literal.
DO $$ DECLARE v text := '1'; BEGIN INSERT INTO t VALUES (v); END $$;
--> error 42804
DO $$ BEGIN EXECUTE 'INSERT INTO t VALUES ($1)' USING '1'::text; END $$;
--> error 42804
DO $$ BEGIN EXECUTE 'SELECT $2' USING 1; END $$;
--> error 42P02
DO $$ DECLARE v int := 1; BEGIN CREATE VIEW w AS SELECT v; END $$;
--> error 42703
DO $$ DECLARE v numeric := 2.5; c char(4) := 'ab'; net inet := '10.0.0.1'; BEGIN CREATE TABLE made AS SELECT v, c, net; INSERT INTO made VALUES (v, c, net); INSERT INTO copied VALUES (c, v, net); END $$;
SELECT * FROM made, copied WHERE op = 'ab';

-- One text has other plans for other variables, also in a run of INSERTs.
CREATE FUNCTION counts(k int, b text) RETURNS int8 LANGUAGE sql AS 'SELECT count(*) FROM t WHERE a <= k AND a > 0 AND b IS NOT NULL';
CREATE FUNCTION counts(k float8) RETURNS int8 LANGUAGE sql AS 'SELECT count(*) FROM t WHERE a <= k AND a > 0 AND b IS NOT NULL';
CREATE FUNCTION third(int, int, a int) RETURNS int8 LANGUAGE sql AS 'SELECT sum(a + $2) FROM t WHERE a > 1 AND a <= $3';
SELECT k, counts(k, NULL), counts(k - 0.5), third(0, k % 2, k) FROM unnest(ARRAY[1, 2, NULL, 3, NULL, 0, 2, 3]) k;
SELECT count(*) FROM t WHERE a <= k AND a > 0 AND b IS NOT NULL;
--> error 42703
DO $$ DECLARE x text := 'x'; BEGIN FOR i IN 11..13 LOOP INSERT INTO t VALUES (i, x); INSERT INTO t VALUES (-i, x || i); INSERT INTO t VALUES (length(x), i); END LOOP; END $$;
SELECT * FROM t;

-- A record that is not assigned yet is NULL.
DO $$ DECLARE r record; previous record; BEGIN SELECT 1 AS a INTO r; ASSERT r IS DISTINCT FROM previous AND to_jsonb(previous) IS NULL; END $$;
-- Unlike in PostgreSQL, a record is also a string where nothing else fits.
--! DO $$ DECLARE r t := (1, 'x'); BEGIN ASSERT length(r) = 5 AND r LIKE '(1,%'; END $$;
