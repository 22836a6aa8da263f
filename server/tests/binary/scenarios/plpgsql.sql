-- PL/pgSQL. A block checks its own values with ASSERT.
-- covers statement: DO
CREATE TABLE t (id int PRIMARY KEY, name text);
DO $$ BEGIN FOR i IN 1..3 LOOP INSERT INTO t VALUES (i, 'n''' || i); END LOOP; END $$;
DO $$ BEGIN ASSERT 1 = 2, 'no'; END $$;
--> error

-- Variables and control
DO $$ <<outside>> DECLARE a int := 1.5; b numeric(4, 1) = '2.25'; c t.name%TYPE; BEGIN DECLARE a text := a || 'x'; BEGIN c := a || outside.a; END; ASSERT c = '2x2' AND b = 2.3, c; END $$;
DO $$ DECLARE a CONSTANT int := 1; BEGIN a := 2; END $$;
--> error
DO $$ DECLARE a int NOT NULL := 1; BEGIN a := NULL; END $$;
--> error
DO $$ DECLARE a smallint := 32767; BEGIN a := a + 1; END $$;
--> error
DO $$ BEGIN IF true THEN END $$;
--> error
DO $$ BEGIN CASE 3 WHEN 1, 2 THEN NULL; END CASE; END $$;
--> error
CREATE FUNCTION walk(_n int) RETURNS int[] LANGUAGE plpgsql AS $$ DECLARE a int[] := '{}'; e int; BEGIN <<l>> FOR i IN 1.._n LOOP FOR j IN REVERSE 9..1 BY 4 LOOP CONTINUE l WHEN j < i; EXIT l WHEN i = 3; a := a || j; END LOOP; END LOOP; FOREACH e IN ARRAY a LOOP a[7] := coalesce(a[7], 0) + e; END LOOP; WHILE a[1] > 0 LOOP a[1] := a[1] - 5; END LOOP; RETURN a; END $$;
SELECT walk(5), walk(0);
CREATE FUNCTION fib(n int) RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN IF n = 0 THEN RETURN 0; ELSIF n = 1 THEN RETURN 1; ELSIF n > 0 THEN RETURN fib(n - 1) + fib(n - 2); END IF; END $$;
SELECT fib(id + 1) FROM t;
SELECT fib(-1);
--> error
CREATE FUNCTION endless() RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN endless(); END $$;
SELECT endless();
--> error
SET LOCAL statement_timeout = 50; DO $$ BEGIN LOOP BEGIN NULL; EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; END $$;
--> error

-- Queries
DO $$ DECLARE r record; w t%ROWTYPE; n int; BEGIN SELECT * INTO STRICT w FROM t WHERE id = 2; ASSERT FOUND AND w.name = 'n''2'; SELECT id FROM t WHERE id > 5 INTO r; ASSERT NOT FOUND AND r IS NULL; UPDATE t SET name = w.name WHERE id >= w.id; GET DIAGNOSTICS n = ROW_COUNT; w.id := n + 2; INSERT INTO t VALUES (w.*) RETURNING id INTO n; ASSERT n = 4 AND EXISTS (SELECT FROM t WHERE id = n); END $$;
DO $$ DECLARE n int; BEGIN SELECT id INTO STRICT n FROM t; END $$;
--> error
DO $$ DECLARE id int; BEGIN PERFORM 1 FROM t WHERE id = 1; END $$;
--> error
DO $$ BEGIN SELECT 1; END $$;
--> error
CREATE FUNCTION counted(relation regclass, above int) RETURNS TABLE(label text, n bigint) LANGUAGE plpgsql AS $$ DECLARE r record; BEGIN EXECUTE format('SELECT count(*) FROM %s WHERE id > $1', relation) INTO n USING above; label := 'all of ' || relation; RETURN NEXT; FOR r IN SELECT * FROM t WHERE id <= above LOOP label := to_jsonb(r) ->> 'name' || r::text; RETURN NEXT; END LOOP; RETURN QUERY SELECT name AS label, count(*) AS n FROM t GROUP BY label ORDER BY n; END $$;
SELECT * FROM counted('t', 1);
SELECT * FROM counted('nothing', 1);
--> error
CREATE FUNCTION pair(name text) RETURNS t LANGUAGE plpgsql AS $$ BEGIN RETURN ROW(1, name); END $$;
DO $$ DECLARE odd text := $x$a\' '' ", b$x$; w t; BEGIN w := pair(odd); ASSERT w.name = odd, w; END $$;
CREATE TYPE level AS ENUM ('low', 'high');
DO $$ DECLARE l level := 'high'; j jsonb := '{"age": "2 days"}'; at timestamptz := '2024-01-03Z'; BEGIN ASSERT l > 'low' AND at - (j ->> 'age')::interval = '2024-01-01Z'; END $$;

-- Exceptions undo the rows and the DDL of their block.
CREATE FUNCTION try(statement text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE hint text; BEGIN INSERT INTO t VALUES (9); EXECUTE statement; RAISE 'done %%: %, %', 1, NULL USING HINT = 'h', ERRCODE = 'AB123'; EXCEPTION WHEN division_by_zero THEN RAISE; WHEN integrity_constraint_violation OR SQLSTATE '42P01' THEN RETURN SQLSTATE; WHEN OTHERS THEN GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT; RETURN SQLSTATE || SQLERRM || hint; END $$;
SELECT try('INSERT INTO t VALUES (1)'), try('CREATE TABLE u (a int)'), try('TABLE u');
SELECT try('SELECT 1 / 0');
--> error
SELECT * FROM t;

-- Procedures may end transactions.
CREATE PROCEDURE fill(INOUT n int) LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..2 LOOP n := n + 1; INSERT INTO t VALUES (n); IF i = 1 THEN COMMIT; ELSE ROLLBACK; END IF; END LOOP; END $$;
CALL fill(10);
DO $$ DECLARE n int := 20; BEGIN CALL fill(n); CALL fill(n); INSERT INTO t VALUES (30); RAISE unique_violation; END $$;
--> error
BEGIN;
CALL fill(40);
--> error
ROLLBACK;
SELECT id FROM t;
DO $$ BEGIN IF NOT EXISTS (SELECT 1 FROM pg_tables WHERE tablename = 'm') THEN CREATE TABLE m (time timestamptz NOT NULL); END IF; END $$;
--! DO $$ DECLARE name text := 'm'; width interval := '1 day'; BEGIN PERFORM create_hypertable('s.' || name, 'time', chunk_time_interval => width); END $$;
--! SELECT time_interval FROM timescaledb_information.dimensions;
--> 1 day

-- A loop without rows clears its variable, and an error remembers its statement.
DO $$ DECLARE i int := 5; BEGIN FOR i IN SELECT 1 WHERE false LOOP END LOOP; ASSERT i IS NULL; END $$;
DO $$ DECLARE c text; BEGIN RAISE 'x'; EXCEPTION WHEN OTHERS THEN GET STACKED DIAGNOSTICS c = PG_EXCEPTION_CONTEXT; ASSERT c LIKE '% at RAISE'; END $$;

-- A function runs after the sort, and only for the rows within the LIMIT.
CREATE TABLE visits (n serial, id int);
CREATE FUNCTION visit(x int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN INSERT INTO visits (id) VALUES (x); RETURN x; END $$;
SELECT visit(x) FROM generate_series(1, 5) x ORDER BY x DESC LIMIT 2;
SELECT count(*) FROM (SELECT visit(x) FROM generate_series(1, 5) x ORDER BY x LIMIT 1) s;
SELECT visit(x) FROM generate_series(6, 7) x ORDER BY 1 DESC LIMIT 1;
SELECT id FROM visits ORDER BY n;

-- An assignment casts where a cast exists. The value's text would give an error or another result.
DO $$ DECLARE i interval := '25 hours'; t time := i; BEGIN ASSERT t = '01:00', t; END $$;
DO $$ DECLARE s timestamptz := '2020-01-01 10:30+00'; t time := s; BEGIN ASSERT t = s::time, t; END $$;
DO $$ DECLARE a inet := '10.1.2.3/8'; n cidr := a; BEGIN ASSERT n = '10.0.0.0/8', n; END $$;
DO $$ DECLARE a numeric[] := '{1.5,NULL,-2.5}'; b int[] := a; BEGIN ASSERT b::text = '{2,NULL,-3}', b; END $$;
DO $$ DECLARE a float8[] := '{1.25}'; b numeric(3,1)[] := a; BEGIN ASSERT b::text = '{1.3}', b; END $$;
DO $$ DECLARE a bigint[] := '{3000000000}'; b int[] := a; BEGIN END $$;
--> error
DO $$ DECLARE a inet := '10.1.2.3'; t text := a; v varchar := a; BEGIN ASSERT t = '10.1.2.3/32' AND v = t, t || v; END $$;
DO $$ DECLARE v varchar(4) := true; c char(5) := false; BEGIN ASSERT v = 'true' AND c = 'false', v || c; END $$;
DO $$ DECLARE v varchar(4) := false; BEGIN END $$;
--> error
DO $$ DECLARE a text[] := '{abc}'; v varchar(2)[] := a; BEGIN END $$;
--> error
