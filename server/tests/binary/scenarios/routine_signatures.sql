-- Polymorphic and VARIADIC parameters.
CREATE TYPE mood AS ENUM ('sad', 'happy');
CREATE TYPE pair AS (x int, y text);
CREATE TABLE t (a int, b text);
INSERT INTO t VALUES (1, 'one'), (2, NULL);

CREATE FUNCTION larger(a anyelement, b anyelement DEFAULT NULL) RETURNS anyelement LANGUAGE sql IMMUTABLE AS 'SELECT greatest(a, b)';
SELECT larger(a, 2), larger(b, 'a'), larger(1.50, 1.2), larger('sad'::mood, 'happy'), larger(date '2024-01-02') + 1, larger(ARRAY[a], '{2}'), (larger((a, b)::pair)).y, pg_typeof(larger(1::int2)) FROM t;
SELECT larger(1, 2.5);
--> error 42883
SELECT larger('a', 'b');
--> error 42804
CREATE FUNCTION summed(list anyarray) RETURNS anyelement LANGUAGE plpgsql AS $$ DECLARE result ALIAS FOR $0; item result%TYPE; BEGIN FOREACH item IN ARRAY list LOOP result := coalesce(result + item, item); END LOOP; RETURN result; END $$;
SELECT summed(ARRAY[1, 2]), summed(ARRAY[1.5, 2.25]), summed(ARRAY[interval '1 day', '2 hours']), summed('{}'::int[]);
SELECT summed(1);
--> error 42883
CREATE FUNCTION doubled(v anynonarray, OUT one anyelement, OUT two anyarray) LANGUAGE plpgsql AS $$ BEGIN one := v; two := ARRAY[v, v]; END $$;
SELECT * FROM doubled(1) a, doubled('sad'::mood) b, doubled('{"a": 1}'::jsonb) c, doubled('t'::regclass) d;
SELECT doubled(ARRAY[1]);
--> error 42883
CREATE FUNCTION appended(anycompatiblearray, anycompatiblenonarray) RETURNS TABLE (n int8, v anycompatible) LANGUAGE sql AS 'SELECT n, v FROM unnest($1 || $2) WITH ORDINALITY u (v, n)';
SELECT *, pg_typeof(v) FROM appended(ARRAY[1, 2], 2.5);
CREATE FUNCTION last_label(anyenum) RETURNS anyenum LANGUAGE sql AS 'SELECT enum_last($1)';
SELECT last_label(NULL::mood);
CREATE FUNCTION bumped(r anyelement) RETURNS anyelement LANGUAGE plpgsql AS $$ BEGIN RETURN jsonb_populate_record(r, jsonb_build_object('a', r.a + 1)); END $$;
SELECT to_jsonb(bumped(t)) FROM t;
CREATE FUNCTION rows_like(model anyelement, name text) RETURNS SETOF anyelement LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY EXECUTE 'TABLE ' || name; END $$;
SELECT b, a FROM rows_like(NULL::t, 't');

CREATE FUNCTION listed(glue text, VARIADIC items numeric[] DEFAULT '{0}') RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT array_to_string(items, glue, ''?'')';
CREATE FUNCTION listed(glue text, item numeric) RETURNS text LANGUAGE sql AS $$ SELECT 'single' $$;
SELECT listed('-', a, 2.5, NULL, '4'), listed('-'), listed('-', a), listed('-', VARIADIC ARRAY[a]), listed('-', VARIADIC NULL::int[]), listed('-', VARIADIC (SELECT array_agg(a ORDER BY a) FROM t)) FROM t;
SELECT listed('-', ARRAY[1, 2]);
--> error 42883
SELECT listed(glue => '-', VARIADIC items => ARRAY[1, 2]);
CREATE FUNCTION smallest(VARIADIC anyarray) RETURNS anyelement LANGUAGE sql AS 'SELECT min(v) FROM unnest($1) v';
CREATE FUNCTION gathered(VARIADIC anycompatiblearray) RETURNS anycompatiblearray LANGUAGE plpgsql AS $$ BEGIN RETURN $1; END $$;
SELECT smallest(3, 1, 2), smallest(VARIADIC ARRAY['b', 'a']), gathered(1, 2.5), gathered('a', 'b');
SELECT smallest();
--> error 42883
SELECT smallest(ARRAY[1], ARRAY[2]);
--> error 42704
CREATE PROCEDURE add_up(INOUT total anycompatible, VARIADIC more anycompatiblearray) LANGUAGE plpgsql AS $$ BEGIN total := total + summed(more); END $$;
CALL add_up(1, 2, 3.5);
DO $$ DECLARE n int := 1; BEGIN CALL add_up(n, n, 2); CALL add_up(n, VARIADIC ARRAY[n]); ASSERT n = 8; END $$;

-- Stored calls keep their routines.
CREATE VIEW v AS SELECT *, listed('-', a, 7), smallest(a, 0), larger(b) FROM t;
ALTER TABLE t ADD c text DEFAULT listed('+', 1, 2);
CREATE FUNCTION smallest(int, int) RETURNS int RETURN 99;
SELECT * FROM v JOIN t USING (a);
DROP FUNCTION smallest(VARIADIC anyarray);
--> error 2BP01
SELECT oid::regprocedure, provariadic::regtype, proargmodes::text, proallargtypes, prorettype::regtype, pg_get_function_identity_arguments(oid), pg_get_function_result(oid) FROM pg_proc WHERE pronamespace = 's'::regnamespace;
SELECT pg_get_functiondef('gathered'::regproc);
DROP FUNCTION gathered(anycompatiblearray);

CREATE FUNCTION f(int) RETURNS anyelement LANGUAGE sql AS 'SELECT 1';
--> error 42P13
CREATE FUNCTION f(anyelement) RETURNS anycompatible LANGUAGE sql AS 'SELECT 1';
--> error 42P13
CREATE FUNCTION f(VARIADIC int) RETURNS int LANGUAGE sql AS 'SELECT 1';
--> error 42P13
CREATE FUNCTION f(VARIADIC int[], int) RETURNS int LANGUAGE sql AS 'SELECT 1';
--> error 42P13
DO $$ DECLARE v anyelement; BEGIN END $$;
--> error 0A000

-- Polymorphic ranges.
CREATE FUNCTION first_of(r anyrange) RETURNS anyelement LANGUAGE sql AS 'SELECT lower(r)';
SELECT first_of(int4range(1, 5)), first_of(numrange(1.5, 2)), first_of(daterange('2024-01-01', NULL)) + 1;
SELECT first_of('[1,2)');
--> error 42804
SELECT first_of(1);
--> error 42883
CREATE FUNCTION holds(r anyrange, v anyelement) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN r @> v; END';
SELECT holds(int8range(1, 5), 2::int8), holds(tsrange('2024-01-01', '2024-02-01'), '2024-03-01');
SELECT holds(int8range(1, 5), 2);
--> error 42883
CREATE FUNCTION hull(m anymultirange) RETURNS anyrange LANGUAGE sql AS 'SELECT range_merge(m)';
SELECT hull('{[1,2),[5,7)}'::int4multirange), pg_typeof(hull('{}'::nummultirange));
CREATE FUNCTION ends(r anycompatiblerange, v anycompatible) RETURNS anycompatiblearray LANGUAGE sql AS 'SELECT ARRAY[lower(r), v]';
SELECT ends(numrange(1.5, 2), 7);
CREATE FUNCTION spanned(v anyelement) RETURNS anyrange LANGUAGE sql AS 'SELECT NULL';
--> error 42P13
DROP FUNCTION hull(anymultirange);
