CREATE TABLE sites (id int PRIMARY KEY, name text);

-- The semicolons within BEGIN ATOMIC end no statement, and the END of a CASE ends no body.
CREATE FUNCTION parity(n int) RETURNS text IMMUTABLE BEGIN ATOMIC SELECT CASE WHEN n % 2 = 0 THEN 'even' ELSE 'odd;' END; END;
CREATE FUNCTION one() RETURNS int LANGUAGE sql BEGIN ATOMIC ; ; RETURN 1; ; END;
CREATE PROCEDURE idle() BEGIN ATOMIC END;
CREATE OR REPLACE PROCEDURE put(n int, label text) LANGUAGE sql
BEGIN ATOMIC DELETE FROM sites WHERE id = -n; INSERT INTO sites VALUES (n, label) ON CONFLICT (id) DO UPDATE SET name = sites.name || label; END;
CREATE FUNCTION renamed(n int) RETURNS SETOF sites
BEGIN ATOMIC UPDATE sites SET name = parity(renamed.n) WHERE id = n; WITH sites AS (SELECT * FROM sites WHERE id > (SELECT * FROM one())) SELECT * FROM sites; END;
SELECT parity(1), parity(2), one();
CALL idle();
CALL put(1, 'roof');
CALL put(1, 'top');
CALL put(2, 'yard');
SELECT * FROM renamed(2);

-- A script goes on behind the body.
CREATE FUNCTION two() RETURNS int BEGIN ATOMIC SELECT 1; SELECT 2; END; INSERT INTO sites VALUES (two() + 1, 'cellar');
SELECT * FROM sites ORDER BY id;

-- The names mean what they meant to their creator.
CREATE SCHEMA atomic_other;
CREATE TABLE atomic_other.sites (id int PRIMARY KEY, name text);
CREATE FUNCTION atomic_other.parity(n int) RETURNS text RETURN 'other';
SET search_path = atomic_other;
CALL s.put(4, 'shed');
SELECT * FROM s.renamed(3) ORDER BY id;
SELECT count(*) FROM sites;
SET search_path = s;
DROP SCHEMA atomic_other CASCADE;

CREATE FUNCTION wrong() RETURNS int BEGIN ATOMIC SELECT 1 END;
--> error 42601
CREATE FUNCTION wrong() RETURNS int BEGIN ATOMIC SELECT 1 +; END;
--> error 42601
CREATE FUNCTION wrong() RETURNS int BEGIN ATOMIC SELECT 1; END STRICT;
--> error 42601
CREATE FUNCTION wrong() RETURNS int BEGIN ATOMIC SELECT id FROM missing; END;
--> error 42P01
CREATE FUNCTION wrong() RETURNS int AS 'SELECT 1' BEGIN ATOMIC SELECT 1; END;
--> error 42P13
CREATE FUNCTION wrong() RETURNS int LANGUAGE plpgsql BEGIN ATOMIC SELECT 1; END;
--> error 42P13
