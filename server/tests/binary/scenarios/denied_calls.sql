-- A call without the EXECUTE privilege fails even if no row reaches it, unless planning removes the call.
CREATE TABLE m (time int NOT NULL, n int);
--! SELECT FROM create_hypertable('m', 'time', chunk_time_interval => 100);
CREATE FUNCTION acting(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
CREATE FUNCTION steady(int) RETURNS int LANGUAGE sql STABLE AS 'SELECT $1';
CREATE FUNCTION several(int) RETURNS SETOF int LANGUAGE sql AS 'SELECT $1';
CREATE VIEW with_acting AS SELECT n, acting(n) FROM m;
CREATE VIEW with_steady AS SELECT n, steady(n) FROM m;
CREATE ROLE denied_caller;
GRANT USAGE, CREATE ON SCHEMA s TO denied_caller;
GRANT ALL ON m, with_acting, with_steady TO denied_caller;
SET ROLE denied_caller;
SELECT * FROM with_acting;
SELECT steady(n) FROM m WHERE time = 1;
RESET ROLE;
REVOKE EXECUTE ON FUNCTION acting(int), steady(int), several(int) FROM PUBLIC;
SET ROLE denied_caller;
SELECT * FROM with_acting;
--> error 42501
SELECT steady(n) FROM m WHERE time = 1;
--> error 42501
SELECT count(*) FROM with_acting;
--> error 42501
SELECT * FROM m, several(n);
--> error 42501
SELECT coalesce(steady(n), 0) FROM m;
--> error 42501
SELECT 1 FROM m WHERE n IN (SELECT steady(n) FROM m);
--> error 42501
SELECT acting(1) WHERE false;
--> error 42501
UPDATE m SET n = acting(n);
--> error 42501
DELETE FROM m WHERE steady(n) > 0;
--> error 42501
INSERT INTO m SELECT time, acting(n) FROM m;
--> error 42501
SELECT count(n) FROM with_steady;
SELECT * FROM with_acting WHERE false;
SELECT CASE WHEN false THEN acting(1) END;
WITH unread AS (SELECT acting(1)) SELECT 1;
SELECT EXISTS (SELECT steady(n) FROM m);
CREATE VIEW own AS SELECT acting(n) FROM m;
RESET ROLE;
DROP OWNED BY denied_caller;
DROP ROLE denied_caller;
