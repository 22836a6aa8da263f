-- Less common forms of writes and assignments.
CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v int, list int[]);
INSERT INTO t OVERRIDING USER VALUE VALUES (9, 1), (9, 2);
INSERT INTO t OVERRIDING USER VALUE SELECT * FROM t ORDER BY id;
INSERT INTO t (id) OVERRIDING USER VALUE SELECT 9;
MERGE INTO t USING (VALUES (9)) u (n) ON false WHEN NOT MATCHED THEN INSERT OVERRIDING USER VALUE VALUES (n, n);
SELECT id, v FROM t ORDER BY id;

CREATE TABLE log (entry text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN FOR i IN array_lower(TG_ARGV, 1)..array_upper(TG_ARGV, 1) LOOP INSERT INTO log VALUES (TG_ARGV[i] || OLD.id); END LOOP; RETURN NULL; END $$;
CREATE TRIGGER note AFTER DELETE ON t FOR EACH ROW EXECUTE FUNCTION note('a', 'b');
CREATE TABLE unfilled AS WITH gone AS (DELETE FROM t RETURNING *) TABLE gone WITH NO DATA;
CREATE TEMP TABLE t AS WITH gone AS (DELETE FROM t WHERE id > 4 RETURNING id), unread AS (UPDATE t SET v = 0 WHERE id = 1) TABLE gone;
SELECT * FROM t ORDER BY id;
DROP TABLE t;
SELECT id, v FROM t ORDER BY id;
SELECT * FROM log ORDER BY entry;
COPY (DELETE FROM t) TO STDOUT;
--> error 0A000

CREATE VIEW partly AS SELECT id, -v AS negated FROM t;
CREATE VIEW computed AS SELECT -v AS negated FROM t;
CREATE VIEW counted AS SELECT count(*) FROM t;
SELECT name, pg_relation_is_updatable(name::regclass, false), pg_column_is_updatable(name::regclass, 1::int2, false), pg_column_is_updatable(name::regclass, 2::int2, false)
FROM unnest(ARRAY['t', 'partly', 'computed', 'counted']) name ORDER BY 1;

CREATE TYPE pair AS (a int, b text);
CREATE FUNCTION parts() RETURNS text LANGUAGE plpgsql AS $$ DECLARE p pair[]; j jsonb; l int[] := '{1,2,3}'; n int; s text; BEGIN p[1] := (1, 'x'); p[1].b := 'y'; j['a'] := '1'; j['b']['c'] := '2'; l[2:3] := '{7,8}'; FOREACH n, s IN ARRAY p LOOP END LOOP; RETURN concat(p, j, l, n, s); END $$;
SELECT parts();
CREATE FUNCTION first_ids(n int) RETURNS SETOF int LANGUAGE sql AS 'SELECT id FROM t ORDER BY id OFFSET 1 FETCH FIRST n ROWS ONLY';
SELECT first_ids(2);
CREATE FUNCTION rows_of(model anyelement) RETURNS SETOF anyelement LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY EXECUTE format('TABLE %s', pg_typeof(model)); END $$;
SELECT id, v FROM rows_of(NULL::t) ORDER BY id;

-- A routine with settings runs as each of its callers, also within one statement.
CREATE ROLE blind_writer;
CREATE SEQUENCE private;
CREATE FUNCTION take() RETURNS bigint LANGUAGE plpgsql SET search_path = s AS $$ BEGIN RETURN nextval('private'); END $$;
CREATE FUNCTION take_as_owner() RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN RETURN take(); END $$;
GRANT USAGE ON SCHEMA s TO blind_writer;
GRANT INSERT, UPDATE ON t, log TO blind_writer;
SET ROLE blind_writer;
DO $$ BEGIN PERFORM take_as_owner(); PERFORM take(); END $$;
--> error 42501
UPDATE t SET list[1] = 1;
UPDATE t SET list[id] = 1;
--> error 42501
BEGIN;
INSERT INTO log VALUES ('a') RETURNING 1;
INSERT INTO log VALUES ('b') RETURNING 1;
INSERT INTO log VALUES ('c') RETURNING entry;
--> error 42501
ROLLBACK;
RESET ROLE;
DROP OWNED BY blind_writer;
DROP ROLE blind_writer;

--! ALTER TABLE partly ALTER id SET DEFAULT 1;
--> error 0A000
--! CREATE TRIGGER note AFTER DELETE ON partly EXECUTE FUNCTION note();
--> error 0A000
