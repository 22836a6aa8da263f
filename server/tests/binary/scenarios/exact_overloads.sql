-- A user's function that fits exactly wins over a built-in one that needs a cast.
SET TIME ZONE 'UTC';
SET search_path = public, s;
CREATE TABLE s.before (n bigint, at timestamptz DEFAULT to_timestamp(2000::bigint), CHECK (to_timestamp(n) > '1970-01-01 00:10'),
    made timestamptz GENERATED ALWAYS AS (to_timestamp(n)) STORED);
CREATE UNIQUE INDEX ON before (to_timestamp(n));
CREATE VIEW s.earlier AS SELECT to_timestamp(n) AS t FROM before;
CREATE MATERIALIZED VIEW s.kept AS SELECT to_timestamp(n) AS t FROM before;
CREATE FUNCTION s.mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.at := '2001-01-01'; RETURN NEW; END $$;
CREATE TRIGGER late BEFORE INSERT ON before FOR EACH ROW WHEN (to_timestamp(NEW.n) > '1970-01-01 01:00') EXECUTE FUNCTION mark();
INSERT INTO before (n) VALUES (1000);
SELECT to_timestamp(n) FROM before;
SELECT to_timestamp(n) FROM before;
SELECT to_timestamp(n) FROM before;

CREATE FUNCTION public.to_timestamp(bigint) RETURNS timestamptz LANGUAGE sql IMMUTABLE
    AS $$ SELECT pg_catalog.to_timestamp($1 / 1000.0) $$;
SELECT to_timestamp(n) FROM before;
SELECT to_timestamp(n) FROM before;
SELECT to_timestamp(n) FROM before;
SELECT to_timestamp(1700000000000), to_timestamp(1700000000), to_timestamp(1.5), pg_catalog.to_timestamp(9000::bigint);
CREATE FUNCTION s.within(n bigint) RETURNS timestamptz LANGUAGE plpgsql AS $$ BEGIN RETURN to_timestamp(n); END $$;
SELECT within(5000);

-- Earlier definitions keep the built-in function.
INSERT INTO before (n) VALUES (3000), (4000);
INSERT INTO before (n, at) VALUES (3001, DEFAULT) ON CONFLICT (pg_catalog.to_timestamp(n)) DO NOTHING;
SELECT * FROM before ORDER BY n;
SELECT * FROM earlier ORDER BY t;
REFRESH MATERIALIZED VIEW kept;
SELECT * FROM kept ORDER BY t;

-- Later ones keep the user's.
CREATE TABLE s.after (n bigint, at timestamptz DEFAULT to_timestamp(2000::bigint), CHECK (to_timestamp(n) < '1970-01-01 00:10'));
CREATE VIEW s.later AS SELECT to_timestamp(n) AS t, at FROM after;
INSERT INTO after (n) VALUES (7000);
SET search_path = s;
SELECT * FROM later;
SELECT to_timestamp(n) FROM after;
DROP FUNCTION public.to_timestamp(bigint);
--> error 2BP01
DROP FUNCTION public.to_timestamp(bigint) CASCADE;

-- A literal fits any type, and a polymorphic parameter fits none exactly.
CREATE FUNCTION date_trunc(text, date) RETURNS text LANGUAGE sql AS $$ SELECT 'mine' $$;
SELECT date_trunc('day', date '2024-03-01'), date_trunc('day', timestamp '2024-03-01 10:00');
CREATE FUNCTION cardinality(int[]) RETURNS int LANGUAGE sql AS $$ SELECT -1 $$;
SELECT cardinality(ARRAY[1, 2]), cardinality(ARRAY['a']);

-- With the same types, the built-in function comes first.
CREATE FUNCTION upper(text) RETURNS text LANGUAGE sql AS $$ SELECT 'mine' $$;
SELECT upper('a'), upper('a'::text), s.upper('a');

-- A polymorphic function wins over a built-in one if its other parameters fit better.
CREATE VIEW joined_before AS SELECT concat('-', 1, 2) AS joined;
CREATE FUNCTION concat(separator text, VARIADIC items anyarray) RETURNS text LANGUAGE sql AS 'SELECT array_to_string(items, separator)';
SELECT concat('-', 1, 2, 3), concat('|', 'a'::text, 'b'), concat('+'::text, true, false);
CREATE VIEW joined_after AS SELECT concat('-', 1, 2) AS joined;
SELECT * FROM joined_before, joined_after;

-- The built-in function stays if the user's does not take the arguments, or has the same types.
SELECT concat(1, 2, 3), concat('-', 1, true), concat('a'), pg_catalog.concat('-', 1, 2);
CREATE FUNCTION array_length(anyarray, int) RETURNS int LANGUAGE sql AS 'SELECT -1';
SELECT array_length(ARRAY[7], 1);
