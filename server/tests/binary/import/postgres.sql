-- A database of plain PostgreSQL.
CREATE SCHEMA "Plant's";
CREATE TYPE mood AS ENUM ('sad', 'it''s fine');
CREATE DOMAIN code AS varchar(8) DEFAULT 'none' CHECK (VALUE <> '');
CREATE TABLE "Plant's"."Devices" (
    id serial PRIMARY KEY, gone int, "the name" code NOT NULL UNIQUE, mood mood DEFAULT 'sad', address inet,
    labels json DEFAULT '{}', price numeric(10, 2) CHECK (price > 0),
    doubled numeric GENERATED ALWAYS AS (price * 2) STORED);
ALTER TABLE "Plant's"."Devices" DROP COLUMN gone;
COMMENT ON COLUMN "Plant's"."Devices".price IS 'in €';
INSERT INTO "Plant's"."Devices" ("the name", mood, address, labels, price)
VALUES ('roof', 'it''s fine', '192.0.2.1', '{"a": [1, null]}', 9.5), ('cellar', NULL, NULL, NULL, NULL);

CREATE TABLE kinds (
    id bigint GENERATED ALWAYS AS IDENTITY, r real, f float8, n numeric, t text, c char(3), b bytea, flag boolean,
    day date, moment timestamp(3), span interval, u uuid, list int[], moods mood[], big bigint);
INSERT INTO kinds VALUES
    (DEFAULT, 0.1, 1e308, 1e50, E'tab\t\\.\nü', 'a', '\x00ff', true, '0044-03-15 BC', 'infinity', '1 mon -2 days 3 s',
     'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{1,NULL}', '{sad}', 9223372036854775807),
    (DEFAULT, 'NaN', -0.3, 0.100, '', '', '', false, '2024-02-29', '2024-01-01 01:02:03.456', '0', NULL, '{}', NULL, 5);
INSERT INTO kinds DEFAULT VALUES;

CREATE TYPE place AS (name code, spot point);
CREATE TYPE level AS ENUM ('low');
ALTER TYPE place ADD ATTRIBUTE level level;
CREATE TABLE sites (
    place place, stops place[], codes code[], net cidr, during tstzrange, opens timetz, who name, doc json,
    wide numeric(50, 2), moments timestamp(0)[], shifts int4multirange, flags bit(3), masks varbit(4)[]);
INSERT INTO sites VALUES (('a b', '(1,2)', 'low'), '{"(x,,)",NULL}', '{a,b}', '10.0/16', '[2024-01-01,)', '10:00+02', 'me',
                          '{"b":1,  "a":2}', 1e40, '{2024-01-01}', '{[1,3),[5,8)}', '101', '{1,0110}');

CREATE TABLE readings (
    time timestamptz NOT NULL, device int REFERENCES "Plant's"."Devices" ON DELETE CASCADE, value float8, remark text,
    PRIMARY KEY (device, time)) PARTITION BY RANGE (time);
CREATE TABLE readings_early PARTITION OF readings FOR VALUES FROM (MINVALUE) TO ('2024-02-10');
CREATE TABLE readings_late PARTITION OF readings DEFAULT;
CREATE INDEX ON readings (time DESC);
INSERT INTO readings SELECT time, device, sin(extract(epoch FROM time)), 'old'
FROM generate_series('2024-01-01'::timestamptz, '2024-03-31 23:00', '1 hour') time, generate_series(1, 2) device;

-- The older view needs the newer one.
CREATE VIEW busiest AS SELECT 0::bigint AS readings;
CREATE VIEW counts WITH (security_invoker = on, security_barrier) AS
SELECT d."the name", count(*) AS readings FROM readings r JOIN "Plant's"."Devices" d ON d.id = r.device
WHERE d."the name"::text IN ('roof', 'cellar') AND r.remark LIKE '%' GROUP BY 1;
CREATE OR REPLACE VIEW busiest AS SELECT max(readings) AS readings FROM counts;
CREATE MATERIALIZED VIEW unfilled AS SELECT 1 AS one WITH NO DATA;

CREATE TABLE scratch (id serial);
CREATE TABLE bookings (room int, EXCLUDE (room WITH =));

ALTER TABLE kinds ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON kinds USING (t = current_setting('app.tenant')) WITH CHECK (id > 0);
CREATE POLICY few ON kinds AS RESTRICTIVE FOR DELETE TO meridian USING (id < 5);
