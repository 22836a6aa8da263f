-- A BEFORE INSERT trigger sees the earlier rows of its statement, by whichever way it reaches its table.
CREATE TABLE m (n int NOT NULL, step int);
--! SELECT create_hypertable('m', 'n', chunk_time_interval => 3);
CREATE VIEW peak AS SELECT max(n) AS n FROM m;
CREATE VIEW summit AS SELECT n FROM peak;
CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.step := NEW.n - (SELECT n FROM summit); RETURN NEW; END $$;
CREATE TRIGGER fill BEFORE INSERT ON m FOR EACH ROW EXECUTE FUNCTION fill();
INSERT INTO m VALUES (1), (5) RETURNING *;
INSERT INTO m SELECT generate_series(6, 8) RETURNING *;
MERGE INTO m USING (SELECT 9 UNION ALL SELECT 9) x (k) ON n = k WHEN NOT MATCHED THEN INSERT VALUES (k);
CREATE FUNCTION "the top"() RETURNS int LANGUAGE sql AS 'SELECT n FROM peak';
CREATE OR REPLACE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE k int := "the top"(); BEGIN NEW.step := NEW.n - k; RETURN NEW; END $$;
INSERT INTO m VALUES (10), (12) RETURNING *;
CREATE OR REPLACE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT $1 - n FROM pe' || 'ak' INTO NEW.step USING NEW.n; RETURN NEW; END $$;
INSERT INTO m VALUES (13), (16) RETURNING *;
-- By a default of another table, and by its trigger.
CREATE TABLE log (n int, highest int DEFAULT "the top"());
CREATE OR REPLACE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (NEW.n); RETURN NEW; END $$;
INSERT INTO m VALUES (20), (21);
ALTER TABLE log ALTER highest DROP DEFAULT;
CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.highest := (SELECT max(n) FROM m); RETURN NEW; END $$;
CREATE TRIGGER look BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION look();
INSERT INTO m VALUES (22), (23);
SELECT * FROM log;
-- By its condition.
CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
DROP TRIGGER fill ON m;
CREATE TRIGGER skip BEFORE INSERT ON m FOR EACH ROW WHEN (NEW.n < "the top"()) EXECUTE FUNCTION skip();
INSERT INTO m VALUES (31), (30);
SELECT * FROM m;

-- By a foreign key.
CREATE TABLE nodes (id int PRIMARY KEY, parent int);
CREATE TABLE edges (parent int REFERENCES nodes);
CREATE FUNCTION link() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO edges VALUES (NEW.parent); RETURN NEW; END $$;
CREATE TRIGGER link BEFORE INSERT ON nodes FOR EACH ROW EXECUTE FUNCTION link();
INSERT INTO nodes VALUES (1, NULL), (2, 1);
INSERT INTO nodes VALUES (3, 1), (3, 1);
--> error

-- A trigger frees a key that its own statement has written.
CREATE TABLE latest (id int PRIMARY KEY, v int);
CREATE FUNCTION make_room() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.v > 0 THEN DELETE FROM latest WHERE id = NEW.id; END IF; RETURN NEW; END $$;
CREATE TRIGGER make_room BEFORE INSERT ON latest FOR EACH ROW EXECUTE FUNCTION make_room();
INSERT INTO latest VALUES (1, 1), (2, 2), (1, 3), (1, 4);
INSERT INTO latest VALUES (3, 1), (3, 0);
--> error
INSERT INTO latest VALUES (4, 1), (4, 2), (4, 0) ON CONFLICT DO NOTHING;
INSERT INTO latest VALUES (5, 1), (5, 0) ON CONFLICT (id) DO UPDATE SET v = 9;
--> error
SELECT * FROM latest;

-- UPDATE OF a generated column.
CREATE TABLE sized (a int, b int, g int GENERATED ALWAYS AS (a * 2) STORED);
CREATE TABLE fired (g int);
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO fired VALUES (NEW.g); RETURN NEW; END $$;
CREATE TRIGGER tell AFTER UPDATE OF g ON sized FOR EACH ROW EXECUTE FUNCTION tell();
INSERT INTO sized VALUES (1, 1);
UPDATE sized SET a = 2;
UPDATE sized SET b = 2;
DELETE FROM fired RETURNING *;
CREATE FUNCTION copy_b() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.a := NEW.b; RETURN NEW; END $$;
CREATE TRIGGER copy_b BEFORE UPDATE ON sized FOR EACH ROW EXECUTE FUNCTION copy_b();
UPDATE sized SET b = 3;
DELETE FROM fired RETURNING *;

-- So does a function in a subquery, in a branch of UNION ALL and in its VALUES.
CREATE TABLE counts (n bigint);
CREATE FUNCTION counted() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM counts); END';
INSERT INTO counts SELECT counted() UNION ALL VALUES (counted()), (7), (counted()) RETURNING n;
INSERT INTO counts SELECT x FROM (SELECT counted() x, g FROM generate_series(1, 4) g) s WHERE g <> 2 RETURNING n;
INSERT INTO counts SELECT x FROM (SELECT counted() x, 1 / (g - 2) y FROM generate_series(1, 3) g) s RETURNING n;
INSERT INTO counts SELECT x FROM (SELECT counted() x, 1 / (g - 2) y FROM generate_series(1, 3) g WHERE g <> 2) s WHERE y > 0 RETURNING n;

-- And one in a view, a CTE, a correlated subquery, a lateral call, or below a LIMIT.
TRUNCATE counts;
CREATE VIEW counting AS SELECT counted() n, g FROM generate_series(1, 3) g;
INSERT INTO counts SELECT n FROM counting RETURNING n;
WITH c AS (SELECT counted() n FROM generate_series(1, 3)) INSERT INTO counts SELECT n FROM c RETURNING n;
INSERT INTO counts WITH c AS MATERIALIZED (SELECT counted() n FROM generate_series(1, 2)) SELECT n FROM c RETURNING n;
INSERT INTO counts SELECT n FROM (SELECT counted() n FROM generate_series(1, 9)) s LIMIT 3 RETURNING n;
INSERT INTO counts SELECT g FROM generate_series(1, 9) g WHERE counted() < 13 LIMIT 5 RETURNING n;
INSERT INTO counts SELECT (SELECT counted() + 0 * g) FROM generate_series(1, 3) g RETURNING n;
INSERT INTO counts SELECT counted() FROM generate_series(1, 4) g ORDER BY g DESC OFFSET 1 RETURNING n;
CREATE FUNCTION counted_from(bigint) RETURNS SETOF bigint LANGUAGE plpgsql AS 'BEGIN RETURN NEXT $1 + counted(); END';
INSERT INTO counts SELECT c FROM generate_series(100, 102) g, counted_from(g) c RETURNING n;
-- Calls below a sort or an aggregate come before the first row.
INSERT INTO counts SELECT n FROM counting ORDER BY n, g RETURNING n;
INSERT INTO counts SELECT max(counted()) FROM generate_series(1, 4) g GROUP BY g % 2 RETURNING n;
