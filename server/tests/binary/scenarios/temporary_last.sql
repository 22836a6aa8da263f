-- Temporary tables hide all others, unless the search path names `pg_temp`.
CREATE TABLE admins (name text);
INSERT INTO admins VALUES ('stored');
CREATE FUNCTION admin_in_sql() RETURNS text LANGUAGE sql SECURITY DEFINER SET search_path = s, pg_temp
    AS 'SELECT name FROM admins';
CREATE FUNCTION admin_in_plpgsql() RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = s, pg_temp
    AS 'BEGIN RETURN (SELECT name FROM admins); END';
CREATE FUNCTION add_admin(added text) RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = s, pg_temp
    AS 'INSERT INTO admins VALUES (added)';

CREATE TEMP TABLE admins (name text);
CREATE TEMP TABLE notes (note text);
INSERT INTO admins VALUES ('temporary');
SELECT name, admin_in_sql(), admin_in_plpgsql() FROM admins, generate_series(1, 3);
SELECT add_admin('added');
SELECT name FROM admins ORDER BY name;

SET search_path = s, pg_temp;
SELECT name FROM admins ORDER BY name;
SELECT count(*) FROM notes;
SELECT name FROM pg_temp.admins;
SET search_path = pg_temp, s;
SELECT name FROM admins ORDER BY name;
SET search_path = s;
DROP TABLE pg_temp.admins, notes;
