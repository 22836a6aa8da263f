-- An excluded row raises no error, also after the client has got many rows, and in a statement that cannot run twice.
CREATE TABLE m (time int NOT NULL, v int, pad text);
--! SELECT FROM create_hypertable('m', 'time', chunk_time_interval => 100000);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_orderby = 'time');
INSERT INTO m SELECT i, CASE i WHEN 29000 THEN 2147483647 ELSE i % 100 END, repeat('x', 30) FROM generate_series(1, 30000) i;
CREATE TABLE d AS SELECT generate_series(0, 99) AS v;
CREATE VIEW guarded AS SELECT pad, v % 7 AS a FROM m WHERE v > 100 OR v + 1 IN (TABLE d);
CREATE VIEW joined AS SELECT pad, time AS a FROM (SELECT *, 100 / (time - 29000) AS w FROM m) x JOIN d USING (v) WHERE w + d.v < 1000;
CREATE SEQUENCE n;
CREATE FUNCTION same(int) RETURNS int STABLE LANGUAGE plpgsql AS $$BEGIN RETURN $1; END$$;
CREATE FUNCTION summed(query text) RETURNS text LANGUAGE plpgsql AS $$DECLARE r record; n int = 0; total bigint = 0; BEGIN
  FOR r IN EXECUTE query LOOP n = n + 1; total = total + coalesce(r.a, 0); END LOOP; RETURN n || ' ' || total; END$$;

SELECT summed('TABLE guarded');
SELECT summed('SELECT *, random() FROM guarded');
SELECT summed('SELECT *, CASE WHEN a < 0 THEN same(a) END AS b FROM guarded');
SELECT summed('SELECT pad, v + 1 AS a FROM m WHERE time > (SELECT max(v) * 200 FROM d)');
--> error 22003
BEGIN;
DECLARE plain CURSOR FOR TABLE guarded;
MOVE 100 IN plain;
DELETE FROM m WHERE time % 1000 = 1;
MOVE ALL IN plain;
DECLARE numbered CURSOR FOR SELECT *, nextval('n') FROM guarded;
MOVE ALL IN numbered;
DECLARE varying CURSOR FOR SELECT *, random() FROM guarded;
MOVE ALL IN varying;
DECLARE calling CURSOR FOR SELECT *, CASE WHEN a < 0 THEN same(a) END AS b FROM guarded;
MOVE ALL IN calling;
DECLARE joining CURSOR FOR TABLE joined;
MOVE ALL IN joining;
ROLLBACK;

CREATE TABLE k (id int PRIMARY KEY, v int);
INSERT INTO k VALUES (1, 1), (2, 2), (3, 0), (4, 2147483647);
CREATE FUNCTION reset() RETURNS bigint LANGUAGE sql AS $$SELECT setval('n', 1)$$;
SELECT setval('n', id) FROM k WHERE v + 1 > 2 ORDER BY id LIMIT 1;
SELECT setval('n', id) FROM k WHERE 6 / v > 0 ORDER BY id LIMIT 2;
SELECT setval('n', id) FROM k WHERE v + 1 > 3 ORDER BY id LIMIT 1;
--> error 22003
SELECT setval('n', (SELECT id FROM k WHERE v + 1 > 2 ORDER BY id LIMIT 1));
SELECT set_config('a.b', id::text, true) FROM k WHERE v * 2 > 0 ORDER BY id LIMIT 1 OFFSET 1 FOR UPDATE;
SELECT reset(), id FROM k WHERE v + 1 > 2 ORDER BY id LIMIT 1;
SELECT setval('n', 1), (SELECT id FROM k WHERE v + x > 2 ORDER BY id LIMIT 1) FROM generate_series(1, 2) x ORDER BY 2;
SELECT setval('n', 1), id FROM generate_series(1, 2) x, LATERAL (SELECT id FROM k WHERE v + x > 2 ORDER BY id LIMIT 1) y ORDER BY 2;
SELECT setval('n', 1), id FROM (SELECT * FROM k) x WHERE v + 1 > 2 ORDER BY id LIMIT 1;
SELECT id FROM (SELECT * FROM k) x WHERE v + 1 > 2 ORDER BY id LIMIT 1;
WITH added AS (INSERT INTO k VALUES (setval('n', 9), 9) RETURNING id) SELECT id, (TABLE added) FROM k WHERE v + 1 > 2 ORDER BY 1 LIMIT 1;
INSERT INTO k SELECT id + 10, v FROM k WHERE v + 1 > 2 ORDER BY k.id LIMIT 1 RETURNING setval('n', id);
SELECT setval('n', 1), id FROM k WHERE v > 100 OR v + 1 IN (TABLE d) ORDER BY id;
