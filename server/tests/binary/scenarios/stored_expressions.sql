-- Stored definitions keep their literals, and refer to objects rather than to names.
CREATE VIEW quotes AS SELECT length('a''''b') a, 'x\''y' b, '''''' c, E'\\''''' d, $$''$$ e, U&'''''\0041' f, 1 "g""""h", - -1 i;
SELECT * FROM quotes;
SELECT "g""""h" FROM quotes;
CREATE TABLE q (id int, a text DEFAULT 'x''''y' CHECK (a <> ''''''), b text GENERATED ALWAYS AS (a || '\''') STORED, c int DEFAULT - -1);
CREATE UNIQUE INDEX ON q (id) WHERE a = 'x''''y';
CREATE VIEW quoted AS SELECT id, a = 'x''''y' AS same FROM q;
CREATE MATERIALIZED VIEW kept AS SELECT 'x''''y' a;
CREATE DOMAIN quoted_text AS text DEFAULT '''''' CHECK (VALUE <> '''');
INSERT INTO q (id) VALUES (1) RETURNING *;
ALTER TABLE q RENAME a TO a2;
ALTER TABLE q RENAME TO q2;
INSERT INTO q2 (id) VALUES (1);
--> error 23505
INSERT INTO q2 VALUES (2, '''''');
--> error 23514
INSERT INTO q2 VALUES (2, '''') RETURNING *;
ALTER TABLE q2 ADD d text DEFAULT '''''', ADD e quoted_text;
ALTER TABLE q2 ALTER d TYPE varchar USING d || '\''''', ALTER d SET DEFAULT '''''''';
INSERT INTO q2 (id) VALUES (3);
REFRESH MATERIALIZED VIEW kept;
SELECT * FROM q2 JOIN quoted USING (id), kept ORDER BY id;
SELECT column_default FROM information_schema.columns WHERE table_name = 'q2' AND column_name = 'a2';
CREATE FUNCTION quoted_default(a text DEFAULT '''''') RETURNS text LANGUAGE sql AS $$SELECT a || '\'''''$$;
SELECT quoted_default();

-- Sequences.
CREATE SEQUENCE n;
CREATE TABLE t (id int DEFAULT nextval('n') + 1000, code text DEFAULT 'n' || nextval('n'::regclass), v int CHECK (v < currval('n')));
CREATE DOMAIN numbered AS int DEFAULT -nextval('n');
CREATE TABLE u (id numbered);
CREATE VIEW drawn AS SELECT nextval('n');
ALTER SEQUENCE n RENAME TO n2;
CREATE SEQUENCE n START 500;
INSERT INTO t (v) VALUES (0) RETURNING *;
INSERT INTO u DEFAULT VALUES RETURNING *;
SELECT column_default FROM information_schema.columns WHERE table_name = 't' AND table_schema = 's' ORDER BY ordinal_position;
CREATE SCHEMA other;
SET search_path = other;
CREATE SEQUENCE n2 START 700;
CREATE TABLE late (id int DEFAULT nextval('n2'::text));
INSERT INTO s.t (v) VALUES (0) RETURNING *;
SET search_path = s;
INSERT INTO other.late DEFAULT VALUES RETURNING *;
DROP SCHEMA other CASCADE;
DROP SEQUENCE n;
DROP TABLE u;
DROP DOMAIN numbered;
SELECT classid::int FROM pg_depend WHERE refobjid = 'n2'::regclass ORDER BY 1;
DROP SEQUENCE n2;
--> error 2BP01
DROP SEQUENCE n2 CASCADE;
INSERT INTO t (v) VALUES (9999) RETURNING *;
SELECT to_regclass('drawn');
CREATE TABLE e (id serial, code text DEFAULT 'E' || currval('e_id_seq'));
ALTER SEQUENCE e_id_seq RENAME TO numbers;
SET search_path = public;
INSERT INTO s.e DEFAULT VALUES RETURNING *;
SET search_path = s;
CREATE TABLE borrower (id int DEFAULT 2 * nextval('numbers'), source text DEFAULT 'e'::regclass::text);
ALTER TABLE e RENAME TO e2;
INSERT INTO borrower DEFAULT VALUES RETURNING *;
DROP TABLE e2;
--> error 2BP01
DROP TABLE e2 CASCADE;
INSERT INTO borrower DEFAULT VALUES RETURNING *;

-- Columns with the name of their table.
CREATE TABLE b (v int CHECK (b.v > 0), w int GENERATED ALWAYS AS (b.v * 2) STORED);
CREATE UNIQUE INDEX last_digits ON b ((b.v % 10)) WHERE b.v > 5;
ALTER TABLE b RENAME TO b2;
CREATE TABLE b3 (LIKE b2 INCLUDING ALL);
INSERT INTO b2 VALUES (1), (11) RETURNING *;
INSERT INTO b3 VALUES (1), (11) RETURNING *;
INSERT INTO b2 VALUES (21);
--> error 23505
INSERT INTO b3 VALUES (0);
--> error 23514

-- A view keeps the scopes and clauses of its query.
CREATE TABLE r AS SELECT generate_series(1, 3) id;
CREATE VIEW with_schema AS SELECT s.r.id FROM r;
CREATE VIEW sampled AS SELECT count(*) FROM r TABLESAMPLE BERNOULLI (0);
CREATE VIEW shadowed AS WITH r AS (SELECT max(id) FROM r) TABLE r;
CREATE VIEW framed AS SELECT count(*) OVER (PARTITION BY id < length('''''') ROWS 1 PRECEDING EXCLUDE CURRENT ROW) FROM ONLY r;
ALTER TABLE r RENAME TO r2;
SELECT *, (SELECT sum(count) FROM framed) FROM with_schema, sampled, shadowed ORDER BY id;
SELECT 1 AS id INTO "x""""y";
TABLE "x""""y";

-- A default calls the overload that its statement has chosen.
CREATE SCHEMA other;
CREATE FUNCTION kind(int) RETURNS text LANGUAGE sql AS $$SELECT 'number'$$;
CREATE FUNCTION other.kind(boolean) RETURNS text LANGUAGE sql AS $$SELECT 'flag'$$;
CREATE FUNCTION other.length(boolean, int) RETURNS int LANGUAGE sql AS 'SELECT 7';
SET search_path = s, other;
CREATE TABLE called (a text DEFAULT kind(1), b text DEFAULT kind(true), c int DEFAULT length(true, 1));
SET search_path = s;
INSERT INTO called DEFAULT VALUES RETURNING *;
DROP SCHEMA other CASCADE;

-- Other ways to drop a relation that a default names.
CREATE TABLE lender (id serial, v int);
CREATE TABLE debtor (id int DEFAULT nextval('lender_id_seq'), source text DEFAULT 'sampled'::regclass::text);
CREATE SEQUENCE tickets;
CREATE DOMAIN ticket AS int DEFAULT nextval('tickets');
ALTER TABLE lender DROP id;
--> error 2BP01
DROP VIEW sampled;
--> error 2BP01
DROP SEQUENCE tickets;
--> error 2BP01
ALTER TABLE lender DROP id CASCADE;
DROP VIEW sampled CASCADE;
DROP SEQUENCE tickets CASCADE;
INSERT INTO debtor DEFAULT VALUES RETURNING *, to_regtype('ticket');

-- A rename changes only the names that mean its object.
CREATE TABLE whole (lower text, a text, CHECK (whole IS NOT NULL));
CREATE INDEX by_case ON whole (lower(a), lower);
CREATE VIEW all_sampled AS SELECT count(*) FROM ONLY whole w TABLESAMPLE BERNOULLI (100);
ALTER TABLE whole RENAME lower TO b;
ALTER TABLE whole RENAME TO entire;
INSERT INTO entire VALUES ('a', 'b');
INSERT INTO entire VALUES ('a', NULL);
--> error 23514
SELECT pg_get_indexdef('by_case'::regclass), * FROM all_sampled;
