-- Row-level security: which policies hold for which command and role, and how they follow DDL.
-- covers function: row_security_active
CREATE ROLE rls_ann; CREATE ROLE rls_bob; CREATE ROLE rls_owner; CREATE ROLE rls_all BYPASSRLS;
CREATE ROLE rls_staff ROLE rls_bob; GRANT ALL ON SCHEMA s TO PUBLIC;
SET ROLE rls_owner;
CREATE TABLE m (at int NOT NULL, tenant int NOT NULL, v int CHECK (v < 1000), note text);
--! SELECT create_hypertable('m', 'at', 'tenant', 2, chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'tenant');
INSERT INTO m SELECT t, n, 10 * n + t, 'n' FROM generate_series(1, 2) t, generate_series(1, 3) n;
CREATE TABLE members (name text, tenant int);
INSERT INTO members VALUES ('rls_ann', 1), ('rls_bob', 2), ('rls_bob', 3);
CREATE TABLE docs (id int PRIMARY KEY, tenant int, v int);
INSERT INTO docs VALUES (1, 1, 1), (2, 2, 2), (3, 1, 100);
CREATE TABLE parts (doc int REFERENCES docs ON DELETE CASCADE, tenant int);
CREATE VIEW owners AS TABLE docs; CREATE VIEW invokers WITH (security_invoker) AS TABLE docs;
CREATE FUNCTION total() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(v) FROM m); END';
CREATE FUNCTION whole() RETURNS bigint SECURITY DEFINER LANGUAGE sql AS 'SELECT total()';
GRANT ALL ON ALL TABLES IN SCHEMA s TO PUBLIC;
ALTER TABLE m ENABLE ROW LEVEL SECURITY; ALTER TABLE docs ENABLE ROW LEVEL SECURITY;
ALTER TABLE parts ENABLE ROW LEVEL SECURITY; CREATE POLICY blind ON parts FOR INSERT WITH CHECK (true);
SET ROLE rls_ann; SELECT count(*), row_security_active('m'), row_security_active('members'::regclass) FROM m;
INSERT INTO docs VALUES (9, 1);
--> error 42501
CREATE POLICY mine ON m USING (true);
--> error 42501
ALTER ROLE rls_ann BYPASSRLS;
--> error 42501
SET ROLE rls_owner;
CREATE POLICY own ON m USING (tenant = current_setting('app.tenant')::int);
CREATE POLICY small ON m AS RESTRICTIVE FOR UPDATE USING (true) WITH CHECK (v < 100);
CREATE POLICY staff ON m FOR SELECT TO rls_staff USING (at = 2);
CREATE POLICY member ON docs USING (EXISTS (SELECT FROM members WHERE name = current_user AND members.tenant = docs.tenant));
CREATE POLICY open ON docs AS RESTRICTIVE FOR UPDATE USING (v < 100);
CREATE POLICY own ON m;
--> error 42710
CREATE POLICY bad ON m FOR SELECT WITH CHECK (true);
--> error 42601
CREATE POLICY bad ON m FOR INSERT USING (true);
--> error 42601
CREATE POLICY bad ON m USING (sum(v) > 0);
--> error 42803
CREATE POLICY bad ON m USING (v);
--> error 42804
CREATE POLICY bad ON m USING (nothing);
--> error 42703
CREATE POLICY bad ON m TO rls_nobody;
--> error 42704
CREATE POLICY bad ON owners;
--> error 42809
ALTER POLICY bad ON m USING (true);
--> error 42704
DROP POLICY IF EXISTS bad ON m; DROP POLICY IF EXISTS bad ON nothing;
COMMENT ON POLICY own ON m IS 'one tenant';
SELECT * FROM pg_policies WHERE tablename = 'm' ORDER BY policyname;
SELECT polname, polcmd, polpermissive, obj_description(oid, 'pg_policy') FROM pg_policy ORDER BY 1;
SELECT tablename, rowsecurity FROM pg_tables WHERE schemaname = 's' ORDER BY 1;

-- One text and one routine for several roles and tenants in turn.
SET app.tenant = 1; SELECT sum(v) FROM m; SELECT sum(v) FROM m;
SET ROLE rls_ann; SELECT sum(v) FROM m; SELECT sum(v) FROM m; SELECT total(), whole(), total();
SET app.tenant = 2; SELECT sum(v) FROM m; SELECT total(), whole(), total();
SET ROLE rls_bob; SELECT sum(v) FROM m; SELECT sum(v) FROM m; SELECT total();
RESET ROLE; REVOKE rls_staff FROM rls_bob; SET ROLE rls_bob; SELECT sum(v) FROM m;
SET ROLE rls_all; SELECT sum(v) FROM m; SELECT total();
SET ROLE rls_ann; SET app.tenant = 1;
SET row_security = off; SELECT sum(v) FROM m;
--> error 42501
SET row_security = off; INSERT INTO m VALUES (1, 1);
--> error 42501
SET app.tenant = 'x'; SELECT sum(v) FROM m;
--> error 22P02
WITH members AS (SELECT 'rls_ann' AS name, 2 AS tenant) SELECT id FROM docs members ORDER BY 1;
SELECT id, v, docs FROM docs GROUP BY id, docs ORDER BY 1;
SELECT (SELECT count(*) FROM owners), (SELECT count(*) FROM invokers);
SELECT id FROM docs FOR UPDATE;
SELECT id FROM invokers FOR SHARE;

-- Writes.
INSERT INTO m VALUES (3, 1, 1); INSERT INTO m VALUES (4, 1, 1); INSERT INTO m VALUES (5, 1, 1);
INSERT INTO m VALUES (6, 1, 1); INSERT INTO m VALUES (7, 1, 1); INSERT INTO m VALUES (8, 2, 1);
--> error 42501
INSERT INTO m VALUES (6, NULL, 1);
--> error 42501
INSERT INTO m VALUES (6, 2, 5000);
--> error 42501
INSERT INTO m VALUES (6, 1, 5000);
--> error 23514
INSERT INTO m SELECT at, tenant + 1 FROM m;
--> error 42501
UPDATE m SET v = v + 1;
UPDATE m SET v = 100;
--> error 42501
UPDATE m SET v = NULL WHERE at = 1;
--> error 42501
UPDATE m SET tenant = 2;
--> error 42501
DELETE FROM m WHERE at > 1;
INSERT INTO docs VALUES (2, 1, 0);
--> error 23505
INSERT INTO docs VALUES (2, 1, 0), (4, 1, 4) ON CONFLICT DO NOTHING;
INSERT INTO docs VALUES (2, 1, 0) ON CONFLICT (id) DO UPDATE SET tenant = 1;
--> error 42501
--! INSERT INTO docs VALUES (2, 1, 0) ON CONFLICT (id) DO UPDATE SET v = 0 WHERE 1 / (docs.v - 2) > 0;
--> error 42501
INSERT INTO docs VALUES (3, 1, 0) ON CONFLICT (id) DO UPDATE SET v = 0;
--> error 42501
INSERT INTO docs VALUES (3, 1, 0), (1, 1, 0) ON CONFLICT (id) DO UPDATE SET v = 7 WHERE docs.v < 9 RETURNING *;
INSERT INTO docs VALUES (1, 1, 0) ON CONFLICT (id) DO UPDATE SET tenant = 2;
--> error 42501
MERGE INTO docs USING (VALUES (3)) n (id) ON docs.id = n.id WHEN MATCHED THEN UPDATE SET v = 0;
--> error 42501
MERGE INTO docs USING (VALUES (5)) n (id) ON docs.id = n.id WHEN NOT MATCHED THEN INSERT VALUES (5, 2);
--> error 42501
MERGE INTO docs USING (VALUES (1), (2)) n (id) ON docs.id = n.id WHEN MATCHED THEN UPDATE SET v = 8;
UPDATE invokers SET v = v + 1;
UPDATE owners SET v = v + 1;
INSERT INTO invokers VALUES (6, 2);
--> error 42501
INSERT INTO parts VALUES (2, 2), (4, 2);
INSERT INTO parts VALUES (1, 1) RETURNING doc;
--> error 42501
WITH gone AS (DELETE FROM docs WHERE id IN (2, 4) RETURNING id) TABLE gone;
SET ROLE rls_owner;
CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.tenant := NEW.tenant + 1; RETURN NEW; END';
CREATE TRIGGER shift BEFORE INSERT OR UPDATE ON docs FOR EACH ROW EXECUTE FUNCTION shift();
SET ROLE rls_ann; INSERT INTO docs VALUES (7, 0, 0);
INSERT INTO docs VALUES (8, 1, 0);
--> error 42501
UPDATE docs SET v = 0;
--> error 42501
SET ROLE rls_owner; DROP TRIGGER shift ON docs;
TABLE docs ORDER BY 1; TABLE parts; TABLE m ORDER BY 1, 2;

-- Under FORCE, DDL still sees all rows.
ALTER TABLE docs FORCE ROW LEVEL SECURITY; ALTER TABLE parts FORCE ROW LEVEL SECURITY;
SELECT count(*) FROM owners;
ALTER TABLE parts ADD CHECK (tenant = 1);
--> error 23514
ALTER TABLE parts ALTER tenant TYPE text, ADD n serial;
ALTER TABLE parts NO FORCE ROW LEVEL SECURITY; TABLE parts;

-- Policies follow the objects that they name, and keep them.
DROP VIEW owners, invokers;
ALTER TABLE members RENAME name TO login; ALTER TABLE docs RENAME tenant TO customer;
ALTER TABLE members RENAME TO people; ALTER TABLE docs RENAME TO members; ALTER TABLE people ADD customer int;
SET ROLE rls_bob; SELECT id FROM members ORDER BY 1; SET ROLE rls_owner;
DROP TABLE people;
--> error 2BP01
ALTER TABLE people DROP login;
--> error 2BP01
ALTER TABLE people ALTER tenant TYPE bigint;
--> error 0A000
ALTER TABLE people ENABLE ROW LEVEL SECURITY; CREATE POLICY circle ON people USING (tenant IN (SELECT customer FROM members));
SET ROLE rls_bob; TABLE members;
--> error 42P17
DROP POLICY circle ON people; REVOKE ALL ON people FROM PUBLIC;
SET ROLE rls_bob; TABLE members;
--> error 42501
CREATE FUNCTION is_even(r members) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT r.id % 2 = 0';
DROP TABLE people CASCADE; CREATE POLICY even ON members USING (is_even(members));
ALTER FUNCTION is_even RENAME TO is_shown; ALTER TABLE members RENAME TO docs; ALTER POLICY even ON docs RENAME TO shown;
SELECT id FROM docs;
DROP FUNCTION is_shown;
--> error 2BP01
ALTER TABLE docs DROP v CASCADE;
BEGIN;
ALTER TABLE docs DISABLE ROW LEVEL SECURITY; SELECT count(*) FROM docs;
ROLLBACK;
SELECT count(*) FROM docs;
RESET ROLE;
DROP ROLE rls_staff;
--> error 2BP01
DROP OWNED BY rls_staff;
SELECT polname FROM pg_policy ORDER BY 1;
DROP OWNED BY rls_owner CASCADE;
DROP ROLE rls_ann, rls_bob, rls_owner, rls_all, rls_staff;
