-- ALTER SCHEMA RENAME, SET SCHEMA of views and sequences, and the schema public.
CREATE SCHEMA shop;
COMMENT ON SCHEMA shop IS 'kept';
CREATE TYPE shop.mood AS ENUM ('sad', 'glad');
CREATE TYPE shop.pair AS (n int, mood shop.mood);
CREATE FUNCTION shop.twice(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2 * $1';
CREATE DOMAIN shop.small AS int CHECK (VALUE < 100);
CREATE SEQUENCE shop.tickets;
CREATE TABLE shop.t (id serial PRIMARY KEY, mood shop.mood DEFAULT 'glad', n shop.small DEFAULT shop.twice(2), ticket int DEFAULT nextval('shop.tickets'));
CREATE FUNCTION shop.mood_of(r shop.t, fallback int DEFAULT shop.twice(1)) RETURNS shop.mood LANGUAGE sql AS 'SELECT r.mood';
CREATE FUNCTION shop.add(int, int) RETURNS int LANGUAGE sql AS 'SELECT coalesce($1, 0) + $2';
CREATE AGGREGATE shop.total (int) (sfunc = shop.add, stype = int);
CREATE FUNCTION shop.bump() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.n := new.n + 1; RETURN new; END $$;
CREATE TRIGGER bump BEFORE INSERT ON shop.t FOR EACH ROW WHEN (shop.twice(new.n) > 0) EXECUTE FUNCTION shop.bump();
CREATE VIEW shop.v AS SELECT id, shop.twice(n) AS twice, mood::shop.mood FROM shop.t;
CREATE MATERIALIZED VIEW shop.stored AS SELECT shop.total(twice) FROM shop.v;
CREATE TABLE outside (id int REFERENCES shop.t CHECK (shop.twice(id) > 0), pair shop.pair);
CREATE VIEW reader AS SELECT v.id, shop.twice(twice), shop.mood_of(t), nextval('shop.tickets') > 0 AS counts FROM shop.v JOIN shop.t USING (id);
INSERT INTO shop.t DEFAULT VALUES;

BEGIN;
ALTER SCHEMA shop RENAME TO gone;
SELECT * FROM gone.v;
ROLLBACK;
ALTER SCHEMA shop RENAME TO "New one";
INSERT INTO "New one".t DEFAULT VALUES RETURNING *;
INSERT INTO outside VALUES (2, (1, 'sad')) RETURNING *;
INSERT INTO outside VALUES (3);
--> error 23503
SELECT * FROM reader ORDER BY id;
REFRESH MATERIALIZED VIEW "New one".stored;
SELECT * FROM "New one".stored;
SELECT nspname, obj_description(oid, 'pg_namespace') FROM pg_namespace WHERE nspname IN ('shop', 'gone', 'New one');
SELECT * FROM shop.t;
--> error 42P01
ALTER SCHEMA shop RENAME TO other;
--> error 3F000
ALTER SCHEMA "New one" RENAME TO s;
--> error 42P06
ALTER SCHEMA "New one" RENAME TO pg_new;
--> error 42939

ALTER SEQUENCE "New one".tickets SET SCHEMA s;
ALTER VIEW "New one".v SET SCHEMA s;
ALTER SEQUENCE "New one".t_id_seq SET SCHEMA s;
--> error 0A000
SELECT count(*), currval('tickets') FROM reader;

-- A rebuilt schema takes the place of public.
CREATE TABLE public.current AS SELECT 'first' AS version;
CREATE VIEW of_public AS SELECT * FROM public.current;
CREATE TABLE "New one".current AS SELECT 'second' AS version;
BEGIN;
ALTER SCHEMA public RENAME TO retired;
ALTER SCHEMA "New one" RENAME TO public;
COMMIT;
SELECT * FROM public.current, of_public, retired.current;
INSERT INTO public.t DEFAULT VALUES RETURNING id, n;
SELECT count(*) FROM reader;

DROP SCHEMA public;
--> error 2BP01
DROP SCHEMA public CASCADE;
SELECT to_regclass('reader'), to_regnamespace('public');
CREATE TABLE public.t (id int);
--> error 3F000
DROP SCHEMA public;
--> error 3F000
BEGIN;
CREATE SCHEMA public;
CREATE TABLE public.t (id int);
CREATE EXTENSION pgcrypto SCHEMA public;
COMMIT;
CREATE SCHEMA public;
--> error 42P06
BEGIN;
DROP SCHEMA public CASCADE;
CREATE SCHEMA public;
SELECT to_regclass('public.t'), count(*) FROM pg_extension WHERE extname = 'pgcrypto';
COMMIT;
DROP SCHEMA public;
DROP TABLE retired.current CASCADE;
ALTER SCHEMA retired RENAME TO public;
