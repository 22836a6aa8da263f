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

-- The clauses behind a query in parentheses belong to that query.
CREATE TABLE five AS SELECT n FROM generate_series(1, 5) n;
(SELECT n FROM five LIMIT 2) ORDER BY n DESC;
((SELECT n FROM five LIMIT 2)) ORDER BY -n;
(SELECT n FROM five ORDER BY n LIMIT 2) OFFSET 1;
(SELECT n FROM five ORDER BY n FETCH FIRST 2 ROWS ONLY) OFFSET 2;
((SELECT n FROM five OFFSET 1) LIMIT 2) ORDER BY n DESC;
(WITH w AS (TABLE five) SELECT n FROM w UNION SELECT 9 LIMIT 2) ORDER BY 1 DESC;
(SELECT n FROM five LIMIT 1 FOR UPDATE) ORDER BY five.n DESC FOR SHARE;
SELECT ((SELECT n FROM five LIMIT 1) ORDER BY n DESC), array((VALUES (1), (2), (3) LIMIT 2) ORDER BY 1 DESC);
CREATE VIEW greatest_two AS (SELECT n FROM five LIMIT 2) ORDER BY n DESC;
DO $$ BEGIN EXECUTE 'CREATE VIEW greatest_again AS ' || pg_get_viewdef('greatest_two'); END $$;
SELECT * FROM greatest_two UNION ALL SELECT * FROM greatest_again ORDER BY 1;
--! (SELECT n FROM five ORDER BY n LIMIT 2) ORDER BY n DESC;
--> 2; 1

SELECT percentile_disc(0.5 ORDER BY n) WITHIN GROUP (ORDER BY n) FROM five;
--> error 42601
SELECT percentile_disc(DISTINCT 0.5) WITHIN GROUP (ORDER BY n) FROM five;
--> error 42601
SELECT rank(VARIADIC ARRAY[1]) WITHIN GROUP (ORDER BY n) FROM five;
--> error 42601

-- The functions without parentheses, in FROM.
SELECT a = current_user, b = session_user, c = current_role, d = current_catalog, e = current_schema, f = user
  FROM current_user a, session_user b, current_role c, current_catalog d, current_schema e, user f;
SELECT "current_date" = current_date, "localtime" = localtime, "user" = user FROM current_date, LATERAL localtime, user;
SELECT x = current_timestamp(1), n, y = localtimestamp, z = current_time
  FROM current_timestamp(1) WITH ORDINALITY AS c (x, n), localtimestamp y, current_time z;
CREATE VIEW who AS SELECT * FROM user, CURRENT_DATE AS today, session_user;
SELECT pg_get_viewdef('who') LIKE '%USER%CURRENT_DATE%SESSION_USER%';
CREATE VIEW stamp AS SELECT * FROM localtimestamp(0);
CREATE TABLE "user" (id int); CREATE TABLE "session_user" (id int);
SELECT "user" = user, today = current_date, "session_user" = session_user, (SELECT count(*) FROM stamp) FROM who;
SELECT count(*) FROM session_user;
--! SELECT count(id) FROM user;
--> 0

-- The attributes of a constraint come in any order.
ALTER TABLE five ADD CHECK (n > 0) NOT VALID NO INHERIT, ADD CHECK (n < 9) NOT DEFERRABLE NO INHERIT NOT VALID NO INHERIT;
CREATE TABLE checked (n int, CHECK (n > 0) INITIALLY IMMEDIATE NO INHERIT, UNIQUE (n) NOT DEFERRABLE NOT DEFERRABLE);
INSERT INTO five VALUES (9);
--> error 23514
ALTER TABLE five ADD UNIQUE (n) NO INHERIT;
--> error 0A000
ALTER TABLE five ADD UNIQUE (n) DEFERRABLE NOT DEFERRABLE;
--> error 42601
ALTER TABLE five ADD m int UNIQUE NOT DEFERRABLE NOT DEFERRABLE;
--> error 42601
