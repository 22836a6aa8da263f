-- time with time zone, name, numerics that no decimal holds, and arrays of enums.
CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy');
CREATE TABLE m (time int NOT NULL, z timetz, r time(1) with time zone, who name, n numeric(50,3), k numeric(2,-3), moods mood[], names name[]);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress);
INSERT INTO m VALUES (1, '10:00+02', '10:00:00.26-03:30', repeat('é', 40), 1e40 + 0.0005, 12500, '{happy,NULL,sad}', '{a,b}'),
    (2, '08:00+00', '23:59:59.99 PST', 'a', -1.2, -499, ARRAY['ok']::mood[], ARRAY[repeat('x', 70)]),
    (13, '24:00-15:59', '2024-07-01 12:00 Europe/Berlin', '', 'NaN', 0, '{}', NULL), (14, '00:30+05:45:01', NULL, NULL, 0, NULL, '{sad,ok}', NULL),
    (15, '08:00', NULL, 'aaaaaaaaaabbbbbbbbbbccccccccccddddddddddeeeeeeeeeeffffffffffgggggggggg', NULL, NULL, NULL, NULL);
SELECT * FROM m;
SELECT attname, format_type(atttypid, atttypmod), attlen, attndims FROM pg_attribute WHERE attrelid = 'm'::regclass AND attnum > 0;
SELECT column_name, data_type, udt_name, numeric_precision, datetime_precision FROM information_schema.columns WHERE table_schema = 's';
SELECT pg_typeof(z), pg_typeof(who), pg_typeof(moods), pg_typeof(names), pg_typeof(moods[1]) FROM m WHERE time = 1;
CREATE TABLE again AS SELECT * FROM m;
SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'again'::regclass AND attnum > 0;

SELECT time FROM m ORDER BY z, time;
SELECT z, count(*) FROM m GROUP BY z;
SELECT min(z), max(z), count(*) FILTER (WHERE z = '08:00Z'), count(*) FILTER (WHERE z > time '07:00') FROM m;
SELECT z::time, z::timetz(0), z::text, z + interval '15 hours 1 day', z - interval '11:00', date '2024-01-01' + z, to_json(z) FROM m;
SELECT z AT TIME ZONE 'UTC', z AT TIME ZONE interval '-02:30', z AT TIME ZONE 'Asia/Kolkata', z AT TIME ZONE 'PST' FROM m;
SELECT extract(hour FROM z), extract(second FROM r), extract(epoch FROM z), extract(timezone FROM z), date_part('timezone_minute', r) FROM m;
SELECT extract(day FROM z) FROM m;
--> error 0A000
SELECT '25:00+00'::timetz;
--> error 22008
SELECT '10:00+16'::timetz;
--> error 22009
SET timezone = 'Asia/Kolkata';
SELECT '10:00'::timetz, time '10:00'::timetz, timestamptz '2024-01-01 23:00+00'::timetz, pg_typeof(current_time), pg_typeof(current_time(2));
RESET timezone;

SELECT who, length(who), who::text || 'x', repeat('y', 70)::name FROM m WHERE who >= 'a' ORDER BY who;
UPDATE m SET who = who || repeat('z', 70) WHERE time = 2 RETURNING who, moods;

SELECT sum(n), max(n), min(k) FROM m WHERE time < 13;
SELECT time FROM m WHERE n = -1.2 OR k > 12999;
UPDATE m SET n = n / 7, k = k + 600;
UPDATE m SET n = n * 1e10;
--> error 22003
INSERT INTO m (time, k) VALUES (5, 99500);
--> error 22003
INSERT INTO m (time, n) VALUES (5, 'Infinity');
--> error 22003
SELECT n, k, n::numeric(60,0), time::numeric(40,2), 0.00123::numeric(2,4), '1.5'::numeric(39), 1.25::float8::numeric(40,1) FROM m;
SELECT 1::numeric(1001);
--> error 22023

SELECT time FROM m ORDER BY moods, time;
SELECT time, unnest(moods) FROM m WHERE 'sad' = ANY (moods) AND moods @> '{sad}' AND moods[1] < 'happy';
INSERT INTO m (time, moods) VALUES (6, '{sad,glad}');
--> error 22P02
UPDATE m SET moods = moods || 'happy'::mood WHERE time = 2;
UPDATE m SET moods = '{glad}';
--> error 22P02
CREATE FUNCTION worst(all_moods mood[]) RETURNS mood[] LANGUAGE plpgsql AS $$ BEGIN RETURN ARRAY(SELECT min(x) FROM unnest(all_moods) x); END $$;
SELECT worst(moods), pg_typeof(worst(moods)) FROM m WHERE time < 3;
SELECT t.typname, e.typname, t.typcategory FROM pg_type t JOIN pg_type e ON e.oid = t.typelem AND e.typarray = t.oid WHERE t.oid = 'mood[]'::regtype;
DROP TYPE mood;
--> error 2BP01
DROP TYPE mood CASCADE;
SELECT * FROM m;

-- PostgreSQL has no cast from bytes to a uuid.
--! SELECT '\x000102030405060708090a0b0c0d0e0f'::bytea::uuid;
--> 00010203-0405-0607-0809-0a0b0c0d0e0f
--! SELECT b::uuid FROM (VALUES ('\x0001'::bytea)) v (b);
--> error 22P02
