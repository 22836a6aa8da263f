-- Names in routines that could mean a variable as well as a table or its column.
CREATE TABLE u (id int PRIMARY KEY, v int);
CREATE TABLE other (id int, w int);
INSERT INTO u VALUES (1, 10), (2, 20), (3, 30);
INSERT INTO other VALUES (1, 5), (2, 6);

-- A record and a table or an alias.
DO $$ DECLARE u record; BEGIN SELECT 1 AS id INTO u; DELETE FROM u WHERE u.id = 1; END $$;
--> error 42702
DO $$ DECLARE o record; BEGIN SELECT 1 AS id INTO o; UPDATE other o SET w = 0 WHERE o.id = 1; END $$;
--> error 42702
DO $$ DECLARE o record; BEGIN SELECT 1 AS id INTO o; DELETE FROM u USING other o WHERE o.id = u.id; END $$;
--> error 42702
DO $$ DECLARE u record; BEGIN SELECT 1 AS id INTO u; DELETE FROM other WHERE EXISTS (SELECT FROM u WHERE u.id = 9); END $$;
--> error 42702
DO $$ DECLARE u record; BEGIN SELECT 1 AS id INTO u; MERGE INTO u USING other o ON u.id = o.id WHEN MATCHED THEN DELETE; END $$;
--> error 42702
DO $$ DECLARE u record; BEGIN SELECT 1 AS v INTO u; INSERT INTO u VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = u.v; END $$;
--> error 42702
DO $$ DECLARE excluded record; BEGIN SELECT 1 AS v INTO excluded; INSERT INTO u VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = excluded.v; END $$;
--> error 42702
DO $$ DECLARE u record; BEGIN SELECT 1 AS id INTO u; PERFORM u.* FROM u; END $$;
--> error 42702
DO $$ DECLARE u record; BEGIN SELECT 1 AS id INTO u; PERFORM to_jsonb(u) FROM u; END $$;
--> error 42702
DO $$ DECLARE r record; BEGIN SELECT 1 AS id INTO r; PERFORM r.id FROM (SELECT id::int8 FROM u) r; END $$;
--> error 42702
DO $$ DECLARE r record; BEGIN SELECT 1 AS id INTO r; PERFORM r.id FROM (u JOIN other USING (id)) r; END $$;
--> error 42702
DO $$ DECLARE r record; BEGIN SELECT 'a' AS key INTO r; PERFORM r.key FROM jsonb_each('{"b": 1}') r; END $$;
--> error 42702
DO $$ DECLARE r record; BEGIN SELECT 1 AS id INTO r; WITH r AS (DELETE FROM other RETURNING id) DELETE FROM u USING r WHERE u.id = r.id; END $$;
--> error 42702
SELECT count(*), sum(v) FROM u;
--> 3|60

-- The table has no such column, has another name, or is not visible there.
DO $$ DECLARE u record; BEGIN SELECT 1 AS wanted INTO u; UPDATE u SET v = 11 WHERE id = u.wanted; END $$;
DO $$ DECLARE u record; BEGIN SELECT 2 AS id INTO u; UPDATE u AS t SET v = 21 WHERE t.id = u.id; END $$;
DO $$ DECLARE u record; BEGIN SELECT 4 AS id INTO u; INSERT INTO u VALUES (u.id, 40); END $$;
DO $$ DECLARE u record; BEGIN SELECT 2 AS id INTO u; PERFORM 1 FROM generate_series(1, u.id) g, u; END $$;
SELECT * FROM u ORDER BY id;
--> 1|11; 2|21; 3|30; 4|40

-- Labels of blocks and names of functions.
DO $$ <<u>> DECLARE id int := 1; BEGIN DELETE FROM u WHERE u.id = 1; END $$;
--> error 42702
DO $$ <<b>> DECLARE id int := 4; BEGIN DELETE FROM u WHERE u.id = b.id; END $$;
CREATE FUNCTION other(id int) RETURNS int8 LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM other WHERE other.id = 1); END $$;
SELECT other(1);
--> error 42702
CREATE FUNCTION u(id int) RETURNS int8 LANGUAGE sql AS $$ SELECT count(*) FROM u WHERE u.id = 1 $$;
SELECT u(1), u(7);
--> 1|1

-- The option that settles conflicts.
CREATE FUNCTION by_column() RETURNS int8 LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE u record; BEGIN SELECT 1 AS id INTO u; RETURN (SELECT count(*) FROM u WHERE u.id = 1); END $$;
CREATE FUNCTION by_variable() RETURNS int8 LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE u record; BEGIN SELECT 1 AS id INTO u; RETURN (SELECT count(*) FROM u WHERE u.id = 1); END $$;
SELECT by_column(), by_variable();
--> 1|3

-- NEW and OLD.
CREATE FUNCTION tidy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM other old WHERE old.id = 1; RETURN OLD; END $$;
CREATE TRIGGER tidy BEFORE DELETE ON u FOR EACH ROW EXECUTE FUNCTION tidy();
DELETE FROM u WHERE id = 1;
--> error 42702
SELECT count(*) FROM other;
--> 2
