-- crosstab of the extension tablefunc.
CREATE EXTENSION tablefunc SCHEMA public;
SET search_path = s, public;
CREATE TABLE m (time int NOT NULL, site text, sensor text, v numeric);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 2);
INSERT INTO m VALUES (1, 'a', 'x', 1.50), (2, 'a', 'y', 2), (3, 'a', 'z', 3), (4, 'b', 'y', NULL), (5, 'b', 'z', 5),
  (6, NULL, 'x', 6), (7, NULL, NULL, 7), (8, 'a', 'x', 8);

-- With one query, the values of a name fill the columns from the left. Only consecutive rows belong together.
SELECT * FROM crosstab('SELECT site, sensor, v FROM m ORDER BY 1, time') AS c(site text, first numeric, second numeric);
SELECT * FROM public.crosstab('SELECT site, sensor, v FROM m ORDER BY time', 2) AS c(site text, a numeric(3, 1), b numeric, c numeric, d numeric);
SELECT * FROM crosstab('SELECT NULL::int, 1, NULL::date') AS c(n int, day date);
SELECT * FROM crosstab('SELECT 1 WHERE false') AS c(n int, v int);
SELECT * FROM crosstab(NULL) AS c(n int, v int);
SELECT * FROM crosstab('SELECT site, v FROM m') AS c(site text, v numeric);
--> error 22023
SELECT * FROM crosstab('SELECT site, sensor, v FROM m') AS c(site int, v numeric);
--> error 42804
SELECT * FROM crosstab('SELECT site, sensor, v FROM m') AS c(site text, v int);
--> error 42601
SELECT * FROM crosstab('SELECT site, sensor, v FROM m') AS c(site text);
--> error 42601
SELECT * FROM crosstab('SELECT site, sensor, v FROM m');
--> error 42601
SELECT crosstab('SELECT site, sensor, v FROM m');
--> error 0A000
SELECT * FROM crosstab('DELETE FROM m RETURNING site, sensor, v') AS c(site text, v numeric);
--> error 0A000
SELECT * FROM crosstab('SELECT * FROM missing') AS c(site text, v numeric);
--> error 42P01

-- A second query names the columns' categories. Further columns come from a name's first row, and types are converted.
SELECT * FROM crosstab('SELECT site, sensor, v FROM m ORDER BY 1, time', $$VALUES ('z'), ('x'), ('w')$$) AS c(site text, z int, x float8, w text);
SELECT * FROM crosstab('SELECT site, time, time > 1, sensor, v FROM m ORDER BY 1, time',
  'SELECT DISTINCT sensor FROM m WHERE sensor IS NOT NULL ORDER BY 1') AS c(site varchar(1), since int8, late text, x numeric, y numeric, z numeric);
SELECT * FROM crosstab($$SELECT '2024-01-01'::timestamptz, n, ARRAY[n] FROM generate_series(1, 2) n$$, 'SELECT generate_series(2, 1, -1)')
  AS c(time timestamptz, two int[], one int8[]);
SELECT * FROM crosstab('SELECT site, sensor, v FROM m WHERE false', 'SELECT 1 WHERE false') AS c(site text, x int);
SELECT * FROM crosstab('SELECT site, sensor, v FROM m', NULL::text) AS c(site text, x int);
SELECT * FROM crosstab('SELECT site, sensor, v FROM m WHERE time = 1', $$VALUES ('x')$$) AS c(site text, x int);
--> error 22P02
SELECT * FROM crosstab('SELECT site, sensor, v FROM m', $$VALUES ('x'), ('x')$$) AS c(site text, x int, y int);
--> error 42710
SELECT * FROM crosstab('SELECT site, sensor, v FROM m', $$VALUES ('x'), (NULL)$$) AS c(site text, x int, y int);
--> error 42601
SELECT * FROM crosstab('SELECT site, sensor, v FROM m', $$VALUES ('x'), ('y')$$) AS c(site text, x int);
--> error 42601
SELECT * FROM crosstab('SELECT site, sensor, v FROM m', 'SELECT 1, 2') AS c(site text, x int);
--> error 42601
SELECT * FROM crosstab('SELECT site, sensor, v FROM m', 'SELECT 1 WHERE false') AS c(site text, x int);
--> error 42601
SELECT * FROM crosstab('SELECT site, v FROM m', 'SELECT 1') AS c(site text, x int);
--> error 22023

-- In joins, views, writes and routines, and after the transaction's own writes.
SELECT last, c.* FROM generate_series(1, 2) last, crosstab(format('SELECT site, 0, time FROM m WHERE time <= %s ORDER BY time', last))
  AS c(site text, a int, b int) ORDER BY last;
SELECT * FROM crosstab('SELECT 1, 2, 3') AS a(n int, v int) JOIN crosstab('SELECT 1, 2, 3') AS b(n int, v int, w int) USING (n);
CREATE VIEW wide AS SELECT * FROM crosstab('SELECT site, sensor, v FROM s.m ORDER BY 1, time', $$VALUES ('x'), ('y')$$) AS c(site text, x numeric, y numeric);
BEGIN;
INSERT INTO m VALUES (9, 'c', 'y', 9);
CREATE TABLE copied AS SELECT * FROM wide WHERE y > 0;
COMMIT;
SELECT * FROM copied;
CREATE FUNCTION sites() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM wide); END $$;
SELECT sites();

-- The queries have the rights of the caller, also within a view.
CREATE ROLE pivot_reader;
GRANT USAGE ON SCHEMA s TO pivot_reader;
GRANT SELECT ON wide TO pivot_reader;
SET ROLE pivot_reader;
SELECT * FROM wide;
--> error 42501
RESET ROLE;
GRANT SELECT ON m TO pivot_reader;
SET ROLE pivot_reader;
SELECT * FROM wide;
RESET ROLE;
DROP OWNED BY pivot_reader;
DROP ROLE pivot_reader;
DROP VIEW wide;
DROP EXTENSION tablefunc;

-- A user's function of that name keeps it.
CREATE FUNCTION crosstab(text) RETURNS text LANGUAGE sql AS 'SELECT upper($1)';
SELECT crosstab('own');
