-- Row triggers over many rows, by every kind of write. The second suite runs this file with 100,000 numbers.
CREATE VIEW numbers AS SELECT n FROM generate_series(1, 2500) n;
CREATE TABLE t (id int PRIMARY KEY, code text, tags text[], doc jsonb, price numeric(12, 2), shout text GENERATED ALWAYS AS (code || '!') STORED);
CREATE TABLE log (id int, note text, tags text[]);
CREATE VIEW digest AS SELECT count(*) AS n, sum(hashtext(concat_ws('/', id, code, tags, doc, price, shout))) AS hash FROM t;
CREATE FUNCTION label() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.code := 'E' || NEW.id; RETURN NEW; END $$;
CREATE FUNCTION revise() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.tags := OLD.tags || lpad(OLD.code, 9, '.'); NEW.doc := jsonb_build_object('was', OLD.price); RETURN NEW; END $$;
CREATE FUNCTION spare() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF OLD.code || '.' LIKE '%7.' THEN RETURN NULL; END IF; RETURN OLD; END $$;
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.id % 100 = 0 THEN INSERT INTO log VALUES (NEW.id, TG_OP || NEW.code, NEW.tags); END IF; RETURN NULL; END $$;
CREATE TRIGGER label BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION label();
CREATE TRIGGER revise BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION revise();
CREATE TRIGGER spare BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION spare();
INSERT INTO t (id, tags, price) SELECT n, ARRAY['a' || n, 'b'], n / 7.0 FROM numbers;
SELECT * FROM digest;
UPDATE t SET price = price * 1.5;
SELECT * FROM digest;
DELETE FROM t;
SELECT * FROM digest;
-- A tenth of the keys is taken.
INSERT INTO t (id, price) SELECT n, n FROM numbers ON CONFLICT (id) DO UPDATE SET price = t.price + excluded.price;
SELECT * FROM digest;
TRUNCATE t;
CREATE TRIGGER note AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note();
COPY t (id, tags, doc) FROM STDIN <- SELECT n, ARRAY[n, -n], jsonb_build_array(n) FROM numbers;
SELECT * FROM digest;
SELECT count(*), sum(hashtext(concat_ws('/', id, note, tags))) FROM log;
