-- A subquery with FOR UPDATE runs for the same rows as in PostgreSQL. `calls()` counts them and starts anew.
CREATE TABLE m (time timestamptz NOT NULL, dev int, id int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + i * interval '1 min', i % 5, i FROM generate_series(1, 40) i;
CREATE TABLE k (id int PRIMARY KEY, g int, name text);
INSERT INTO k SELECT i, i / 3, 'n' || i FROM generate_series(1, 10) i;
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (2, 20), (4, 0), (11, 0);
CREATE SEQUENCE n MINVALUE 0;
CREATE FUNCTION tick(int) RETURNS int LANGUAGE plpgsql AS $$BEGIN PERFORM nextval('n'); RETURN $1; END$$;
CREATE FUNCTION calls() RETURNS bigint LANGUAGE sql AS $$SELECT currval('n') + setval('n', 0)$$;
CREATE FUNCTION is_even(int) RETURNS bool STABLE LANGUAGE plpgsql AS $$BEGIN RETURN $1 % 2 = 0; END$$;
SELECT setval('n', 0);

-- Conditions that move into the subquery.
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0 LIMIT 2 OFFSET 1;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE upper(name) LIKE 'N1%' OR id + 1 IN (4, 5);
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE is_even(id) ORDER BY id DESC LIMIT 1;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE tick(id) > 7;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id = (SELECT min(v) + 3 FROM t);
SELECT calls();
SELECT count(*) FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE g <> 0 AND 6 / g > 2;
SELECT calls();
SELECT count(*) FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE now() < '2000-01-01';
SELECT calls();
SELECT twice FROM (SELECT id * 2 AS twice, tick(id) FROM k FOR SHARE) x WHERE twice = 6;
SELECT calls();
SELECT id FROM (SELECT id, tick(id) FROM k ORDER BY g DESC, id FOR UPDATE SKIP LOCKED) x WHERE id % 2 = 0;
SELECT calls();
SELECT id FROM (SELECT * FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0 ORDER BY g, id) y WHERE id % 3 = 0;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM m ORDER BY time FOR UPDATE) x WHERE time < now() AND id % 7 = 0 LIMIT 3;
SELECT calls();
SELECT x.id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x JOIN t ON t.id = x.id AND x.id % 2 = 0 ORDER BY 1;
SELECT calls();
SELECT t.id, x.id FROM t LEFT JOIN (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x ON t.id = x.id AND x.id % 2 = 0 ORDER BY 1;
SELECT calls();
SELECT x.id, v FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x LEFT JOIN t ON t.id = x.id AND x.id % 2 = 0 ORDER BY 1;
SELECT calls();
SELECT t.id FROM t LEFT JOIN (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x USING (id) WHERE coalesce(x.g, 0) = 0 ORDER BY 1;
SELECT calls();
SELECT x.id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x JOIN t USING (id) WHERE t.id = 4 AND 6 / g > 2;
SELECT calls();
SELECT id, (SELECT count(*) FROM t WHERE t.id = x.id) FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0 ORDER BY 1;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0 AND NOT EXISTS (SELECT FROM t WHERE t.id = x.id) ORDER BY 1;
SELECT calls();
SELECT id, y.v FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x, LATERAL (SELECT sum(100 / x.id + v) AS v FROM t WHERE t.id < x.id) y WHERE id % 2 = 0 ORDER BY 1;
SELECT calls();
SELECT array_agg(id) FROM (SELECT id FROM m ORDER BY time DESC FOR UPDATE) x WHERE id % 7 = 0;
SELECT calls();
WITH c AS (SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0) SELECT count(*) FROM c JOIN c d USING (id);
SELECT calls();
WITH RECURSIVE r (i) AS (SELECT id FROM (SELECT id, tick(id) FROM k FOR UPDATE) x WHERE id % 4 = 0 UNION ALL SELECT i + 5 FROM r WHERE i < 9) SELECT sum(i) FROM r;
SELECT calls();
CREATE VIEW locking AS SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE;
SELECT id FROM locking WHERE is_even(id) AND id % 3 = 0;
SELECT calls();
SELECT id FROM locking WHERE current_schema() = 's' AND id = 2;
SELECT calls();

-- Conditions that stay with a reader, which stops early.
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE tick % 2 = 0 LIMIT 2;
SELECT calls();
SELECT id FROM (SELECT id, tick(id) FROM k ORDER BY id LIMIT 8 FOR UPDATE) x WHERE id % 2 = 0 LIMIT 2;
SELECT calls();
SELECT id FROM (SELECT id, tick(id) FROM k ORDER BY id LIMIT 8 OFFSET 2 FOR UPDATE SKIP LOCKED) x WHERE id > 3 LIMIT 2;
SELECT calls();
WITH c AS (SELECT id, tick(id) FROM k ORDER BY id FOR UPDATE) SELECT id FROM c WHERE id % 2 = 0 LIMIT 2;
SELECT calls();
WITH c AS MATERIALIZED (SELECT id, nextval('n') FROM k ORDER BY id FOR UPDATE) SELECT * FROM c WHERE id > 2 LIMIT 1;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x LIMIT 1 + 1;
SELECT calls();
SELECT EXISTS (SELECT FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 4 = 0);
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id NOT IN (SELECT id FROM t) LIMIT 2;
SELECT calls();
SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x LIMIT (SELECT min(id) FROM t);
SELECT calls();
ALTER VIEW locking SET (security_barrier);
SELECT id FROM locking WHERE is_even(id) LIMIT 2;
SELECT calls();

-- Branches that are not taken.
SELECT CASE WHEN id > 50 THEN (SELECT 6 / g + tick(id) FROM k WHERE id = 1 FOR UPDATE) END FROM t;
SELECT calls();
SELECT coalesce(nullif(v, 0), (SELECT tick(id) FROM k WHERE id = 3 FOR UPDATE)) FROM t ORDER BY 1;
SELECT calls();
SELECT id FROM t WHERE v = 10 OR id IN (SELECT tick(id) FROM k WHERE id > 3 FOR UPDATE) ORDER BY 1;
SELECT calls();

-- Writes.
UPDATE t SET v = v + x.id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE x.id = t.id AND x.id % 2 = 0;
SELECT calls();
UPDATE k SET name = 'taken' WHERE id IN (SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 3 = 0 LIMIT 2);
SELECT calls();
UPDATE t SET v = CASE WHEN id = 1 THEN (SELECT tick(g) FROM k WHERE id = 9 FOR UPDATE) ELSE v END;
SELECT calls();
INSERT INTO t SELECT id, tick FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 5 = 0;
SELECT calls();
INSERT INTO t VALUES (20, (SELECT sum(id) FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 5 = 0));
SELECT calls();
DELETE FROM m WHERE id IN (SELECT id FROM (SELECT id, tick(id) FROM m FOR UPDATE) x WHERE id % 4 = 0);
SELECT calls();
MERGE INTO t USING (SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 4 = 0) y ON t.id = y.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (y.id, 0);
SELECT calls();
WITH gone AS (DELETE FROM k WHERE id IN (SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 9 = 0) RETURNING id) SELECT * FROM gone;
SELECT calls();
CREATE TABLE copied AS SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0;
SELECT calls(), (SELECT sum(id) FROM copied), (SELECT count(*) FROM m);
DELETE FROM t WHERE id = 11 RETURNING (SELECT count(*) FROM (SELECT * FROM k FOR UPDATE) x WHERE id % 2 = 0);
SELECT * FROM t ORDER BY 1, 2;
SELECT * FROM k ORDER BY 1;

-- Cursors.
BEGIN;
DECLARE plain CURSOR FOR SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0;
FETCH 2 FROM plain;
FETCH ALL FROM plain;
SELECT calls();
DECLARE scrolling SCROLL CURSOR FOR WITH c AS (SELECT id FROM k FOR SHARE) SELECT * FROM c ORDER BY 1;
FETCH LAST FROM scrolling;
FETCH PRIOR FROM scrolling;
DECLARE correlated CURSOR FOR SELECT (SELECT g FROM k WHERE k.id = t.id FOR UPDATE) FROM t ORDER BY id;
FETCH ALL FROM correlated;
DECLARE twice CURSOR FOR SELECT id FROM k WHERE id = (SELECT id FROM t WHERE id = 5 FOR SHARE) FOR UPDATE;
FETCH twice;
DELETE FROM k WHERE CURRENT OF twice RETURNING id;
COMMIT;
DECLARE held CURSOR WITH HOLD FOR SELECT id FROM (SELECT *, tick(id) FROM k ORDER BY id FOR UPDATE) x WHERE id % 2 = 0;
FETCH ALL FROM held;
CLOSE held;
DECLARE writing CURSOR WITH HOLD FOR WITH gone AS (DELETE FROM k RETURNING id) SELECT * FROM gone;
--> error 0A000

-- Locks in the cells of VALUES, and in the LIMIT of SKIP LOCKED.
CREATE TABLE jobs (id int PRIMARY KEY);
INSERT INTO jobs SELECT generate_series(1, 9);
CREATE VIEW next_job AS SELECT id FROM (SELECT * FROM jobs ORDER BY id FOR UPDATE) x WHERE id % 4 = 0 LIMIT 1;
INSERT INTO t VALUES (1, (SELECT id FROM next_job)), (2, 3) RETURNING *;
INSERT INTO t VALUES (1, coalesce(NULL, (SELECT id FROM jobs WHERE id = 5 FOR UPDATE))) RETURNING *;
INSERT INTO t VALUES (1, (SELECT (SELECT id FROM jobs WHERE id = i FOR UPDATE) FROM generate_series(2, 2) i)) RETURNING *;
SELECT id FROM jobs ORDER BY id LIMIT (SELECT id FROM next_job) FOR UPDATE SKIP LOCKED;

-- A condition that stays above a LIMIT spares no lock, so the rows are locked at once.
CREATE FUNCTION locks_inline(query text) RETURNS bool LANGUAGE plpgsql AS $$DECLARE step text; BEGIN FOR step IN
  EXECUTE 'EXPLAIN ' || query LOOP IF step LIKE '%lock_row%' THEN RETURN true; END IF; END LOOP; RETURN false; END$$;
--! SELECT locks_inline('SELECT * FROM next_job')::int;
--> 1
SELECT locks_inline('SELECT * FROM (SELECT * FROM jobs ORDER BY id LIMIT 5 FOR UPDATE) x WHERE id % 2 = 0');
