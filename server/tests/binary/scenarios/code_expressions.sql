-- The conditions of triggers and the defaults of parameters refer to objects, not to their names.
CREATE TABLE t (id int, v int);
CREATE TABLE other (x int);
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (p int, v int);
CREATE SEQUENCE counter;
CREATE FUNCTION one(bigint) RETURNS int RETURN 1;
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.id = 99; RETURN NEW; END';
CREATE TRIGGER marks BEFORE INSERT ON t FOR EACH ROW
    WHEN (one (1) = ((NEW)).v AND mood 'sad' < 'glad' AND (ROW(NEW.v, 0)::pair).p = 1 AND nextval('counter') > 0)
    EXECUTE FUNCTION mark();
CREATE FUNCTION shown(a int = one (1), b bool = mood 'sad' < 'glad', c int = (ROW(3, 0)::pair).p, d regclass = 'other')
    RETURNS text LANGUAGE sql AS 'SELECT concat(a, b, c, d::text)';
SET search_path = public;
INSERT INTO s.t VALUES (1, 1), (2, 2) RETURNING id;
SELECT s.shown();
SET search_path = s;
ALTER TABLE t RENAME v TO w;
ALTER TYPE mood RENAME TO feeling;
ALTER TYPE pair RENAME ATTRIBUTE p TO q;
ALTER SEQUENCE counter RENAME TO tally;
ALTER TABLE other RENAME TO another;
ALTER FUNCTION one RENAME TO unit;
CREATE FUNCTION unit(int) RETURNS int RETURN 2;
INSERT INTO t VALUES (1, 1), (2, 2) RETURNING id;
SELECT shown();
DROP FUNCTION unit(bigint);
--> error 2BP01
DROP FUNCTION unit(int);
DROP TYPE feeling;
--> error 2BP01
DROP SEQUENCE tally;
--> error 2BP01
DROP TABLE another;
--> error 2BP01
ALTER TABLE t ALTER w TYPE date USING NULL;
--> error 0A000
DROP FUNCTION unit CASCADE;
INSERT INTO t VALUES (1, 1) RETURNING id;
SELECT shown();
--> error 42883

-- Objects that go together do not hold one another.
CREATE FUNCTION ping(a int) RETURNS int RETURN 1;
CREATE FUNCTION pong(a int = ping(1)) RETURNS int RETURN 2;
CREATE OR REPLACE FUNCTION ping(a int = pong(1)) RETURNS int RETURN 1;
DROP FUNCTION ping, pong;
CREATE TRIGGER marks BEFORE INSERT ON t FOR EACH ROW WHEN ('t'::regclass <> 'another'::regclass) EXECUTE FUNCTION mark();
DROP TABLE another, t;

-- Views and keys depend on the types and relations within their expressions.
CREATE TABLE t (id serial);
CREATE VIEW numbered AS SELECT nextval('t_id_seq');
DROP TABLE t;
--> error 2BP01
DROP VIEW numbered;
CREATE VIEW typed AS SELECT NULL::t IS NULL AS absent, a::text FROM json_to_record('{"a": "sad"}') r (a feeling);
ALTER TYPE feeling RENAME TO mood;
TABLE typed;
DROP TABLE t;
--> error 2BP01
CREATE DOMAIN positive int CHECK (VALUE > 0);
CREATE UNIQUE INDEX ON t ((id::positive));
DROP DOMAIN positive;
--> error 2BP01

-- PREPARE resolves its types once.
PREPARE compared(mood, positive, regclass) AS SELECT $1, $1 < 'glad', $2 + 1, $3 = 's.t'::regclass;
PREPARE added(positive) AS INSERT INTO s.t VALUES ($1) RETURNING id;
SET search_path = public;
EXECUTE compared('sad', 1.6, 's.t');
EXECUTE added(4);
EXECUTE added(0);
--> error 23514
SET search_path = s;

-- Routines of users can have the names of TimescaleDB's.
CREATE FUNCTION create_hypertable(text, text) RETURNS int STABLE RETURN 5;
CREATE FUNCTION reader() RETURNS int STABLE LANGUAGE sql AS $$ SELECT create_hypertable('t', 'id') $$;
SELECT create_hypertable('t', 'id');
SELECT * FROM create_hypertable('t', 'id');
SELECT reader();
CREATE PROCEDURE move_chunk(INOUT a int) LANGUAGE sql AS 'SELECT 6';
CREATE PROCEDURE run_job(INOUT a int) LANGUAGE sql AS 'SELECT 7';
CALL s.move_chunk(1);
CALL s.run_job(1);
CALL move_chunk(1);
CALL run_job(1);
DO $$ DECLARE a int; b int; BEGIN CALL move_chunk(a); CALL run_job(b); ASSERT a * b = 42; END $$;
