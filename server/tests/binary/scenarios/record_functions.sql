CREATE TABLE sites (id int PRIMARY KEY, name text);
INSERT INTO sites VALUES (1, 'roof'), (2, 'cellar'), (3, 'yard');

-- The caller defines the columns of a function that returns any record.
CREATE FUNCTION rows_of(query text) RETURNS SETOF record LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY EXECUTE query; END $$;
SELECT * FROM rows_of('SELECT * FROM sites') AS t (id int, name text) ORDER BY id;
SELECT * FROM rows_of('SELECT 1.5, ARRAY[1, 2], date ''2024-03-01''') AS t (a numeric, b int[], c date);
SELECT * FROM rows_of('SELECT name FROM sites') AS (name text) ORDER BY name;
SELECT * FROM rows_of('SELECT 1 WHERE false') AS t (a int);
SELECT * FROM rows_of('SELECT 1') AS one (a int), rows_of('SELECT ''x'', true') AS other (b text, c boolean);
SELECT id, t.* FROM sites, rows_of('SELECT 10 * ' || id) AS t (tens int) ORDER BY id;
SELECT * FROM ROWS FROM (rows_of('SELECT id FROM sites ORDER BY id') AS (id int), generate_series(7, 8)) WITH ORDINALITY ORDER BY 3;
SELECT * FROM rows_of('SELECT 1, 2') AS t (a int);
--> error 42804
SELECT * FROM rows_of('SELECT 1');
--> error 42601
SELECT rows_of('SELECT 1');
--> error 0A000

CREATE FUNCTION each_site() RETURNS SETOF record LANGUAGE plpgsql
AS $$ DECLARE r record; BEGIN FOR r IN SELECT name, id FROM sites LOOP RETURN NEXT r; END LOOP; END $$;
SELECT * FROM each_site() AS t (name text, id int) WHERE id > 1 ORDER BY id;

CREATE FUNCTION either(n int) RETURNS record LANGUAGE plpgsql
AS $$ DECLARE r record; BEGIN IF n = 0 THEN RETURN NULL; ELSIF n = 1 THEN RETURN (1, 'one'::text); END IF; SELECT 2, 3, 4 INTO r; RETURN r; END $$;
SELECT * FROM either(0) AS t (a int, b text);
SELECT * FROM either(1) AS t (a int, b text);
SELECT * FROM either(2) AS t (a int, b int, c int);

-- In SQL, the last statement gives the rows.
CREATE FUNCTION site(n int) RETURNS record LANGUAGE sql STABLE AS 'SELECT * FROM sites WHERE id = n';
CREATE FUNCTION indexed(anyarray) RETURNS SETOF record LANGUAGE sql AS 'SELECT i, $1[i] FROM generate_subscripts($1, 1) i';
CREATE FUNCTION add_site(n int) RETURNS record LANGUAGE sql AS $$ INSERT INTO sites VALUES (n, 'new') RETURNING * $$;
SELECT * FROM site(2) AS t (id int, name text);
SELECT * FROM site(9) AS t (id int, name text);
SELECT * FROM indexed(ARRAY['a', 'b']) AS t (place numeric(4, 2), letter text) ORDER BY place;
SELECT * FROM add_site(4) AS t (id bigint, name text);
SELECT count(*) FROM sites;

PREPARE named AS SELECT name FROM site($1) AS t (id int, name text);
EXECUTE named(1);
EXECUTE named(2);
EXECUTE named(3);
DEALLOCATE named;

CREATE VIEW second_site AS SELECT * FROM site(2) AS t (id int, name text);
SELECT * FROM second_site;
SELECT prorettype::regtype::text, pg_get_function_result(oid) FROM pg_proc WHERE proname IN ('rows_of', 'either') ORDER BY proname;
