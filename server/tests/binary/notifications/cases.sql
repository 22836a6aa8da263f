NOTIFY c, 'a' -- a
NOTIFY C, $$it$$; NOTIFY "C", 'other'; NOTIFY c, E'b\x41' -- it bA
NOTIFY c, 'a'; NOTIFY c, 'b'; SELECT pg_notify('c', 'a') -- a b
NOTIFY c, 'a'; COMMIT; NOTIFY c, 'a' -- a a
NOTIFY c, 'a'; SELECT 1 / 0 -- 22012
BEGIN READ ONLY; NOTIFY c, 'a'
COMMIT -- a
BEGIN; NOTIFY c, 'a'; ROLLBACK
BEGIN; NOTIFY c, 'a'; SELECT 1 / 0 -- 22012
COMMIT
BEGIN; NOTIFY c, 'a'; SAVEPOINT s; NOTIFY c, 'a'; NOTIFY c, 'b'; NOTIFY c, 'c'; ROLLBACK TO s; NOTIFY c, 'c'; COMMIT -- a c
BEGIN; SAVEPOINT s; NOTIFY c, 'a'; RELEASE s; COMMIT AND CHAIN
ROLLBACK -- a

BEGIN; LISTEN d; ROLLBACK; NOTIFY d, 'a'
BEGIN; SAVEPOINT s; LISTEN d; UNLISTEN c; ROLLBACK TO s; COMMIT; NOTIFY d, 'a'; NOTIFY c, 'b' -- b
NOTIFY d, 'a'; LISTEN d; LISTEN d -- a
SELECT pg_notify('c', name) FROM pg_listening_channels() name -- c d
NOTIFY d, 'a'; UNLISTEN d; UNLISTEN never
UNLISTEN *; NOTIFY c, 'a'
DO $$ BEGIN LISTEN c; EXECUTE 'NOTIFY c, ''a'''; END $$ -- a
DISCARD ALL
NOTIFY c, 'a'
LISTEN c; LISTEN xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx
SELECT pg_notify(repeat('x', 63), 'cut') -- cut

SELECT pg_notify('', 'a') -- 22023
SELECT pg_notify(NULL, 'a') -- 22023
SELECT pg_notify(repeat('x', 64), 'a') -- 22023
SELECT pg_notify('c', repeat('é', 4000)) -- 22023
NOTIFY c, 1 -- 42601
NOTIFY c, 'a' || 'b' -- 42601
LISTEN a.b -- 42601
LISTEN 'c' -- 42601
LISTEN "" -- 42601
SELECT pg_notify('c', 'a'), pg_notify('c', NULL), pg_notify('c', 'b') -- a  b
SET client_encoding = 'LATIN1'
SELECT pg_notify('c', chr(233)) -- \xe9
RESET client_encoding

SELECT pg_notify('c', 'a' || n), pg_notify('c', 'b' || n) FROM generate_series(1, 2) n -- a1 b1 a2 b2
SELECT count(*) FROM (SELECT pg_notify('c', n::text) FROM generate_series(1, 2) n) sent -- 1 2
SELECT pg_notify('c', n::text) FROM generate_series(1, 9) n ORDER BY n DESC LIMIT 2 -- 9 8
SELECT CASE WHEN n = 2 THEN pg_notify('c', n::text) END FROM generate_series(1, 3) n -- 2
SELECT pg_notify('c', 'a'), 1 / (20000 - n) FROM generate_series(1, 20000) n -- 22012
SELECT pg_notify('c', 'a') WHERE false
SELECT * FROM pg_notify('c', 'a') -- a
EXPLAIN SELECT pg_notify('c', 'a')
EXPLAIN ANALYZE SELECT pg_notify('c', 'a') -- a
COPY (SELECT pg_notify('c', 'a')) TO STDOUT -- a
BEGIN; DECLARE k CURSOR FOR SELECT pg_notify('c', 'a'); FETCH k; COMMIT -- a
BEGIN; DECLARE k CURSOR FOR SELECT pg_notify('c', 'a'); FETCH k; ROLLBACK
PREPARE send AS SELECT pg_notify('c', $1)
EXECUTE send('a'); EXECUTE send('b'); EXECUTE send('c'); EXECUTE send('d') -- a b c d

CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t DEFERRABLE INITIALLY DEFERRED)
INSERT INTO t VALUES (1) RETURNING pg_notify('c', id::text) -- 1
INSERT INTO t VALUES (2), (1) RETURNING pg_notify('c', id::text) -- 23505
INSERT INTO t VALUES (2, 9) RETURNING pg_notify('c', id::text) -- 23503
BEGIN; INSERT INTO t VALUES (2, 9); NOTIFY c, 'a'; COMMIT -- 23503
WITH new AS (INSERT INTO t VALUES (2) RETURNING id) SELECT pg_notify('c', id::text) FROM new -- 2
SELECT pg_notify('c', id::text) FROM t ORDER BY id -- 1 2
SELECT pg_notify('c', id::text) FROM t WHERE id = 1 FOR UPDATE -- 1
DELETE FROM t WHERE id = 2 RETURNING pg_notify('c', id::text) -- 2
CREATE FUNCTION told() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_notify('c', TG_OP || NEW.id); RETURN NEW; END $$
CREATE TRIGGER inserted AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION told()
CREATE TRIGGER updated BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION told()
INSERT INTO t VALUES (2), (3) -- INSERT2 INSERT3
UPDATE t SET id = 1 WHERE id = 2 -- 23505
INSERT INTO t VALUES (3), (4) ON CONFLICT (id) DO UPDATE SET parent = 1 -- UPDATE3 INSERT4
CREATE FUNCTION changed() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NOTIFY c, 'gone'; RETURN OLD; END $$
CREATE TRIGGER deleted BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION changed()
DELETE FROM t -- gone

CREATE FUNCTION tried(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_notify('c', n::text); RETURN 1 / n; EXCEPTION WHEN division_by_zero THEN RETURN 0; END $$
SELECT tried(n) FROM generate_series(-1, 1) n -- -1 1
CREATE TABLE u (n int, d int DEFAULT tried(5))
INSERT INTO u VALUES (0) RETURNING tried(n) -- 5
CREATE FUNCTION quiet(n int) RETURNS int STABLE LANGUAGE sql AS $$ SELECT pg_notify('c', n::text); SELECT n $$
SELECT quiet(d + 5) FROM u -- 5
SELECT 1 / quiet(n) FROM u -- 22012
CREATE FUNCTION loud() RETURNS void LANGUAGE sql AS $$ NOTIFY c, 'a' $$
SELECT loud() -- a
DO $$ BEGIN NOTIFY c, 'a'; COMMIT; NOTIFY c, 'b'; ROLLBACK; NOTIFY c, 'c'; END $$ -- a c
