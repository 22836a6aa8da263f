-- Assignments to elements, and the parts of statements that are evaluated once or not at all.
CREATE TABLE t (id int PRIMARY KEY, a int[], s varchar(2)[], x int, y int);
INSERT INTO t VALUES (1, '{1,2,3}', '{a}'), (2, NULL, '{}');
UPDATE t SET a[1] = 7, x = a[1], s[1] = 'b';
UPDATE t SET a[id + 4] = '9', a[2] = NULL WHERE id = 1 RETURNING a;
UPDATE t SET a[2:3] = ARRAY[4, 5, 6], y = CASE WHEN x IS DISTINCT FROM 1 THEN 0 END, s[2] = 'c' RETURNING a, s;
INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET a[1] = t.a[1] + excluded.id;
MERGE INTO t USING (VALUES (2)) v (id) ON t.id = v.id WHEN MATCHED THEN UPDATE SET a[v.id] = 0;
DO $$ DECLARE i int := 3; BEGIN UPDATE t SET a[i] = i * 10; END $$;
SELECT * FROM t ORDER BY id;
UPDATE t SET s[1] = 'long';
--> error 22001
UPDATE t SET a[NULL] = 1;
--> error 22004
UPDATE t SET a[1:2] = '{1}';
--> error 2202E
UPDATE t SET x[1] = 1;
--> error 42804
UPDATE t SET a[2000000000] = 1;
--> error 54000

CREATE SEQUENCE q;
UPDATE t SET (x, y) = (SELECT n, n FROM nextval('q') n);
UPDATE t SET (x, y) = (SELECT n, -n FROM (SELECT nextval('q') + 0 * id AS n) drawn) WHERE id = 2;
INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET (x, y) = (SELECT n, n + t.x FROM nextval('q') n);
SELECT id, x, y, currval('q') FROM t ORDER BY id;
UPDATE t SET (x, y) = (SELECT 1, 2 WHERE id = 1) WHERE id = 2 RETURNING x, y;
UPDATE t SET (x, y) = (SELECT id, id FROM t);
--> error 21000
UPDATE t SET (x, y) = (SELECT 1, 2, 3);
--> error 42601
INSERT INTO t (id, x) VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET (id, a, s, x, y) = ROW(excluded.*) RETURNING *;
INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET (id, a) = ROW(excluded.*);
--> error 42601
INSERT INTO t (id, a, x) VALUES (generate_series(4, 6), DEFAULT, '0') RETURNING id, x;
UPDATE t SET x = 1 RETURNING count(*);
--> error 42803
INSERT INTO t (id) VALUES (3) RETURNING row_number() OVER ();
--> error 42P20
DELETE FROM t WHERE false RETURNING sum(x);
--> error 42803

-- Each row meets exactly one clause, whatever the conditions return.
CREATE TABLE target (id int PRIMARY KEY, v int, note text DEFAULT 'new');
INSERT INTO target SELECT g, 0, 'old' FROM generate_series(1, 100) g;
SELECT setval('q', 1, false);
MERGE INTO target USING generate_series(1, 200) g ON id = g
WHEN MATCHED AND nextval('q') % 2 = 0 THEN UPDATE SET v = 1, note = DEFAULT
WHEN MATCHED THEN UPDATE SET v = 2 + 0 * g
WHEN NOT MATCHED AND nextval('q') % 2 = 0 THEN INSERT VALUES (g, '3')
WHEN NOT MATCHED THEN INSERT (v, id) VALUES (4, g);
SELECT v, note, count(*), currval('q') FROM target GROUP BY 1, 2 ORDER BY 1;
MERGE INTO target USING (SELECT nextval('q') - 100 AS n FROM generate_series(1, 110)) drawn ON id = n
WHEN MATCHED AND v = 0 THEN UPDATE SET v = 1 / v WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (n, 5);
SELECT count(*), max(id), currval('q') FROM target;
MERGE INTO target USING (VALUES (1), (1)) two (n) ON id = n WHEN MATCHED AND random() < 2 THEN DELETE;
--> error 21000
CREATE TABLE twins AS SELECT 1 AS v FROM generate_series(1, 10);
MERGE INTO twins USING (VALUES (1)) one (n) ON v = n
WHEN MATCHED AND nextval('q') % 2 = 0 THEN DO NOTHING WHEN MATCHED THEN UPDATE SET v = 2;
SELECT v, count(*) FROM twins GROUP BY 1 ORDER BY 1;

CREATE FUNCTION drawn() RETURNS bigint LANGUAGE sql AS $$ SELECT nextval('s.q') $$;
CREATE TEMP TABLE own (id serial);
BEGIN READ ONLY;
SELECT nextval('own_id_seq'), currval('q');
SELECT nextval('q');
--> error 25006
ROLLBACK;
BEGIN READ ONLY;
SELECT setval('q', 1);
--> error 25006
ROLLBACK;
BEGIN READ ONLY;
SELECT drawn();
--> error 25006
ROLLBACK;
CREATE TABLE numbered (n bigint DEFAULT drawn());
INSERT INTO numbered DEFAULT VALUES RETURNING n;

-- Stored definitions follow a new name.
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE DOMAIN small AS int CHECK (VALUE < 9);
CREATE VIEW named AS SELECT nextval('q'), 'q'::regclass AS class, 'ok'::text::mood AS mood, '{sad}'::mood[] AS moods, 1::small;
CREATE TABLE checked (t text CHECK (t::mood > 'sad') DEFAULT 'ok'::mood);
CREATE FUNCTION best(mood[]) RETURNS mood LANGUAGE sql AS 'SELECT $1[1]';
ALTER SEQUENCE q RENAME TO renamed;
ALTER TYPE mood RENAME TO feeling;
ALTER DOMAIN small RENAME TO little;
CREATE SEQUENCE q;
SELECT *, best('{ok}') FROM named;
INSERT INTO checked DEFAULT VALUES RETURNING t;
DROP FUNCTION best(feeling[]);

-- Equal elements with other bytes.
CREATE TABLE keyed (n numeric[] UNIQUE, f float8[] UNIQUE, i interval[] UNIQUE, j jsonb[] UNIQUE);
INSERT INTO keyed (n) VALUES ('{1.0}'), ('{1.00}');
--> error 23505
INSERT INTO keyed VALUES ('{1.0,NULL}', '{0}', '{1 mon}', '{1}');
INSERT INTO keyed (n) VALUES ('{1.00,NULL}');
--> error 23505
INSERT INTO keyed (f) VALUES ('{-0}');
--> error 23505
INSERT INTO keyed (i) VALUES ('{30 days}');
--> error 23505
INSERT INTO keyed (j) VALUES ('{1.0}');
--> error 23505
