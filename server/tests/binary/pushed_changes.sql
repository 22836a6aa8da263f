-- Each line is answered as PostgreSQL answers it. A comment at its end is a part of what EXPLAIN says about it.
UPDATE m SET v = v + 1 WHERE time < 12 RETURNING twice, time; -- data nodes
UPDATE m SET v = DEFAULT, tag = DEFAULT WHERE time = 3 RETURNING *; -- data nodes
UPDATE m SET tag = device || '    ', at = '12:00:00.678', mood = 'good', list = ARRAY[v] WHERE time = 4; -- data nodes
UPDATE m SET tag = device || 'long' WHERE time = 4; -- data nodes
UPDATE m SET mood = 'other' WHERE time = 4;
UPDATE m SET v = NULL WHERE time = 25; -- data nodes
UPDATE m SET v = 28 - time; -- data nodes
UPDATE m SET v = v * 2000000000; -- data nodes
UPDATE m SET v = 0 WHERE time = 1 AND device = 'd1' RETURNING 1 / v; -- data nodes
UPDATE m SET v = v * factor FROM o WHERE o.device = m.device AND time < 9 RETURNING v, factor; -- data nodes
UPDATE m SET v = s.n FROM (VALUES (5, 50), (6, 60)) s (t, n) WHERE time = s.t; -- data nodes
UPDATE m SET v = next.v FROM (SELECT DISTINCT time, v FROM m) next WHERE next.time = m.time + 1; -- data nodes
UPDATE m SET v = (SELECT factor FROM o WHERE o.device = m.device) WHERE device = 'd0'; -- data nodes
UPDATE m SET v = (SELECT factor FROM o WHERE o.device = m.device) WHERE device = 'd1'; -- data nodes
UPDATE m SET v = 3 WHERE device NOT IN (SELECT device FROM o); -- data nodes
UPDATE m SET v = 4 WHERE device NOT IN (SELECT device FROM o WHERE factor > 5); -- data nodes
UPDATE m SET v = v + 1 WHERE time = 2 OR EXISTS (SELECT FROM o WHERE o.device = m.device AND factor > time); -- data nodes
DELETE FROM m WHERE time = (SELECT max(time) FROM m) RETURNING v + 1; -- data nodes
DELETE FROM m USING o WHERE time BETWEEN factor AND factor + 1; -- data nodes
DELETE FROM m USING o, keyed WHERE time < factor AND keyed.id = factor - time + 4;
UPDATE keyed SET v = id WHERE id < 3; -- data nodes
UPDATE keyed SET price = price / nullif(id - 3, 0), v = (SELECT avg(factor) FROM o); -- data nodes
UPDATE keyed SET price = 19999.99 / id WHERE id = 2; -- data nodes
DELETE FROM keyed WHERE id IN (SELECT factor FROM o); -- data nodes
UPDATE parent SET v = 1; -- data nodes
UPDATE m SET time = time + 10 WHERE v = 4; -- a partitioning column is set
UPDATE m SET tag = time::text; -- cannot evaluate an expression
UPDATE keyed SET id = id + 100; -- a column of a key
DELETE FROM parent; -- a foreign key refers
CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE m SET v = v + 1; RETURN NEW; END $$;
CREATE TRIGGER once BEFORE DELETE ON keyed EXECUTE FUNCTION bump();
CREATE TRIGGER each_row AFTER UPDATE ON keyed FOR EACH ROW EXECUTE FUNCTION bump();
DELETE FROM keyed WHERE id > 102; -- data nodes
UPDATE keyed SET v = 0; -- row triggers
