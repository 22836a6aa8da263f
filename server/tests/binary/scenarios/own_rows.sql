-- Volatile functions and BEFORE triggers see the rows that their statement has written so far.
CREATE TABLE m (time timestamptz NOT NULL DEFAULT '2024-01-01', n int, tag text);
--! SELECT create_hypertable('m', 'time');
--! ALTER TABLE m SET (timescaledb.compress);
CREATE VIEW highest AS SELECT coalesce(max(n), 0) AS n FROM m;
CREATE FUNCTION last_number() RETURNS int LANGUAGE sql STABLE AS 'TABLE highest';
CREATE FUNCTION next_number(step int = 1) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN last_number() + step; END $$;
INSERT INTO m (n, tag) VALUES (next_number(), last_number()), (next_number(), last_number());
INSERT INTO m (n, tag) SELECT next_number(i % 2 + count(*)::int), 'group' FROM generate_series(1, 3) i GROUP BY i % 2 ORDER BY i % 2;
ALTER TABLE m ALTER n SET DEFAULT next_number();
INSERT INTO m (time) VALUES ('2024-02-01'), ('2024-03-01');
INSERT INTO m (tag) SELECT 'default' FROM generate_series(1, 2);
INSERT INTO m (n) VALUES (NULL), (NULL), (NULL);
UPDATE m SET n = next_number() WHERE n IS NULL RETURNING tag;
SELECT n, tag FROM m ORDER BY n;

CREATE TABLE t (id int PRIMARY KEY, is_live bool DEFAULT true);
CREATE FUNCTION live_count() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t WHERE is_live';
ALTER TABLE t ADD CONSTRAINT few CHECK (live_count() < 3);
INSERT INTO t SELECT generate_series(1, 4);
--> error 23514
INSERT INTO t SELECT generate_series(1, 3);
ALTER TABLE t DROP CONSTRAINT few;
CREATE FUNCTION spare_last() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF live_count() = 1 THEN RAISE 'the last row'; END IF; RETURN coalesce(NEW, OLD); END $$;
CREATE TRIGGER spare_last BEFORE UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION spare_last();
DELETE FROM t;
--> error P0001
UPDATE t SET is_live = false;
--> error P0001
DROP TRIGGER spare_last ON t;

-- A trigger may change the row that it skips, and no other row of the statement.
CREATE FUNCTION retire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE t SET is_live = false WHERE id = OLD.id; RETURN CASE WHEN OLD.id = 3 THEN OLD END; END $$;
CREATE TRIGGER retire BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION retire();
DELETE FROM t WHERE id < 3;
DELETE FROM t;
--> error 27000
SELECT * FROM t ORDER BY id;
