-- A schema for the programs that describe one.
CREATE SCHEMA app;
CREATE TYPE app.mood AS ENUM ('calm', 'wild');
CREATE DOMAIN app.positive AS int NOT NULL DEFAULT 1 CHECK (VALUE > 0);
CREATE TYPE app.spot AS (x float8, y float8);
CREATE TABLE sites (
    id serial PRIMARY KEY, name varchar(30) NOT NULL DEFAULT 'new' UNIQUE, mood app.mood DEFAULT 'calm',
    tags text[] DEFAULT '{}', about jsonb, size app.positive);
CREATE TABLE readings (
    id bigint GENERATED ALWAYS AS IDENTITY, time timestamptz NOT NULL DEFAULT now(),
    site int REFERENCES sites ON DELETE CASCADE, value numeric(8, 2) CHECK (value >= 0),
    twice numeric GENERATED ALWAYS AS (value * 2) STORED, PRIMARY KEY (site, time));
CREATE INDEX recent ON readings (time DESC) WHERE value > 1;
CREATE UNIQUE INDEX lower_name ON sites (lower(name));
CREATE VIEW names AS SELECT name FROM sites;
CREATE MATERIALIZED VIEW sizes AS SELECT id FROM sites;
CREATE FUNCTION add(a int, b int DEFAULT 1) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT a + b';
CREATE FUNCTION kept() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER kept BEFORE UPDATE ON sites FOR EACH ROW EXECUTE FUNCTION kept();
COMMENT ON TABLE sites IS 'places';
COMMENT ON COLUMN sites.name IS 'as on the door';
CREATE ROLE reader;
GRANT SELECT ON sites TO reader;
INSERT INTO sites (name, tags, about) VALUES ('roof', '{a,b}', '{"floor": 9}');
INSERT INTO readings (time, site, value) VALUES ('2024-01-01Z', 1, 2.5);
