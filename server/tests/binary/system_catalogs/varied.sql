-- Objects of all kinds, for the comparison of the catalogs.
CREATE ROLE reader;
CREATE SCHEMA app;
CREATE TYPE app.mood AS ENUM ('calm', 'wild');
CREATE TYPE app.spot AS (x float8, label varchar(9));
CREATE DOMAIN app.positive AS numeric(8, 2) NOT NULL DEFAULT 1 CHECK (VALUE > 0);
CREATE SEQUENCE app.tickets AS integer START 5 INCREMENT 2 MAXVALUE 999 CYCLE;
CREATE TABLE app.kinds (
    a boolean, b smallint, c integer, d bigint, e real, f double precision, g numeric, h numeric(10, 3), i text,
    j varchar, k varchar(20), l char(3), m bytea, n date, o time, p time(2), q timestamp, r timestamptz(3), s interval,
    t uuid, u json, v jsonb, w inet, x integer[], y text[], z app.mood, aa app.spot, ab app.positive, ac app.mood[],
    ad tstzrange
);
CREATE TABLE app.sites (
    id serial PRIMARY KEY,
    name text NOT NULL UNIQUE,
    rank integer DEFAULT 1 CHECK (rank > 0),
    twice integer GENERATED ALWAYS AS (rank * 2) STORED
);
CREATE TABLE app.readings (
    n bigint GENERATED ALWAYS AS IDENTITY (START 10),
    site integer REFERENCES app.sites ON DELETE CASCADE DEFERRABLE,
    at timestamptz NOT NULL DEFAULT now(),
    note text DEFAULT 'none',
    PRIMARY KEY (site, at)
);
CREATE INDEX by_note ON app.readings (note, at DESC);
CREATE UNIQUE INDEX by_n ON app.readings (n);
CREATE VIEW app.named AS SELECT name, at FROM app.sites JOIN app.readings ON id = site;
CREATE FUNCTION app.add(a integer, b integer DEFAULT 1) RETURNS integer LANGUAGE sql IMMUTABLE STRICT AS 'SELECT a + b';
CREATE FUNCTION app.pairs(n bigint) RETURNS TABLE (k text, v date) LANGUAGE sql STABLE AS 'SELECT NULL::text, NULL::date';
CREATE PROCEDURE app.bump(INOUT n integer) LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN n := n + 1; END';
CREATE FUNCTION app.touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER touch BEFORE INSERT OR UPDATE OF name ON app.sites FOR EACH ROW EXECUTE FUNCTION app.touch('x');
COMMENT ON TABLE app.sites IS 'all sites';
COMMENT ON COLUMN app.sites.name IS 'as on the sign';
GRANT USAGE ON SCHEMA app TO reader;
GRANT SELECT, UPDATE ON app.sites TO reader WITH GRANT OPTION;
GRANT USAGE ON SEQUENCE app.tickets TO reader;
ALTER DEFAULT PRIVILEGES IN SCHEMA app GRANT SELECT ON TABLES TO reader;
