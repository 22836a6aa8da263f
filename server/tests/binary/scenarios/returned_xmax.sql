-- RETURNING xmax tells the inserted rows of an upsert from the updated ones.
CREATE TABLE m (time int NOT NULL, dev int NOT NULL, v int, PRIMARY KEY (dev, time));
--! SELECT create_hypertable('m', 'time', 'dev', 4, chunk_time_interval => 10);
INSERT INTO m VALUES (1, 1, 0), (21, 2, 0) RETURNING time, xmax, xmax = 0;
INSERT INTO m VALUES (1, 1, 5) ON CONFLICT (dev, time) DO UPDATE SET v = excluded.v RETURNING v, xmax = 0, xmax <> 0;
INSERT INTO m VALUES (2, 1, 5) ON CONFLICT (dev, time) DO UPDATE SET v = excluded.v RETURNING v, xmax = 0, xmax <> 0;
INSERT INTO m AS t VALUES (3, 1, 1), (21, 2, 2), (1, 1, 3), (40, 3, 4), (2, 1, 9)
    ON CONFLICT (dev, time) DO UPDATE SET v = excluded.v WHERE t.v < excluded.v
    RETURNING *, t.xmax::text::int > 0, (SELECT t.xmax = '0'), CASE WHEN xmax = 0 THEN 'new' ELSE 'old' END;
INSERT INTO m VALUES (1, 1, 7), (4, 1, 7) ON CONFLICT DO NOTHING RETURNING time, xmax = 0;
INSERT INTO m VALUES (1, 1, 7) ON CONFLICT DO NOTHING RETURNING time, xmax = 0;
WITH u AS (
    INSERT INTO m SELECT i % 50, i / 50, i FROM generate_series(0, 9999) i
    ON CONFLICT (dev, time) DO UPDATE SET v = excluded.v RETURNING time, dev, xmax = 0 AS is_new)
SELECT count(*) FILTER (WHERE is_new), array_agg(dev * 100 + time ORDER BY dev, time) FILTER (WHERE NOT is_new) FROM u;

-- An update that changes the key makes the later rows wait for it.
CREATE TABLE k (id int PRIMARY KEY, n int);
INSERT INTO k VALUES (1, 0), (3, 0);
INSERT INTO k VALUES (7, 1), (1, 1), (8, 1), (3, 1), (9, 1) ON CONFLICT (id) DO UPDATE SET id = k.id + 100
    RETURNING id, xmax = 0;

-- Triggers drop rows, and a volatile function makes RETURNING run row by row.
CREATE FUNCTION skip_odd() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF NEW.n % 2 = 1 THEN RETURN NULL; END IF; RETURN NEW; END $$;
CREATE FUNCTION stored() RETURNS bigint LANGUAGE sql VOLATILE AS 'SELECT count(*) FROM k';
INSERT INTO k VALUES (7, 2), (10, 2) ON CONFLICT (id) DO UPDATE SET n = 2 RETURNING id, xmax = 0, stored();
CREATE TRIGGER odd BEFORE UPDATE ON k FOR EACH ROW EXECUTE FUNCTION skip_odd();
INSERT INTO k VALUES (7, 3), (11, 3), (8, 4) ON CONFLICT (id) DO UPDATE SET n = excluded.n RETURNING id, xmax = 0;

CREATE FUNCTION put(wanted int) RETURNS bool LANGUAGE plpgsql AS $$ DECLARE is_new bool; BEGIN
    INSERT INTO k VALUES (wanted, 6) ON CONFLICT (id) DO UPDATE SET n = 6 RETURNING xmax = 0 INTO is_new; RETURN is_new; END $$;
SELECT put(20);
SELECT put(20);
SELECT put(21);

CREATE VIEW shown AS SELECT * FROM k;
INSERT INTO shown VALUES (30, 0) RETURNING xmax;
--> error 42703
SELECT ctid FROM shown;
--> error 42703
