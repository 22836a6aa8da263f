-- A SELECT with neither a list nor FROM.
SELECT WHERE true;
SELECT WHERE false;
SELECT LIMIT 1;
SELECT count(*) FROM (SELECT) x;
SELECT count(*) FROM (SELECT OFFSET 1) x;
SELECT count(*) FROM (SELECT HAVING count(*) = 1) x;
SELECT count(*) FROM (SELECT GROUP BY ()) x;
SELECT count(*) FROM (SELECT ORDER BY random()) x;
SELECT count(*) FROM (SELECT FETCH FIRST 1 ROW ONLY) x;
SELECT count(*) FROM (SELECT WHERE true UNION ALL SELECT WHERE true) x;
WITH c AS (SELECT 1) SELECT WHERE EXISTS (SELECT FROM c);
CREATE VIEW others AS SELECT i FROM generate_series(1, 3) i WHERE EXISTS (SELECT WHERE i IS DISTINCT FROM 2);
SELECT * FROM others ORDER BY i;

-- The word as a name.
SELECT 1 AS select WHERE true;
SELECT (x.select) FROM (SELECT 1 AS select) x ORDER BY x.select LIMIT 1;

-- At the end of a statement.
SELECT;
SELECT WHERE true UNION ALL SELECT;
SELECT 1 AS select;
CREATE TABLE labeled ("select" int, other int);
UPDATE labeled SET other = labeled.select;
DO $$ DECLARE n int; BEGIN n := ; END $$;
--> error 42601
