-- Functions and loops over many rows. The second suite runs this file with 100,000 numbers.
CREATE VIEW numbers AS SELECT n FROM generate_series(1, 2500) n;
CREATE TABLE t AS SELECT n, 'r' || n AS name, ARRAY[n, n + 1, n + 2] AS steps, jsonb_build_object('n', n) AS doc, n / 8.0 AS share FROM numbers;
-- The first result is a row of its argument's column, and must not be charged for the other rows.
CREATE FUNCTION same(steps int[]) RETURNS int[] LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN steps; END $$;
CREATE FUNCTION describe(name text, doc jsonb, share numeric) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN format('%s %s %s', name, doc || '{"k": 1}', round(share, 2)); END $$;
CREATE FUNCTION wrap(name text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT '<' || name || '>' $$;
CREATE FUNCTION twice(name text) RETURNS text LANGUAGE sql IMMUTABLE STRICT AS $$ SELECT repeat(name, 2) $$;
SELECT count(*), sum(hashtext(concat_ws('/', same(steps), describe(name, doc, share), wrap(name), twice(nullif(name, 'r' || n / 100 * 100))))) FROM t;
-- A loop over a query, whose results are all kept.
CREATE FUNCTION listed() RETURNS TABLE (label text, path int[], price numeric) LANGUAGE plpgsql AS $$ DECLARE r record; BEGIN FOR r IN SELECT * FROM t LOOP label := r.name || '.'; path := r.steps; price := r.share; RETURN NEXT; END LOOP; END $$;
SELECT count(*), sum(hashtext(label || path::text)), round(sum(price), 3) FROM listed();
-- A loop over an array, and one that only keeps its last string.
CREATE FUNCTION folded(names text[]) RETURNS text LANGUAGE plpgsql AS $$ DECLARE name text; state text := ''; BEGIN FOREACH name IN ARRAY names LOOP state := md5(state || name); END LOOP; RETURN state; END $$;
SELECT folded(array_agg(name ORDER BY n)) FROM t;
