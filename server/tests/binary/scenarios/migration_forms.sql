-- LIKE may stand anywhere in the list, and more than once.
CREATE TABLE stamps (serial_number int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, author text NOT NULL DEFAULT 'nobody');
CREATE TABLE sizes (width int CHECK (width > 0), area int GENERATED ALWAYS AS (width * width) STORED);
CREATE TABLE rooms (id serial, LIKE stamps INCLUDING ALL, name text UNIQUE, LIKE sizes INCLUDING ALL, floor int DEFAULT 1);
INSERT INTO rooms (name, width) VALUES ('hall', 3), ('attic', 2);
SELECT * FROM rooms ORDER BY id;
INSERT INTO rooms (name, width) VALUES ('hole', 0);
--> error 23514
CREATE TABLE both_models (CHECK (width < 9), LIKE sizes, LIKE stamps) WITH (oids = false);
SELECT attname, attnum, attnotnull FROM pg_attribute WHERE attrelid = 'both_models'::regclass AND attnum > 0 ORDER BY attnum;
CREATE TABLE twice (width int, LIKE sizes);
--> error 42701

-- After DROP EXPRESSION, a column keeps its values and takes others.
ALTER TABLE rooms ALTER COLUMN area DROP EXPRESSION;
UPDATE rooms SET width = 5;
INSERT INTO rooms (name, width, area) VALUES ('shed', 1, 77);
ALTER TABLE rooms DROP COLUMN width;
SELECT name, area FROM rooms ORDER BY name;
ALTER TABLE rooms ALTER area DROP EXPRESSION IF EXISTS;
ALTER TABLE rooms ALTER serial_number DROP EXPRESSION;
--> error 55000
ALTER TABLE both_models SET UNLOGGED;

-- ALTER CONSTRAINT changes when a foreign key is checked, from both of its sides.
CREATE TABLE lamps (room text CONSTRAINT in_room REFERENCES rooms (name));
INSERT INTO lamps VALUES ('hall');
ALTER TABLE lamps ALTER CONSTRAINT in_room DEFERRABLE INITIALLY DEFERRED;
SELECT condeferrable, condeferred FROM pg_constraint WHERE conname = 'in_room';
BEGIN;
INSERT INTO lamps VALUES ('porch');
UPDATE rooms SET name = 'porch' WHERE name = 'hall';
INSERT INTO rooms (name) VALUES ('hall');
COMMIT;
BEGIN;
INSERT INTO lamps VALUES ('nowhere');
COMMIT;
--> error 23503
ALTER TABLE lamps ALTER CONSTRAINT in_room NOT DEFERRABLE;
BEGIN;
DELETE FROM rooms WHERE name = 'porch';
--> error 23503
ROLLBACK;
ALTER TABLE rooms ALTER CONSTRAINT rooms_name_key DEFERRABLE;
--> error 42809
ALTER TABLE rooms ALTER CONSTRAINT missing DEFERRABLE;
--> error 42704

-- The readers of a view follow the new names of its columns, also if two columns change their names.
CREATE VIEW areas AS SELECT name, area, floor FROM rooms;
CREATE VIEW large AS SELECT name, area FROM areas WHERE area > 5;
CREATE MATERIALIZED VIEW total AS SELECT sum(area) AS area FROM areas;
ALTER VIEW areas RENAME COLUMN area TO size;
ALTER TABLE areas RENAME floor TO area;
UPDATE areas SET size = 6 WHERE name = 'attic';
SELECT to_json(areas) FROM areas WHERE name = 'attic';
SELECT to_json(large) FROM large ORDER BY name;
REFRESH MATERIALIZED VIEW total;
SELECT * FROM total;
ALTER VIEW areas RENAME size TO name;
--> error 42701
ALTER VIEW areas RENAME floor TO level;
--> error 42703

-- A dump has only the definition of a view, which must so give the names of its columns.
CREATE VIEW united (low, high) AS SELECT 1, 2 UNION SELECT 3, 4;
CREATE VIEW single (n) AS VALUES (1);
DO $$ DECLARE v text; BEGIN FOREACH v IN ARRAY '{areas,united,single}'::text[] LOOP
    EXECUTE format('CREATE VIEW %s_copy AS %s', v, pg_get_viewdef(v::regclass)); END LOOP; END $$;
UPDATE areas_copy SET size = 7 WHERE name = 'attic';
SELECT to_json(areas_copy) FROM areas_copy WHERE name = 'attic';
SELECT n, low, high FROM united_copy, single_copy ORDER BY low;

-- READ ONLY ends with the savepoint after which it was set.
BEGIN;
SAVEPOINT reading;
SET TRANSACTION READ ONLY;
RELEASE reading;
DELETE FROM lamps;
SET TRANSACTION READ ONLY;
SAVEPOINT reading;
RELEASE reading;
DELETE FROM lamps;
--> error 25006
ROLLBACK;

-- Old schemas take the clock from a text.
CREATE TABLE visits (seen timestamptz DEFAULT timeofday()::timestamptz);
INSERT INTO visits DEFAULT VALUES;
SELECT seen BETWEEN now() - interval '1 hour' AND now() + interval '1 hour', timeofday() ~ '^\w{3} \w{3} \d\d [0-9:.]{15} \d{4} \S+$' FROM visits;
