-- CREATE AGGREGATE.
CREATE TABLE m (time timestamptz NOT NULL, g int, v int, w text);
--! SELECT 1 FROM create_hypertable('m', 'time', chunk_time_interval => interval '1 day');
INSERT INTO m SELECT '2024-01-01'::timestamptz + i * interval '7 hours', i % 3, nullif(i % 7, 0), 'w' || i % 4 FROM generate_series(1, 20) i;

CREATE FUNCTION keep_first(anyelement, anyelement) RETURNS anyelement LANGUAGE sql IMMUTABLE STRICT AS 'SELECT $1';
CREATE FUNCTION keep_last(anyelement, anyelement) RETURNS anyelement LANGUAGE sql IMMUTABLE STRICT AS 'SELECT $2';
CREATE AGGREGATE earliest (anyelement) (SFUNC = keep_first, STYPE = anyelement, PARALLEL = safe);
CREATE AGGREGATE latest (anyelement) (SFUNC = s.keep_last, STYPE = anyelement);
SELECT g, earliest(v ORDER BY time), latest(w ORDER BY time), latest(time ORDER BY v, time), earliest(v::numeric / 4 ORDER BY time DESC) = 0.5 FROM m GROUP BY g ORDER BY g;
SELECT latest(v) OVER (ORDER BY time), earliest(v) OVER (PARTITION BY g ORDER BY time ROWS 1 PRECEDING) FROM m ORDER BY time;
SELECT earliest(v), pg_typeof(earliest(w)), latest(ARRAY[v, g]) FROM m WHERE false;
SELECT latest(ARRAY[v, g] ORDER BY time), latest(m ORDER BY time) IS NULL FROM m;
SELECT g, (SELECT latest(m.v ORDER BY m.time)) FROM m GROUP BY g HAVING earliest(v ORDER BY time) > 1 ORDER BY latest(v ORDER BY time), g;

CREATE AGGREGATE product (numeric) (sfunc = numeric_mul, stype = numeric, initcond = 1);
CREATE AGGREGATE row_count (*) (sfunc = int8inc, stype = bigint, initcond = '0');
CREATE AGGREGATE joined (basetype = text, sfunc = textcat, stype = text, initcond = '');
CREATE AGGREGATE collect (anycompatible) (sfunc = array_append, stype = anycompatiblearray, initcond = '{}');
CREATE AGGREGATE chained (int[]) (sfunc = array_cat, stype = int[]);
SELECT g, product(v), product(DISTINCT v), row_count(*), row_count(*) FILTER (WHERE v > 3), joined(DISTINCT w ORDER BY w DESC),
    collect(v ORDER BY time), chained(ARRAY[v, g] ORDER BY time) FROM m GROUP BY ROLLUP (g) ORDER BY g;
SELECT product(v), row_count(*), joined(w), collect(v), chained(ARRAY[v]) FROM m WHERE false;
SELECT row_count(*) OVER w, collect(v) OVER w, product(v) FILTER (WHERE g = 1) OVER (ORDER BY time) FROM m
    WINDOW w AS (ORDER BY time ROWS BETWEEN 2 PRECEDING AND 1 PRECEDING) ORDER BY time;

CREATE TYPE weights AS (total float8, weight float8);
CREATE FUNCTION weigh(state weights, value float8, weight float8) RETURNS weights LANGUAGE plpgsql AS $$ BEGIN
    RETURN (state.total + coalesce(value, -1) * weight, state.weight + weight); END $$;
CREATE FUNCTION mean_of(weights) RETURNS numeric LANGUAGE sql AS 'SELECT round(($1.total / nullif($1.weight, 0))::numeric, 3)';
CREATE AGGREGATE weighted (value float8, weight float8) (sfunc = weigh, stype = weights, finalfunc = mean_of, initcond = '(0,0)');
SELECT g, weighted(v, g) FROM m GROUP BY g ORDER BY g;
CREATE FUNCTION up_to_five(int, int) RETURNS int LANGUAGE sql STRICT AS 'SELECT CASE WHEN $1 + $2 <= 5 THEN $1 + $2 END';
CREATE AGGREGATE small_sum (int) (sfunc = up_to_five, stype = int);
SELECT small_sum(v) OVER (ORDER BY time) FROM m ORDER BY time LIMIT 6;
CREATE FUNCTION type_of(bigint, anyelement) RETURNS text LANGUAGE sql AS 'SELECT $1 || pg_typeof($2)::text';
CREATE FUNCTION count_any(bigint, anyelement) RETURNS bigint LANGUAGE sql AS 'SELECT $1 + 1';
CREATE AGGREGATE described (anyelement) (sfunc = count_any, stype = int8, initcond = 0, finalfunc = type_of, finalfunc_extra);
SELECT described(w), described(time) FROM m;

SELECT proname, prokind, prorettype::regtype, aggtransfn, aggfinalfn, aggtranstype::regtype, agginitval, aggfinalextra
    FROM pg_aggregate JOIN pg_proc p ON p.oid = aggfnoid WHERE pronamespace = 's'::regnamespace ORDER BY 1;
CREATE VIEW totals AS SELECT g, product(v), row_count(*), latest(v ORDER BY time) FROM m GROUP BY g;
SELECT * FROM totals ORDER BY g;
DROP AGGREGATE row_count(*);
--> error 2BP01
DROP FUNCTION keep_first;
--> error 2BP01
DROP FUNCTION earliest(anyelement);
--> error 42809
DROP AGGREGATE keep_first(anyelement, anyelement);
--> error 42809
ALTER AGGREGATE joined(text) RENAME TO glued;
COMMENT ON AGGREGATE glued(text) IS 'texts';
CREATE OR REPLACE AGGREGATE glued (text) (sfunc = textcat, stype = text, initcond = '>');
SELECT glued(w ORDER BY time), obj_description('glued'::regproc, 'pg_proc') FROM m WHERE g = 0;
ALTER TYPE weights RENAME TO sums;
SELECT weighted(v, 1) FROM m;
DROP FUNCTION keep_last CASCADE;
SELECT to_regclass('totals'), to_regproc('latest');

SELECT v FROM m WHERE product(v) > 1;
--> error 42803
SELECT v, product(v) FROM m;
--> error 42803
SELECT product(sum(v)) FROM m;
--> error 42803
CREATE AGGREGATE bad (int) (sfunc = missing, stype = int);
--> error 42883
CREATE AGGREGATE bad (int) (sfunc = int4pl);
--> error 42P13
CREATE AGGREGATE bad (int) (sfunc = int4pl, stype = int, initcond = 'x');
--> error 22P02
CREATE AGGREGATE bad (text) (sfunc = type_of, stype = int8);
--> error 42804
CREATE AGGREGATE bad (*) (sfunc = int8inc, stype = int8);
--> error 42P13
CREATE AGGREGATE product (numeric) (sfunc = numeric_mul, stype = numeric);
--> error 42723
--! CREATE AGGREGATE bad (float8 ORDER BY float8) (sfunc = float8pl, stype = float8);
--> error 0A000
