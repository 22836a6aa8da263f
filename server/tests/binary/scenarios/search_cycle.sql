-- SEARCH and CYCLE of recursive queries.
CREATE TABLE pipes (source int, target int, label text);
INSERT INTO pipes VALUES (1, 2, 'b'), (1, 3, 'a'), (2, 4, 'c'), (3, 5, 'd'), (4, 1, 'back');
WITH RECURSIVE down AS (SELECT * FROM pipes WHERE source = 1 UNION ALL SELECT p.* FROM pipes p JOIN down d ON p.source = d.target AND p.target <> 1)
SEARCH DEPTH FIRST BY label, target SET place SELECT * FROM down ORDER BY place;
WITH RECURSIVE down (node) AS (VALUES (1::bigint) UNION SELECT target FROM pipes, down WHERE source = node AND target <> 1)
SEARCH BREADTH FIRST BY node SET place SELECT * FROM down ORDER BY place;
WITH RECURSIVE down (node) AS (SELECT 1 UNION ALL SELECT target FROM pipes, down WHERE source = node)
CYCLE node SET is_cycle USING path SELECT * FROM down ORDER BY path;
-- A star in the recursive term leaves the added columns out.
WITH RECURSIVE same (n) AS (SELECT 1 UNION ALL SELECT * FROM same) CYCLE n SET "Seen" TO 'it''s' DEFAULT 'no' USING path SELECT * FROM same ORDER BY path;
CREATE VIEW reached AS WITH RECURSIVE down (node) AS (SELECT 2 UNION ALL SELECT target FROM pipes JOIN down ON source = node)
SEARCH DEPTH FIRST BY node SET place CYCLE node SET again TO 1 DEFAULT 0 USING path SELECT node, again, cardinality(place) AS depth FROM down;
SELECT * FROM reached ORDER BY depth, node;
SELECT DISTINCT source, (WITH RECURSIVE down (node) AS (SELECT o.source UNION ALL SELECT target FROM pipes, down WHERE source = node)
    CYCLE node SET again USING path SELECT bool_or(again) FROM down) FROM pipes o ORDER BY 1;

WITH RECURSIVE r (n) AS (SELECT 1) CYCLE n SET again USING path TABLE r;
--> error 42601
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n FROM r) CYCLE m SET again USING path TABLE r;
--> error 42601
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n FROM r) CYCLE n, n SET again USING path TABLE r;
--> error 42701
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT 2 FROM r) CYCLE n SET n USING path TABLE r;
--> error 42601
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n FROM r) CYCLE n SET again TO true DEFAULT 2 USING path TABLE r;
--> error 42804
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n FROM (TABLE r) inside) CYCLE n SET again USING path TABLE r;
--> error 0A000
