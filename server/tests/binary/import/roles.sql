-- Roles with passwords, groups, privileges and default privileges.
CREATE ROLE app CREATEDB;
CREATE ROLE readers;
CREATE ROLE boss SUPERUSER CREATEROLE CREATEDB BYPASSRLS LOGIN;
CREATE ROLE leaver LOGIN;
CREATE ROLE ann LOGIN PASSWORD 'first' CONNECTION LIMIT 7 VALID UNTIL '2100-01-01Z';
CREATE ROLE old LOGIN NOINHERIT PASSWORD 'md500000000000000000000000000000000' IN ROLE readers;
GRANT readers TO ann WITH ADMIN OPTION;
GRANT pg_monitor, pg_checkpoint TO ann;
ALTER ROLE ann SET timezone = 'Asia/Tokyo';
ALTER DATABASE postgres OWNER TO app;

CREATE SCHEMA shop AUTHORIZATION app;
GRANT USAGE ON SCHEMA shop TO readers;
SET ROLE app;
CREATE TYPE shop.state AS ENUM ('new');
CREATE TABLE shop.orders (id serial PRIMARY KEY, n int);
INSERT INTO shop.orders (n) VALUES (2), (3);
CREATE FUNCTION shop.times(int, int) RETURNS int STRICT RETURN $1 * $2;
CREATE AGGREGATE shop.product(int) (SFUNC = shop.times, STYPE = int, INITCOND = '1');
GRANT SELECT ON shop.orders TO readers;
GRANT INSERT ON shop.orders TO ann;
GRANT UPDATE ON shop.orders TO ann WITH GRANT OPTION;
GRANT USAGE ON shop.orders_id_seq TO ann;
CREATE TABLE shop.staff (name text, "the pay" int, phone text);
GRANT SELECT (name, phone), UPDATE ("the pay"), DELETE ON shop.staff TO ann;
GRANT INSERT (name) ON shop.staff TO readers WITH GRANT OPTION;
ALTER DEFAULT PRIVILEGES IN SCHEMA shop GRANT SELECT ON TABLES TO readers;
ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;

SET ROLE boss;
CREATE VIEW shop.totals AS SELECT shop.product(n) FROM shop.orders;
GRANT SELECT ON shop.totals TO PUBLIC;
RESET ROLE;

COMMENT ON SCHEMA shop IS 'about a schema';
COMMENT ON TYPE shop.state IS 'about a type';
COMMENT ON FUNCTION shop.times IS 'about a function';
COMMENT ON SEQUENCE shop.orders_id_seq IS 'about a sequence';
COMMENT ON CONSTRAINT orders_pkey ON shop.orders IS 'about a key';
