CREATE ROLE narrow_reader;
GRANT USAGE ON SCHEMA s TO narrow_reader;
CREATE TABLE people (id int PRIMARY KEY, name text CHECK (name <> ''), secret text);
CREATE TABLE notes (author int NOT NULL REFERENCES people, body text);
CREATE DOMAIN short AS text CHECK (length(VALUE) < 9);
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER edited BEFORE UPDATE OF body ON notes FOR EACH ROW EXECUTE FUNCTION pass();
INSERT INTO people VALUES (1, 'ann', 'x');
CREATE VIEW shown AS
SELECT (SELECT count(*) FROM information_schema.table_constraints WHERE table_schema = 's') AS constraints,
    (SELECT count(*) FROM information_schema.referential_constraints WHERE constraint_schema = 's') AS foreign_keys,
    (SELECT count(*) FROM information_schema.key_column_usage WHERE table_schema = 's') AS key_columns,
    (SELECT count(*) FROM information_schema.check_constraints WHERE constraint_schema = 's') AS checks,
    (SELECT count(*) FROM information_schema.constraint_column_usage WHERE table_schema = 's') AS used_columns,
    (SELECT count(*) FROM information_schema.constraint_table_usage WHERE table_schema = 's') AS used_tables,
    (SELECT count(*) FROM information_schema.triggers WHERE trigger_schema = 's') AS triggers,
    (SELECT count(*) FROM information_schema.triggered_update_columns WHERE trigger_schema = 's') AS trigger_columns;
GRANT SELECT ON shown, notes TO narrow_reader;
GRANT SELECT (id, name), UPDATE (name) ON people TO narrow_reader;

-- No privilege on columns covers a system column, and an unused column needs its privilege too.
SET ROLE narrow_reader;
SELECT count(id) FROM people;
SELECT count(ctid) FROM people;
--> error 42501
SELECT count(p.tableoid) FROM people p;
--> error 42501
UPDATE people SET name = 'bea' WHERE ctid IS NOT NULL;
--> error 42501
SELECT EXISTS (SELECT secret FROM people);
--> error 42501
SELECT count(ctid) FROM notes;
RESET ROLE;

-- Constraints and triggers show to roles that may do more than read, and checks only to their owners.
REVOKE UPDATE (name) ON people FROM narrow_reader;
SET ROLE narrow_reader;
SELECT * FROM shown;
RESET ROLE;
GRANT UPDATE (body) ON notes TO narrow_reader;
SET ROLE narrow_reader;
SELECT * FROM shown;
RESET ROLE;
ALTER TABLE people OWNER TO narrow_reader;
SET ROLE narrow_reader;
SELECT * FROM shown;
RESET ROLE;

-- A key shows the columns that the role may use, and only its owner sees the definition of a view.
CREATE TABLE visits (place int, day date, PRIMARY KEY (place, day));
GRANT SELECT (day) ON visits TO narrow_reader;
SET ROLE narrow_reader;
SELECT column_name, ordinal_position FROM information_schema.key_column_usage WHERE table_name = 'visits';
SELECT view_definition IS NULL FROM information_schema.views WHERE table_name = 'shown';
RESET ROLE;
SELECT view_definition IS NULL FROM information_schema.views WHERE table_name = 'shown';
DROP TABLE visits;

-- A migration sees the constraints of a table that its open transaction has created.
GRANT CREATE ON SCHEMA s TO narrow_reader;
SET ROLE narrow_reader;
BEGIN;
CREATE TABLE drafts (id int PRIMARY KEY CHECK (id > 0), author int REFERENCES people);
SELECT * FROM shown;
ROLLBACK;
RESET ROLE;

-- A member is no administrator of its group, unless it or another of its groups has the option.
CREATE ROLE narrow_team ROLE narrow_reader;
CREATE ROLE narrow_guests ADMIN narrow_team;
SELECT pg_has_role('narrow_reader', 'narrow_team', 'MEMBER'), pg_has_role('narrow_reader', 'narrow_team', 'MEMBER WITH ADMIN OPTION'),
    pg_has_role('narrow_reader', 'narrow_team', 'USAGE WITH GRANT OPTION'), pg_has_role('narrow_reader', 'narrow_guests', 'USAGE WITH ADMIN OPTION');
DROP ROLE narrow_guests, narrow_team;
DROP OWNED BY narrow_reader CASCADE;
DROP ROLE narrow_reader;
