-- A statement finds out when its own triggers and functions delete a row that it has seen before.
CREATE TABLE p (id int PRIMARY KEY);
INSERT INTO p VALUES (1), (2);
CREATE TABLE c (n int, p int REFERENCES p ON DELETE CASCADE);
CREATE TABLE m (n int NOT NULL, p int REFERENCES p ON DELETE SET NULL);
--! SELECT FROM create_hypertable('m', 'n', chunk_time_interval => 2);
CREATE FUNCTION remove(n int) RETURNS int LANGUAGE plpgsql AS
    $$ BEGIN IF n = 2 THEN DELETE FROM p WHERE id = 1; END IF; RETURN n; END $$;
CREATE FUNCTION remove() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM remove(new.n); RETURN new; END $$;

CREATE TRIGGER early BEFORE INSERT ON c FOR EACH ROW EXECUTE FUNCTION remove();
CREATE TRIGGER early BEFORE INSERT ON m FOR EACH ROW EXECUTE FUNCTION remove();
INSERT INTO c VALUES (1, 1), (2, 1);
--> error 23503
INSERT INTO m SELECT generate_series(1, 3), 1;
--> error 23503
MERGE INTO c USING generate_series(1, 3) g ON false WHEN NOT MATCHED THEN INSERT VALUES (g, 1);
--> error 23503
BEGIN;
INSERT INTO m VALUES (1, 1), (2, 2), (3, 2);
SELECT * FROM m;
ROLLBACK;
DROP TRIGGER early ON c;
DROP TRIGGER early ON m;

INSERT INTO c VALUES (1, 1), (2, 1), (3, 1) RETURNING remove(n);
--> error 23503
INSERT INTO m VALUES (1, 1), (remove(2), 1);
--> error 23503
INSERT INTO m SELECT remove(g), 1 FROM generate_series(1, 3) g;
--> error 23503
CREATE SEQUENCE numbers;
ALTER TABLE c ALTER n SET DEFAULT remove(nextval('numbers')::int);
INSERT INTO c (p) VALUES (1), (1), (1);
--> error 23503
ALTER TABLE m ADD CHECK (remove(n) > 0);
INSERT INTO m VALUES (1, 1), (2, 1);
--> error 23503

-- The trigger of an upsert deletes the parent of its new rows.
CREATE TABLE keyed (n int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE);
INSERT INTO keyed VALUES (2, 2);
CREATE TRIGGER early BEFORE UPDATE ON keyed FOR EACH ROW EXECUTE FUNCTION remove();
INSERT INTO keyed VALUES (1, 1), (2, 2), (3, 1) ON CONFLICT (n) DO UPDATE SET p = 2;
--> error 23503

-- A key of the statement is free again once a function has deleted its row.
CREATE TABLE once (id int PRIMARY KEY, n int);
CREATE FUNCTION clear(n int) RETURNS int LANGUAGE sql AS 'DELETE FROM once; SELECT $1';
INSERT INTO once VALUES (1, clear(1)), (1, clear(2));
INSERT INTO once SELECT 1, clear(g) FROM generate_series(3, 5) g;
TABLE once;
--> 1|5
CREATE FUNCTION counted() RETURNS int LANGUAGE sql AS 'SELECT count(*)::int FROM once';
INSERT INTO once VALUES (2, counted()), (2, counted());
--> error 23505
TABLE p;
--> 1; 2
