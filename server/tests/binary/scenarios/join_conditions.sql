-- Only CROSS and NATURAL joins go without ON or USING, and they take neither.
CREATE TABLE a (id int); CREATE TABLE b (id int); CREATE TABLE c (id int);
INSERT INTO a VALUES (1), (2); INSERT INTO b VALUES (2), (3); INSERT INTO c VALUES (2);
DELETE FROM a WHERE id IN (SELECT x.id FROM a x JOIN b);
--> error 42601
SELECT count(*) FROM a INNER JOIN b;
--> error 42601
SELECT count(*) FROM a LEFT JOIN b WHERE a.id = b.id;
--> error 42601
SELECT count(*) FROM a RIGHT OUTER JOIN b;
--> error 42601
SELECT count(*) FROM a FULL JOIN b;
--> error 42601
SELECT count(*) FROM a LEFT SEMI JOIN b;
--> error 42601
SELECT count(*) FROM a LEFT ANTI JOIN b;
--> error 42601
SELECT count(*) FROM a LEFT JOIN LATERAL (SELECT a.id) x;
--> error 42601
SELECT count(*) FROM (a JOIN b) JOIN c ON true;
--> error 42601
SELECT count(*) FROM a JOIN b JOIN c ON b.id = c.id;
--> error 42601
SELECT count(*) FROM a JOIN b CROSS JOIN c;
--> error 42601
SELECT count(*) FROM a JOIN b, c;
--> error 42601
UPDATE a SET id = 0 FROM b JOIN c;
--> error 42601
DELETE FROM a USING b JOIN c;
--> error 42601
MERGE INTO a USING b JOIN c ON true WHEN MATCHED THEN DELETE;
--> error 42601
INSERT INTO a VALUES ((SELECT count(*) FROM b JOIN c));
--> error 42601
INSERT INTO a VALUES (5) RETURNING (SELECT count(*) FROM b JOIN c);
--> error 42601
COPY (SELECT 1 FROM a JOIN b) TO STDOUT;
--> error 42601

-- Nothing new is stored with such a join.
CREATE VIEW v AS SELECT a.id FROM a JOIN b;
--> error 42601
CREATE MATERIALIZED VIEW v AS SELECT a.id FROM a JOIN b;
--> error 42601
CREATE TABLE v AS SELECT a.id FROM a JOIN b;
--> error 42601
CREATE POLICY p ON a USING (EXISTS (SELECT FROM b JOIN c));
--> error 42601
CREATE POLICY p ON a WITH CHECK (EXISTS (SELECT FROM b JOIN c));
--> error 42601
CREATE FUNCTION f() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM a JOIN b';
--> error 42601
CREATE FUNCTION f() RETURNS bigint RETURN (SELECT count(*) FROM a JOIN b);
--> error 42601
CREATE FUNCTION f() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM a JOIN b); END'; SELECT f();
--> error 42601
CREATE PROCEDURE run(statement text) LANGUAGE plpgsql AS 'BEGIN EXECUTE statement; END';
CALL run('DELETE FROM a USING b JOIN c');
--> error 42601
DO 'BEGIN PERFORM FROM a JOIN b; END';
--> error 42601
PREPARE p AS SELECT 1 FROM a JOIN b;
--> error 42601

SELECT count(*) FROM a CROSS JOIN b ON true;
--> error 42601
SELECT count(*) FROM a CROSS JOIN b USING (id);
--> error 42601
SELECT count(*) FROM a NATURAL JOIN b ON true;
--> error 42601
SELECT count(*) FROM a NATURAL LEFT JOIN b USING (id);
--> error 42601
SELECT count(*) FROM a NATURAL CROSS JOIN b;
--> error 42601
SELECT count(*) FROM a JOIN b ON true ON true;
--> error 42601

-- A condition may follow those of further joins.
SELECT * FROM a JOIN b JOIN c ON b.id = c.id ON a.id = b.id;
SELECT * FROM a LEFT JOIN b JOIN c USING (id) USING (id);
SELECT * FROM a LEFT JOIN b JOIN c ON b.id = c.id CROSS JOIN c d ON a.id = b.id;
SELECT * FROM a JOIN b LEFT JOIN c JOIN c d ON true ON b.id = c.id ON a.id < b.id;
SELECT * FROM a CROSS JOIN b JOIN c ON a.id = c.id;
SELECT * FROM a NATURAL JOIN b NATURAL FULL JOIN c;
MERGE INTO a USING b JOIN c ON b.id = c.id ON a.id = b.id WHEN MATCHED THEN DELETE;
TABLE a;
