-- A database with one of everything that pg_dump writes.
CREATE SCHEMA app;
CREATE TYPE app.mood AS ENUM ('low', 'high');
CREATE DOMAIN app.positive AS numeric(40,1) DEFAULT 1 CHECK (VALUE > 0);
CREATE DOMAIN app.few AS app.positive NOT NULL CONSTRAINT small CHECK (VALUE < 10);
CREATE DOMAIN app.label AS text CHECK (VALUE <> '');
CREATE TYPE app.spot AS (x float8, at timestamptz);
CREATE TYPE app.area AS (name app.label, corners app.spot[], mood app.mood);
COMMENT ON TYPE app.area IS 'a region';
COMMENT ON COLUMN app.area.name IS 'as on the map';
CREATE TABLE app.areas (area app.area, spots app.spot[], labels app.label[]);
INSERT INTO app.areas VALUES (('a "b"', ARRAY[(0.1, '2024-01-01')::app.spot], 'low'), '{"(1,)"}', '{x}');
CREATE TABLE app.kinds (few app.few, label app.label, moods app.mood[], who name, j json DEFAULT '{ }', a inet, z timetz(2), r tstzrange);
INSERT INTO app.kinds VALUES (DEFAULT, 'a', '{low}', 'me', DEFAULT, '::1/64', '10:00+02', '[2024-01-01,)');
CREATE SEQUENCE app.tickets START 10 INCREMENT 5;
CREATE TABLE app.sites (id serial PRIMARY KEY, name varchar(20) NOT NULL UNIQUE, size int CHECK (size > 0), mood app.mood);
CREATE TABLE app.parts (id int GENERATED ALWAYS AS IDENTITY, n int, twice int GENERATED ALWAYS AS (n * 2) STORED);
CREATE TABLE readings (time timestamptz NOT NULL DEFAULT now(), site int REFERENCES app.sites ON DELETE CASCADE,
    value numeric(8,2) DEFAULT 1.5, tags text[], about jsonb, "Raw" bytea);
SELECT create_hypertable('readings', 'time', 'site', 2, chunk_time_interval => INTERVAL '36 hours');
ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'site', timescaledb.compress_orderby = 'value NULLS FIRST');
CREATE TABLE app."It's" ("At" bigint, "A b" text, c int, PRIMARY KEY ("At", "A b", c))
    WITH (tsdb.hypertable, tsdb.partition_column = 'At', tsdb.chunk_interval = 1000000, tsdb.hash_partitions = '"A b" 2, c 3');
CREATE TABLE notes (id serial PRIMARY KEY, parent int REFERENCES notes);
CREATE INDEX ON readings (site, time);
CREATE VIEW totals AS SELECT name, sum(value) AS total FROM readings JOIN app.sites s ON s.id = site GROUP BY name;
CREATE VIEW big AS SELECT * FROM totals WHERE total > 1;
COMMENT ON TABLE readings IS 'one a minute';
GRANT USAGE ON SCHEMA app TO reader;
GRANT SELECT ON readings, big TO reader;
ALTER TABLE app.parts OWNER TO reader;
ALTER DEFAULT PRIVILEGES IN SCHEMA app GRANT SELECT ON TABLES TO reader;
INSERT INTO app.sites (name, size, mood) VALUES ('roof', 1, 'high'), (E'tab\there', NULL, NULL);
INSERT INTO app.parts (n) VALUES (4);
INSERT INTO readings VALUES ('2024-01-01Z', 1, 2.5, '{a,"b c"}', '{"n": 1}', '\x00ff'), ('2024-03-01Z', 2, NULL, NULL, NULL, NULL);
CREATE FUNCTION app.above(low numeric DEFAULT 0) RETURNS SETOF readings LANGUAGE sql STABLE SET search_path = public, app
    AS 'SELECT * FROM readings WHERE value > low';
CREATE VIEW above AS SELECT * FROM app.above(1);
CREATE PROCEDURE app.count_up(INOUT n int) LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN n := n + 1; END $$;
CREATE FUNCTION doubled() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.value := 2 * NEW.value; RETURN NEW; END $$;
CREATE TRIGGER doubling BEFORE INSERT OR UPDATE OF value ON readings FOR EACH ROW WHEN (NEW.site = 1) EXECUTE FUNCTION doubled();
GRANT EXECUTE ON PROCEDURE app.count_up TO reader;
CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time) AS day, site, max(value) FROM public.readings readings GROUP BY 1, 2;
SELECT add_retention_policy('readings', INTERVAL '100 years', initial_start => '2100-01-01Z', timezone => 'Asia/Tokyo');
SELECT add_continuous_aggregate_policy('daily', INTERVAL '3 days', NULL, INTERVAL '1 hour');
SELECT alter_job(1002, scheduled => false, max_retries => 3, job_name => 'it''s recent');
SELECT add_continuous_aggregate_policy('daily', INTERVAL '9 days', INTERVAL '3 days', INTERVAL '1 day', initial_start => '2100-01-01Z');
CREATE FUNCTION app.head(VARIADIC items anycompatiblearray) RETURNS anycompatible LANGUAGE sql AS 'SELECT items[1]';
CREATE PROCEDURE app.browse(INOUT c refcursor) LANGUAGE plpgsql AS $$ BEGIN OPEN c FOR SELECT app.head(1, 2); END $$;
CREATE FUNCTION app.tick() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT 1::bigint';
SELECT set_integer_now_func('app."It''s"', 'app.tick');
SELECT add_retention_policy('app."It''s"', 500);

ALTER TABLE app.sites ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON app.sites USING (name = current_user) WITH CHECK (id = current_setting('app.site')::int);
CREATE POLICY known ON app.sites AS RESTRICTIVE FOR UPDATE TO reader USING (EXISTS (SELECT FROM readings WHERE sites.id > 0));
COMMENT ON POLICY own ON app.sites IS 'one site each';
