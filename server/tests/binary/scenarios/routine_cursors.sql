-- Cursors in PL/pgSQL.
CREATE TABLE t (id int PRIMARY KEY, name text);
INSERT INTO t SELECT i, 'n' || i FROM generate_series(1, 5) i;

CREATE FUNCTION bound(low int) RETURNS SETOF text LANGUAGE plpgsql STABLE AS $$ DECLARE c CURSOR (high int, suffix text) FOR SELECT id, name || suffix AS label FROM t WHERE id BETWEEN low AND high ORDER BY id; n int; v text; BEGIN OPEN c(3, '!'); low := 4; LOOP FETCH c INTO n, v; EXIT WHEN NOT FOUND; RETURN NEXT n || v; END LOOP; RETURN NEXT v; CLOSE c; DECLARE low int := 0; BEGIN FOR r IN c(suffix := '?', high := 9.1) LOOP RETURN NEXT r.label; END LOOP; END; RETURN NEXT FOUND; FOR r IN c(9, '') LOOP RETURN; END LOOP; END $$;
SELECT id, bound(id) FROM t WHERE id < 3;
CREATE FUNCTION scrolled() RETURNS SETOF text LANGUAGE plpgsql AS $$ DECLARE c refcursor; r t; n int := 2; BEGIN OPEN c FOR EXECUTE 'SELECT * FROM t WHERE id > $1 ORDER BY id' USING 0; FETCH LAST FROM c INTO r; RETURN NEXT r::text; FETCH PRIOR FROM c INTO r; RETURN NEXT r::text; FETCH RELATIVE -n FROM c INTO r; RETURN NEXT r::text; MOVE c; FETCH BACKWARD IN c INTO r; RETURN NEXT r::text; MOVE FORWARD ALL IN c; GET DIAGNOSTICS n = ROW_COUNT; RETURN NEXT n; MOVE BACKWARD n - 1 FROM c; FETCH NEXT FROM c INTO r; RETURN NEXT r::text; FETCH ABSOLUTE 9 FROM c INTO r; RETURN NEXT r::text || FOUND; END $$;
SELECT array_agg(v) FROM scrolled() v;

-- A cursor does not see the later changes of its transaction.
DO $$ DECLARE c CURSOR FOR SELECT * FROM t FOR UPDATE; d CURSOR FOR TABLE t; BEGIN FOR r IN c LOOP UPDATE t SET name = upper(r.name) WHERE id = r.id; END LOOP; FOR r IN d LOOP INSERT INTO t VALUES (r.id + 10, r.name); END LOOP; END $$;
DO $$ DECLARE c CURSOR FOR SELECT id FROM t WHERE id > 10 ORDER BY id; BEGIN FOR r IN c LOOP DELETE FROM t WHERE id = r.id; IF r.id = 11 THEN ROLLBACK; ELSE COMMIT; END IF; END LOOP; END $$;
SELECT * FROM t;

-- Cursors pass between routines and clients by their names.
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN 2 * n; END $$;
CREATE FUNCTION opened(c refcursor, low int) RETURNS refcursor LANGUAGE plpgsql AS $$ BEGIN OPEN c FOR SELECT twice(id) FROM t WHERE id >= low ORDER BY id; RETURN c; END $$;
CREATE FUNCTION two_cursors() RETURNS SETOF refcursor LANGUAGE plpgsql STABLE AS $$ DECLARE a CURSOR FOR SELECT max(id) FROM t; b refcursor := 'second'; BEGIN OPEN a; RETURN NEXT a; OPEN b FOR VALUES (7); RETURN NEXT b; END $$;
CREATE FUNCTION next_of(c refcursor) RETURNS int LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN FETCH c INTO n; RETURN n; END $$;
CREATE PROCEDURE report(INOUT c refcursor) LANGUAGE plpgsql AS $$ BEGIN OPEN c FOR DELETE FROM t WHERE id = 11 RETURNING name; END $$;
BEGIN;
SELECT c, pg_typeof(c) FROM opened('mine', 2) c;
FETCH 2 FROM mine;
SELECT next_of('mine'), next_of(opened(NULL, 5));
FETCH ALL FROM mine;
SELECT * FROM two_cursors();
FETCH a;
FETCH second;
DECLARE own CURSOR FOR SELECT twice(id) FROM t ORDER BY id;
SELECT next_of('own');
CALL report('gone');
FETCH ALL gone;
COMMIT;
FETCH mine;
--> error 34000
SELECT * FROM two_cursors();
FETCH a;
--> error 34000
SELECT prorettype::regtype, pg_get_function_arguments(oid) FROM pg_proc WHERE proname = 'opened';

DO $$ DECLARE c CURSOR FOR SELECT 1; BEGIN BEGIN OPEN c; RAISE 'undo'; EXCEPTION WHEN OTHERS THEN NULL; END; CLOSE c; END $$;
--> error 34000
DO $$ DECLARE c CURSOR FOR SELECT 1; BEGIN OPEN c; COMMIT; MOVE c; END $$;
--> error 34000
DO $$ DECLARE c CURSOR FOR SELECT 1; BEGIN OPEN c; OPEN c; END $$;
--> error 42P03
DO $$ DECLARE c refcursor; BEGIN CLOSE c; END $$;
--> error 22004
DO $$ DECLARE c int; BEGIN OPEN c FOR SELECT 1; END $$;
--> error 42804
DO $$ DECLARE c NO SCROLL CURSOR FOR TABLE t; BEGIN OPEN c; MOVE 2 IN c; MOVE PRIOR IN c; END $$;
--> error 55000
DO $$ DECLARE c CURSOR (n int) FOR SELECT n; BEGIN OPEN c; END $$;
--> error 42601
DO $$ DECLARE c CURSOR (n int) FOR SELECT n; BEGIN OPEN c(1, 2); END $$;
--> error 42601
DO $$ DECLARE c refcursor; n int; BEGIN FETCH ALL FROM c INTO n; END $$;
--> error 0A000
DO $$ DECLARE c refcursor; BEGIN OPEN c FOR DELETE FROM t; END $$;
--> error 42P11
SELECT count(*) FROM t;
