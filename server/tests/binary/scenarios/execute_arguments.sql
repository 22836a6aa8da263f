-- The arguments of EXECUTE see the statement's snapshot and the writes of its transaction.
CREATE TABLE t (id int PRIMARY KEY);
INSERT INTO t VALUES (1), (2);
CREATE TABLE log (n int);
CREATE SEQUENCE numbers;
CREATE FUNCTION top() RETURNS int STABLE LANGUAGE sql AS 'SELECT coalesce(max(id), 0) + 1 FROM t';
CREATE FUNCTION fixed_top() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) + 1 FROM t); END';
CREATE FUNCTION volatile_top() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) + 1 FROM t); END';
CREATE FUNCTION logged(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN INSERT INTO log VALUES (n); RETURN n; END';
CREATE FUNCTION ids() RETURNS int[] STABLE LANGUAGE sql AS 'SELECT array_agg(id ORDER BY id) FROM t';
PREPARE shown(int) AS SELECT $1;
PREPARE added(int) AS INSERT INTO t VALUES ($1);
PREPARE removed(int) AS DELETE FROM t WHERE id = $1 RETURNING id;
PREPARE beside_log(int) AS SELECT $1, count(*) FROM log;
PREPARE typed(text, numeric, int[], bool) AS SELECT $1, $2, $3, $4;
EXECUTE shown(top());
--> 3
EXECUTE shown(fixed_top());
EXECUTE shown(volatile_top());
EXECUTE shown(CASE WHEN 2 = ANY (ids()) THEN top() * 10 END);
EXECUTE shown(nextval('numbers'));
EXECUTE typed(top(), top() / 2.0, ids(), random() < 2);
EXECUTE typed(NULL, nullif(volatile_top(), 3), NULL, NULL);
EXECUTE shown(1 / (top() - 3));
--> error 22012
EXECUTE shown((SELECT 1));
--> error 0A000
EXECUTE shown(top(), 1);
--> error 42601
EXECUTE shown(missing());
--> error 42883

-- Writes of the transaction, also those that wait in a run of INSERTs.
BEGIN;
EXECUTE added(3);
EXECUTE added(4);
EXECUTE added(top());
EXECUTE added(volatile_top());
EXECUTE added(7);
EXECUTE removed(top() - 1);
EXECUTE shown(top());
--> 7
ROLLBACK;
BEGIN ISOLATION LEVEL REPEATABLE READ;
EXECUTE added(top());
EXECUTE shown(top());
COMMIT;

-- The writes of an argument commit or fail with the statement, whose query does not see them.
EXECUTE beside_log(logged(1));
--> 1|0
EXECUTE added(logged(4));
EXECUTE added(logged(4));
--> error 23505
SELECT n FROM log ORDER BY n;
BEGIN READ ONLY;
EXECUTE shown(logged(5));
--> error 25006
ROLLBACK;

-- Under EXPLAIN, in CREATE TABLE AS and in a routine.
DO $$ DECLARE line text; BEGIN EXECUTE 'EXPLAIN ANALYZE EXECUTE added(top())' INTO line; END $$;
DO $$ DECLARE line text; BEGIN EXECUTE 'EXPLAIN EXECUTE added(volatile_top())' INTO line; END $$;
DO $$ BEGIN EXECUTE 'EXECUTE added(top())'; EXECUTE 'EXECUTE added(volatile_top())'; END $$;
SELECT id FROM t ORDER BY id;
CREATE TABLE made (n) AS EXECUTE shown(top());
TABLE made;
--> 8
CREATE TABLE IF NOT EXISTS made AS EXECUTE shown(1);
CREATE TEMP TABLE unfilled (n, total) AS EXECUTE beside_log(volatile_top()) WITH NO DATA;
SELECT n, total FROM unfilled;
CREATE TABLE wrong AS EXECUTE removed(1);
--> error 42809
CREATE TABLE wrong AS EXECUTE missing;
--> error 26000
PREPARE locked AS SELECT id FROM t WHERE id < 3 FOR UPDATE;
CREATE TABLE held AS EXECUTE locked;
TABLE held;

-- PREPARE has no snapshot, and must not take the tables for empty.
PREPARE first_ids AS SELECT id FROM t ORDER BY id LIMIT top() - 6;
EXECUTE first_ids;
--> 1; 2
