-- A key keeps its function under any search path.
CREATE SCHEMA elsewhere;
CREATE FUNCTION digit(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 % 10';
CREATE FUNCTION elsewhere.digit(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
CREATE TABLE u (n int);
CREATE UNIQUE INDEX by_digit ON u (digit(n));
CREATE FUNCTION since(t timestamptz DEFAULT '2024-01-01', d int DEFAULT digit(12)) RETURNS text LANGUAGE sql
    AS 'SELECT t || '' '' || d';
INSERT INTO u VALUES (1);
INSERT INTO u VALUES (31) ON CONFLICT (digit(n)) DO NOTHING;
SET search_path = elsewhere;
SET timezone = 'Asia/Tokyo';
INSERT INTO s.u VALUES (11);
--> error 23505
SELECT s.since();
RESET timezone;
SET search_path = s;
DROP FUNCTION since;
DROP FUNCTION digit(int);
--> error 2BP01
DROP FUNCTION digit(int) CASCADE;
INSERT INTO u VALUES (11);
DROP SCHEMA elsewhere CASCADE;

-- A new overload changes no stored call.
CREATE FUNCTION f(numeric) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT 'numeric'$$;
CREATE VIEW v AS SELECT f(1);
CREATE VIEW above AS SELECT f || f(2) AS twice FROM v;
CREATE TABLE t (n int CHECK (f(n) = 'numeric'), x varchar(9) DEFAULT f(1), g text GENERATED ALWAYS AS (f(n)) STORED);
CREATE TABLE keyed (n int);
CREATE UNIQUE INDEX ON keyed (f(n));
INSERT INTO keyed VALUES (1);
CREATE FUNCTION f(int) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT 'int'$$;
CREATE FUNCTION later(int8) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT 'int8'$$;
CREATE VIEW of_int AS SELECT f(1);
CREATE VIEW of_big AS SELECT f(1::int8);
ALTER FUNCTION later RENAME TO f;
SELECT * FROM v, above, of_int, of_big;
INSERT INTO t (n) VALUES (2) RETURNING *;
--! INSERT INTO keyed VALUES (2);
--> error 23505

-- Each overload has its own dependents.
DROP FUNCTION f(int8);
DROP FUNCTION f(int);
--> error 2BP01
DROP FUNCTION f(numeric) CASCADE;
SELECT * FROM of_int;
INSERT INTO t (n) VALUES (3) RETURNING *;
SELECT * FROM v;
--> error 42P01
CREATE FUNCTION h(int) RETURNS int LANGUAGE sql AS 'SELECT 1';
CREATE VIEW of_h AS SELECT h(1);
--! CREATE FUNCTION h(int, int DEFAULT 0) RETURNS int LANGUAGE sql AS 'SELECT 2';
--> error 0A000

-- Views and routines follow the row type of a table.
CREATE TABLE r (a int, b int, c int);
INSERT INTO r VALUES (1, 2, 3);
CREATE FUNCTION all_r() RETURNS SETOF r STABLE LANGUAGE sql AS 'SELECT * FROM s.r';
CREATE FUNCTION b_of(x r) RETURNS int LANGUAGE sql AS 'SELECT x.b';
CREATE VIEW of_call AS SELECT (all_r()).a;
CREATE VIEW of_from AS SELECT a, b FROM all_r();
CREATE VIEW of_row AS SELECT (x).a FROM (SELECT r AS x FROM r) q;
ALTER TABLE r RENAME a TO aa;
ALTER TABLE r ADD a int DEFAULT 99;
ALTER TABLE r DROP c;
SELECT * FROM of_call, of_from, of_row;
ALTER TABLE r DROP b;
--> error 2BP01
ALTER TABLE r RENAME TO r_old;
CREATE TABLE r (b int, a int);
SELECT b_of(r_old) FROM r_old;

-- A view may need a key.
CREATE TABLE named (id int PRIMARY KEY, name text);
CREATE VIEW grouped AS SELECT id, name FROM named GROUP BY id;
CREATE VIEW listed AS SELECT * FROM named;
ALTER TABLE named DROP CONSTRAINT named_pkey;
--> error 2BP01
ALTER TABLE named DROP CONSTRAINT named_pkey CASCADE;
SELECT * FROM listed;
SELECT * FROM grouped;
--> error 42P01

-- A field that is too long is never cut.
CREATE TABLE short (a varchar(2), b char(3));
SELECT * FROM jsonb_populate_recordset(NULL::short, '[{"a": "ab", "b": "c"}, {"a": "ab  "}, {}]');
SELECT * FROM jsonb_populate_recordset(NULL::short, '[{"a": "abc"}]');
--> error 22001
SELECT * FROM json_to_record('{"a": ["abc"]}') AS x (a varchar(2)[]);
--> error 22001
SELECT ('(a,long)'::short).b;
--> error 22001

-- The columns of RETURNING may have one name.
WITH x (a, b) AS (INSERT INTO named VALUES (1, 'one') RETURNING id + 1, id + 2) SELECT * FROM x;
WITH x AS (UPDATE named SET name = 'uno' FROM listed WHERE listed.id = named.id RETURNING *) SELECT * FROM x;

-- A joined change adds no field to the rows of its table.
INSERT INTO short VALUES ('a', 'b');
CREATE TABLE texts (k int, own text);
INSERT INTO texts VALUES (1, 'x');
UPDATE texts t SET own = ROW(t.*)::text || (SELECT q::text FROM (SELECT t.*) q) FROM short RETURNING own;

-- What is not built is named.
--! SELECT xmlelement(name a);
--> error 0A000
--! SELECT national character 'a';
--> a
--! SELECT '1'::money;
--> error 0A000
--! CREATE TABLE flags (b macaddr);
--> error 0A000
