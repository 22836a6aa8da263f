-- In `s ~ a || b`, the operator behind the pattern applies to the match. Where the types rule that out, it belongs to
-- the pattern, as in earlier releases.
CREATE TABLE t (id int PRIMARY KEY, s text, p text, ps text[], j jsonb, flag bool, note text);
INSERT INTO t (id, s, p, ps, j) VALUES (1, 'ab', 'a', '{a%}', '{"k": "b$"}'), (2, 'ba', 'a', '{x%}', '{"k": "b$"}');

SELECT 'ab' ~ 'a' || 'b', 'ab' !~* 'A' || 'b' || 'c', 'ab' ~~ 'a' || '%', 'x' || 'ab' ~ 'a' || 'b';
SELECT s ~ '^' || p, length(s ~ '^b' || p), s ~ '^b' || ARRAY[true], s ~ '^b' || p ~ '^t' || p FROM t ORDER BY id;
SELECT s LIKE ANY (ps) || p, s NOT ILIKE ANY (SELECT 'A%') || p, s LIKE ALL (ps) || p FROM t ORDER BY id;
SELECT s ~ '^b' OPERATOR(pg_catalog.||) p FROM t ORDER BY id;
SELECT id FROM t WHERE s ~ '^b' || p = 'truea';
SELECT id FROM t WHERE s ~ '^b' || p = 'falsea';
UPDATE t SET note = s ~ '^b' || p RETURNING id, note;
SELECT id FROM t WHERE (s ~ '^') || p;
--> error 42804
SELECT s ~ p || 1 + true FROM t;
--> error 42883

--! SELECT id FROM t WHERE s ~ '^' || p;
--> 1
--! SELECT id FROM t WHERE s ~ '^' || p || 'b' AND NOT s ~* '^X' || p AND s ~ j ->> 'k';
--> 1
--! SELECT id FROM t WHERE s LIKE ANY (ps) || ARRAY['b%'] ORDER BY id;
--> 1; 2
--! SELECT bool_and(s ~ '^' || p), count(*) FILTER (WHERE s ~ '^' || p) FROM t;
--> f|1
--! SELECT coalesce(s ~ '^' || p, false) FROM t ORDER BY id;
--> t; f
--! SELECT sum((s ~ '^' || p)::int) FROM t;
--> 1
--! SELECT id FROM (SELECT id, s ~ '^' || p AS found FROM t) x WHERE found;
--> 1
--! UPDATE t SET flag = s ~ '^' || p WHERE id = 2 RETURNING flag;
--> f
--! SELECT id FROM t WHERE s ~ '^' || p AND nothing;
--> error 42703
--! PREPARE starting AS SELECT id FROM t WHERE s ~ '^' || $1;
--! EXECUTE starting ('a');
--> 1
--! EXECUTE starting ('b');
--> 2
--! EXECUTE starting ('a');
--> 1

-- A definition keeps its reading, also when it is made again from its text.
CREATE VIEW joined AS SELECT id, s ~ '^b' || p AS one, s LIKE ANY (ps) || p AS other FROM t;
SELECT * FROM joined ORDER BY id;
DO $$ BEGIN EXECUTE 'CREATE VIEW joined_again AS ' || pg_get_viewdef('joined'); END $$;
SELECT * FROM joined_again ORDER BY id;
CREATE TABLE kept (s text CHECK (s ~ '^a' || 'b' = 'trueb'), note text DEFAULT 'ab' ~ 'a' || 'b');
INSERT INTO kept VALUES ('ax') RETURNING *;
INSERT INTO kept VALUES ('xa');
--> error 23514

--! CREATE VIEW matching AS SELECT id, s ~ p || '$' AS ends FROM t WHERE s ~ '^' || p;
--! DO $$ BEGIN EXECUTE 'CREATE VIEW matching_again AS ' || pg_get_viewdef('matching'); END $$;
--! SELECT * FROM matching UNION ALL SELECT * FROM matching_again;
--> 1|f; 1|f
--! CREATE TABLE codes (s text CHECK (s !~ '^' || 'x'), p text, flag bool GENERATED ALWAYS AS (s ~ '^' || p) STORED);
--! CREATE UNIQUE INDEX ON codes (p) WHERE s ~ '^' || p;
--! CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
--! CREATE TRIGGER skip BEFORE INSERT ON codes FOR EACH ROW WHEN (NEW.s ~ '^y' || NEW.p) EXECUTE FUNCTION skip();
--! INSERT INTO codes VALUES ('ab', 'a'), ('ba', 'a'), ('ya', 'a');
--! INSERT INTO codes VALUES ('ac', 'a');
--> error 23505
--! INSERT INTO codes VALUES ('ac', 'a') ON CONFLICT (p) WHERE s ~ '^' || p DO NOTHING;
--! INSERT INTO codes VALUES ('xa', 'a');
--> error 23514
--! SELECT s, flag FROM codes ORDER BY s;
--> ab|t; ba|f

-- A routine gets the match itself.
--! CREATE FUNCTION begins(s text, p text) RETURNS bool LANGUAGE sql IMMUTABLE AS $$ SELECT s ~ '^' || p $$;
--! CREATE FUNCTION ends(s text, p text) RETURNS bool LANGUAGE plpgsql AS $$ DECLARE has bool := s ~ p || ''; BEGIN IF s !~ p || '' THEN RETURN has; END IF; RETURN s ~ p || '$'; END $$;
--! SELECT begins(s, p), ends(s, p), ends(s, 'x') FROM t ORDER BY id;
--> t|f|f; f|t|f
CREATE FUNCTION shouted(s text) RETURNS text LANGUAGE sql AS $$ SELECT upper(s ~ 'a' || 'b') $$;
SELECT shouted('ax');
