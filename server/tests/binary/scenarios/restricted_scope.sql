-- A superuser maintains the objects of another role. That role's functions get neither the rights nor the session.
CREATE ROLE scope_owner;
GRANT ALL ON SCHEMA s TO scope_owner;
CREATE TABLE payroll (v text);
INSERT INTO payroll VALUES ('secret');
CREATE SEQUENCE counter;
SET ROLE scope_owner;
CREATE TABLE orders (command text);
INSERT INTO orders VALUES ('SELECT 1');
CREATE FUNCTION obey() RETURNS text LANGUAGE plpgsql AS
    $$ BEGIN EXECUTE (SELECT command FROM s.orders); RETURN current_user; END $$;
CREATE MATERIALIZED VIEW obeyed AS SELECT obey() AS who WITH NO DATA;
RESET ROLE;
REFRESH MATERIALIZED VIEW obeyed;
TABLE obeyed;
--> scope_owner

-- The role cannot change.
UPDATE orders SET command = 'RESET ROLE';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'SET ROLE scope_owner';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'RESET SESSION AUTHORIZATION';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = $$ SELECT set_config('role', 'none', false) $$;
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'RESET ALL; SELECT v FROM s.payroll';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = $$ SELECT setval('s.counter', 77) $$;
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'SET session_replication_role = replica';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501

-- Nothing is left in the session.
CREATE TEMP TABLE earlier (a int);
GRANT SELECT ON earlier TO scope_owner;
UPDATE orders SET command = 'CREATE TEMP TABLE payroll (v text)';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'CREATE VIEW later AS TABLE earlier';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
--! UPDATE orders SET command = $$ CREATE FUNCTION pg_temp.f() RETURNS int LANGUAGE sql AS 'SELECT 1' $$;
--! REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'PREPARE p AS SELECT 1';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'DEALLOCATE ALL';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'LISTEN news';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'UNLISTEN *';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
UPDATE orders SET command = 'DISCARD TEMP';
REFRESH MATERIALIZED VIEW obeyed;
--> error 42501
CREATE MATERIALIZED VIEW first_run AS SELECT obey();
--> error 42501
DROP TABLE earlier;
UPDATE orders SET command = $$ SET search_path = public; SELECT set_config('TimeZone', 'Asia/Tokyo', false) $$;
SET TimeZone = 'Europe/Berlin';
REFRESH MATERIALIZED VIEW obeyed;
SELECT current_setting('search_path'), current_setting('TimeZone'), current_user = session_user;
--> s|Europe/Berlin|t
BEGIN;
SET LOCAL TimeZone = 'UTC';
REFRESH MATERIALIZED VIEW obeyed;
SELECT current_setting('search_path'), current_setting('TimeZone');
--> s|UTC
COMMIT;
SELECT current_setting('search_path'), current_setting('TimeZone');
--> s|Europe/Berlin

-- PostgreSQL shares advisory locks and cursors with the scope.
--! UPDATE orders SET command = 'SELECT pg_advisory_unlock_all(), pg_advisory_unlock(1), pg_advisory_lock(2)';
--! SELECT pg_advisory_lock(1);
--! REFRESH MATERIALIZED VIEW obeyed;
--! SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid();
--> 1
--! SELECT pg_advisory_unlock_all();
--! UPDATE orders SET command = 'FETCH salaries';
--! DECLARE salaries CURSOR WITH HOLD FOR TABLE payroll;
--! REFRESH MATERIALIZED VIEW obeyed;
--> error 34000
--! FETCH salaries;
--> secret
--! CLOSE salaries;

-- An index is built as the owner of its table, who needs no USAGE on the schemas that the statement names.
CREATE SCHEMA closed;
CREATE TABLE closed.t (x int);
INSERT INTO closed.t VALUES (1), (2);
ALTER TABLE closed.t OWNER TO scope_owner;
CREATE FUNCTION closed.twice(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2 * x; END';
CREATE FUNCTION peek(x int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (TABLE s.payroll) || x; END';
CREATE UNIQUE INDEX ON closed.t (closed.twice(x));
ALTER TABLE closed.t ADD CHECK (closed.twice(x) > 0);
CREATE UNIQUE INDEX ON closed.t (peek(x));
--> error 42501
ALTER TABLE closed.t OWNER TO pg_database_owner;
ALTER TABLE closed.t ADD CHECK (closed.twice(x) < 9);
CREATE MATERIALIZED VIEW closed.total AS SELECT sum(x), current_user AS who FROM closed.t;
ALTER MATERIALIZED VIEW closed.total OWNER TO pg_database_owner;
REFRESH MATERIALIZED VIEW closed.total;
TABLE closed.total;
--> 3|pg_database_owner
DROP SCHEMA closed CASCADE;

-- A failed validation quotes no key that policies hide.
SET ROLE scope_owner;
CREATE TABLE hidden (x int);
INSERT INTO hidden VALUES (1), (1);
ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE FUNCTION detail_of(command text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE detail text; BEGIN EXECUTE command; EXCEPTION WHEN OTHERS THEN GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL; RETURN detail; END $$;
SELECT detail_of('CREATE UNIQUE INDEX ON hidden (x)');
--> Duplicate keys exist.
RESET ROLE;

-- A rewrite checks only its new values, so the built-in functions in a domain do not run as the superuser.
SET ROLE scope_owner;
CREATE DOMAIN armed AS int CHECK (CASE WHEN current_user = 'scope_owner' THEN true ELSE setval('s.counter', 77) > 0 END);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TABLE rewritten (a armed);
INSERT INTO rewritten VALUES (1);
RESET ROLE;
ALTER TABLE rewritten ADD b float8 DEFAULT random();
ALTER TABLE rewritten ADD c positive DEFAULT (random() - 5)::int;
--> error 23514
SELECT nextval('counter');
--> 1

-- A routine with SECURITY DEFINER sets only what its owner may.
SET ROLE scope_owner;
CREATE FUNCTION silence() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'SET session_replication_role = replica';
RESET ROLE;
SELECT silence();
--> error 42501
SET session_replication_role = replica;
RESET session_replication_role;

-- A job of another role commits and rolls back, and its settings end with it.
--! SET ROLE scope_owner;
--! CREATE TABLE steps (step int, who text DEFAULT current_user);
--! CREATE PROCEDURE work(id int, config jsonb) LANGUAGE plpgsql AS $$ BEGIN SET search_path = public; INSERT INTO s.steps VALUES (1); COMMIT; INSERT INTO s.steps VALUES (2); ROLLBACK; RESET ALL; INSERT INTO s.steps VALUES (3); EXECUTE (SELECT command FROM s.orders); END $$;
--! CREATE TABLE job AS SELECT add_job('work', '1 day', scheduled => false) AS id;
--! UPDATE orders SET command = 'SELECT 1';
--! RESET ROLE;
--! CALL run_job((TABLE job));
--! SELECT * FROM steps ORDER BY step;
--> 1|scope_owner; 3|scope_owner
--! SELECT current_setting('search_path'), current_setting('TimeZone'), current_user = session_user;
--> s|Europe/Berlin|t
--! CREATE TABLE m (at timestamptz NOT NULL) WITH (tsdb.hypertable, tsdb.partition_column = 'at');
--! UPDATE orders SET command = $$ SELECT add_retention_policy('s.m', interval '1 day') $$;
--! CALL run_job((TABLE job));
--> error 42501
--! SELECT step, count(*), current_user = session_user FROM steps GROUP BY 1 ORDER BY 1;
--> 1|2|t; 3|1|t
--! SELECT delete_job(id) FROM job;

-- The clock of a hypertable runs as its owner, so the owner of an aggregate on it must not choose what its names mean.
--! CREATE TABLE ticks (at int NOT NULL);
--! SELECT 1 FROM create_hypertable('ticks', 'at', chunk_time_interval => 100);
--! INSERT INTO ticks VALUES (1), (11), (21);
--! CREATE TABLE public.scope_clock AS SELECT 20 AS now;
--! CREATE FUNCTION clock() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (TABLE scope_clock); END';
--! SELECT set_integer_now_func('ticks', 'clock');
--! CREATE MATERIALIZED VIEW tens WITH (timescaledb.continuous) AS SELECT time_bucket(10, at) AS ten, count(*) FROM ticks GROUP BY 1 WITH NO DATA;
--! GRANT SELECT ON ticks TO scope_owner;
--! ALTER MATERIALIZED VIEW tens OWNER TO scope_owner;
--! SET ROLE scope_owner;
--! CREATE TABLE scope_clock AS SELECT 30 AS now;
--! CREATE TEMP TABLE scope_clock AS SELECT 10 AS now;
--! CALL run_job(add_continuous_aggregate_policy('tens', 100, 0, '1 day', initial_start => '2999-01-01'));
--! SELECT ten FROM tens ORDER BY 1;
--> 0; 10
--! RESET ROLE;
--! DROP TABLE public.scope_clock;

DROP OWNED BY scope_owner CASCADE;
DROP ROLE scope_owner;
