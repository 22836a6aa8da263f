-- Outside of BEGIN, a statement is the transaction that its settings belong to.
SELECT set_config('app.tenant', 'a', true);
SELECT current_setting('app.tenant') = '';
--> t
SELECT set_config('app.tenant', 'kept', false), set_config('lock_timeout', '5s', true);
SELECT set_config('app.tenant', 'b', true);
SELECT current_setting('app.tenant'), current_setting('lock_timeout');
--> kept|0
SELECT set_config('app.tenant', 'failed', false)::int;
--> error 22P02
CREATE TABLE t (a text PRIMARY KEY);
INSERT INTO t VALUES (set_config('app.tenant', 'c', true));
INSERT INTO t SELECT set_config('app.tenant', 'c', false);
--> error 23505
UPDATE t SET a = set_config('app.tenant', 'd', true);
DO $$ BEGIN PERFORM set_config('app.tenant', 'e', true); END $$;
SET LOCAL app.tenant = 'f';
SHOW app.tenant;
--> kept
SET LOCAL ROLE pg_monitor;
SELECT current_user = session_user, current_setting('is_superuser');
--> t|on
SET TRANSACTION READ ONLY;
INSERT INTO t VALUES ('g');

-- A parameter stays defined once it was set.
BEGIN;
SET LOCAL app.x = '1';
COMMIT;
BEGIN;
SET app.y = '1';
ROLLBACK;
RESET app.tenant;
SELECT current_setting('app.x') || current_setting('app.y') || current_setting('app.tenant') = '';
--> t
SELECT current_setting('app.never');
--> error 42704

-- Gateways such as PostgREST choose the role by a function.
CREATE ROLE web_user;
BEGIN;
SELECT set_config('role', 'web_user', true);
SELECT current_user, current_setting('is_superuser');
CREATE ROLE other_user;
--> error 42501
ROLLBACK;
SELECT current_user = session_user;
-- Outside a transaction, a local role ends with its statement, and a failed statement sets none.
SELECT set_config('role', 'web_user', true);
SELECT current_user = session_user;
SELECT set_config('role', 'web_user', false), 1 / (n - 1) FROM generate_series(1, 1) n;
--> error 22012
SELECT current_user = session_user;
CREATE FUNCTION as_owner() RETURNS int LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN RETURN 1; END $$;
DO $$ BEGIN EXECUTE format('GRANT USAGE ON SCHEMA %I TO PUBLIC', current_schema()); END $$;
DO $$ BEGIN SET LOCAL ROLE web_user; PERFORM as_owner(); END $$;
SELECT current_user = session_user;
SET ROLE web_user;
SELECT set_config('role', 'none', true);
SELECT current_user;
RESET ROLE;
CREATE FUNCTION become() RETURNS text LANGUAGE sql SECURITY DEFINER AS $$ SELECT set_config('role', 'web_user', false) $$;
SELECT become();
--> error 42501
SET SESSION AUTHORIZATION web_user;
SELECT set_config('role', 'pg_monitor', false);
--> error 42501
RESET SESSION AUTHORIZATION;
DROP ROLE web_user;
