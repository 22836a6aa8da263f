-- Calls that a statement awaits itself: a query that is one volatile call, and stable calls of constants in cached plans.
-- The role makes each query run three times, so that it gets a cached plan.
CREATE ROLE awaiting; GRANT ALL ON SCHEMA s TO PUBLIC;
CREATE TABLE counters (id int PRIMARY KEY, n int CHECK (n < 100));
INSERT INTO counters VALUES (1, 0), (2, 0);
CREATE FUNCTION bump(wanted int, step int DEFAULT 1) RETURNS int STRICT SECURITY DEFINER LANGUAGE plpgsql AS $$ DECLARE total int; BEGIN
  UPDATE counters SET n = n + step WHERE id = wanted RETURNING n INTO total; RETURN total; END $$;
CREATE FUNCTION try_bump(step int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
  PERFORM bump(2); PERFORM bump(1, step); RETURN 'done'; EXCEPTION WHEN check_violation THEN RETURN 'undone'; END $$;
CREATE FUNCTION descend(depth int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE total int; BEGIN
  IF depth = 0 THEN SELECT bump(2) INTO total; ELSE SELECT descend(depth - 1) INTO total; END IF; RETURN total; END $$;
CREATE FUNCTION spin() RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM bump(1); LOOP END LOOP; END $$;
CREATE FUNCTION count_of(wanted int) RETURNS int STABLE SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
  RETURN (SELECT n FROM counters WHERE id = wanted); END $$;
CREATE FUNCTION own_count_of(wanted int) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN
  RETURN (SELECT n FROM counters WHERE id = wanted); END $$;
CREATE FUNCTION share_of(parts int) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN 12 / parts; END $$;
CREATE TABLE parts (n int); INSERT INTO parts VALUES (1), (2), (3); GRANT SELECT ON parts TO awaiting;
SET ROLE awaiting;

SELECT bump(1);
SELECT bump(1, NULL);
SELECT bump(9);
SELECT bump(1, 500);
--> error 23514
SELECT try_bump(500);
SELECT try_bump(1);
SELECT descend(30);
SET statement_timeout = '300ms';
-- once
SELECT spin();
--> error 57014
RESET statement_timeout;
BEGIN READ ONLY;
-- once
SELECT bump(1);
--> error 25006
ROLLBACK;

SELECT count_of(1), count_of(2), count_of(9);
SELECT share_of(count_of(1));
SELECT n FROM parts WHERE n = count_of(2);
SELECT CASE WHEN n > 5 THEN share_of(0) ELSE share_of(4) END FROM parts ORDER BY n;
SELECT share_of(0);
--> error 22012
SELECT own_count_of(1);
--> error 42501
BEGIN;
SELECT bump(1, 10);
SELECT count_of(1), count_of(2), count_of(9);
ROLLBACK;

RESET ROLE;
REVOKE EXECUTE ON FUNCTION bump(int, int), count_of(int) FROM PUBLIC;
SET ROLE awaiting;
SELECT bump(1);
--> error 42501
SELECT count_of(1), count_of(2), count_of(9);
--> error 42501
RESET ROLE;
SELECT * FROM counters ORDER BY id;
DROP OWNED BY awaiting; DROP ROLE awaiting;
