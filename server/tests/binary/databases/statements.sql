-- Statements about databases, in the database `postgres` of both servers.
SELECT datname, datistemplate, datallowconn, datconnlimit, encoding, datcollate, datacl FROM pg_database ORDER BY 1;
CREATE ROLE maker LOGIN CREATEDB;
CREATE ROLE plain LOGIN;
CREATE DATABASE a;
CREATE DATABASE a;
--> error 42P04
CREATE DATABASE "B b" WITH OWNER = plain TEMPLATE template0 ENCODING 'UTF8' LC_COLLATE = 'C' LC_CTYPE 'C'
    TABLESPACE pg_default CONNECTION LIMIT 3 ALLOW_CONNECTIONS true IS_TEMPLATE false STRATEGY wal_log;
CREATE DATABASE c OWNER nobody;
--> error 42704
CREATE DATABASE c TEMPLATE nothing;
--> error 3D000
CREATE DATABASE c ENCODING 'nothing';
--> error 42704
CREATE DATABASE c CONNECTION LIMIT -5;
--> error 22023
CREATE DATABASE c OWNER plain OWNER maker;
--> error 42601
CREATE DATABASE c colour = 'red';
--> error 42601
BEGIN;
CREATE DATABASE c;
--> error 25001
ROLLBACK;
BEGIN;
DROP DATABASE a;
--> error 25001
ROLLBACK;
SELECT 1; CREATE DATABASE c;
--> error 25001
DO $$BEGIN CREATE DATABASE c; END$$;
--> error 25001
DROP DATABASE nothing;
--> error 3D000
DROP DATABASE IF EXISTS nothing WITH (FORCE);
DROP DATABASE postgres;
--> error 55006
DROP DATABASE template1;
--> error 42809
ALTER DATABASE a RENAME TO "B b";
--> error 42P04
ALTER DATABASE postgres RENAME TO c;
--> error 0A000
ALTER DATABASE nothing RENAME TO c;
--> error 3D000
ALTER DATABASE a RENAME TO c;
ALTER DATABASE c OWNER TO maker;
ALTER DATABASE c WITH CONNECTION LIMIT 7 IS_TEMPLATE true;
ALTER DATABASE postgres ALLOW_CONNECTIONS false;
--> error 22023
DROP DATABASE c;
--> error 42809
ALTER DATABASE c IS_TEMPLATE false;
COMMENT ON DATABASE c IS 'the third';
COMMENT ON DATABASE nothing IS 'none';
SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'c';
REVOKE CONNECT, TEMP ON DATABASE c FROM PUBLIC;
GRANT CREATE ON DATABASE c, meridian TO plain;
GRANT CONNECT ON DATABASE nothing TO plain;
--> error 3D000
SELECT datname, pg_get_userbyid(datdba), datconnlimit, datacl, has_database_privilege('plain', datname, 'CONNECT'),
    has_database_privilege('plain', oid, 'CREATE') FROM pg_database ORDER BY 1;
SELECT has_database_privilege('nothing', 'CONNECT');
--> error 3D000
SELECT pg_database_size('c') >= 0, pg_database_size(oid) >= 0 FROM pg_database WHERE datname = 'c';
SELECT pg_database_size('nothing');
--> error 3D000

-- Settings.
ALTER DATABASE c SET search_path = x, y;
ALTER DATABASE c SET TimeZone TO 'Asia/Tokyo';
ALTER DATABASE c SET nothing = 1;
--> error 42704
ALTER DATABASE c SET statement_timeout = 'soon';
--> error 22023
ALTER ROLE plain IN DATABASE c SET app.tenant = 'one';
ALTER ROLE plain IN DATABASE nothing SET app.tenant = 'one';
--> error 3D000
ALTER DATABASE c RESET search_path;
SELECT datname, rolname, setconfig FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
    LEFT JOIN pg_roles r ON r.oid = setrole ORDER BY 1, 2;
ALTER DATABASE c RESET ALL;
SELECT count(*) FROM pg_db_role_setting;

-- Who may do what.
SET ROLE plain;
CREATE DATABASE d;
--> error 42501
DROP DATABASE c;
--> error 42501
ALTER DATABASE c SET TimeZone = 'UTC';
--> error 42501
ALTER DATABASE c CONNECTION LIMIT 1;
--> error 42501
ALTER DATABASE "B b" RENAME TO d;
--> error 42501
COMMENT ON DATABASE c IS 'mine';
--> error 42501
SELECT pg_database_size('c');
--> error 42501
CREATE SCHEMA mine;
--> error 42501
CREATE TABLE mine (v int);
--> error 42501
SET ROLE maker;
CREATE DATABASE d TEMPLATE "B b";
--> error 42501
CREATE DATABASE d OWNER plain;
--> error 42501
CREATE DATABASE d TEMPLATE c;
ALTER DATABASE d OWNER TO plain;
--> error 42501
ALTER DATABASE d SET log_statement = 'all';
--> error 42501
DROP DATABASE d;
RESET ROLE;
DROP ROLE maker;
--> error 2BP01
REASSIGN OWNED BY maker TO meridian;
DROP ROLE maker;
DROP DATABASE "B b";
DROP ROLE plain;
--> error 2BP01
DROP DATABASE c;
DROP OWNED BY plain;
DROP ROLE plain;
SELECT count(*) FROM pg_db_role_setting;

-- Names with three parts.
CREATE TABLE postgres.public.t (v int);
INSERT INTO postgres.public.t VALUES (1);
SELECT v, current_database(), current_catalog FROM postgres.public.t;
SELECT * FROM meridian.public.t;
--> error 0A000
DROP TABLE meridian.public.t;
--> error 0A000
SELECT table_catalog FROM information_schema.tables WHERE table_name = 't';

-- Extensions.
CREATE EXTENSION pgcrypto;
CREATE EXTENSION pgcrypto;
--> error 42710
CREATE EXTENSION IF NOT EXISTS "uuid-ossp";
SELECT extname, extversion FROM pg_extension WHERE extname IN ('pgcrypto', 'uuid-ossp');
SELECT digest('a', kind), hmac('a', 'key', kind), hmac('\x00ff'::bytea, decode(repeat('ab', 200), 'hex'), kind)
    FROM unnest(ARRAY['md5', 'sha1', 'sha224', 'SHA256', 'sha384', 'sha512']) kind;
SELECT digest('a', 'nothing');
--> error 22023
SELECT digest(NULL::text, 'md5'), length(gen_random_bytes(16)), gen_random_bytes(16) = gen_random_bytes(16);
SELECT gen_random_bytes(1025);
--> error 39000
SELECT uuid_generate_v5(uuid_ns_dns(), 'example.org'), uuid_generate_v3(uuid_ns_url(), 'ü'), uuid_nil(), uuid_ns_oid(),
    uuid_ns_x500(), substr(uuid_generate_v1()::text, 15, 1), substr(uuid_generate_v1mc()::text, 15, 1);
SELECT count(DISTINCT uuid_generate_v1()), count(DISTINCT uuid_generate_v4()) FROM generate_series(1, 1000);
--! SELECT crypt('a', 'b');
--> error 0A000
DROP EXTENSION pgcrypto;
DROP EXTENSION pgcrypto;
--> error 42704
