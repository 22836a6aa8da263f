-- Strings, names, numbers and operators end where PostgreSQL's do.
CREATE TABLE u (a text);
INSERT INTO u SELECT E'a'
  'b\'';
INSERT INTO u VALUES ('c' -- The string goes on.
  'd'), (E'\303\251\xC3\xa9'), (E'\uD83D\uDE00'), (U&'!0064!!' UESCAPE '!');
SELECT a FROM u ORDER BY a COLLATE "C";
SELECT E'\303';
--> error 22021
SELECT E'\u00';
--> error 22025
SELECT U&'\D83D';
--> error 42601
SELECT U&"*0061" UESCAPE '*' FROM u WHERE a = 'cd';
CREATE VIEW decoded AS SELECT E'\303\251\\' AS a, U&'\D83D\DE00\\''' AS b;
SELECT * FROM decoded;

-- A comment may follow an operator directly.
SELECT 'a'||-- b
  'c', 2>/* d */1, 3>--1
  4;
SELECT int4range(3, 5)&>int4range(1, 9);
CREATE TYPE pair AS (_a int, b int);
SELECT (ROW(1, 2)::pair)._a;
SELECT 0X1F;
--> error 42601
CREATE FUNCTION total(_last int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE s int := 0; BEGIN
  FOR i IN 1.._last LOOP FOR j IN REVERSE i..-1 LOOP s := s+j; END LOOP; END LOOP; RETURN s; END $$;
SELECT total(4);

-- Forms of earlier releases that PostgreSQL 15 rejects.
--! SELECT 1_000, 2^-1, 1!=-1, 1==1, 7a;
--> 1000|0.5|t|t|7

-- The side of TRIM holds before a list.
SELECT trim(TRAILING 'xax', 'x'), trim(LEADING 'xax', 'x'), trim(BOTH 'xax', 'x'), trim(LEADING concat('x', 'a') FROM 'xab');

-- A schema's name may hold a comma or a quote.
CREATE SCHEMA "s,x";
CREATE SCHEMA "s""y";
CREATE TABLE "s,x".u AS SELECT 1 AS a;
SET search_path = "s,x", "s""y", s;
SELECT a, current_schemas(false)::text FROM u;
SET SCHEMA 's"y';
SELECT current_schema();
SET search_path = s;
DROP SCHEMA "s,x", "s""y" CASCADE;

-- Only the limits that were those of the old type follow a sequence's new type.
CREATE SEQUENCE own_limit MAXVALUE 3;
CREATE SEQUENCE up;
CREATE SEQUENCE down INCREMENT -1;
ALTER SEQUENCE own_limit AS integer;
ALTER SEQUENCE up AS smallint;
ALTER SEQUENCE down AS integer;
SELECT sequencename, min_value, max_value FROM pg_sequences WHERE schemaname = 's' ORDER BY 1;
