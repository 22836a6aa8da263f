-- A row after those that LIMIT takes raises no error. A row that it needs does.
CREATE TABLE t (id int PRIMARY KEY, v int, s text);
INSERT INTO t VALUES (1, 10, '1'), (2, 20, '2'), (3, 0, 'x'), (4, 5, '4');
CREATE TABLE m (time int NOT NULL, dev int, v int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4, chunk_time_interval => 1000);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev');
INSERT INTO m SELECT g, g % 8, CASE WHEN g % 8 = 3 AND g > 20 THEN 0 ELSE 5 END FROM generate_series(1, 400) g;

SELECT id FROM t WHERE 100 / v > 0 LIMIT 1;
SELECT id FROM t WHERE 100 / v > 1 LIMIT 1;
SELECT id FROM t WHERE 100 / v > 2 LIMIT 1;
SELECT id FROM t WHERE 100 / v > 10 LIMIT 1;
--> error 22012
SELECT id FROM t WHERE 100 / v > 0 LIMIT 2;
SELECT id FROM t WHERE 100 / v > 0 LIMIT 3;
--> error 22012
SELECT id FROM t WHERE s::int > 0 OFFSET 1 LIMIT 1;
SELECT id FROM t WHERE s::int > 0 OFFSET 2 LIMIT 1;
--> error 22P02
SELECT 100 / v FROM t LIMIT 2;
SELECT 100 / v FROM t WHERE 100 / v > 0 LIMIT 2;
SELECT x FROM (SELECT s::int x FROM t OFFSET 0) q WHERE x > 1 LIMIT 1;
SELECT id FROM (SELECT * FROM t ORDER BY id DESC LIMIT 9) q WHERE 100 / v > 0 LIMIT 1;
SELECT id FROM (SELECT * FROM t WHERE 100 / v > 0 LIMIT 2) q WHERE id > 1 LIMIT 5;
SELECT id FROM (SELECT * FROM t WHERE 100 / v > 0 LIMIT 3) q WHERE id > 1 LIMIT 1;
SELECT count(*) FROM t WHERE 100 / v > 0 LIMIT 1;
--> error 22012
SELECT id FROM t WHERE 100 / v > 0 ORDER BY s LIMIT 1;
--> error 22012
SELECT id FROM t WHERE 100 / v > 0 UNION ALL SELECT 7 LIMIT 2;
SELECT id FROM t WHERE 100 / v > 0 UNION ALL SELECT 7 LIMIT 3;
--> error 22012
SELECT g FROM generate_series(1, 20000) g WHERE 10 / (9000 - g) > 0 LIMIT 10;
SELECT g FROM generate_series(1, 20000) g WHERE 10 / (9000 - g) > 0 LIMIT 11;
--> error 22012
SELECT x FROM unnest(ARRAY['1', 'x']) x WHERE x::int > 0 LIMIT 1;
SELECT generate_series(1, 40 / v) FROM t LIMIT 5;
SELECT (SELECT id FROM t WHERE 100 / v > 0 LIMIT 1), EXISTS (SELECT FROM t WHERE s::int = 2);
SELECT EXISTS (SELECT FROM t WHERE s::int = 4);
--> error 22P02
SELECT id FROM t WHERE 100 / v > (SELECT min(id) FROM t) LIMIT 2;
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL (SELECT n + 1 FROM r WHERE 3 / n > 0 LIMIT 1)) SELECT count(*) FROM r;
SELECT v FROM m WHERE 100 / v > 0 LIMIT 2;
SELECT count(*) FROM (SELECT FROM m WHERE 100 / v > 0 LIMIT 20) q;
SELECT count(*) FROM (SELECT FROM m WHERE 100 / v > 0 LIMIT 390) q;
--> error 22012
SELECT 100 / v FROM t ORDER BY id LIMIT 2;
SELECT 100 / v FROM t ORDER BY id LIMIT 3;
--> error 22012
--! SELECT time, 100 / v FROM m ORDER BY time DESC LIMIT 2;
--> 400|20; 399|20
DELETE FROM t WHERE id IN (SELECT id FROM t WHERE 100 / v > 0 LIMIT 1) RETURNING id;
