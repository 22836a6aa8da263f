-- The routines of an INSERT see the rows of the transaction's earlier INSERTs, wherever they are called.

-- A default.
CREATE FUNCTION in_a() RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM a); END';
CREATE TABLE a (id int, n int8 DEFAULT in_a());
BEGIN;
INSERT INTO a VALUES (1);
INSERT INTO a VALUES (2);
INSERT INTO a VALUES (3);
INSERT INTO a VALUES (4, 0);
INSERT INTO a VALUES (5, DEFAULT);
INSERT INTO a VALUES (6, DEFAULT);
COMMIT;
SELECT * FROM a ORDER BY 1;

-- A check.
CREATE FUNCTION in_c() RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM c); END';
CREATE TABLE c (id int CHECK (in_c() < 2));
BEGIN;
INSERT INTO c VALUES (1);
INSERT INTO c VALUES (2);
INSERT INTO c VALUES (3);
--> error 23514
ROLLBACK;

-- RETURNING.
CREATE FUNCTION in_f() RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM f); END';
CREATE TABLE f (id int);
BEGIN;
INSERT INTO f VALUES (1) RETURNING id;
INSERT INTO f VALUES (2) RETURNING id;
INSERT INTO f VALUES (3) RETURNING in_f() >= 2;
COMMIT;
SELECT * FROM f ORDER BY 1;

-- The time of the statement.
CREATE DOMAIN stamp AS timestamptz DEFAULT statement_timestamp();
CREATE TABLE g (id int, at stamp);
BEGIN;
INSERT INTO g VALUES (1);
INSERT INTO g VALUES (2);
INSERT INTO g VALUES (3);
COMMIT;
SELECT count(DISTINCT at) FROM g;

-- A setting that an earlier INSERT has changed.
CREATE TABLE h (id text, tenant text DEFAULT current_setting('app.tenant', true));
BEGIN;
INSERT INTO h VALUES ('1');
INSERT INTO h VALUES ('2');
INSERT INTO h VALUES (set_config('app.tenant', '3', true));
INSERT INTO h VALUES ('4');
COMMIT;
SELECT tenant FROM h WHERE id = '4';

-- Within a routine.
DO 'BEGIN FOR i IN 7..9 LOOP INSERT INTO a VALUES (i); END LOOP; END';
SELECT * FROM a ORDER BY 1;
DO 'DECLARE n int; BEGIN FOR i IN 1..4 LOOP n := in_f(); INSERT INTO f VALUES (n * 10); END LOOP; END';
SELECT * FROM f ORDER BY 1;
