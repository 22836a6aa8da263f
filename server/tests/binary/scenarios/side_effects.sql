-- Calls with side effects run row by row, from left to right.
CREATE SEQUENCE n;
SELECT nextval('n'), currval('n'), nextval('n'), lastval() FROM generate_series(1, 3);
SELECT nextval('n') * 1000 + currval('n') FROM generate_series(1, 3);
SELECT g, nextval('n'), (SELECT max(x) FROM generate_series(1, 5) x WHERE x < g), currval('n') FROM generate_series(1, 3) g ORDER BY g;
SELECT g, nextval('n'), currval('n') FROM generate_series(1, 5) g ORDER BY g DESC LIMIT 2;
SELECT count(*) FROM generate_series(1, 3) WHERE nextval('n') = currval('n');
SELECT b FROM (SELECT nextval('n') a, currval('n') b FROM generate_series(1, 3)) x;
CREATE TABLE e (id int, code text, v int);
INSERT INTO e SELECT nextval('n'), currval('n'), g FROM generate_series(6, 7) g RETURNING id, code;
CREATE TABLE m (time int NOT NULL, dev int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4, chunk_time_interval => 1000);
INSERT INTO m SELECT g, g % 20 FROM generate_series(1, 200) g;
SELECT DISTINCT nextval('n') - currval('n') FROM m;
SELECT sum(nextval('n') - currval('n')) FROM m;

CREATE TABLE sales AS SELECT * FROM (VALUES ('a', 1), ('a', 2), ('b', 10)) v (tenant, amount);
CREATE FUNCTION tenant_total() RETURNS bigint LANGUAGE sql AS $$SELECT sum(amount) FROM sales WHERE tenant = current_setting('app.t')$$;
CREATE FUNCTION tenant() RETURNS text STABLE LANGUAGE sql AS $$SELECT current_setting('app.t')$$;
SET app.t = 'none';
SELECT t, set_config('app.t', t, true), tenant_total() FROM (VALUES ('a'), ('b')) v (t);
SELECT current_setting('app.t'), set_config('app.t', t, true), current_setting('app.t'), tenant() FROM (VALUES ('a'), ('b')) v (t);
SELECT set_config('app.t', 'c', true), current_setting('app.t');
CREATE FUNCTION sell(int) RETURNS int LANGUAGE sql AS $$INSERT INTO sales VALUES ('c', $1) RETURNING amount$$;
CREATE FUNCTION sold() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM sales';
SELECT sell(g), sold(), CASE WHEN g = 2 THEN sell(0) END FROM generate_series(1, 3) g;

SELECT count(DISTINCT at) > 1 FROM (SELECT clock_timestamp() at FROM generate_series(1, 5000)) x;
CREATE TABLE ticks (at timestamptz PRIMARY KEY DEFAULT clock_timestamp(), v int);
--! INSERT INTO ticks (v) SELECT generate_series(1, 3000);
--! SELECT max(at) <= clock_timestamp() FROM ticks;
--> t
--! SELECT array_agg(g ORDER BY u) = array_agg(g ORDER BY g) FROM (SELECT g, generate_uuidv7() u FROM generate_series(1, 500) g) x;
--> t
