-- Rows and stored definitions follow ALTER TYPE ... RENAME VALUE.
CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad');
CREATE DOMAIN fine AS mood DEFAULT 'ok' CHECK (VALUE >= 'ok');
CREATE TABLE moods (mood mood PRIMARY KEY);
INSERT INTO moods VALUES ('sad'), ('ok'), ('glad');
CREATE TABLE m (time timestamptz NOT NULL, mood mood DEFAULT 'ok' REFERENCES moods, word text DEFAULT 'ok',
    past mood[] DEFAULT '{ok,sad}', fine fine, is_ok bool GENERATED ALWAYS AS (mood = 'ok') STORED,
    CHECK (mood IN ('ok', 'glad') OR word = 'ok'));
--! SELECT create_hypertable('m', 'time');
INSERT INTO m (time) VALUES ('2024-01-01 00:00Z'), ('2024-01-01 00:00Z');
INSERT INTO m VALUES ('2024-02-01 00:00Z', 'glad', 'x', '{glad,NULL,ok}', 'glad'), ('2024-03-01 00:00Z', NULL, 'ok', NULL, NULL);
CREATE UNIQUE INDEX ON moods (mood) WHERE mood <> 'ok';
CREATE VIEW content AS SELECT time, 'ok'::mood AS least, 'ok'::text AS word FROM m WHERE mood = ANY ('{ok,glad}') AND mood <> 'sad';
CREATE FUNCTION shown(mood mood DEFAULT 'ok') RETURNS text LANGUAGE sql AS $$ SELECT mood::text $$;
CREATE TABLE log (note text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log VALUES (TG_OP); RETURN NULL; END $$;
CREATE TRIGGER note AFTER INSERT OR UPDATE ON m FOR EACH ROW WHEN (NEW.mood = 'ok') EXECUTE FUNCTION note();
SELECT count(*) FROM m WHERE mood = 'ok';
SELECT count(*) FROM m WHERE mood = 'ok';
SELECT count(*) FROM m WHERE mood = 'ok';

BEGIN;
ALTER TYPE mood RENAME VALUE 'ok' TO 'undone';
SELECT mood, count(*) FROM m GROUP BY 1 ORDER BY 1;
ROLLBACK;
SELECT mood, count(*) FROM m GROUP BY 1 ORDER BY 1;

ALTER TYPE mood RENAME VALUE 'ok' TO 'so, so''s';
SELECT count(*) FROM m WHERE mood = 'ok';
--> error 22P02
INSERT INTO m (time) VALUES ('2024-04-01 00:00Z');
SELECT mood, word, past, fine, is_ok FROM m ORDER BY time;
SELECT * FROM moods ORDER BY 1;
SELECT least, word, count(*) FROM content GROUP BY 1, 2;
SELECT shown(), enum_range(NULL::mood), (SELECT string_agg(note, ',') FROM log);
INSERT INTO m (time, fine) VALUES ('2024-05-01 00:00Z', 'sad');
--> error 23514
DELETE FROM moods WHERE mood = 'so, so''s';
--> error 23503

-- Several columns of one row have the label.
CREATE TYPE phase AS ENUM ('a', 'b');
CREATE TABLE steps (source phase PRIMARY KEY, passed phase[], target phase);
INSERT INTO steps VALUES ('a', '{a,b}', 'a'), ('b', NULL, 'a');
ALTER TYPE phase RENAME VALUE 'a' TO 'z';
SELECT * FROM steps ORDER BY 1;

ALTER TYPE mood RENAME VALUE 'ok' TO 'other';
--> error 22023
ALTER TYPE mood RENAME VALUE 'sad' TO 'glad';
--> error 42710
--! CREATE MATERIALIZED VIEW kept AS SELECT mood FROM m;
--! ALTER TYPE mood RENAME VALUE 'sad' TO 'blue';
--> error 0A000

-- Cached plans see a new label within the transaction that gave it, and the old one after a rollback.
PREPARE later_steps(phase) AS SELECT source, target FROM steps WHERE source >= $1 ORDER BY source;
EXECUTE later_steps('z');
EXECUTE later_steps('z');
EXECUTE later_steps('z');
BEGIN;
ALTER TYPE phase RENAME VALUE 'z' TO 'y';
ALTER TYPE phase RENAME VALUE 'b' TO 'z';
EXECUTE later_steps('z');
ROLLBACK;
EXECUTE later_steps('z');
