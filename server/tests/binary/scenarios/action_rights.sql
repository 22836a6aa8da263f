-- The action of a foreign key runs as the owner of the referring table, and cannot leave that role.
CREATE ROLE action_owner;
CREATE ROLE action_caller;
GRANT ALL ON SCHEMA s TO action_owner, action_caller;
CREATE SEQUENCE private;
CREATE TABLE p (id bigint PRIMARY KEY);
INSERT INTO p SELECT generate_series(0, 99);
GRANT ALL ON p TO action_owner, action_caller;

-- A role gains nothing by an action on its own tables.
SET ROLE action_caller;
CREATE TEMP TABLE own_parent (id bigint PRIMARY KEY);
INSERT INTO own_parent VALUES (6), (77);
CREATE TEMP TABLE own_child (id bigint DEFAULT setval('private', 77) REFERENCES own_parent ON DELETE SET DEFAULT);
INSERT INTO own_child VALUES (6);
DELETE FROM own_parent WHERE id = 6;
--> error 42501
DROP TABLE own_child, own_parent;
BEGIN;
CREATE TABLE fresh (id bigint DEFAULT setval('private', 77) REFERENCES p ON DELETE SET DEFAULT);
INSERT INTO fresh VALUES (6);
DELETE FROM p WHERE id = 6;
--> error 42501
ROLLBACK;

-- Nor does it by a superuser's statement.
CREATE TABLE checked (id bigint REFERENCES p ON DELETE SET NULL ON UPDATE CASCADE
    CHECK (CASE WHEN id = 6 THEN true ELSE setval('private', coalesce(id, 77)) > 0 END));
INSERT INTO checked VALUES (6);
RESET ROLE;
DELETE FROM p WHERE id = 6;
--> error 42501
UPDATE p SET id = 106 WHERE id = 6;
--> error 42501
DROP TABLE checked;
SELECT last_value FROM private;
--> 1

-- Every expression of the table sees its owner, who needs no help from the caller.
SET ROLE action_owner;
CREATE SEQUENCE owned START 50;
CREATE TABLE log (place text, who text);
CREATE FUNCTION as_owner(id bigint) RETURNS bigint LANGUAGE plpgsql IMMUTABLE AS
    $$ BEGIN IF current_user <> 'action_owner' THEN RAISE division_by_zero; END IF; RETURN id; END $$;
CREATE FUNCTION logged(place text) RETURNS boolean LANGUAGE sql AS 'INSERT INTO log VALUES (place, current_user) RETURNING true';
REVOKE ALL ON FUNCTION as_owner, logged FROM PUBLIC;
CREATE DOMAIN owned_id AS bigint CHECK (current_user = 'action_owner');
CREATE TABLE m (time int NOT NULL, id bigint DEFAULT nextval('owned') REFERENCES p ON DELETE SET DEFAULT ON UPDATE CASCADE,
    other owned_id DEFAULT 0 REFERENCES p ON DELETE SET DEFAULT,
    made bigint GENERATED ALWAYS AS (as_owner(id)) STORED, CHECK (current_user = 'action_owner'));
--! SELECT FROM create_hypertable('m', 'time', chunk_time_interval => 5);
CREATE UNIQUE INDEX ON m (time, as_owner(id));
INSERT INTO m VALUES (1, 1, 11), (2, 2, 12), (7, 3, 13), (8, 4, 14), (9, 5, 15), (10, 6, 16);
SET ROLE action_caller;
-- once
DELETE FROM p WHERE id = 1;
-- once
DELETE FROM p WHERE id = 2;
-- once
DELETE FROM p WHERE id = 3;
DELETE FROM p WHERE id = 14;
UPDATE p SET id = 104 WHERE id = 4;
SET ROLE action_owner;
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM logged(tg_when); RETURN new; END';
CREATE TRIGGER early BEFORE UPDATE ON m FOR EACH ROW EXECUTE FUNCTION pass();
SET ROLE action_caller;
-- once
DELETE FROM p WHERE id = 5;
SELECT current_user;
--> action_caller
RESET ROLE;
SELECT * FROM m ORDER BY time;
DROP TABLE m;

-- So does a function that writes, and the caller is itself again afterwards.
SET ROLE action_owner;
CREATE TABLE writing (id bigint DEFAULT logged('default')::int - 1 REFERENCES p ON DELETE SET DEFAULT);
INSERT INTO writing VALUES (20), (21);
SET ROLE action_caller;
BEGIN;
DELETE FROM p WHERE id = 20;
SELECT current_user;
--> action_caller
COMMIT;
RESET ROLE;
DELETE FROM p WHERE id = 21;
SELECT * FROM log;
--> BEFORE|action_owner; default|action_owner; default|action_owner
DROP TABLE writing;

-- No expression can change the role, although the session's user could.
SET ROLE action_owner;
CREATE FUNCTION leave() RETURNS bigint LANGUAGE plpgsql STABLE AS $$ BEGIN PERFORM set_config('role', 'none', true); RETURN 0; END $$;
CREATE FUNCTION leave_writing() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN PERFORM logged('left'); RESET ROLE; RETURN 0; END $$;
CREATE TABLE leaving (id bigint DEFAULT length(set_config('role', 'none', true)) * 0 REFERENCES p ON DELETE SET DEFAULT);
INSERT INTO leaving VALUES (30);
RESET ROLE;
DELETE FROM p WHERE id = 30;
--> error 42501
ALTER TABLE leaving ALTER id SET DEFAULT leave();
DELETE FROM p WHERE id = 30;
--> error 42501
ALTER TABLE leaving ALTER id SET DEFAULT leave_writing();
DELETE FROM p WHERE id = 30;
--> error 42501
DO $$ BEGIN DELETE FROM p WHERE id = 30; EXCEPTION WHEN insufficient_privilege THEN ASSERT current_user = session_user; END $$;
DROP TABLE leaving;

-- The expression of a key needs no USAGE on the schema of its function.
CREATE SCHEMA action_hidden;
CREATE FUNCTION action_hidden.half(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 / 2';
CREATE TABLE halves (n int);
CREATE UNIQUE INDEX halves_key ON halves (action_hidden.half(n));
GRANT INSERT ON halves TO action_caller;
SET ROLE action_caller;
INSERT INTO halves VALUES (2), (4);
RESET ROLE;
DROP TABLE halves;
DROP SCHEMA action_hidden CASCADE;

DROP OWNED BY action_owner, action_caller CASCADE;
DROP ROLE action_owner, action_caller;
