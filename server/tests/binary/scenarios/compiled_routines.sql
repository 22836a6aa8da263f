-- A compiled routine serves later calls only while its settings and the definitions are the same.

-- A function's own setting returns for each call, also if the last call has changed it.
CREATE FUNCTION tenant() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN current_setting('app.tenant'); END $$;
CREATE FUNCTION switch_tenant() RETURNS text LANGUAGE plpgsql SET app.tenant = 'a' AS $$ DECLARE first text := tenant(); BEGIN
    PERFORM set_config('app.tenant', 'b', true); RETURN first || tenant(); END $$;
SELECT n, switch_tenant() FROM generate_series(1, 3) n ORDER BY n;

-- The check of a new function or trigger comes between a call and a change.
CREATE TABLE things (a int);
CREATE DOMAIN small AS int;
CREATE FUNCTION new_thing() RETURNS text LANGUAGE plpgsql AS $$ DECLARE thing things%ROWTYPE; BEGIN thing.a := 1; RETURN to_jsonb(thing); END $$;
CREATE FUNCTION as_small(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN n::small; END $$;
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
SELECT new_thing(), as_small(10);
CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1';
ALTER TABLE things ADD COLUMN b int;
SELECT new_thing(), as_small(10);
CREATE TRIGGER pass BEFORE INSERT ON things FOR EACH ROW WHEN (NEW.a > 0) EXECUTE FUNCTION pass();
ALTER TABLE things ADD COLUMN c int;
ALTER DOMAIN small ADD CHECK (VALUE < 10);
SELECT new_thing();
SELECT as_small(10);
--> error 23514
