-- Composite types and arrays of domains, in expressions, tables and routines.
CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy');
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TYPE pair AS (n numeric, s varchar(3));
CREATE TYPE event AS (at timestamptz(0), mood mood, count positive, pair pair, tags text[]);
CREATE TYPE nothing AS ();
CREATE TYPE pair AS (a int);
--> error 42710
CREATE TYPE broken AS (a int, a int);
--> error 42701
CREATE TYPE broken AS (a missing);
--> error 42704
CREATE TYPE broken AS (a int NOT NULL);
--> error 42601
SELECT ROW(1, 'a')::pair, (1.50, 'a b')::pair, '(2,)'::pair, '(,"")'::pair, NULL::pair, '()'::nothing, pg_typeof('(1,a)'::pair);
SELECT ROW(1, 'abcd')::pair, ('(1,a)'::text::pair).*, (ROW(1, 'x')::pair).s, ARRAY[(1, 'a')::pair, NULL], '{"(1,a)"}'::pair[];
SELECT '(1,abcd)'::pair;
--> error 22001
SELECT '(1)'::pair;
--> error 22P02
SELECT '(x,a)'::pair;
--> error 22P02
SELECT ROW(1, 2, 3)::pair;
--> error 42846
SELECT ('(1,a)'::pair)::event;
--> error 42846
SELECT ('(1,a)'::pair).other;
--> error 42703
SELECT '(,glad,,,)'::event;
--> error 22P02
SELECT ROW(NULL, 'ok', 0, NULL, NULL)::event;
--> error 23514
SELECT '(1.0,a)'::pair = '(1.00,a)'::pair, '(2,a)'::pair < '(10,a)'::pair, '(1,)'::pair = '(1,)'::pair, '(,)'::pair IS NULL, '(1,)'::pair IS NOT NULL;

-- Columns.
CREATE TABLE m (time timestamptz NOT NULL, id int, p pair DEFAULT '(0,z)', e event, ps pair[]);
--! SELECT create_hypertable('m', 'time');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'id');
SET timezone = 'Asia/Tokyo';
INSERT INTO m VALUES ('2024-01-01', 1, '(10,a)', '("2024-01-01 10:00:00.6",ok,1,"(1,""a,b"")","{x,y}")', '{"(1,a)",NULL}'),
    ('2024-02-01', 2, ROW(2.0, 'b'), ROW('2024-07-01', 'happy', 2, ROW(1, NULL), NULL), ARRAY[(2, 'b')::pair]),
    ('2024-03-01', 3, (2.00, 'b'), '(,sad,,,)', '{}'), ('2024-04-01', 4, NULL, NULL, NULL), ('2024-05-01', 5, DEFAULT, '(,,,,)', NULL);
INSERT INTO m (time, id, p.s, p.n, e.pair.n) VALUES ('2024-06-01', 6, 'c', '7', 8) RETURNING p, e;
INSERT INTO m (time, id, p.n) SELECT '2024-07-01'::date, 7, 1.5;
INSERT INTO m (time, p) VALUES (now(), ROW(1, 'abcd'));
--> error 22001
INSERT INTO m (time, p) VALUES (now(), '(1,a,b)');
--> error 22P02
INSERT INTO m (time, p) VALUES (now(), ROW(1));
--> error 42846
INSERT INTO m (time, p) VALUES (now(), 1);
--> error 42804
INSERT INTO m (time, e) VALUES (now(), '(,glad,,,)');
--> error 22P02
INSERT INTO m (time, e) VALUES (now(), '(,,0,,)');
--> error 23514
SELECT * FROM m ORDER BY id;
RESET timezone;
SELECT id, e, (e).at, (e).pair.s, (e).tags[2], ps[1], ps[1].s, (p).* FROM m ORDER BY id;
SELECT id FROM m ORDER BY p, id;
SELECT id FROM m ORDER BY (e).mood DESC, id;
SELECT count(*), min(id) FROM m GROUP BY p ORDER BY 2;
SELECT count(DISTINCT p), count(e), sum((p).n), array_agg(p ORDER BY id) FROM m;
SELECT id FROM m WHERE p = ROW(2, 'b')::pair OR p = ANY (ps) OR p > '(9,)'::pair ORDER BY id;
SELECT id, p IS NULL, e IS NULL, coalesce(p, ROW(0, 'no')::pair), p::text FROM m ORDER BY id;
SELECT a.id, b.id, b.e FROM m a LEFT JOIN m b ON a.p = b.p AND a.id < b.id ORDER BY 1, 2;
SELECT id, u.* FROM m, unnest(ps) u ORDER BY 1, 2;
SELECT to_jsonb(e), row_to_json(m), m FROM m WHERE id = 1;
SELECT jsonb_populate_record(NULL::pair, '{"n": 3, "s": "q"}');
SELECT p FROM m WHERE id = 1 UNION ALL SELECT ROW(5, 'u')::pair ORDER BY 1;
SELECT (SELECT p FROM m i WHERE i.id = m.id + 1), lag(p) OVER (ORDER BY id) FROM m ORDER BY id;
UPDATE m SET p.n = (p).n + 1, p.s = 'new', e.pair.s = 'in', e.tags[1] = 'first' WHERE id IN (1, 4) RETURNING p, (e).pair;
UPDATE m SET ps[1].s = 'el', ps[3] = ROW(3, 'c') WHERE id = 2;
UPDATE m SET p = ROW(9, 'x') WHERE id = 3;
UPDATE m SET p = ROW(9, 'long') WHERE id = 3;
--> error 22001
UPDATE m SET p.s = 'long';
--> error 22001
UPDATE m SET e.count = 0;
--> error 23514
UPDATE m SET p.other = 1;
--> error 42703
UPDATE m SET id.n = 1;
--> error 42804
UPDATE m SET p.n = true;
--> error 42804
UPDATE m SET p.n = 1, p = NULL;
--> error 42601
UPDATE m SET p.n = DEFAULT;
--> error 0A000
MERGE INTO m USING (VALUES (5)) v (n) ON id = n
WHEN MATCHED AND random() < 2 THEN UPDATE SET e = ROW(NULL, 'ok', n, (n, 'x'), '{a}'), ps = ('{}');
DELETE FROM m USING (VALUES (1.5)) v (n) WHERE (p).n = v.n RETURNING (p).n, v.n;
WITH moved AS (UPDATE m SET p.n = 0 WHERE id = 6 RETURNING *) SELECT (p).s, e FROM moved;
SELECT * FROM m ORDER BY id;
CREATE TABLE copied AS SELECT id, p, ps, (e).pair FROM m;
SELECT (p).s, ps[1].n, pg_typeof(pair), pg_typeof(ps) FROM copied ORDER BY id;
ALTER TABLE copied ALTER p TYPE text, ADD q pair DEFAULT ROW(1, 'q');
ALTER TABLE copied ALTER p TYPE pair USING p::pair;
SELECT p, q FROM copied ORDER BY id;
DROP TABLE copied;

-- Keys and checks.
CREATE TYPE code AS (a int, b text);
CREATE TABLE coded (c code PRIMARY KEY CHECK ((c).a > 0), a int, p pair, twice int GENERATED ALWAYS AS ((c).a * 2) STORED);
CREATE UNIQUE INDEX one_number ON coded (((p).n));
INSERT INTO coded VALUES ('(1,x)', 1, '(1.0,)');
INSERT INTO coded VALUES ('( 01,"x")');
--> error 23505
INSERT INTO coded VALUES ('(2,x)', 1, '(1.00,)');
--> error 23505
INSERT INTO coded VALUES ('(0,x)');
--> error 23514
ALTER TABLE coded RENAME a TO other;
INSERT INTO coded VALUES (ROW(1, 'x'), 5) ON CONFLICT (c) DO UPDATE SET p.s = (excluded.c).b RETURNING *;
--! ALTER TABLE coded ADD UNIQUE (p);
--> error 0A000
--! ALTER TYPE code ADD ATTRIBUTE more numeric;
--> error 0A000
ALTER TYPE code ADD ATTRIBUTE more int;
INSERT INTO coded VALUES ('(1,x,)');
--> error 23505
--! CREATE UNIQUE INDEX ON coded ((coalesce(p, p)));
--> error 0A000
CREATE TABLE referring (c text REFERENCES coded);
--> error 42804

-- Routines.
CREATE FUNCTION doubled(p pair) RETURNS pair LANGUAGE sql IMMUTABLE AS 'SELECT p.n * 2, ($1).s';
CREATE FUNCTION made(n int) RETURNS pair LANGUAGE sql AS $$ SELECT ROW(n, 'm')::pair WHERE n > 0 $$;
CREATE FUNCTION pairs() RETURNS SETOF pair LANGUAGE sql STABLE AS 'SELECT p FROM s.m ORDER BY id';
CREATE FUNCTION summed(ps pair[]) RETURNS pair LANGUAGE plpgsql AS $$
DECLARE total pair := ROW(0, ''); one pair; BEGIN
    FOREACH one IN ARRAY ps LOOP total.n := total.n + coalesce(one.n, 0); total.s := total.s || coalesce(one.s, '-'); END
    LOOP; RETURN doubled(total); END $$;
CREATE FUNCTION listed(OUT ps pair[], OUT last pair) LANGUAGE plpgsql AS $$ BEGIN
    SELECT 1, 'a' INTO last; ps := ARRAY[last]; last.n := 2; ps := ps || last; ps[3] := ROW(3, 'c'); END $$;
CREATE FUNCTION later(e event) RETURNS event LANGUAGE plpgsql AS $$ BEGIN
    IF e.mood < 'happy' THEN e.at := e.at + interval '1 day'; END IF; e.count := e.count - 1; RETURN e; END $$;
CREATE FUNCTION code_of(r coded) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN (r.c).b || r.other; END $$;
CREATE FUNCTION first_coded(OUT r coded, OUT is_there boolean) LANGUAGE plpgsql AS $$ BEGIN
    SELECT * INTO r FROM s.coded; is_there := true; END $$;
CREATE PROCEDURE bump(INOUT p pair) LANGUAGE plpgsql AS $$ BEGIN p.n := p.n + 1; END $$;
SELECT id, doubled(p), (doubled(p)).n FROM m ORDER BY id;
SELECT doubled(ROW(1, 'a')), doubled('(2,b)'), doubled(NULL), made(1), made(0), pg_typeof(made(1));
SELECT * FROM pairs();
SELECT * FROM doubled('(4,d)');
SELECT summed('{"(1,a)",NULL,"(2.5,b)"}'), listed();
SELECT later('(2024-01-01,ok,2,,)');
SELECT later('(2024-01-01,ok,1,,)');
--> error 23514
SELECT code_of(coded) FROM coded;
SELECT (r).c, is_there FROM first_coded();
CALL bump(ROW(1, 'a')::pair);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.p := ROW((NEW.c).a + 10, code_of(NEW)); RETURN NEW; END $$;
CREATE TRIGGER stamp BEFORE INSERT ON coded FOR EACH ROW EXECUTE FUNCTION stamp();
INSERT INTO coded VALUES ('(3,y,)', 4) RETURNING p;
DROP TABLE coded CASCADE;
DROP FUNCTION stamp, made, listed, summed, doubled;

-- Changes of a type.
CREATE VIEW seen AS SELECT id, (p).n, p, (e).mood = 'ok'::mood AS is_ok FROM m;
ALTER TYPE pair RENAME ATTRIBUTE n TO number;
ALTER TYPE pair RENAME TO couple;
ALTER TYPE mood RENAME TO feeling;
SELECT *, pg_typeof(p) FROM seen ORDER BY id;
SELECT number FROM pairs();
ALTER TABLE m ALTER p DROP DEFAULT;
ALTER TYPE couple ADD ATTRIBUTE flag boolean;
UPDATE m SET p.flag = true WHERE id = 1;
SELECT p, e, ps, (p).flag FROM m ORDER BY id;
ALTER TYPE couple ADD ATTRIBUTE flag int;
--> error 42701
ALTER TYPE couple ADD ATTRIBUTE inner_event event;
--> error 42P16
ALTER TYPE couple ALTER ATTRIBUTE s TYPE text;
--> error 0A000
ALTER DOMAIN positive ADD CHECK (VALUE < 100);
--> error 0A000
--! ALTER TYPE couple DROP ATTRIBUTE s;
--> error 0A000
ALTER TYPE code DROP ATTRIBUTE a, DROP ATTRIBUTE more, DROP ATTRIBUTE IF EXISTS gone, ALTER ATTRIBUTE b TYPE date, ADD ATTRIBUTE c numeric(4, 1) CASCADE;
SELECT '(2024-01-01,1.25)'::code;
COMMENT ON COLUMN event.mood IS 'at that time';
SELECT typtype, typcategory, relkind, attname, format_type(atttypid, atttypmod), col_description(c.oid, attnum)
FROM pg_type t JOIN pg_class c ON c.oid = typrelid JOIN pg_attribute ON attrelid = c.oid WHERE t.oid = 'event'::regtype ORDER BY attnum;
SELECT column_name, data_type, udt_name FROM information_schema.columns WHERE table_name = 'm' ORDER BY ordinal_position;
DROP TYPE couple;
--> error 2BP01
DROP TYPE event CASCADE;
DROP TYPE couple CASCADE;
SELECT * FROM m ORDER BY id;

-- Arrays of domains.
CREATE DOMAIN short AS varchar(2) NOT NULL;
CREATE DOMAIN good AS feeling CHECK (VALUE > 'sad');
CREATE DOMAIN dated AS code CHECK ((VALUE).b IS NOT NULL);
CREATE TABLE lists (n positive[], s short[], g good[], d dated);
INSERT INTO lists VALUES ('{1,NULL}', ARRAY['ab'], '{ok}', '(2024-01-01,)'), (NULL, NULL, NULL, ROW('2024-02-02', 1));
INSERT INTO lists (n, d) VALUES ('{1,0}', '(2024-01-01,)');
--> error 23514
INSERT INTO lists (s, d) VALUES ('{NULL}', '(2024-01-01,)');
--> error 23502
INSERT INTO lists (s, d) VALUES ('{abc}', '(2024-01-01,)');
--> error 22001
INSERT INTO lists (g, d) VALUES ('{sad}', '(2024-01-01,)');
--> error 23514
INSERT INTO lists (d) VALUES ('(,1)');
--> error 23514
UPDATE lists SET n[1] = -1;
--> error 23514
SELECT *, n[1] + 1, (d).b, pg_typeof(n), '{2}'::positive[] FROM lists ORDER BY d;
SELECT ARRAY[1, 0]::positive[];
--> error 23514
DROP DOMAIN positive;
--> error 2BP01

CREATE TYPE corner AS (x int, y int);
CREATE TYPE sheet AS (name text, top corner);
SELECT (s).top.*, (s).name FROM (SELECT '(a,"(1,2)")'::sheet AS s) q;
CREATE VIEW one_row AS SELECT (ROW(max(n), 3)).f2 FROM generate_series(1, 5) n;
SELECT * FROM one_row;
-- Literals after the name of their type.
CREATE TYPE weather AS ENUM ('fair', 'foul');
SELECT weather 'foul' > 'fair', pg_catalog.text 'fair';
-- A view with a table's row as a literal keeps the table's columns in their places.
CREATE TABLE triple (a int, b int, c text);
CREATE VIEW middle AS SELECT ('(1,2,x)'::triple).b;
--! ALTER TABLE triple DROP a;
--> error 0A000
--! ALTER TABLE triple ADD d int;
--> error 0A000
ALTER TABLE triple RENAME c TO note;
SELECT * FROM middle;
