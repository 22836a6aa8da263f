-- Writes that repeat. From the third statement of a shape on, its parsed and bound forms come from the cache.

CREATE TABLE t (id int PRIMARY KEY, at timestamptz, v int DEFAULT 7, note text);

-- Constants of any kind and number share a shape.
INSERT INTO t VALUES (1, now(), 1, 'a');
INSERT INTO t VALUES (2, now(), 2, 'a');
INSERT INTO t VALUES (3, now(), 3, 'a');
INSERT INTO t VALUES (-1, now(), NULL, 'it''s)'), (-2, now(), -5, NULL), (-3, now(), '6', '');
INSERT INTO t VALUES (4, now(), 1.5, 12);
INSERT INTO t VALUES (-4, now(), 1, 'a'), (-5, now(), DEFAULT, 'b');
INSERT INTO t VALUES (5, now(), true, 'a');
--> error 42804
INSERT INTO t VALUES (6, now(), 'x', 'a');
--> error 22P02
INSERT INTO t VALUES (1, now(), 1, 'a');
--> error 23505
INSERT INTO t VALUES (9, now(), DEFAULT, DEFAULT);
INSERT INTO t VALUES (10, now(), DEFAULT, DEFAULT);
INSERT INTO t VALUES (11, now(), DEFAULT, DEFAULT);
INSERT INTO t VALUES (-6, now(), DEFAULT, DEFAULT), (-7, now(), 1, 'b');
SELECT id, v, note, dense_rank() OVER (ORDER BY at) FROM t ORDER BY id;

-- Clocks and volatile functions are read by each statement.
CREATE TABLE clocks (id int PRIMARY KEY, a timestamp, b timestamptz DEFAULT now() CHECK (b = now()), u uuid);
INSERT INTO clocks (id, a, u) VALUES (12, CURRENT_TIMESTAMP, gen_random_uuid()), (-12, CURRENT_TIMESTAMP, gen_random_uuid());
INSERT INTO clocks (id, a, u) VALUES (13, CURRENT_TIMESTAMP, gen_random_uuid()), (-13, CURRENT_TIMESTAMP, gen_random_uuid());
INSERT INTO clocks (id, a, u) VALUES (14, CURRENT_TIMESTAMP, gen_random_uuid()), (-14, CURRENT_TIMESTAMP, gen_random_uuid());
INSERT INTO clocks VALUES (15, timestamp 'now');
INSERT INTO clocks VALUES (16, timestamp 'now');
INSERT INTO clocks VALUES (17, timestamp 'now');
INSERT INTO clocks VALUES (18, ('no' || 'w')::timestamp);
INSERT INTO clocks VALUES (19, ('no' || 'w')::timestamp);
INSERT INTO clocks VALUES (20, ('no' || 'w')::timestamp);
BEGIN;
INSERT INTO clocks VALUES (21, now());
INSERT INTO clocks VALUES (22, now());
INSERT INTO clocks VALUES (23, now());
INSERT INTO clocks VALUES (24, now());
COMMIT;
SELECT count(DISTINCT a), count(DISTINCT u), bool_and(a = b) FROM clocks;
INSERT INTO clocks VALUES (0, now()) ON CONFLICT (id) DO UPDATE SET a = now(), b = DEFAULT RETURNING a = now();
INSERT INTO clocks VALUES (0, now()) ON CONFLICT (id) DO UPDATE SET a = now(), b = DEFAULT RETURNING a = now();
INSERT INTO clocks VALUES (0, now()) ON CONFLICT (id) DO UPDATE SET a = now(), b = DEFAULT RETURNING a = now();
UPDATE clocks SET a = now(), b = DEFAULT WHERE id = 0;
UPDATE clocks SET a = now(), b = DEFAULT WHERE id = 0;
UPDATE clocks SET a = now(), b = DEFAULT WHERE id = 0;
SELECT id FROM clocks WHERE a = b ORDER BY a DESC LIMIT 1;

-- Settings.
INSERT INTO t VALUES (31, timestamptz '01/02/2024 10:00') RETURNING extract(epoch FROM at)::bigint;
INSERT INTO t VALUES (32, timestamptz '01/02/2024 10:00') RETURNING extract(epoch FROM at)::bigint;
INSERT INTO t VALUES (33, timestamptz '01/02/2024 10:00') RETURNING extract(epoch FROM at)::bigint;
SET TimeZone = 'Asia/Tokyo';
INSERT INTO t VALUES (34, timestamptz '01/02/2024 10:00') RETURNING extract(epoch FROM at)::bigint;
BEGIN;
SET LOCAL DateStyle = 'ISO, DMY';
INSERT INTO t VALUES (35, timestamptz '01/02/2024 10:00') RETURNING extract(epoch FROM at)::bigint;
COMMIT;
INSERT INTO t VALUES (36, timestamptz '01/02/2024 10:00') RETURNING extract(epoch FROM at)::bigint;
RESET TimeZone;
INSERT INTO t VALUES (37, timestamptz '01/02/2024 10:00') RETURNING extract(epoch FROM at)::bigint;
SET app.tag = 'one';
INSERT INTO t (id, note) VALUES (38, current_setting('app.tag')) RETURNING note;
INSERT INTO t (id, note) VALUES (39, current_setting('app.tag')) RETURNING note;
INSERT INTO t (id, note) VALUES (40, current_setting('app.tag')) RETURNING note;
SET app.tag = 'two';
INSERT INTO t (id, note) VALUES (41, current_setting('app.tag')) RETURNING note;

-- UPDATE and DELETE, with constants that are plan parameters and with others.
UPDATE t SET v = v + 42 WHERE id = 1 RETURNING id, v;
UPDATE t SET v = v + 43 WHERE id = 1 RETURNING id, v;
UPDATE t SET v = v + 44 WHERE id = 1 RETURNING id, v;
UPDATE t SET v = v + 1.6 WHERE id = 2 RETURNING id, v;
UPDATE t SET v = v + 2147483647 WHERE id = 1 RETURNING id, v;
--> error 22003
UPDATE t SET v = id * 47 WHERE id = 2 RETURNING v;
UPDATE t SET v = id * 48 WHERE id = 2 RETURNING v;
UPDATE t SET v = id * 49 WHERE id = 2 RETURNING v;
UPDATE t SET v = 1 WHERE id = 2 RETURNING v + 50;
UPDATE t SET v = 1 WHERE id = 2 RETURNING v + 51;
UPDATE t SET v = 1 WHERE id = 2 RETURNING v + 52;
UPDATE t SET v = '53' WHERE id < 0;
UPDATE t SET v = '54' WHERE id < 0;
UPDATE t SET v = '55' WHERE id < 0;
UPDATE t SET v = 'x' WHERE id < 0;
--> error 22P02
DELETE FROM t WHERE id = -1 RETURNING id, v;
DELETE FROM t WHERE id = -2 RETURNING id, v;
DELETE FROM t WHERE id = -3 RETURNING id, v;
DELETE FROM t WHERE id = -3 RETURNING id, v;

-- Definitions.
INSERT INTO t (id) VALUES (57) RETURNING *;
INSERT INTO t (id) VALUES (58) RETURNING *;
INSERT INTO t (id) VALUES (59) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
BEGIN;
ALTER TABLE t ALTER v SET DEFAULT 8;
INSERT INTO t (id) VALUES (63) RETURNING *;
INSERT INTO t (id) VALUES (64) RETURNING *;
INSERT INTO t (id) VALUES (65) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
ROLLBACK;
INSERT INTO t (id) VALUES (69) RETURNING *;
INSERT INTO t (id) VALUES (70) RETURNING *;
INSERT INTO t (id) VALUES (71) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
ALTER TABLE t ADD w serial, DROP note;
INSERT INTO t (id) VALUES (75) RETURNING *;
INSERT INTO t (id) VALUES (76) RETURNING *;
INSERT INTO t (id) VALUES (77) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = 0, at = NULL, w = 0;
ALTER TABLE t ADD CONSTRAINT other CHECK (v <> 7);
INSERT INTO t (id) VALUES (81) RETURNING *;
--> error 23514
INSERT INTO t (id) VALUES (82) RETURNING *;
--> error 23514
INSERT INTO t (id) VALUES (83) RETURNING *;
--> error 23514
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
--> error 23514
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
--> error 23514
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
--> error 23514
ALTER TABLE t DROP CONSTRAINT other;
INSERT INTO t (id) VALUES (87) RETURNING *;
INSERT INTO t (id) VALUES (88) RETURNING *;
INSERT INTO t (id) VALUES (89) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
CREATE FUNCTION twice() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v = 2 * NEW.v; RETURN NEW; END $$;
CREATE TRIGGER twice BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION twice();
INSERT INTO t (id) VALUES (93) RETURNING *;
INSERT INTO t (id) VALUES (94) RETURNING *;
INSERT INTO t (id) VALUES (95) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
DROP TRIGGER twice ON t;
CREATE TYPE mood AS ENUM ('sad');
CREATE DOMAIN small AS int CHECK (VALUE < 1000);
CREATE TABLE typed (n small, m mood);
INSERT INTO typed VALUES (99, 'sad');
INSERT INTO typed VALUES (100, 'sad');
INSERT INTO typed VALUES (101, 'sad');
INSERT INTO typed VALUES (1000, 'sad');
--> error 23514
INSERT INTO typed VALUES (1, 'glad');
--> error 22P02
ALTER TYPE mood ADD VALUE 'glad';
INSERT INTO typed VALUES (1, 'glad');

-- Names.
CREATE SCHEMA cached_other;
CREATE TABLE cached_other.t (v text DEFAULT 'other', id int);
INSERT INTO cached_other.t VALUES ('', 1);
INSERT INTO t (id) VALUES (104) RETURNING *;
INSERT INTO t (id) VALUES (105) RETURNING *;
INSERT INTO t (id) VALUES (106) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
SET search_path = cached_other, s;
INSERT INTO t (id) VALUES (110) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
SET search_path = s;
INSERT INTO t (id) VALUES (112) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
CREATE TEMPORARY TABLE t (id int, v text DEFAULT 'temporary');
INSERT INTO t (id) VALUES (114) RETURNING *;
INSERT INTO t (id) VALUES (115) RETURNING *;
INSERT INTO t (id) VALUES (116) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
DROP TABLE t;
INSERT INTO t (id) VALUES (120) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
DROP SCHEMA cached_other CASCADE;

-- Privileges and read-only transactions.
CREATE ROLE cached_writer;
GRANT USAGE ON SCHEMA s TO cached_writer;
ALTER TABLE t DROP w;
INSERT INTO t (id) VALUES (122) RETURNING *;
INSERT INTO t (id) VALUES (123) RETURNING *;
INSERT INTO t (id) VALUES (124) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
BEGIN READ ONLY;
INSERT INTO t (id) VALUES (128) RETURNING *;
--> error 25006
ROLLBACK;
SET ROLE cached_writer;
INSERT INTO t (id) VALUES (129) RETURNING *;
--> error 42501
INSERT INTO t (id) VALUES (130) RETURNING *;
--> error 42501
INSERT INTO t (id) VALUES (131) RETURNING *;
--> error 42501
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
--> error 42501
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
--> error 42501
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
--> error 42501
RESET ROLE;
GRANT ALL ON t TO cached_writer;
SET ROLE cached_writer;
INSERT INTO t (id) VALUES (135) RETURNING *;
INSERT INTO t (id) VALUES (136) RETURNING *;
INSERT INTO t (id) VALUES (137) RETURNING *;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
RESET ROLE;
REVOKE SELECT ON t FROM cached_writer;
SET ROLE cached_writer;
INSERT INTO t (id) VALUES (141) RETURNING *;
--> error 42501
UPDATE t SET v = DEFAULT WHERE id = 1 RETURNING v;
--> error 42501
RESET ROLE;
DROP OWNED BY cached_writer;
DROP ROLE cached_writer;

-- A prepared statement outlives the cached binding.
PREPARE bump(int) AS UPDATE t SET v = v + $1 WHERE id = 1 RETURNING v;
EXECUTE bump(143);
EXECUTE bump(144);
EXECUTE bump(145);
EXECUTE bump(NULL);
ALTER TABLE t RENAME v TO renamed;
EXECUTE bump(1);
--> error 42703

-- A default that reads its own table.
CREATE TABLE counted (id int, v bigint);
CREATE FUNCTION next_v() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT max(v) + 1 FROM counted); END $$;
ALTER TABLE counted ALTER v SET DEFAULT next_v();
INSERT INTO counted VALUES (1, 0), (2, 0);
UPDATE counted SET v = DEFAULT WHERE id > 0;
UPDATE counted SET v = DEFAULT WHERE id > 0;
UPDATE counted SET v = DEFAULT WHERE id > 0;
UPDATE counted SET v = DEFAULT WHERE id > 0;
SELECT v FROM counted ORDER BY v;

-- Constants that are read without the parser.
CREATE TABLE direct (id int, at timestamptz, f float8, texts text[], letters char[], a interval day, b interval day);
INSERT INTO direct (a, b) VALUES ('1', '1'::interval) RETURNING a, b;
INSERT INTO direct VALUES (1, 'now', -0e0) RETURNING at = now(), f::text;
INSERT INTO direct (texts, letters) VALUES ('{abc}'::bpchar[], '{abc}'::char[]) RETURNING texts, letters;

-- The VALUES of a subquery are not the statement's rows.
INSERT INTO direct (VALUES (2)) RETURNING id, 3 IN ( VALUES (3));
INSERT INTO direct (VALUES (1 + 1, NULL)) RETURNING id, at, EXISTS ( VALUES (2 + 2, 'epoch'));

-- A name in single quotes, which PostgreSQL rejects, is no constant.
CREATE TABLE spared (id int PRIMARY KEY, a int, b int);
CREATE TABLE emptied (id int PRIMARY KEY, a int, b int);
INSERT INTO spared VALUES (1), (2), (3);
INSERT INTO emptied VALUES (1), (2), (3);
--! DELETE FROM 'spared' WHERE id = 0;
--! DELETE FROM 'spared' WHERE id = 0;
--! DELETE FROM 'spared' WHERE id = 0;
--! DELETE FROM 'emptied' WHERE id = 1;
--! DELETE FROM 'emptied' WHERE id = 2;
--! DELETE FROM 'emptied' WHERE id = 3;
--! SELECT (SELECT count(*) FROM spared), (SELECT count(*) FROM emptied);
--> 3|0
--! UPDATE spared SET ('a', 'b') = (1, 2) WHERE id = 1;
--! UPDATE spared SET ('a', 'b') = (1, 2) WHERE id = 1;
--! UPDATE spared SET ('a', 'b') = (1, 2) WHERE id = 1;
--! UPDATE spared SET ('b', 'a') = (1, 2) WHERE id = 1;
--! UPDATE spared SET ('b', 'a') = (1, 2) WHERE id = 1;
--! UPDATE spared SET ('b', 'a') = (1, 2) WHERE id = 1;
--! SELECT a, b FROM spared WHERE id = 1;
--> 2|1

-- The clock and the role in a cached write.
CREATE TABLE clocked (at timestamptz PRIMARY KEY, n int, who text DEFAULT current_user, also text);
CREATE ROLE cached_clock;
GRANT USAGE ON SCHEMA s TO cached_clock;
GRANT ALL ON clocked TO cached_clock;
INSERT INTO clocked (at, n, also) VALUES (clock_timestamp(), 1, current_user), (clock_timestamp(), 2, current_user);
INSERT INTO clocked (at, n, also) VALUES (clock_timestamp(), 3, current_user), (clock_timestamp(), 4, current_user);
INSERT INTO clocked (at, n, also) VALUES (clock_timestamp(), 5, current_user), (clock_timestamp(), 6, current_user);
SET ROLE cached_clock;
INSERT INTO clocked (at, n, also) VALUES (clock_timestamp(), 7, current_user);
RESET ROLE;
SELECT n, who = 'cached_clock', who = also, at <= clock_timestamp() FROM clocked ORDER BY at;
DROP OWNED BY cached_clock;
DROP ROLE cached_clock;

-- Cells that are evaluated without a plan draw each random number once, in order.
CREATE TABLE drawn (n int, a float8, b float8);
SELECT setseed(0.25);
INSERT INTO drawn VALUES (1, coalesce(random(), 0), coalesce(NULL, 1 + 1)), (2, random() + 0, random());
SELECT setseed(0.25);
INSERT INTO drawn VALUES (1, random(), 2);
INSERT INTO drawn SELECT 2, random(), random();
SELECT n, count(*), count(DISTINCT (a, b)) FROM drawn GROUP BY n ORDER BY n;
INSERT INTO drawn VALUES (3, random(), 1), (4, random(), 1 / 0);
--> error 22012

-- A cell that fails is not drawn again, and a cell that needs a plan costs no random number.
CREATE FUNCTION failures() RETURNS int LANGUAGE plpgsql AS $$ DECLARE count int := 0; BEGIN FOR round IN 1..20 LOOP BEGIN INSERT INTO drawn (n) VALUES (1 / (random() < .5)::int); EXCEPTION WHEN division_by_zero THEN count := count + 1; END; END LOOP; RETURN count; END $$;
SELECT setseed(0.5);
SELECT failures();
SELECT setseed(0.5);
INSERT INTO drawn VALUES (5, random(), pg_relation_size('drawn')) RETURNING a;
