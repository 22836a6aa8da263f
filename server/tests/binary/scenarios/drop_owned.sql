-- DROP OWNED needs CASCADE only for the dependents that other roles own.
CREATE ROLE leaver;
CREATE ROLE heir;
GRANT ALL ON SCHEMA s TO leaver;
CREATE SCHEMA leavers AUTHORIZATION leaver;
SET ROLE leaver;
CREATE TYPE mood AS ENUM ('ok');
CREATE DOMAIN small AS int CHECK (VALUE < 9);
CREATE DOMAIN smaller AS small;
CREATE TYPE pair AS (a small, b int);
CREATE FUNCTION one() RETURNS int RETURN 1;
CREATE TABLE t (id serial PRIMARY KEY, v smaller DEFAULT one(), w mood);
CREATE TABLE leavers.child (id int REFERENCES t, p pair);
CREATE FUNCTION id_of(t) RETURNS int LANGUAGE sql AS 'SELECT $1.id';
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER pass BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION pass();
CREATE VIEW v AS SELECT id, one() FROM t;
CREATE MATERIALIZED VIEW stored AS TABLE v;
CREATE VIEW top AS TABLE stored;
CREATE TABLE m (time timestamptz NOT NULL);
--! SELECT FROM create_hypertable('m', 'time');
--! CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time), count(*) FROM m GROUP BY 1 WITH NO DATA;
RESET ROLE;
BEGIN;
DROP OWNED BY leaver;
SELECT relname FROM pg_class WHERE relnamespace = 's'::regnamespace;
ROLLBACK;

CREATE VIEW reader AS TABLE top;
GRANT SELECT ON reader TO leaver;
DROP OWNED BY leaver;
--> error 2BP01
CREATE TABLE kept (id int DEFAULT one() REFERENCES t, w mood);
CREATE TRIGGER pass BEFORE INSERT ON kept FOR EACH ROW EXECUTE FUNCTION pass();
CREATE TABLE leavers.guest (id int);
DROP OWNED BY leaver CASCADE;
SELECT relname FROM pg_class WHERE relnamespace = 's'::regnamespace;
INSERT INTO kept VALUES (7), (DEFAULT) RETURNING *;

-- REVOKE never claims to have reached a grant that stays.
GRANT USAGE ON SCHEMA s TO leaver;
GRANT SELECT, INSERT ON kept TO leaver WITH GRANT OPTION;
SET ROLE leaver;
GRANT SELECT ON kept TO heir;
RESET ROLE;
REVOKE INSERT ON kept FROM leaver CASCADE;
--! REVOKE SELECT ON kept FROM leaver CASCADE;
--> error 0A000
REVOKE SELECT ON kept FROM leaver, heir CASCADE;
SELECT has_table_privilege('heir', 'kept', 'SELECT'), has_table_privilege('leaver', 'kept', 'SELECT, INSERT');
DROP OWNED BY leaver, heir;
DROP ROLE leaver, heir;
