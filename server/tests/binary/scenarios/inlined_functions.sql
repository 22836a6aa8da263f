-- Functions in SQL whose bodies become a part of their callers' plans.
CREATE TABLE m (time timestamptz NOT NULL, device int NOT NULL, value float8, label varchar(5));
--! SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT timestamptz '2024-01-01' + n * INTERVAL '1 hour', n % 3, nullif(n, 4), 'l' || n FROM generate_series(1, 9) n;

CREATE FUNCTION fahrenheit(c float8) RETURNS float8 LANGUAGE sql IMMUTABLE AS 'SELECT c * 1.8 + 32';
CREATE FUNCTION or_zero(float8) RETURNS int LANGUAGE sql STRICT AS 'SELECT coalesce($1, 0) / 3';
CREATE FUNCTION share(part int, whole int) RETURNS numeric LANGUAGE sql IMMUTABLE AS 'SELECT CASE WHEN share.whole <> 0 THEN 100 / whole * part ELSE -1 END';
CREATE FUNCTION nested(c float8, unit text = 'F') RETURNS text LANGUAGE sql STABLE AS 'SELECT fahrenheit(c) || unit';
CREATE FUNCTION factorial_of(n int) RETURNS int8 LANGUAGE sql IMMUTABLE AS 'SELECT 1::int8';
CREATE OR REPLACE FUNCTION factorial_of(n int) RETURNS int8 LANGUAGE sql IMMUTABLE AS 'SELECT CASE WHEN n < 2 THEN 1 ELSE n * factorial_of(n - 1) END';
CREATE FUNCTION larger(a anyelement, b anyelement) RETURNS anyelement LANGUAGE sql IMMUTABLE AS 'SELECT CASE WHEN a > b THEN a ELSE b END';
SELECT fahrenheit(value), or_zero(value), share(5, device), share(device, 0), nested(value), nested(unit => 'f', c => value), factorial_of(device + 3), larger(label::text, 'l5') FROM m ORDER BY time;
SELECT device, avg(fahrenheit(value)) FROM m WHERE fahrenheit(value) > 35 GROUP BY device ORDER BY device;

-- A volatile argument is evaluated once, and a domain is checked.
CREATE SEQUENCE ticks;
CREATE FUNCTION twice(n int8, unused int8) RETURNS int8 LANGUAGE sql IMMUTABLE AS 'SELECT n + n';
SELECT sum(twice(nextval('ticks'), 0)), sum(twice(1, device)) FROM m;
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE FUNCTION checked(n int) RETURNS positive LANGUAGE sql IMMUTABLE AS 'SELECT n::positive';
SELECT checked(device) FROM m;
--> error 23514

-- Sets. A column hides a parameter of its name.
CREATE FUNCTION readings_of(d int) RETURNS SETOF m LANGUAGE sql STABLE AS 'SELECT * FROM m WHERE device = d ORDER BY time DESC';
CREATE FUNCTION counted(device int) RETURNS TABLE (total int, top float8) LANGUAGE sql STABLE STRICT AS 'SELECT count(*), max(value) FROM m WHERE device = device AND device <> counted.device';
CREATE FUNCTION firsts(n int) RETURNS SETOF text LANGUAGE sql STABLE AS 'WITH first AS (SELECT label FROM readings_of(n) LIMIT n) SELECT label::text FROM first UNION ALL SELECT $1::text';
SELECT value, label FROM readings_of(1) WHERE time > '2024-01-01 02:00';
SELECT string_agg(label, ' ') FROM readings_of(2);
SELECT r FROM readings_of(0) r WHERE device IN (SELECT device FROM m) ORDER BY time;
SELECT * FROM counted(1) UNION ALL SELECT * FROM counted(NULL);
SELECT * FROM firsts(2) ORDER BY 1;
SELECT d, label FROM generate_series(2, 3) d LEFT JOIN readings_of(d) ON true ORDER BY 1, 2;
SELECT d, r.label FROM generate_series(2, 3) d LEFT JOIN readings_of(2) r ON r.device = d ORDER BY 1, 2;
UPDATE m SET value = fahrenheit(m.value) FROM readings_of(0) r WHERE r.time = m.time RETURNING or_zero(m.value) * 0;

-- A new definition takes the place of the old one in a cached plan.
PREPARE warm(float8) AS SELECT sum(fahrenheit(value + $1)) FROM readings_of(1);
EXECUTE warm(1);
EXECUTE warm(2);
EXECUTE warm(3);
CREATE OR REPLACE FUNCTION fahrenheit(c float8) RETURNS float8 LANGUAGE sql IMMUTABLE AS 'SELECT -c';
EXECUTE warm(3);
ALTER FUNCTION readings_of(int) SET search_path = pg_catalog;
EXECUTE warm(3);
--> error 42P01
ALTER FUNCTION readings_of(int) RESET search_path;

-- The caller needs EXECUTE, and reads with its own privileges and policies, also below a view.
CREATE ROLE inlining;
GRANT USAGE ON SCHEMA s TO inlining;
CREATE VIEW through AS SELECT * FROM readings_of(1);
GRANT SELECT ON through TO inlining;
REVOKE EXECUTE ON FUNCTION fahrenheit(float8) FROM PUBLIC;
SET ROLE inlining;
SELECT count(*) FROM through;
--> error 42501
SELECT nested(n) FROM generate_series(1, 2) n;
--> error 42501
RESET ROLE;
GRANT SELECT ON m TO inlining;
ALTER TABLE m ENABLE ROW LEVEL SECURITY;
CREATE POLICY early ON m USING (value < 5);
SET ROLE inlining;
SELECT count(*) FROM through;
RESET ROLE;
ALTER FUNCTION readings_of(int) SECURITY DEFINER;
SET ROLE inlining;
SELECT count(*) FROM through;
RESET ROLE;
REVOKE EXECUTE ON FUNCTION readings_of(int) FROM PUBLIC;
SET ROLE inlining;
SELECT count(*) FROM readings_of(1);
--> error 42501
RESET ROLE;
DROP OWNED BY inlining;
DROP ROLE inlining;
