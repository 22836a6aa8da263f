-- The checks of domains and the expressions of all indexes refer to objects, not to their names.
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TYPE pair AS (a int, b int);
CREATE DOMAIN glad AS text CHECK (VALUE::mood > 'sad');
CREATE DOMAIN small AS int CHECK ((ROW(VALUE, 0)::pair).a < 10);
CREATE FUNCTION twice(int) RETURNS int IMMUTABLE RETURN $1 * 2;
CREATE TABLE t (v small DEFAULT twice(2) CHECK (twice(v) > 0), g glad, p pair);
CREATE INDEX by_call ON t (twice(v));
CREATE INDEX by_field ON t (((p).a));
CREATE INDEX by_cast ON t (v) WHERE 'ok'::mood IS NOT NULL;
CREATE VIEW indexes AS SELECT indexname::text, indexdef ~ 'doubled|feeling|primo' AS follows FROM pg_indexes WHERE schemaname = 's';
ALTER TYPE mood RENAME TO feeling;
ALTER TYPE pair RENAME ATTRIBUTE a TO primo;
ALTER FUNCTION twice RENAME TO doubled;
CREATE FUNCTION twice(int) RETURNS int RETURN -1;
SELECT * FROM indexes ORDER BY 1;
INSERT INTO t (g) VALUES ('ok') RETURNING v;
INSERT INTO t (g) VALUES ('sad');
--> error 23514
INSERT INTO t VALUES (10);
--> error 23514
DROP TYPE feeling;
--> error 2BP01
DROP TYPE feeling CASCADE;
CREATE FUNCTION doubled(text) RETURNS int RETURN 0;
ALTER FUNCTION doubled(int) SET SCHEMA public;
INSERT INTO t (g) VALUES ('sad') RETURNING v;
DROP FUNCTION public.doubled(int) CASCADE;
SELECT * FROM indexes ORDER BY 1;

-- The fields of another table's row type.
CREATE TABLE shape (width int, height int);
CREATE FUNCTION square(int) RETURNS shape IMMUTABLE LANGUAGE plpgsql AS $$ DECLARE r shape; BEGIN SELECT $1, $1 INTO r; RETURN r; END $$;
CREATE TABLE u (n int CHECK ((ROW(n, 1)::shape).width > 0) CHECK ((square(n)).width < 5));
CREATE TYPE other AS (width int, breadth int);
ALTER TABLE u ADD CHECK (((n, 0)::other).width = ((n, 1)::shape).width);
ALTER TABLE shape ADD depth int;
ALTER TABLE shape RENAME width TO breadth;
ALTER TABLE shape RENAME height TO width;
INSERT INTO u VALUES (1);
INSERT INTO u VALUES (0);
--> error 23514
ALTER TABLE shape DROP breadth;
--> error 2BP01
DROP FUNCTION square CASCADE;
DROP TABLE shape;
--> error 2BP01
ALTER TABLE shape DROP breadth CASCADE;
INSERT INTO u VALUES (0);

-- Whole rows as operands.
SELECT x.* = y.*, x.* < y.* FROM u x, u y ORDER BY 1, 2;

-- The check of a table follows a field of its column.
CREATE TYPE span AS (low int, high int);
CREATE TABLE spans (x span CHECK ((x).low < (x).high));
ALTER TYPE span RENAME ATTRIBUTE low TO bottom;
INSERT INTO spans VALUES ((1, 2));
INSERT INTO spans VALUES ((2, 1));
--> error 23514
