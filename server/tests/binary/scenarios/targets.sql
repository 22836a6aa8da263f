-- The changed table as a name and as a whole row, and values that are assigned to columns and variables.
CREATE TABLE t (id int PRIMARY KEY, gone int, a int, code char(3), tags varchar(2)[], price numeric);
CREATE TABLE u (id int, a int);
INSERT INTO t VALUES (1, NULL, 10, 'a', '{}', 1), (2, 5, 20, 'b', '{}', 2);
INSERT INTO u VALUES (1, 1), (1, 1), (2, 7);
ALTER TABLE t DROP gone;

-- A CTE is never the target.
WITH u AS (SELECT 1 id, 77 a) UPDATE u SET a = a + 1;
WITH u AS (SELECT 2 id) UPDATE u SET a = 0 WHERE id IN (SELECT id FROM u);
WITH u AS (SELECT 9 id, 9 a) MERGE INTO u x USING u y ON x.id = y.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (y.id, y.a);
WITH u AS (SELECT 9 id) DELETE FROM u WHERE id IN (SELECT id FROM u);
SELECT * FROM u ORDER BY 1, 2;

-- A whole row has no dropped column, and in RETURNING it is the new row.
DELETE FROM t WHERE NOT (t IS NOT NULL);
UPDATE t SET a = length(t::text) + length(ROW(t.*)::text) RETURNING a;
INSERT INTO t (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET a = length(excluded::text) RETURNING a;
UPDATE t SET a = 5 FROM u WHERE u.id = t.id AND t.id = 2 RETURNING t, (t).a, to_jsonb(t.*), u, to_jsonb(u), u.a + t.a;
UPDATE u SET a = length(u::text) FROM t WHERE u.id = t.id RETURNING to_jsonb(u);
UPDATE t SET a = 6 FROM u WHERE u.id = t.id AND t.id = 2 RETURNING u::text ~ '.*';
UPDATE t SET a = 7 FROM u WHERE u.id = t.id RETURNING to_jsonb(u) || to_jsonb(t.*);

UPDATE t SET tags = ARRAY['abc'];
--> error 22001
UPDATE t SET tags = '{"a   ",b,NULL}' RETURNING tags;
PREPARE others AS SELECT id FROM t WHERE code <> ALL ($1);
EXECUTE others('{"a  "}');
PREPARE same AS SELECT id FROM t WHERE code = $1;
EXECUTE same('a long one');
DEALLOCATE ALL;

CREATE FUNCTION half() RETURNS numeric LANGUAGE sql AS 'SELECT 1.5';
CREATE FUNCTION priced() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE one numeric := 1; list numeric[] := ARRAY[2.5]; BEGIN NEW.price := 2.5; NEW.price := NEW.price + one + list[1] + half() + (row_to_json(NEW) ->> 'id')::int; RETURN NEW; END $$;
CREATE TRIGGER priced BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION priced();
INSERT INTO t (id) VALUES (3) RETURNING price;

-- A partial key covers the same rows for every session.
SET timezone = 'Asia/Tokyo';
CREATE TABLE events (id int, at timestamptz);
CREATE UNIQUE INDEX ON events (id) WHERE at >= '2024-01-02';
INSERT INTO events VALUES (1, '2024-01-01 20:00+00');
INSERT INTO events VALUES (1, '2024-01-03') ON CONFLICT (id) WHERE at >= '2024-01-02' DO NOTHING;
SET timezone = 'UTC';
INSERT INTO events VALUES (1, '2024-01-01 21:00+00');
--> error 23505
RESET timezone;
