-- Forms that only PostgreSQL's own grammar reads rightly.
CREATE TABLE a (id int PRIMARY KEY, tags int[], note NATIONAL CHARACTER VARYING (10), grid int[3][3]);
CREATE TABLE b (id int); CREATE TABLE c (id int DEFAULT 7);
INSERT INTO a (id, note) VALUES (1, 'one'), (2, 'two'), (3, 'three');
INSERT INTO b VALUES (2), (3); INSERT INTO c VALUES (3), (4);

-- A join takes the nearest ON that is left.
SELECT a.id, b.id, c.id FROM a LEFT JOIN b CROSS JOIN c ON a.id = b.id AND b.id = c.id ORDER BY 1;
SELECT a.id, b.id FROM a LEFT JOIN b NATURAL JOIN c ON a.id = b.id ORDER BY 1;
SELECT a.id, b.id, c.id FROM a LEFT JOIN b JOIN c ON b.id = c.id ON a.id = b.id ORDER BY 1;
SELECT count(*) FROM a *, ONLY b, ONLY (c);

-- Precedence.
SELECT NOT EXISTS (SELECT 1) IS NULL, 2 OPERATOR(pg_catalog.*) 3 + 4, - 2 ^ 2, 1 < 2 IS TRUE, 2 BETWEEN 1 AND 3 = true;

-- Clauses and calls with keywords.
SELECT id FROM a ORDER BY id FETCH FIRST (1 + 1) ROWS ONLY;
SELECT id FROM a ORDER BY id OFFSET 1 ROW FETCH NEXT ROW ONLY;
SELECT substring('abcdef' FOR 2 FROM 3), trim(TRAILING 'xax', 'x'), trim(FROM ' a '), position('c' IN 'abc');
SELECT * FROM json_to_record('{"x": 1}') AS (x int);
SELECT UNION SELECT;
SELECT 1 AS select, 2 desc, 3 table;
SELECT id FROM a WHERE order;
--> error 42601
DELETE FROM b false;
--> error 42601

-- Subscripts.
SELECT ARRAY[[1, 2], [3, 4]], (ARRAY[[1, 2], [3, 4]])[1][2], (ARRAY[[1, 2], [3, 4]])[1:2][2:];
INSERT INTO a (id, tags[1], grid) VALUES (4, 5, '{{1,2},{3,4}}');
UPDATE a SET grid[1][2] = 9, (note, tags[2]) = ('four', 6) WHERE id = 4 RETURNING *;

-- Writes and definitions.
MERGE INTO c USING (VALUES (9)) v (id) ON c.id = v.id WHEN NOT MATCHED THEN INSERT DEFAULT VALUES;
SELECT id FROM c ORDER BY id;
CREATE TABLE counted (id int NOT NULL);
ALTER TABLE counted ADD note text, ALTER id ADD GENERATED ALWAYS AS IDENTITY (START 5), ALTER note SET DEFAULT 'n';
INSERT INTO counted DEFAULT VALUES RETURNING *;
CREATE TABLE unfinished (id int DEFAULT NOT NULL);
--> error 42601

-- The definition of a view is SQL that a client can send again.
CREATE VIEW with_row AS SELECT id FROM a WHERE ROW(id, note) = ROW(1, 'one') OR (id, id) IN ((2, 2));
CREATE VIEW with_only AS SELECT j.id FROM ONLY a JOIN b USING (id) AS j WHERE note SIMILAR TO 't%' FOR NO KEY UPDATE;
CREATE VIEW with_frame AS SELECT id, sum(id) OVER w FROM a
  WINDOW w AS (ORDER BY id ROWS 1 PRECEDING EXCLUDE CURRENT ROW);
CREATE VIEW with_nothing AS SELECT FROM a;
CREATE VIEW with_variadic AS SELECT concat(VARIADIC ARRAY[id, 0]) AS joined, note IS NOT UNKNOWN AS known
  FROM (SELECT id, id > 1 AS note FROM a) x;
SELECT viewname FROM pg_views WHERE schemaname = current_schema AND definition ILIKE '%meridian%';
DO $$ DECLARE v record; BEGIN FOR v IN SELECT * FROM pg_views WHERE schemaname = current_schema
  LOOP EXECUTE format('CREATE VIEW %I AS %s', v.viewname || '_again', v.definition); END LOOP; END $$;
SELECT * FROM with_row_again ORDER BY id;
SELECT * FROM with_only_again ORDER BY id;
SELECT * FROM with_frame_again ORDER BY id;
SELECT count(*) FROM with_nothing_again;
SELECT * FROM with_variadic_again ORDER BY joined;
