-- Every way to a table, as a role without privileges on it.
CREATE ROLE guest
CREATE TABLE vault (id serial PRIMARY KEY, v int)
CREATE VIEW vaulted AS SELECT v FROM vault
CREATE TYPE level AS ENUM ('low')
CREATE SCHEMA closed
GRANT CREATE ON SCHEMA public TO guest
SET ROLE guest
CREATE TABLE own (id int PRIMARY KEY, v int)
COPY vault TO STDOUT
COPY vault FROM STDIN
EXPLAIN SELECT * FROM vault
TABLE vault
SELECT * FROM meridian.public.vault
SELECT * FROM vault_id_seq
SELECT setval('vault_id_seq', 5)
SELECT * FROM vault FOR UPDATE
SELECT * FROM pg_catalog.pg_authid
SELECT * FROM pg_shadow
DECLARE c CURSOR WITH HOLD FOR SELECT * FROM vault
CREATE TABLE copied AS SELECT * FROM vault
CREATE TABLE alike (LIKE vault)
CREATE TABLE referring (id int REFERENCES vault)
ALTER TABLE own ADD FOREIGN KEY (v) REFERENCES vault
INSERT INTO own SELECT * FROM vault
INSERT INTO own VALUES (1, (SELECT max(v) FROM vault))
INSERT INTO own VALUES (1, 1) RETURNING (SELECT max(v) FROM vault)
UPDATE own SET v = vault.v FROM vault
DELETE FROM own USING vault
MERGE INTO own USING vault ON true WHEN MATCHED THEN DELETE
MERGE INTO vault USING own ON true WHEN MATCHED THEN DELETE
WITH gone AS (DELETE FROM vault RETURNING *) SELECT * FROM gone
CREATE INDEX ON vault (v)
COMMENT ON TABLE vault IS 'x'
ALTER TABLE vault RENAME TO taken
ALTER TABLE vault OWNER TO guest
ALTER TABLE own OWNER TO meridian
ALTER TABLE own SET SCHEMA closed
ALTER SEQUENCE vault_id_seq RESTART
ALTER TYPE level ADD VALUE 'high'
CREATE OR REPLACE VIEW vaulted AS SELECT 1 AS v
DROP VIEW vaulted
DROP TYPE level
DROP SCHEMA closed
ALTER ROLE meridian PASSWORD 'x'
ALTER ROLE guest SUPERUSER
GRANT pg_read_all_data TO guest
DROP OWNED BY meridian
ALTER DEFAULT PRIVILEGES FOR ROLE meridian GRANT ALL ON TABLES TO guest
RESET ROLE
