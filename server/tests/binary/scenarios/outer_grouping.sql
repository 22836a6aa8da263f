-- GROUPING in a subquery belongs to the innermost query whose columns it names.
CREATE TABLE t (a int, b text, v int);
INSERT INTO t VALUES (1, 'x', 1), (1, NULL, 2), (NULL, 'y', 4);
CREATE TABLE levels (id int, label text);
INSERT INTO levels VALUES (0, 'row'), (1, 'subtotal'), (3, 'total');
SELECT (SELECT grouping(a)) FROM t GROUP BY a;
SELECT a, b, (SELECT grouping(a, b)) FROM t GROUP BY CUBE (a, b) ORDER BY 3, 1, 2;
SELECT sum(v), (SELECT label FROM levels WHERE id = grouping(a, b)) FROM t GROUP BY ROLLUP (a, b) ORDER BY 1, 2;
SELECT sum(v), (SELECT (SELECT grouping(a) + id) FROM levels WHERE id = 3) FROM t GROUP BY ROLLUP (a) ORDER BY 1;
SELECT sum(v), (SELECT sum(id + grouping(a)) + grouping(a) FROM levels) FROM t GROUP BY ROLLUP (a) ORDER BY 1;
SELECT sum(v), ARRAY(SELECT grouping(a) FROM levels) FROM t GROUP BY ROLLUP (a) ORDER BY 1;
SELECT sum(v), (SELECT g FROM (SELECT grouping(a) AS g) x) FROM t GROUP BY ROLLUP (a) ORDER BY 1;
SELECT sum(v) FROM t GROUP BY ROLLUP (a) HAVING EXISTS (SELECT FROM levels WHERE id < grouping(a));
SELECT sum(v) FROM t GROUP BY ROLLUP (a) ORDER BY (SELECT grouping(a)) DESC, 1;
CREATE VIEW totals AS SELECT sum(v), (SELECT label FROM levels WHERE id = grouping(a)) FROM t GROUP BY ROLLUP (a);
SELECT * FROM totals ORDER BY 1;
SELECT (SELECT grouping(a)) FROM t;
--> error 42803
SELECT (SELECT grouping(b)) FROM t GROUP BY a;
--> error 42803
SELECT (SELECT grouping(a + 1)) FROM t GROUP BY a + 1;
--> error 42803
SELECT (SELECT grouping(a, id) FROM levels GROUP BY id) FROM t GROUP BY a;
--> error 42803
SELECT a FROM t WHERE (SELECT grouping(a)) = 0 GROUP BY a;
--> error 42803
SELECT sum((SELECT grouping(a))) FROM t GROUP BY a;
--> error 42803
SELECT (SELECT grouping(a)) FROM t GROUP BY a, 1;
--> error 42803
SELECT a FROM t, LATERAL (SELECT grouping(a)) x GROUP BY a;
--> error 42803
