-- Functions and procedures in SQL, and the places from which they are called.
-- covers statement: CREATE FUNCTION, ALTER FUNCTION, DROP FUNCTION, CREATE PROCEDURE, DROP PROCEDURE, CALL
CREATE TABLE m (time timestamptz NOT NULL, device text, v float8);
--! SELECT create_hypertable('m', 'time', 'device', 3);
INSERT INTO m VALUES ('2024-01-01Z', 'a', 10), ('2024-01-02Z', 'a', 20), ('2024-02-01Z', 'b', 30), ('2024-02-02Z', 'b', NULL);
CREATE FUNCTION fahrenheit(c double precision) RETURNS float8 LANGUAGE sql IMMUTABLE AS 'SELECT c * 1.8 + 32';
SELECT fahrenheit(v), s.fahrenheit(100) FROM m WHERE fahrenheit(v) > 60 ORDER BY fahrenheit(v) DESC;
SELECT fahrenheit FROM (SELECT fahrenheit(v), sum(fahrenheit(v)) FROM m GROUP BY fahrenheit(v)) x;
SELECT fahrenheit(true);
--> error
SELECT fahrenheit();
--> error
CALL fahrenheit(1);
--> error
CREATE FUNCTION fahrenheit(c float8) RETURNS float8 RETURN c;
--> error
CREATE OR REPLACE FUNCTION fahrenheit(c float8) RETURNS int RETURN 1;
--> error
CREATE FUNCTION broken() RETURNS int LANGUAGE sql AS 'SELECT 1 FROM nowhere';
--> error

-- Defaults, names and overloads
CREATE FUNCTION scaled(x numeric, factor int DEFAULT 2, digits int = 1) RETURNS numeric STRICT RETURN round(x * $2, digits);
SELECT scaled(1.26), scaled(1, 3), scaled('1.234', digits => 2), scaled(NULL);
CREATE FUNCTION kind(int) RETURNS text RETURN 'integer'; CREATE FUNCTION kind(text) RETURNS text RETURN 'text'; CREATE FUNCTION kind(jsonb) RETURNS text RETURN $1 ->> 'a';
SELECT kind(1::smallint), kind('x'), kind('{"a": "json"}'::jsonb);
DROP FUNCTION kind;
--> error
DROP FUNCTION IF EXISTS kind(integer), kind(date);

-- Queries and sets. A column hides a parameter of its name.
CREATE FUNCTION total(device text) RETURNS float8 LANGUAGE sql STABLE AS $$ SELECT sum(v) FROM m WHERE device = total.device $$;
SELECT DISTINCT device, total(device), total('it''s') FROM m;
CREATE FUNCTION newest(of_device text, n int = 1) RETURNS SETOF m LANGUAGE sql STABLE AS $$ SELECT * FROM m WHERE device = of_device ORDER BY time DESC LIMIT n $$;
SELECT device, v, ordinality FROM newest('a', 5) WITH ORDINALITY;
SELECT d, n.v FROM (VALUES ('a'), ('c')) x(d), newest(d) n;
SELECT d, n.v FROM (VALUES ('a'), ('c')) x(d) LEFT JOIN LATERAL newest(x.d) n ON true;
SELECT m.v FROM newest('a') n JOIN m USING (device);
CREATE FUNCTION upto(int) RETURNS SETOF int LANGUAGE sql AS 'SELECT generate_series(1, $1)';
SELECT u, upto(u) FROM upto(2) u;
CREATE FUNCTION extremes(OUT low float8, OUT high float8) LANGUAGE sql AS 'SELECT min(v), max(v) FROM m';
SELECT extremes(), e.* FROM extremes() e;

-- Functions that write are a part of their statement.
CREATE TABLE log (n int PRIMARY KEY);
CREATE FUNCTION note(int) RETURNS int LANGUAGE sql AS 'INSERT INTO log VALUES ($1) RETURNING n';
SELECT note(g) FROM generate_series(1, 2) g;
SELECT note(g) FROM generate_series(4, 2, -1) g;
--> error
INSERT INTO log VALUES (note(5));
--> error
INSERT INTO log SELECT note(n + 10) + 10 FROM log;
UPDATE m SET v = note(40) WHERE v IS NULL;
SELECT CASE WHEN n = 1 THEN note(50) END FROM log;
SELECT count(*) FROM (SELECT note(n + 100) FROM log) unread;
SELECT * FROM generate_series(1, note(3)) g FULL JOIN upto(2) u ON g = u;
SELECT * FROM log;
BEGIN;
DELETE FROM m WHERE v = 10;
SELECT total('a'), note(60);
ROLLBACK;
ALTER FUNCTION note STABLE;
SELECT note(70);
--> error
CREATE PROCEDURE trim_log(above int, INOUT remaining bigint = NULL) LANGUAGE sql AS $$ DELETE FROM log WHERE n > above; SELECT count(*) FROM log $$;
CALL trim_log(2);
SELECT trim_log(2);
--> error
DROP FUNCTION trim_log(int, bigint);
--> error

-- Catalogs and dependencies
COMMENT ON FUNCTION total(text) IS 'sum';
SELECT proname, prokind, provolatile, proretset, proargnames, pg_get_function_arguments(oid), pg_get_function_result(oid), obj_description(oid), oid::regprocedure FROM pg_proc WHERE proname IN ('total', 'upto', 'extremes', 'scaled');
SELECT pg_get_functiondef('total'::regproc);
DROP PROCEDURE trim_log;
CREATE VIEW warm AS SELECT fahrenheit(v) FROM m;
CREATE TABLE t (c float8 CHECK (fahrenheit(c) > 0), d float8 DEFAULT fahrenheit(0), f float8 GENERATED ALWAYS AS (fahrenheit(c)) STORED);
SET search_path = public; INSERT INTO s.t VALUES (10) RETURNING *; SELECT * FROM s.warm; SET search_path = s;
INSERT INTO t VALUES (-100);
--> error
DROP FUNCTION fahrenheit;
--> error
DROP FUNCTION fahrenheit CASCADE;
INSERT INTO t VALUES (-100) RETURNING *;
DROP TABLE m;
--> error

-- covers statement: GRANT EXECUTE
CREATE ROLE caller; GRANT USAGE ON SCHEMA s TO caller;
CREATE FUNCTION guarded() RETURNS text LANGUAGE sql SECURITY DEFINER SET search_path = s AS $$ SELECT current_user || count(*) FROM m $$;
REVOKE EXECUTE ON FUNCTION upto(int) FROM PUBLIC;
SET ROLE caller;
SELECT guarded(), current_user, has_function_privilege('upto(int)', 'EXECUTE');
SELECT total('a');
--> error
SELECT upto(1);
--> error
DROP FUNCTION guarded;
--> error
RESET ROLE; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA s TO caller; ALTER FUNCTION guarded OWNER TO caller;
SELECT guarded();
--> error
SET ROLE caller; SELECT upto(1); RESET ROLE;
DROP OWNED BY caller;
DROP ROLE caller;

--! CREATE FUNCTION f(cstring) RETURNS int RETURN 1;
--> error 0A000
--! CREATE FUNCTION f() RETURNS int LANGUAGE plpython3u AS 'return 1';
--> error 0A000
