CREATE TABLE sites (id int PRIMARY KEY, name text);
INSERT INTO sites VALUES (1, 'roof'), (2, 'cellar'), (3, 'yard');
CREATE FUNCTION first_sites(n int) RETURNS SETOF sites LANGUAGE sql STABLE AS 'SELECT * FROM sites WHERE id <= n ORDER BY id';
CREATE FUNCTION site_of(n int) RETURNS sites LANGUAGE sql STABLE AS 'SELECT * FROM sites WHERE id = n';
CREATE FUNCTION doubled(n int, OUT twice int) LANGUAGE plpgsql AS 'BEGIN twice := 2 * n; END';

-- The rows of the functions stand side by side, and the shorter ones are filled with NULL.
SELECT * FROM ROWS FROM (generate_series(1, 2));
SELECT * FROM ROWS FROM (generate_series(1, 3), unnest(ARRAY['a', 'b'])) WITH ORDINALITY AS r (n, letter, place) ORDER BY place;
SELECT * FROM ROWS FROM (unnest(ARRAY[1, 2], ARRAY['a']), generate_series(5, 7)) AS r (a, b, c) ORDER BY c;
SELECT * FROM ROWS FROM (first_sites(2), generate_series(1, 3), jsonb_each('{"k": 1}')) WITH ORDINALITY ORDER BY ordinality;
SELECT count(*) FROM ROWS FROM (generate_series(1, 0), unnest(NULL::int[]));

-- A function that returns no set has one row.
SELECT * FROM ROWS FROM (upper('a'), generate_series(1, 2), coalesce(NULL, 1.50), nullif(1, 1)) ORDER BY 2;
SELECT * FROM ROWS FROM (string_to_array('a,b', ','), site_of(2), doubled(4), generate_series(1, 2)) ORDER BY 5;
SELECT * FROM ROWS FROM (abs(-1), lower('B')) WITH ORDINALITY;

-- Columns have the names of their functions, and the relation that of the first one.
SELECT to_json(r) FROM ROWS FROM (generate_series(1, 1), upper('a'), doubled(1)) WITH ORDINALITY r;
SELECT generate_series.upper FROM ROWS FROM (generate_series(1, 1), upper('a'));
SELECT n FROM ROWS FROM (generate_series(1, 2)) n ORDER BY n;

-- Each function has its own definitions of columns.
SELECT * FROM ROWS FROM (jsonb_to_recordset('[{"a": 1, "b": "x"}, {"a": 2}]') AS (a int, b text), generate_series(7, 9))
    AS r (p, q, n) ORDER BY n;
SELECT * FROM ROWS FROM (json_to_record('{"a": 1}') AS (a int), json_to_recordset('[{"b": 2}, {"b": 3}]') AS (b int)) ORDER BY b;
SELECT * FROM ROWS FROM (jsonb_to_recordset('[{"a": 5}, {"a": 6}]') AS (a int)) WITH ORDINALITY AS r (v, place) ORDER BY place;
SELECT * FROM ROWS FROM (jsonb_to_recordset('[]'), generate_series(1, 2));
--> error 42601
SELECT * FROM ROWS FROM (jsonb_to_recordset('[]') AS (a));
--> error 42601
SELECT * FROM ROWS FROM (sum(1), generate_series(1, 2));
--> error 42803

-- The arguments may name earlier relations.
SELECT id, r.* FROM sites, ROWS FROM (generate_series(1, id), regexp_split_to_table(name, 'l+'), upper(name)) r ORDER BY 1, 2, 3;
SELECT id, r.* FROM sites LEFT JOIN LATERAL ROWS FROM (generate_series(2, id), generate_series(3, id)) r (a, b) ON true ORDER BY 1, 2;

-- Views keep the form.
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE VIEW paired AS SELECT * FROM ROWS FROM (jsonb_to_recordset('[{"It''s": "high"}]') AS ("It's" mood), upper('a'), generate_series(1, 2))
    WITH ORDINALITY;
CREATE VIEW numbered AS SELECT * FROM ROWS FROM (jsonb_to_recordset('[{"a": 5}]') AS (a int)) WITH ORDINALITY AS r (v, place);
CREATE VIEW listed AS SELECT * FROM ROWS FROM (first_sites(2), generate_series(8, 9));
CREATE VIEW addressed AS SELECT r.*, ctid IS NOT NULL AS has_address
    FROM sites, ROWS FROM (json_to_record('{"It''s": "low"}') AS ("It's" mood), doubled(id)) r;
SET search_path = public;
SELECT * FROM s.paired ORDER BY ordinality;
SELECT * FROM s.numbered;
SELECT * FROM s.addressed ORDER BY twice;
SET search_path = s;
DROP VIEW addressed;
DROP TYPE mood;
--> error 2BP01
DROP FUNCTION first_sites;
--> error 2BP01

-- A view follows the columns of its rows, and protects them. `moved_columns.sql` has more changes of row types.
ALTER TABLE sites RENAME name TO label;
SELECT * FROM listed ORDER BY id;
ALTER TABLE sites DROP COLUMN label;
--> error 2BP01
