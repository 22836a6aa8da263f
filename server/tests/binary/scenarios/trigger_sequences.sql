-- A BEFORE trigger sees the number that its own row has taken from a sequence.
CREATE TABLE t (id serial, v int, seen bigint);
CREATE FUNCTION note_last() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.seen := lastval(); RETURN NEW; END $$;
CREATE TRIGGER note BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note_last();
INSERT INTO t (v) VALUES (1), (2), (3);
INSERT INTO t (v) VALUES (1), (2), (3);
INSERT INTO t (v) VALUES (1), (2), (3);
INSERT INTO t (v) SELECT generate_series(1, 3);
INSERT INTO t (id, v) SELECT nextval('t_id_seq'), n FROM generate_series(1, 3) n;
INSERT INTO t (id, v) VALUES (nextval('t_id_seq'), 1), (nextval('t_id_seq'), 2);
COPY t (v) FROM STDIN <- SELECT generate_series(1, 3);
SELECT id, seen FROM t ORDER BY id;
UPDATE t SET id = nextval('t_id_seq') WHERE v < 3;
SELECT count(*), count(*) FILTER (WHERE id = seen) FROM t;
MERGE INTO t USING generate_series(7, 9) n ON v = n WHEN NOT MATCHED THEN INSERT (v) VALUES (n);
MERGE INTO t USING generate_series(7, 9) n ON v = n WHEN MATCHED THEN UPDATE SET id = nextval('t_id_seq');
SELECT count(*), count(*) FILTER (WHERE id = seen) FROM t;

-- The call may stand in another function, or in the condition.
CREATE FUNCTION current_id() RETURNS bigint LANGUAGE sql AS $$ SELECT currval('t_id_seq') $$;
CREATE OR REPLACE FUNCTION note_last() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.seen := current_id(); RETURN NEW; END $$;
TRUNCATE t;
INSERT INTO t (v) VALUES (1), (2), (3);
SELECT bool_and(id = seen) FROM t;
CREATE OR REPLACE FUNCTION note_last() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.seen := NEW.id; RETURN NEW; END $$;
CREATE OR REPLACE TRIGGER note BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.id = lastval()) EXECUTE FUNCTION note_last();
INSERT INTO t (v) VALUES (1), (2), (3);
SELECT count(*), count(*) FILTER (WHERE id = seen) FROM t;
