-- Domains, whose constraints hold in casts, in tables and in routines.
-- covers statement: CREATE DOMAIN, ALTER DOMAIN, DROP DOMAIN
CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy');
CREATE DOMAIN positive AS int DEFAULT 1 CHECK (VALUE > 0);
CREATE DOMAIN digit AS positive CONSTRAINT small CHECK (VALUE < 10) NOT NULL;
CREATE DOMAIN code varchar(3) CHECK (VALUE ~ '^[a-z]+$') CHECK (VALUE <> 'no');
CREATE DOMAIN moment AS timestamp(0);
CREATE DOMAIN good AS mood CHECK (VALUE > 'sad');
CREATE DOMAIN positive AS int;
--> error 42710
CREATE DOMAIN broken AS int CHECK (other > 0);
--> error 42703
CREATE DOMAIN broken AS int DEFAULT 'x';
--> error 22P02
CREATE DOMAIN broken AS int UNIQUE;
--> error 42601
CREATE DOMAIN broken AS nothing;
--> error 42704
SELECT 5::positive, '7'::digit + 5, NULL::positive, CAST('abcd' AS code), '2024-01-01 10:00:00.6'::moment, 'ok'::good, pg_typeof(1::digit);
SELECT positive(4);
SELECT 0::digit;
--> error 23514
SELECT 10::digit;
--> error 23514
SELECT NULL::digit;
--> error 23502
SELECT x::positive FROM generate_series(-1, 1) x;
--> error 23514
SELECT CASE WHEN x > 0 THEN x::positive END FROM generate_series(-1, 1) x;

CREATE TABLE m (time int NOT NULL, p positive, d digit DEFAULT 3, c code, t moment, g good, UNIQUE (time));
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress);
INSERT INTO m (time) VALUES (1);
INSERT INTO m VALUES (2, DEFAULT, 9, 'abc', '2024-01-01 10:00:00.6', 'happy'), (13, NULL, DEFAULT, NULL, NULL, 'ok'), (14, 500, 1, 'x', NULL, NULL);
INSERT INTO m (time, p) VALUES (3, 0);
--> error 23514
INSERT INTO m (time, d) SELECT 3, NULL;
--> error 23502
INSERT INTO m (time, c) VALUES (3, 'no');
--> error 23514
INSERT INTO m (time, c) VALUES (3, 'long');
--> error 22001
INSERT INTO m (time, g) VALUES (3, 'sad');
--> error 23514
UPDATE m SET d = d + 1;
--> error 23514
UPDATE m SET d = NULL WHERE time = 1;
--> error 23502
INSERT INTO m (time) VALUES (13) ON CONFLICT (time) DO UPDATE SET p = -1;
--> error 23514
INSERT INTO m (time) VALUES (13) ON CONFLICT (time) DO UPDATE SET p = DEFAULT;
SELECT *, pg_typeof(d), pg_typeof(d + 1) FROM m ORDER BY g, time;
SELECT attname, format_type(atttypid, atttypmod), attnotnull, attlen FROM pg_attribute WHERE attrelid = 'm'::regclass AND attnum > 0;
SELECT typname, typtype, typnotnull, format_type(typbasetype, typtypmod), typcategory FROM pg_type WHERE typnamespace = 's'::regnamespace AND typtype = 'd';
SELECT conname, contypid::regtype FROM pg_constraint WHERE connamespace = 's'::regnamespace AND contypid <> 0;
SELECT column_name, data_type, domain_name, character_maximum_length, is_nullable FROM information_schema.columns WHERE table_schema = 's';
SELECT domain_name, udt_name, character_maximum_length, datetime_precision FROM information_schema.domains WHERE domain_schema = 's';
SELECT domain_name, constraint_name FROM information_schema.domain_constraints WHERE domain_schema = 's';

ALTER DOMAIN positive ADD CONSTRAINT few CHECK (VALUE < 100);
--> error 23514
ALTER DOMAIN positive ADD CONSTRAINT not_nine CHECK (VALUE <> 9);
--> error 23514
ALTER DOMAIN positive ADD CONSTRAINT few CHECK (VALUE < 1000);
ALTER DOMAIN positive ADD CONSTRAINT few CHECK (true);
--> error 42710
ALTER DOMAIN code SET NOT NULL;
--> error 23502
ALTER DOMAIN positive SET NOT NULL;
ALTER DOMAIN positive SET DEFAULT 40 + 2;
INSERT INTO m (time, p) VALUES (4, 1000);
--> error 23514
UPDATE m SET p = NULL;
--> error 23502
UPDATE m SET p = DEFAULT WHERE time = 1;
ALTER DOMAIN positive RENAME CONSTRAINT few TO some_more;
ALTER DOMAIN positive DROP CONSTRAINT few;
--> error 42704
ALTER DOMAIN positive DROP CONSTRAINT some_more;
ALTER DOMAIN positive DROP NOT NULL;
ALTER DOMAIN moment RENAME TO instant;
INSERT INTO m (time, p) VALUES (4, 1000), (5, NULL);
ALTER TABLE m ADD q positive;
ALTER DOMAIN positive DROP DEFAULT;
CREATE DOMAIN needed AS text NOT NULL;
ALTER TABLE m ADD n needed;
--> error 23502
ALTER TABLE m ALTER q TYPE digit;
--> error 23514
SELECT * FROM m;

CREATE FUNCTION half(x positive) RETURNS digit LANGUAGE plpgsql AS $$ DECLARE c code := 'a'; BEGIN IF x = 3 THEN c := 'long'; END IF; RETURN x / 2; END $$;
SELECT half(8);
SELECT half(-2);
--> error 23514
SELECT half(20);
--> error 23514
SELECT half(3);
--> error 22001
SELECT half(NULL);
--> error 23502
CREATE VIEW v AS SELECT time::digit AS small FROM m WHERE time < 10;
SELECT * FROM v;
DROP DOMAIN digit;
--> error 2BP01
DROP DOMAIN positive CASCADE;
SELECT * FROM v;
--> error 42P01
SELECT half(1);
--> error 42883
SELECT * FROM m;
DROP DOMAIN IF EXISTS digit, needed;
