-- A compiled routine serves later calls only while its settings and the definitions are the same.

-- A function's own setting returns for each call, also if the last call has changed it.
CREATE FUNCTION tenant() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN current_setting('app.tenant'); END $$;
CREATE FUNCTION switch_tenant() RETURNS text LANGUAGE plpgsql SET app.tenant = 'a' AS $$ DECLARE first text := tenant(); BEGIN
    PERFORM set_config('app.tenant', 'b', true); RETURN first || tenant(); END $$;
SELECT n, switch_tenant() FROM generate_series(1, 3) n ORDER BY n;
