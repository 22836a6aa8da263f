-- Statements on roles belong to their transaction.
CREATE ROLE tx_user; CREATE ROLE tx_readers; CREATE ROLE tx_admin CREATEROLE; GRANT ALL ON SCHEMA s TO PUBLIC;
CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'secret');
GRANT SELECT, UPDATE ON t TO tx_readers;
CREATE VIEW tx_roles AS SELECT rolname, rolsuper, rolcanlogin, rolconfig FROM pg_roles WHERE rolname LIKE 'tx\_%';
CREATE VIEW tx_members AS SELECT roleid::regrole::text AS grp, member::regrole::text, admin_option
    FROM pg_auth_members WHERE member::regrole::text LIKE 'tx\_%';
CREATE VIEW tx_settings AS SELECT setrole::regrole::text, setdatabase <> 0 AS is_in_database, setconfig
    FROM pg_db_role_setting WHERE setrole::regrole::text LIKE 'tx\_%';
CREATE FUNCTION read_t() RETURNS text LANGUAGE plpgsql STABLE AS 'BEGIN RETURN (SELECT v FROM t WHERE id = 1); END';

-- ROLLBACK undoes each of them.
BEGIN;
CREATE ROLE tx_new SUPERUSER IN ROLE tx_readers ROLE tx_user;
ALTER ROLE tx_user LOGIN;
ALTER ROLE tx_user SET lock_timeout = '7ms';
DO $$ BEGIN EXECUTE format('ALTER ROLE tx_user IN DATABASE %I SET lock_timeout = ''8ms''', current_database()); END $$;
ALTER ROLE tx_admin RENAME TO tx_renamed;
GRANT tx_readers TO tx_renamed WITH ADMIN OPTION;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO tx_new;
CREATE TABLE later (id int);
SELECT has_table_privilege('tx_user', 'later', 'SELECT'), pg_has_role('tx_user', 'tx_readers', 'MEMBER');
TABLE tx_roles;
TABLE tx_members;
TABLE tx_settings;
ROLLBACK;
TABLE tx_roles;
TABLE tx_members;
TABLE tx_settings;
SELECT count(*) FROM pg_default_acl;
CREATE ROLE tx_new; SELECT 1 / 0;
--> error 22012
TABLE tx_roles;

-- A rolled-back grant gives no right, whichever plans were made under it.
PREPARE reading AS SELECT v FROM t WHERE id = 1;
BEGIN;
SAVEPOINT before_grant;
GRANT tx_readers TO tx_user;
SET ROLE tx_user;
SELECT v FROM t WHERE id = 1;
EXECUTE reading;
SELECT read_t();
UPDATE t SET v = 'changed' WHERE id = 1;
ROLLBACK TO before_grant;
SET ROLE tx_user;
SELECT v FROM t WHERE id = 1;
--> error 42501
ROLLBACK;
SET ROLE tx_user;
SELECT v FROM t WHERE id = 1;
--> error 42501
EXECUTE reading;
--> error 42501
SELECT read_t();
--> error 42501
UPDATE t SET v = 'changed' WHERE id = 1;
--> error 42501
RESET ROLE;
DO $$ BEGIN
    BEGIN ALTER ROLE tx_user SUPERUSER; SET LOCAL ROLE tx_user; PERFORM read_t(); RAISE 'undone'; EXCEPTION
    WHEN raise_exception THEN NULL; END; SET LOCAL ROLE tx_user; PERFORM read_t(); END $$;
--> error 42501

-- An uncommitted REVOKE holds against the plans that were cached before it.
GRANT tx_readers TO tx_user;
SET ROLE tx_user;
SELECT v FROM t WHERE id = 1;
RESET ROLE;
BEGIN;
REVOKE tx_readers FROM tx_user;
SET ROLE tx_user;
SELECT v FROM t WHERE id = 1;
--> error 42501
ROLLBACK;
SET ROLE tx_user;
SELECT v FROM t WHERE id = 1;
RESET ROLE;
REVOKE tx_readers FROM tx_user;

-- A new role can be used at once, and commits together with rows.
BEGIN;
CREATE ROLE tx_new IN ROLE tx_readers;
SAVEPOINT s;
DROP ROLE tx_new;
CREATE ROLE tx_new LOGIN;
ROLLBACK TO s;
SELECT set_config('role', 'tx_new', true);
CREATE TABLE owned AS TABLE t;
CREATE FUNCTION whose() RETURNS text LANGUAGE sql SECURITY DEFINER AS 'SELECT current_user::text';
CREATE POLICY own ON owned TO tx_new USING (true);
RESET ROLE;
SELECT whose();
COMMIT;
SELECT whose(), v, tableowner FROM owned, pg_tables WHERE tablename = 'owned';
TABLE tx_roles;
TABLE tx_members;

-- Errors come with their statement, and not with the commit.
BEGIN;
CREATE ROLE tx_other IN ROLE tx_user;
SAVEPOINT s;
CREATE ROLE tx_other;
--> error 42710
ROLLBACK TO s;
ALTER ROLE tx_admin RENAME TO tx_other;
--> error 42710
ROLLBACK TO s;
CREATE ROLE pg_mine;
--> error 42939
ROLLBACK TO s;
GRANT tx_other TO tx_user;
--> error 0LP01
ROLLBACK TO s;
GRANT SELECT ON t TO tx_other;
DROP ROLE tx_other;
--> error 2BP01
ROLLBACK TO s;
DROP ROLE tx_new;
--> error 2BP01
ROLLBACK TO s;
DROP ROLE pg_monitor;
--> error 2BP01
ROLLBACK TO s;
DROP ROLE tx_other;
GRANT SELECT ON t TO tx_other;
--> error 42704
ROLLBACK;

-- Two roles swap their names, and a role is dropped with all that it has.
BEGIN;
ALTER ROLE tx_user RENAME TO tx_swap; ALTER ROLE tx_new RENAME TO tx_user; ALTER ROLE tx_swap RENAME TO tx_new;
SELECT whose();
COMMIT;
BEGIN;
DROP OWNED BY tx_user, tx_readers;
DROP ROLE tx_readers;
TABLE tx_members;
DROP ROLE tx_user, tx_new, tx_admin;
TABLE tx_roles;
COMMIT;
TABLE tx_roles;
