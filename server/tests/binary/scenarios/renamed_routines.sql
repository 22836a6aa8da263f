-- Stored definitions call a routine, not its name.
CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + 1';
CREATE FUNCTION f(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT upper($1)';
CREATE FUNCTION g(bigint) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT $1 * 100';
CREATE FUNCTION pair(int) RETURNS SETOF int STABLE LANGUAGE sql AS 'VALUES ($1), (-$1)';
CREATE FUNCTION step(int, int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + $2';
CREATE AGGREGATE total(int) (SFUNC = step, STYPE = int, INITCOND = '0', FINALFUNC = f);
CREATE TABLE t (id int DEFAULT f(1) CHECK (f(id) < 10), name text DEFAULT f('a'), mixed bigint DEFAULT f(1) + g(1));
INSERT INTO t VALUES (1, 'x', 0);
CREATE VIEW plain AS SELECT f(id), f(name) AS name, g(id) FROM t WHERE EXISTS (SELECT 1 WHERE f(id) > 0) ORDER BY f;
CREATE VIEW nested AS SELECT f(f), g(f) FROM plain;
CREATE VIEW sets AS SELECT pair.pair, pair(2) AS other, f FROM pair(1), f(5);
CREATE VIEW totals AS SELECT total(f(id)), total(1) OVER () AS whole FROM t HAVING total(f(id)) > 0;
CREATE MATERIALIZED VIEW stored AS SELECT f(id) FROM t;
ALTER FUNCTION f(int) RENAME TO g;
ALTER FUNCTION pair RENAME TO "Both signs";
ALTER FUNCTION step RENAME TO add;
ALTER AGGREGATE total(int) RENAME TO grand;
CREATE FUNCTION f(int) RETURNS int LANGUAGE sql AS 'SELECT 99';
INSERT INTO t DEFAULT VALUES RETURNING *;
INSERT INTO t VALUES (9);
--> error 23514
SELECT * FROM plain;
SELECT f, g FROM nested ORDER BY 1;
SELECT pair, other, f FROM sets ORDER BY 1, 2;
SELECT total, whole FROM totals;
CREATE SCHEMA elsewhere;
ALTER FUNCTION g(int) SET SCHEMA elsewhere;
BEGIN;
ALTER FUNCTION elsewhere.g RENAME TO h;
SELECT * FROM nested ORDER BY 1;
ROLLBACK;
REFRESH MATERIALIZED VIEW stored;
SELECT f, total FROM stored, totals ORDER BY 1;
INSERT INTO t DEFAULT VALUES RETURNING *;
DROP FUNCTION f(int);
DROP FUNCTION "Both signs";
--> error 2BP01
DROP SCHEMA elsewhere CASCADE;
SELECT * FROM nested;
--> error 42P01

-- A continuous aggregate keeps its written form.
CREATE TABLE m (time timestamptz NOT NULL, v bigint);
--! SELECT FROM create_hypertable('m', 'time');
INSERT INTO m VALUES ('2024-01-01Z', 2);
--! CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time), sum(g(v)) FROM m GROUP BY 1 WITH NO DATA;
ALTER FUNCTION g RENAME TO percent;
--! CALL refresh_continuous_aggregate('daily', NULL, NULL);
--! SELECT sum FROM daily;
--> 200
