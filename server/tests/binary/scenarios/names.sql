-- Names of columns. The table `m` has all names of the other tables, so a name that a subquery misses is found there.
CREATE TABLE devices (id int, site text);
CREATE TABLE retired (id int, year int);
CREATE TABLE racks (id int, rack text, tags int[]);
CREATE TABLE m (time int NOT NULL, id int, v int, site text, year int);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 2);
INSERT INTO devices VALUES (1, 'roof'), (2, 'cellar');
INSERT INTO retired VALUES (1, 2020), (4, 2021);
INSERT INTO racks VALUES (1, 'a', '{1,2}'), (2, 'b', '{3}'), (5, 'c', '{}');
INSERT INTO m SELECT g, g, g * 10, 'x', g FROM generate_series(1, 6) g;

-- The merged column in its own query.
SELECT site FROM devices JOIN retired USING (id) WHERE id = 1;
SELECT id, devices.id, retired.id FROM devices LEFT JOIN retired USING (id) WHERE id > 0 ORDER BY id + 0;
SELECT id, count(*) FROM devices NATURAL LEFT JOIN retired GROUP BY id HAVING id > 1 ORDER BY id;
SELECT id AS k, sum(id) OVER w FROM devices RIGHT JOIN retired USING (id) WINDOW w AS (ORDER BY id) ORDER BY k;
SELECT DISTINCT ON (id) id, site FROM devices FULL JOIN retired USING (id) ORDER BY id DESC, site;
SELECT DISTINCT id FROM devices LEFT JOIN retired USING (id) ORDER BY id DESC;
SELECT site FROM devices FULL JOIN retired USING (id) ORDER BY id DESC;
SELECT -id AS id FROM devices LEFT JOIN retired USING (id) ORDER BY id;
SELECT id, count(*) FROM devices FULL JOIN retired USING (id) GROUP BY ROLLUP (id) ORDER BY 1;
SELECT * FROM devices a JOIN retired USING (id) JOIN racks USING (id) JOIN devices b USING (id) WHERE id = 1;
SELECT * FROM devices FULL JOIN retired USING (id) LEFT JOIN racks USING (id) RIGHT JOIN m USING (id) ORDER BY id;
SELECT id FROM devices a FULL JOIN retired b USING (id) FULL JOIN racks c USING (id) FULL JOIN devices d USING (id) FULL JOIN devices e USING (id) FULL JOIN devices f USING (id) FULL JOIN devices g USING (id) FULL JOIN devices h USING (id) FULL JOIN devices i USING (id) FULL JOIN devices j USING (id) ORDER BY 1;
SELECT * FROM racks LEFT JOIN (devices JOIN retired USING (id)) USING (id) ORDER BY id;
SELECT * FROM devices JOIN retired USING (id) JOIN (VALUES (1), (2)) x (k) ON k = id;
SELECT * FROM devices NATURAL LEFT JOIN (VALUES (7)) x (k) ORDER BY id;
SELECT * FROM devices JOIN generate_series(2, 3) id USING (id);
SELECT * FROM racks CROSS JOIN unnest(tags) t JOIN (VALUES (3)) x (t) USING (t) WHERE t = 3;
SELECT devices.*, retired.* FROM devices FULL JOIN retired USING (id) ORDER BY 1, 3;
SELECT make_interval(days => days) FROM (VALUES (1)) a (days) JOIN (VALUES (1)) b (days) USING (days);
SELECT tags[1], a.tags[2] FROM racks a JOIN racks b USING (id, tags) ORDER BY 1;
SELECT * FROM (devices JOIN retired USING (id)) j;
SELECT j.id, site FROM (devices FULL JOIN retired USING (id)) j WHERE id > 1 ORDER BY id;
SELECT k, y FROM (devices NATURAL JOIN retired) j (k, s, y);
SELECT devices.id FROM (devices JOIN retired USING (id)) j;
--> error
SELECT id FROM devices JOIN retired USING (id), racks;
--> error
SELECT * FROM devices JOIN retired USING (site);
--> error
SELECT * FROM devices JOIN retired USING (id, id);
--> error
SELECT * FROM devices CROSS JOIN racks JOIN retired USING (id);
--> error
SELECT * FROM devices FULL JOIN nowhere USING (id);
--> error

-- The merged column in a subquery.
SELECT v FROM m WHERE id IN (SELECT id FROM devices JOIN retired USING (id));
SELECT v FROM m WHERE id NOT IN (SELECT id FROM devices LEFT JOIN retired USING (id));
SELECT v FROM m WHERE id = ANY (SELECT id FROM devices NATURAL JOIN retired);
SELECT v FROM m WHERE id = ANY (ARRAY(SELECT id FROM devices JOIN retired USING (id)));
SELECT v FROM m WHERE id IN (SELECT id FROM devices RIGHT JOIN retired USING (id));
SELECT v FROM m WHERE id IN (SELECT id FROM devices FULL JOIN retired USING (id));
SELECT v FROM m WHERE id IN (SELECT id FROM racks JOIN (devices JOIN retired USING (id)) USING (id));
SELECT v FROM m WHERE id IN (SELECT id FROM racks CROSS JOIN LATERAL (SELECT * FROM (SELECT racks.rack AS r) x) y JOIN retired USING (id));
SELECT v FROM m WHERE EXISTS (SELECT FROM devices JOIN retired USING (id) WHERE id = m.id);
SELECT v, (SELECT max(id) FROM devices LEFT JOIN retired USING (id) WHERE id < m.id) FROM m;
SELECT v, x.id FROM m, LATERAL (SELECT id FROM devices JOIN retired USING (id) WHERE id <= m.id) x;
SELECT v FROM m WHERE id IN (SELECT id FROM devices LEFT JOIN retired USING (id) ORDER BY id DESC LIMIT 1);
SELECT v FROM m WHERE id IN (SELECT id FROM racks WHERE id > 2 UNION SELECT id FROM devices JOIN retired USING (id));
SELECT v FROM m WHERE id IN (WITH c AS (SELECT id FROM devices JOIN retired USING (id)) SELECT id FROM c);
WITH c AS (SELECT * FROM devices) SELECT v FROM m WHERE id IN (SELECT id FROM c JOIN retired USING (id));
WITH RECURSIVE c AS (SELECT 1 AS id UNION ALL SELECT id + 1 FROM c JOIN racks USING (id) WHERE id < 9) SELECT id FROM c;
-- The merged column from a subquery.
SELECT id, (SELECT count(*) FROM generate_series(1, 9) g WHERE g <= id) FROM devices FULL JOIN retired USING (id);
SELECT id, x.n FROM devices RIGHT JOIN retired USING (id), LATERAL (SELECT id + 1 AS n) x;
SELECT id, g FROM devices LEFT JOIN retired USING (id), generate_series(1, id) g;
SELECT v FROM m WHERE EXISTS (SELECT FROM devices JOIN retired USING (id) WHERE m.id IN (SELECT k FROM (VALUES (1), (2)) x (k) WHERE k = id));
SELECT id, (SELECT count(*) FROM racks WHERE id > 1) FROM devices JOIN retired USING (id);

-- Ambiguous names.
SELECT v FROM m WHERE id IN (SELECT id FROM devices, retired);
--> error
SELECT v FROM m WHERE EXISTS (SELECT FROM devices JOIN retired ON id = 1);
--> error
SELECT v FROM m WHERE id IN (SELECT id FROM devices JOIN retired USING (id) CROSS JOIN racks);
--> error
SELECT v FROM m WHERE id IN (SELECT id FROM (SELECT * FROM devices, retired) x);
--> error
SELECT v FROM m WHERE id IN (SELECT x.id FROM (SELECT devices.id, retired.id FROM devices, retired) x);
--> error
SELECT v FROM m WHERE id IN (SELECT id FROM (devices CROSS JOIN retired) j);
--> error
SELECT v FROM m WHERE EXISTS (SELECT count(*) FROM devices, retired GROUP BY id);
--> error
SELECT v FROM m WHERE v IN (SELECT 10 FROM devices, retired ORDER BY id LIMIT 1);
--> error
SELECT v FROM m WHERE EXISTS (SELECT FROM devices, retired WHERE EXISTS (SELECT 1 WHERE id = 1));
--> error
SELECT v FROM m WHERE EXISTS (SELECT FROM devices, retired, LATERAL (SELECT id) x);
--> error
DELETE FROM m WHERE id IN (SELECT id FROM devices JOIN retired ON devices.id = retired.id);
--> error
SELECT v FROM m WHERE v IN (SELECT m.v FROM devices m);
--> error

-- Other names that a subquery has.
SELECT year FROM (SELECT d.*, r.year FROM devices d, retired r) x;
SELECT v FROM m WHERE year + 2019 IN (SELECT year FROM (SELECT d.*, r.year FROM devices d, retired r) x);
SELECT v FROM m WHERE site IN (SELECT site FROM (SELECT site, r.* FROM devices, retired r) x);
WITH c AS (SELECT d.*, year FROM devices d, retired) SELECT v FROM m WHERE year IN (SELECT year FROM c);
SELECT to_jsonb(x) FROM (SELECT d.*, r.year FROM devices d JOIN retired r ON r.id = d.id) x;
SELECT * FROM (SELECT *, site FROM devices) x;
SELECT v FROM m WHERE id IN (SELECT r.id FROM racks r, retired ORDER BY id DESC LIMIT 1);
SELECT v FROM m WHERE id IN (SELECT DISTINCT r.id AS id FROM racks r, retired ORDER BY id DESC LIMIT 1);
SELECT v FROM m WHERE id IN (SELECT id FROM (SELECT r.* FROM racks r, retired ORDER BY id DESC LIMIT 1) x);
SELECT v FROM m WHERE year IN (SELECT DISTINCT ON (id) r.id FROM racks r, retired);
SELECT v FROM m WHERE v / 10 IN ((SELECT id FROM retired) ORDER BY year DESC LIMIT 1);
SELECT v FROM m WHERE id IN (SELECT k FROM retired, LATERAL (SELECT id AS k) x);
SELECT v FROM m WHERE id IN (SELECT g FROM devices, generate_series(id, id) g);
SELECT v, x.id FROM m LEFT JOIN LATERAL (SELECT m.id FROM retired r WHERE r.id = m.id) x ON true;
SELECT v FROM m WHERE id IN (SELECT id FROM unnest(ARRAY[2, 3]) id);
SELECT v FROM m WHERE id IN (SELECT id + 1 AS year FROM devices GROUP BY year);

-- Views, routines and writes.
CREATE VIEW gone AS SELECT v FROM m WHERE id IN (SELECT id FROM devices JOIN retired USING (id));
CREATE VIEW known AS SELECT * FROM devices LEFT JOIN retired USING (id);
SELECT * FROM gone;
SELECT v FROM m WHERE id IN (SELECT id FROM known NATURAL JOIN racks);
CREATE FUNCTION gone_count() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM m WHERE id IN (SELECT id FROM devices JOIN retired USING (id))); END $$;
SELECT gone_count();
SELECT gone_count(), year FROM (SELECT d.*, r.year, gone_count() FROM devices d, retired r) x;
UPDATE m SET v = v + 1 WHERE id IN (SELECT id FROM devices JOIN retired USING (id));
UPDATE m SET v = v + (SELECT max(id) FROM devices NATURAL LEFT JOIN retired);
UPDATE m SET v = v + j.year FROM (devices JOIN retired USING (id)) j WHERE j.id = m.id;
MERGE INTO m USING (SELECT id FROM devices JOIN retired USING (id) WHERE id > 0) x ON m.id = x.id WHEN MATCHED THEN UPDATE SET v = 0;
MERGE INTO m USING (VALUES (2), (3)) x (k) ON time = k WHEN MATCHED AND id IN (SELECT id FROM devices JOIN racks USING (id)) THEN UPDATE SET v = -1;
INSERT INTO m VALUES (7, (SELECT id + 6 FROM devices JOIN retired USING (id) WHERE id = 1)) RETURNING id, (SELECT id FROM devices JOIN retired USING (id));
SELECT * FROM m;
DELETE FROM m WHERE id IN (SELECT id FROM devices JOIN retired USING (id));
DO $$ BEGIN DELETE FROM m WHERE EXISTS (SELECT FROM devices NATURAL JOIN racks WHERE id = time); END $$;
DELETE FROM m WHERE id NOT IN (SELECT id FROM racks LEFT JOIN retired USING (id));
SELECT * FROM m;

-- Two columns of one name in the correlated conditions of a subquery.
CREATE TABLE l (id int, x int);
CREATE TABLE r (id int, x int);
CREATE TABLE w (k int);
INSERT INTO l VALUES (1, 3), (2, 2), (3, 1), (NULL, 4);
INSERT INTO r VALUES (3, 5), (4, 4), (5, 3);
INSERT INTO w SELECT generate_series(1, 6);
SELECT k FROM w WHERE EXISTS (SELECT 1 FROM l FULL JOIN r USING (id) WHERE id = k) ORDER BY k;
SELECT k FROM w WHERE EXISTS (SELECT 1 FROM l RIGHT JOIN r ON l.id = r.id WHERE coalesce(l.id, r.id) = k) ORDER BY k;
SELECT k FROM w WHERE EXISTS (SELECT 1 FROM l FULL JOIN r ON l.id = r.id WHERE l.id = k OR r.id = k) ORDER BY k;
SELECT k FROM w WHERE EXISTS (SELECT 1 FROM l, r WHERE l.id = k AND r.id = k + 2) ORDER BY k;
SELECT k FROM w WHERE EXISTS (SELECT l.id FROM l, r WHERE r.id = k) ORDER BY k;
SELECT k FROM w WHERE EXISTS (SELECT * FROM l, r WHERE r.id = k) ORDER BY k;
SELECT k FROM w WHERE k - 2 IN (SELECT l.x FROM l, r WHERE r.x = k) ORDER BY k;
SELECT k FROM w WHERE k NOT IN (SELECT l.x FROM l JOIN r ON l.id < r.id WHERE r.x > k + 2) ORDER BY k;
SELECT k, (SELECT count(*) FROM l FULL JOIN r USING (id) WHERE id = k) FROM w ORDER BY k;
SELECT k, (SELECT sum(l.x) FROM l, r WHERE l.id = k AND r.id = k + 2) FROM w ORDER BY k;
SELECT k, s.* FROM w, LATERAL (SELECT l.x, r.x AS y FROM l FULL JOIN r USING (id) WHERE id = k) s ORDER BY k;
DELETE FROM w WHERE NOT EXISTS (SELECT 1 FROM l NATURAL FULL JOIN r WHERE id = k) RETURNING k;

-- A name within a sort expression is a column of FROM, also beside an output column of that name.
SELECT id::text FROM l FULL JOIN r USING (id) ORDER BY id::int DESC;
SELECT -id AS id FROM l LEFT JOIN r USING (id) ORDER BY id + 0;
SELECT coalesce(id, 0) AS id FROM l LEFT JOIN r USING (id) ORDER BY id IS NULL, id;
SELECT -id AS id, count(*) FROM l LEFT JOIN r USING (id) GROUP BY id ORDER BY id + 0;
SELECT -l.id AS id FROM l ORDER BY l.id;
SELECT sum(l.x) AS x FROM l GROUP BY id ORDER BY sum(l.x);
SELECT id FROM (SELECT -id AS id FROM l LEFT JOIN r USING (id) ORDER BY id + 0 LIMIT 1) s;
