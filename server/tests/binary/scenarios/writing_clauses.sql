-- Functions write from DO UPDATE, from the actions of foreign keys and from ALTER TABLE.
CREATE TABLE log (id serial, v int);
CREATE FUNCTION noted(x int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log (v) VALUES (x); RETURN x; END $$;
CREATE TABLE counters (k int PRIMARY KEY, n int);
INSERT INTO counters VALUES (1, 10), (2, 20), (3, 30);
INSERT INTO counters VALUES (1, 1), (4, 4), (2, 2) ON CONFLICT (k) DO UPDATE SET n = noted(counters.n + excluded.n) RETURNING *;
INSERT INTO counters SELECT g, g FROM generate_series(3, 5) g ON CONFLICT (k) DO UPDATE SET n = 0 WHERE noted(excluded.k) = 3 RETURNING *;
INSERT INTO counters VALUES (1, 1) ON CONFLICT (k) DO UPDATE SET n = noted((SELECT max(n) FROM counters)) RETURNING *;
SELECT v FROM log ORDER BY id;
INSERT INTO counters VALUES (2, 1), (1, 0) ON CONFLICT (k) DO UPDATE SET n = 1 / noted(excluded.n);
--> error 22012
INSERT INTO counters VALUES (2, 1), (2, 2) ON CONFLICT (k) DO UPDATE SET n = noted(excluded.n);
--> error 21000
SELECT count(*) FROM log;
CREATE FUNCTION bumped(x int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN UPDATE counters SET n = n + 100 WHERE k = x; RETURN x; END $$;
INSERT INTO counters VALUES (2, 3), (1, 2) ON CONFLICT (k) DO UPDATE SET n = counters.n + bumped(excluded.n) RETURNING *;
CREATE FUNCTION removed(x int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN DELETE FROM counters WHERE k = x; RETURN x; END $$;
INSERT INTO counters VALUES (7, 0), (1, 7), (7, 1) ON CONFLICT (k) DO UPDATE SET n = removed(excluded.n) RETURNING *;
SELECT * FROM counters ORDER BY k;
CREATE TABLE checked (k int PRIMARY KEY, n int CHECK (noted(n) > 0));
TRUNCATE log;
INSERT INTO checked VALUES (1, 1);
INSERT INTO checked VALUES (1, 2) ON CONFLICT (k) DO UPDATE SET n = 3;
INSERT INTO checked VALUES (1, 2) ON CONFLICT (k) DO UPDATE SET n = 0;
--> error 23514
SELECT v FROM log ORDER BY id;
CREATE TABLE parents (k int PRIMARY KEY);
CREATE TABLE children (k int PRIMARY KEY REFERENCES parents ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE notes (id int CHECK (noted(id) > 0), k int DEFAULT noted(1) REFERENCES children ON DELETE SET DEFAULT ON UPDATE CASCADE);
INSERT INTO parents VALUES (1), (2), (3), (4);
INSERT INTO children SELECT * FROM parents;
INSERT INTO notes VALUES (20, 2), (30, 3), (40, 4);
TRUNCATE log;
DELETE FROM parents WHERE k = 2;
UPDATE parents SET k = 5 WHERE k = 3;
MERGE INTO parents p USING (VALUES (4)) s (k) ON p.k = s.k WHEN MATCHED THEN DELETE;
INSERT INTO parents VALUES (5) ON CONFLICT (k) DO UPDATE SET k = 6;
WITH gone AS (DELETE FROM parents WHERE k = 6 RETURNING k) SELECT * FROM gone;
DELETE FROM parents;
--> error 23503
SELECT v FROM log ORDER BY id;
SELECT * FROM notes ORDER BY id;
TRUNCATE log;
ALTER TABLE counters ADD COLUMN added int DEFAULT noted(9);
SELECT count(*), sum(v) FROM log;
ALTER TABLE counters ADD CHECK (noted(k) > 0);
SELECT count(*), sum(v) FROM log;
ALTER TABLE counters ADD CHECK (noted(k) > 1);
--> error 23514
SELECT count(*), sum(v) FROM log;
SELECT * FROM counters ORDER BY k;

CREATE FUNCTION run(q text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE q; RETURN 1; END $$;
CREATE TABLE used (k int PRIMARY KEY, n int);
INSERT INTO used VALUES (1, 1), (2, 2), (3, 3);
UPDATE used SET n = run('TRUNCATE used');
--> error 55006
ALTER TABLE used ADD a int DEFAULT run('TRUNCATE used');
--> error 55006
ALTER TABLE used ADD CHECK (run('DROP TABLE used') = k);
--> error 55006
INSERT INTO used VALUES (1, 1) ON CONFLICT (k) DO UPDATE SET n = run('ALTER TABLE used ADD b int');
--> error 55006
DELETE FROM used WHERE run('TRUNCATE used') = k;
--> error 55006
INSERT INTO used VALUES (1, 1) ON CONFLICT (k) DO UPDATE SET n = 5 WHERE run('UPDATE used SET n = 101 WHERE k = 1') = 0;
SELECT * FROM used ORDER BY k;
