-- With SET FROM CURRENT, a routine keeps the value that a setting had at its definition.
CREATE SCHEMA "Odd, one";
SET search_path = s, "$user", "Odd, one";
SET TimeZone = 'Asia/Tokyo';
SET app.tenant = 'a, b';
CREATE FUNCTION seen() RETURNS text LANGUAGE plpgsql SET search_path FROM CURRENT SET timezone FROM CURRENT SET app.tenant FROM CURRENT
AS $$ BEGIN RETURN concat_ws(' ', current_schemas(false), current_setting('timezone'), current_setting('app.tenant')); END $$;
SET search_path = s, "$user";
CREATE FUNCTION one() RETURNS int LANGUAGE sql SET search_path FROM CURRENT AS 'SELECT 1';
SELECT pg_get_functiondef('one'::regproc);
SET search_path = '';
SET TimeZone = 'UTC';
SET app.tenant = 'c';
SELECT s.seen(), current_schemas(false), current_setting('timezone');

-- The last clause for a setting holds.
ALTER FUNCTION s.seen() SET app.tenant FROM CURRENT SET timezone FROM CURRENT SET timezone = 'Europe/Paris';
SET app.tenant = 'd';
SELECT s.seen();
ALTER FUNCTION s.seen() SET app.tenant FROM CURRENT RESET ALL SET search_path FROM CURRENT;
SET app.tenant = 'e';
SET search_path = s;
SELECT seen();
ALTER FUNCTION seen() SET no_such_setting FROM CURRENT;
--> error 42704
ALTER FUNCTION seen() SET search_path FROM;
--> error 42601
DROP SCHEMA "Odd, one";
