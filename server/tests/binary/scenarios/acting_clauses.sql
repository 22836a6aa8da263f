-- Functions with side effects in defaults, checks, RETURNING, subqueries and SELECT INTO run row by row.
CREATE TABLE log (n serial, entry text);
CREATE FUNCTION logged(x text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log (entry) VALUES (x); RETURN x; END $$;
CREATE FUNCTION seen() RETURNS text LANGUAGE sql AS $$ WITH d AS (DELETE FROM log RETURNING *) SELECT string_agg(entry, ',' ORDER BY n) FROM d $$;
CREATE TABLE t (id int PRIMARY KEY, g int);
INSERT INTO t SELECT i, i % 2 FROM generate_series(1, 4) i;

SELECT logged('x' || id), (SELECT logged('y' || t.g) FROM t u WHERE u.id = t.id) FROM t ORDER BY id;
SELECT seen();
SELECT id FROM t WHERE EXISTS (SELECT FROM generate_series(1, 3) i WHERE logged(t.g || ':' || i) IS NOT NULL) ORDER BY id;
SELECT count(*) FROM log;
TRUNCATE log;

CREATE TABLE counter (last int);
INSERT INTO counter VALUES (0);
CREATE FUNCTION next_number() RETURNS int LANGUAGE sql AS 'UPDATE counter SET last = last + 1 RETURNING last';
CREATE TABLE invoices (number int DEFAULT next_number(), note text CHECK (logged('check ' || note) <> 'check bad'));
INSERT INTO invoices (note) VALUES ('a');
INSERT INTO invoices (note) VALUES ('b'), ('c') RETURNING number, logged('result ' || note);
INSERT INTO invoices (note) SELECT logged('d' || i) FROM generate_series(1, 2) i RETURNING logged('result ' || note);
SELECT seen();
INSERT INTO invoices (note) VALUES ('e'), ('bad');
--> error 23514
UPDATE invoices SET number = DEFAULT WHERE note = 'a';
DELETE FROM invoices WHERE note = 'b' RETURNING logged('gone ' || number);
MERGE INTO invoices USING (VALUES ('f')) v (note) ON false WHEN NOT MATCHED THEN INSERT (note) VALUES (v.note);
SELECT seen();
SELECT * FROM invoices;
SELECT * FROM counter;

CREATE TABLE numbered (id serial, v int);
INSERT INTO numbered (v) SELECT generate_series(1, 3) RETURNING id, currval('numbered_id_seq'), lastval();
CREATE SEQUENCE q;
INSERT INTO numbered (v) VALUES (nextval('q')), (nextval('q')) RETURNING v, nextval('q');
UPDATE numbered SET v = nextval('q') WHERE id < 4 RETURNING v - currval('q');

DO $$ DECLARE v text; BEGIN SELECT logged('into ' || id) INTO v FROM t ORDER BY id; END $$;
DO $$ DECLARE v text; BEGIN SELECT logged('limited ' || i) INTO v FROM generate_series(1, 9) i LIMIT 5; END $$;
DO $$ DECLARE v int; BEGIN SELECT nextval('q') INTO v FROM t; END $$;
SELECT seen(), currval('q');

-- A second attempt leaves no write of the first.
CREATE TABLE texts (id int PRIMARY KEY, kind text, value text);
INSERT INTO texts VALUES (1, 'number', '1'), (2, 'number', '2'), (3, 'word', 'x');
CREATE TABLE huge (id int PRIMARY KEY, x float8);
INSERT INTO huge VALUES (1, 1), (2, 2), (3, 1e308);
SELECT logged('row ' || id), nextval('q') FROM t WHERE id < 3 AND (g >= 0 OR id IN (SELECT value::int FROM texts)) ORDER BY id;
SELECT logged('row ' || id), nextval('q') > 0, (SELECT x * 10 FROM huge WHERE huge.id = t.id) FROM t WHERE id < 3 ORDER BY id;
SELECT logged('first') UNION ALL SELECT logged('later ' || (SELECT x * 10 FROM huge WHERE huge.id = t.id)) FROM t WHERE id = 1;
SELECT seen();
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT logged('first') UNION ALL SELECT logged('later ' || (SELECT x * 10 FROM huge WHERE huge.id = t.id)) FROM t WHERE id = 1;
SELECT seen();
DECLARE c CURSOR FOR SELECT id FROM t WHERE id < 3 AND (g >= 0 OR id IN (SELECT value::int FROM texts)) ORDER BY id;
FETCH ALL c;
DECLARE d CURSOR FOR SELECT (SELECT x * 10 FROM huge WHERE huge.id = t.id) FROM t WHERE id < 3 ORDER BY id;
FETCH ALL d;
COMMIT;
SELECT nextval('q') UNION ALL SELECT (SELECT x * 10 FROM huge WHERE huge.id = t.id) FROM t WHERE id = 3;
--> error 22003
CREATE FUNCTION retried(k int) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN
    RETURN CASE WHEN k = 8193 THEN (SELECT (SELECT x * 10 FROM huge WHERE huge.id = t.id) FROM t WHERE id = 1) END; END $$;
INSERT INTO numbered (v) SELECT CASE WHEN k % 8192 = 1 THEN retried(k) END FROM generate_series(1, 20000) k;
SELECT count(*) = count(DISTINCT id) FROM numbered;
SELECT g FROM generate_series(2, 0, -1) g WHERE 6 / g IN (SELECT id FROM t) LIMIT 1;

-- A condition with a subquery stays above the calls of a view.
CREATE VIEW logging AS SELECT id, logged('view') FROM t;
SELECT count(*) FROM logging WHERE id IN (SELECT logged('1')::int);
SELECT count(*) FROM log WHERE entry = 'view';
CREATE TABLE counted (id int, earlier bigint);
CREATE FUNCTION counted_rows() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM counted';
INSERT INTO counted SELECT id, counted_rows() + 100 * (SELECT count(*) FROM counted c WHERE c.id <= t.id) FROM t;
SELECT earlier FROM counted ORDER BY 1;

-- An error through many levels of routines does not double their attempts.
CREATE FUNCTION deep(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT CASE WHEN n = 0 THEN 1 / n ELSE deep(n - 1) END + (SELECT g FROM t WHERE id = 1)); END $$;
SELECT deep(24);
--> error 22012

-- A check may write after a BEFORE trigger, and in a MERGE.
SELECT seen() IS NULL;
CREATE TABLE checked (a int CHECK (logged('check ' || a) <> ''), b text DEFAULT logged('default'));
INSERT INTO checked VALUES (1, 'x'), (2, 'y');
MERGE INTO checked USING (VALUES (2)) v (k) ON a = k WHEN MATCHED THEN UPDATE SET a = 5, b = DEFAULT;
SELECT seen();
CREATE FUNCTION raised() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a := NEW.a + 10; RETURN NEW; END';
CREATE TRIGGER raised BEFORE INSERT OR UPDATE ON checked FOR EACH ROW EXECUTE FUNCTION raised();
INSERT INTO checked VALUES (3, 'z'), (4, 'z');
UPDATE checked SET a = 7 WHERE a = 1;
MERGE INTO checked USING (VALUES (5)) v (k) ON a = k WHEN MATCHED THEN UPDATE SET a = 6;
SELECT seen();
SELECT * FROM checked;

-- No call is made for a row that nobody reads.
SELECT logged('limit') <> '', (SELECT count(*) FROM t u WHERE u.id < t.id) >= 0 FROM t LIMIT 1;
SELECT logged('sorted ' || id), (SELECT count(*) FROM t u WHERE u.id < t.id) FROM t ORDER BY id DESC LIMIT 2;
DO $$ DECLARE v text; BEGIN SELECT logged('locked ' || id) INTO v FROM t ORDER BY id FOR UPDATE; END $$;
CREATE FUNCTION first_logged() RETURNS text LANGUAGE sql AS $$ SELECT logged('scalar ' || id) FROM t ORDER BY id $$;
SELECT first_logged();
SELECT seen();
SELECT logged('skip ' || id), g FROM t ORDER BY id LIMIT 2 OFFSET 1 FOR UPDATE SKIP LOCKED;
SELECT logged('none ' || id) FROM t ORDER BY id LIMIT 0 FOR UPDATE SKIP LOCKED;
UPDATE t SET g = 9 WHERE id IN (SELECT logged(id::text)::int FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
SELECT seen();
TRUNCATE counted;
WITH c AS MATERIALIZED (SELECT id, counted_rows() FROM t) INSERT INTO counted TABLE c RETURNING earlier;
