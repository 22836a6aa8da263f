-- 3af33f2a ran these statements with --shards 2, and routines.tar.zst is its directory. They have forms that later
-- releases reject or read differently.
CREATE TABLE t (id int PRIMARY KEY, v int);
INSERT INTO t VALUES (1, 10), (2, 20);
CREATE FUNCTION escaped(s text = 'a'::varchar(5 OCTETS)) RETURNS bool RETURN s LIKE ANY (ARRAY['a%']) ESCAPE '!';
CREATE FUNCTION unmatched() RETURNS int LANGUAGE sql AS 'SELECT id FROM t ANTI JOIN (SELECT 1 AS id) u USING (id)';
CREATE FUNCTION filtered() RETURNS int LANGUAGE sql AS 'SELECT max(coalesce(v, 0) FILTER (WHERE false)) FROM t';
CREATE FUNCTION member(key text) RETURNS text LANGUAGE sql
AS $$ SELECT e.value FROM jsonb_each_text('{"a": 1, "b": 2}') e WHERE e.key = key $$;
CREATE FUNCTION second_field(a int, b int) RETURNS int LANGUAGE plpgsql
AS $$ DECLARE r record; BEGIN r := ROW(a, b); RETURN r.b; END $$;
CREATE PROCEDURE run(statement text) LANGUAGE plpgsql AS $$ BEGIN EXECUTE statement; END $$;
CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN IF NEW.* = OLD.* THEN NEW.v := NEW.v + 1; END IF; RETURN NEW; END $$;
CREATE TRIGGER bump BEFORE UPDATE ON t FOR EACH ROW
WHEN (NEW.* = OLD.* AND greatest(NEW.v, 0) OVER () > 10 AND 'a'::varchar(5 OCTETS) = 'a') EXECUTE FUNCTION bump();
CREATE VIEW answers AS SELECT escaped(), unmatched(), filtered(), member('b'), second_field(3, 4);
