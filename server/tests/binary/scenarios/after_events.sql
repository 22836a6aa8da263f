-- The order of a statement's writes, foreign keys and AFTER triggers.
CREATE TABLE parent (id int PRIMARY KEY, v int);
CREATE TABLE child (id int PRIMARY KEY REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE, v int);
CREATE TABLE leaf (id int REFERENCES child ON DELETE CASCADE ON UPDATE CASCADE);
INSERT INTO parent SELECT generate_series(1, 12), 0;
INSERT INTO child SELECT generate_series(1, 8), 0;
INSERT INTO leaf SELECT generate_series(1, 8);

-- Writes that nothing reads run after the main statement, the last one first.
WITH a AS (UPDATE parent SET v = 1 WHERE id < 4), b AS (UPDATE parent SET v = 2 WHERE id < 3) UPDATE parent SET v = 3 WHERE id = 1;
WITH a AS (INSERT INTO parent VALUES (12, 4)) DELETE FROM parent WHERE id = 12;
WITH a AS (DELETE FROM parent WHERE id = 9), b AS (INSERT INTO child VALUES (9)) SELECT 1;
--> error 23503
WITH b AS (INSERT INTO child VALUES (9)), a AS (DELETE FROM parent WHERE id = 9) SELECT 1;
WITH a AS (DELETE FROM parent WHERE id = 10), b AS (INSERT INTO parent VALUES (13)) INSERT INTO child VALUES (10);
--> error 23503
--! WITH a AS (DELETE FROM parent WHERE id = 12) INSERT INTO parent VALUES (12, 4);
TABLE parent;

CREATE TABLE log (number serial, what text);
CREATE FUNCTION noted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log (what) SELECT concat_ws(' ', TG_TABLE_NAME, TG_NAME, TG_OP, (SELECT count(*) FROM child), (SELECT count(*) FROM leaf)); RETURN NULL; END $$;
CREATE TRIGGER "Early" AFTER DELETE ON parent FOR EACH ROW EXECUTE FUNCTION noted();
CREATE TRIGGER late AFTER DELETE OR UPDATE OF id ON parent FOR EACH ROW EXECUTE FUNCTION noted();
CREATE TRIGGER late AFTER DELETE ON child FOR EACH ROW EXECUTE FUNCTION noted();
CREATE TRIGGER first BEFORE INSERT OR UPDATE OR DELETE ON child EXECUTE FUNCTION noted();
CREATE TRIGGER last AFTER INSERT OR UPDATE OR DELETE ON child EXECUTE FUNCTION noted();
CREATE TRIGGER last AFTER DELETE ON parent EXECUTE FUNCTION noted();
DELETE FROM parent WHERE id < 3;
DELETE FROM parent WHERE id = 12;
WITH a AS (UPDATE parent SET v = 5 WHERE id = 3) UPDATE parent SET id = 40 WHERE id = 4;
MERGE INTO child USING (SELECT 0 AS x) s ON id = x WHEN MATCHED AND v = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET v = 1 WHEN NOT MATCHED AND x > 0 THEN INSERT VALUES (x);
SELECT what FROM log ORDER BY number;

-- A key may come later in its statement.
CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON UPDATE CASCADE);
INSERT INTO tree VALUES (1, NULL), (2, 1);
INSERT INTO tree VALUES (2, 3), (3, NULL) ON CONFLICT (id) DO UPDATE SET parent = excluded.parent;
INSERT INTO tree VALUES (3, NULL), (4, 3) ON CONFLICT (id) DO UPDATE SET id = 30;
UPDATE tree SET id = 5, parent = 1 WHERE id = 1;
TABLE tree;
INSERT INTO tree SELECT n, CASE n WHEN 100 THEN 9000 END FROM generate_series(100, 9000) n;
INSERT INTO tree SELECT 50, 51;
--> error 23503
CREATE TABLE orphans (id int REFERENCES parent);
CREATE FUNCTION adopted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO parent VALUES (NEW.id); RETURN NULL; END $$;
CREATE TRIGGER adopted AFTER INSERT ON orphans FOR EACH ROW WHEN (NEW.id = 70) EXECUTE FUNCTION adopted();
CREATE TRIGGER "Adopted" AFTER INSERT ON orphans FOR EACH ROW WHEN (NEW.id = 71) EXECUTE FUNCTION adopted();
INSERT INTO orphans VALUES (70);
--> error 23503
INSERT INTO orphans VALUES (71);

-- Constraints see a row after its BEFORE triggers.
CREATE TABLE mended (id int PRIMARY KEY, v int NOT NULL CHECK (v > 0));
CREATE FUNCTION mend() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v := nullif(OLD.v + 1, 4); RETURN NEW; END $$;
CREATE TRIGGER mend BEFORE UPDATE ON mended FOR EACH ROW EXECUTE FUNCTION mend();
INSERT INTO mended VALUES (1, 1);
INSERT INTO mended VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = -1;
UPDATE mended SET v = NULL RETURNING *;
UPDATE mended SET v = 1;
--> error 23502
TABLE mended;
