-- The aliases of functions in FROM go by position. A change of the functions' row type must not move them.
CREATE TABLE sites (id int, note text, height int);
INSERT INTO sites VALUES (1, 'roof', 30), (2, 'cellar', -3);
CREATE FUNCTION all_sites() RETURNS SETOF sites LANGUAGE sql STABLE AS 'SELECT * FROM sites ORDER BY id';
CREATE VIEW beside AS SELECT r.id, r.height, r.unnest FROM unnest((SELECT array_agg(x ORDER BY id) FROM sites x), ARRAY[7, 8]) r;
CREATE VIEW twice AS SELECT a, c, n, d, f FROM ROWS FROM (all_sites(), generate_series(5, 6), all_sites()) r (a, b, c, n, d, e, f);
CREATE VIEW numbered AS SELECT a, c, place FROM all_sites() WITH ORDINALITY r (a, b, c, place);
CREATE VIEW aliased AS SELECT a, c FROM all_sites() r (a, b, c);
CREATE VIEW partly_aliased AS SELECT id, height FROM all_sites() r (id, b);
CREATE VIEW above AS SELECT a + place AS total FROM numbered;
CREATE VIEW built AS SELECT ROW(3, 'yard', 0)::sites::text AS site;
CREATE VIEW everything AS SELECT (SELECT array_agg(v ORDER BY id)::text FROM beside v) AS beside,
    (SELECT array_agg(v ORDER BY a)::text FROM twice v) AS twice,
    (SELECT array_agg(v ORDER BY a)::text FROM numbered v) AS numbered,
    (SELECT array_agg(v ORDER BY a)::text FROM aliased v) AS aliased,
    (SELECT array_agg(v ORDER BY id)::text FROM partly_aliased v) AS partly_aliased,
    (SELECT sum(total) FROM above) AS total, (SELECT site FROM built) AS site;
SELECT * FROM everything;
ALTER TABLE sites ADD floor int DEFAULT 99;
SELECT * FROM everything;
ALTER TABLE sites ADD place bigint DEFAULT 98, ADD unnest int DEFAULT 97, ADD n int DEFAULT 96;
SELECT * FROM everything;

-- Only the columns that a view reads are protected.
DROP VIEW everything, built;
ALTER TABLE sites ALTER note TYPE varchar(9);
CREATE VIEW built AS SELECT ROW(3, 'yard', 0, 1, 2, 3, 4)::sites::text AS site;
ALTER TABLE sites DROP note, DROP floor;
SELECT * FROM beside ORDER BY id;
SELECT * FROM twice ORDER BY a;
SELECT * FROM numbered ORDER BY a;
SELECT * FROM aliased ORDER BY a;
SELECT * FROM partly_aliased ORDER BY id;
SELECT * FROM built;
DROP VIEW numbered, aliased, partly_aliased CASCADE;
ALTER TABLE sites DROP height;
--> error 2BP01
ALTER TABLE sites DROP height CASCADE;
SELECT * FROM twice;
--> error 42P01

-- The whole row of one function is that of its type. Beside other columns it gains none.
CREATE TABLE hosts (id int, name text);
INSERT INTO hosts VALUES (1, 'a');
CREATE FUNCTION hosts_from(first int) RETURNS SETOF hosts LANGUAGE sql STABLE AS 'SELECT * FROM hosts WHERE id >= first';
CREATE VIEW wholes AS SELECT to_json(one)::text AS alone, to_json(two)::text AS numbered, to_json(three)::text AS correlated
    FROM hosts_from(1) one, hosts_from(1) WITH ORDINALITY two, ROWS FROM (hosts_from(one.id), upper(one.name)) three;
ALTER TABLE hosts ADD port int;
SELECT * FROM wholes;
ALTER TABLE hosts ADD zone int;
SELECT * FROM wholes;

-- The same holds for composite types.
CREATE TYPE span AS (low int, middle int, high int);
CREATE FUNCTION spans() RETURNS SETOF span LANGUAGE sql AS 'SELECT 1, 2, 3';
CREATE VIEW spanned AS SELECT a, c, n FROM ROWS FROM (spans(), generate_series(5, 5)) r (a, b, c, n);
CREATE VIEW ranked AS SELECT high, ordinality FROM spans() WITH ORDINALITY;
ALTER TYPE span ADD ATTRIBUTE step int;
CREATE OR REPLACE FUNCTION spans() RETURNS SETOF span LANGUAGE sql AS 'SELECT 1, 2, 3, 4';
SELECT * FROM spanned, ranked;
ALTER TYPE span DROP ATTRIBUTE middle;
CREATE OR REPLACE FUNCTION spans() RETURNS SETOF span LANGUAGE sql AS 'SELECT 1, 3, 4';
SELECT * FROM spanned, ranked;
CREATE VIEW starred AS SELECT * FROM spans();
ALTER TYPE span RENAME ATTRIBUTE high TO top;
SELECT * FROM spanned, ranked, starred;
DROP VIEW ranked, starred;
ALTER TYPE span DROP ATTRIBUTE top;
--> error 2BP01

-- A view gains columns when it is replaced.
CREATE VIEW ids AS SELECT id FROM hosts;
CREATE VIEW places AS SELECT place FROM unnest((SELECT array_agg(i) FROM ids i)) WITH ORDINALITY r (id, place);
CREATE OR REPLACE VIEW ids AS SELECT id, 77::bigint AS more, 88 AS place FROM hosts;
SELECT * FROM places;

-- A policy admits the same rows afterwards.
CREATE TABLE allowed (note text, id int);
INSERT INTO allowed VALUES ('only', 5);
CREATE FUNCTION grants() RETURNS SETOF allowed LANGUAGE sql STABLE SECURITY DEFINER AS 'SELECT * FROM s.allowed';
CREATE TABLE secrets (id int);
INSERT INTO secrets VALUES (1), (2), (5), (6);
ALTER TABLE secrets ENABLE ROW LEVEL SECURITY;
CREATE POLICY listed ON secrets USING (id IN (SELECT b + place FROM grants() WITH ORDINALITY r (a, b, place)));
CREATE ROLE moved_reader;
GRANT USAGE ON SCHEMA s TO moved_reader;
GRANT SELECT ON secrets TO moved_reader;
ALTER TABLE allowed ADD other bigint DEFAULT -3;
SET ROLE moved_reader;
SELECT * FROM secrets;
RESET ROLE;
ALTER TABLE allowed DROP note;
SET ROLE moved_reader;
SELECT * FROM secrets;
RESET ROLE;
ALTER TABLE allowed DROP id;
--> error 2BP01
DROP OWNED BY moved_reader;
DROP ROLE moved_reader;
