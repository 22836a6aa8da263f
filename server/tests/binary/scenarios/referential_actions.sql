-- Foreign keys act after all parts of a statement.
CREATE TABLE devices (id int PRIMARY KEY);
CREATE TABLE m (time int NOT NULL, dev int REFERENCES devices ON DELETE CASCADE ON UPDATE CASCADE, v int);
--! SELECT FROM create_hypertable('m', 'time', chunk_time_interval => 5);
CREATE TABLE notes (id int, dev int REFERENCES devices ON DELETE SET NULL ON UPDATE SET NULL);
CREATE TABLE owners (dev int REFERENCES devices ON DELETE RESTRICT);
INSERT INTO devices SELECT generate_series(1, 9);
INSERT INTO m SELECT id, id, 0 FROM devices, generate_series(1, 2);
INSERT INTO notes SELECT id, id FROM devices;
INSERT INTO owners VALUES (5);
CREATE TABLE log (what text);
CREATE FUNCTION logged() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (OLD::text || NEW::text); RETURN NEW; END $$;
CREATE TRIGGER logged AFTER UPDATE ON notes FOR EACH ROW EXECUTE FUNCTION logged();

WITH twin AS (DELETE FROM devices WHERE id = 2 RETURNING id) UPDATE m SET dev = 1 WHERE dev IN (TABLE twin);
WITH twin AS (DELETE FROM devices WHERE id = 3 RETURNING id) UPDATE notes SET dev = 1 WHERE dev IN (TABLE twin);
WITH moved AS (UPDATE devices SET id = 40 WHERE id = 4 RETURNING 4) UPDATE m SET v = 1 WHERE dev IN (TABLE moved) RETURNING *;
WITH gone AS (DELETE FROM devices WHERE id = 5 RETURNING id) DELETE FROM m WHERE dev IN (TABLE gone);
--> error 23503
WITH gone AS (DELETE FROM devices WHERE id = 5 RETURNING id) DELETE FROM owners WHERE dev IN (TABLE gone);
WITH gone AS (DELETE FROM devices WHERE id = 6 RETURNING id) DELETE FROM m WHERE dev IN (TABLE gone) RETURNING *;
WITH gone AS (DELETE FROM devices WHERE id = 7 RETURNING id) INSERT INTO m SELECT 70, id FROM gone;
WITH moved AS (INSERT INTO devices VALUES (8) ON CONFLICT (id) DO UPDATE SET id = 80 RETURNING 8) UPDATE m SET v = 2 WHERE dev IN (TABLE moved);

-- A function's statement has its own end.
CREATE FUNCTION left_of(device int) RETURNS int8 LANGUAGE sql AS 'DELETE FROM devices WHERE id = device; SELECT count(*) FROM m WHERE dev = device';
WITH a AS (INSERT INTO log VALUES ('nested')) SELECT left_of(9);
SELECT * FROM m ORDER BY time;
SELECT * FROM notes ORDER BY id;
SELECT * FROM log ORDER BY what COLLATE "C";

CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE);
INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 2), (4, 2), (5, 4);
MERGE INTO tree USING (VALUES (2), (3), (6)) v (x) ON id = x WHEN MATCHED AND id = 2 THEN DELETE
    WHEN MATCHED THEN UPDATE SET parent = 6 WHEN NOT MATCHED THEN INSERT VALUES (x, 1);
SELECT * FROM tree ORDER BY id;
WITH a AS (UPDATE tree SET parent = 99 WHERE id = 3) SELECT 1;
--> error 23503
