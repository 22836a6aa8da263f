-- The extension citext. A group shows any of its spellings, so results bring them to lower case.
SELECT 'a'::citext;
--> error 42704
CREATE EXTENSION citext SCHEMA public;
SET search_path = s, public;
CREATE TABLE m (time int NOT NULL, name citext, note text, tags citext[], UNIQUE (time, name));
--! SELECT create_hypertable('m', 'time', 'name', 2, chunk_time_interval => 10);
--> error 0A000
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'name');
INSERT INTO m VALUES (1, 'Ada', 'ada', '{Red,NULL}'), (1, 'bo', 'BO', '{}'), (2, 'ADA', 'ADA', '{RED,NULL}'),
    (3, '_x', NULL, '{blue}'), (14, 'ada', 'x', NULL), (15, NULL, NULL, NULL), (16, 'Cy', 'cy', '{Blue,red}'), (17, '', '', NULL);

-- Keys.
INSERT INTO m VALUES (1, 'aDA');
--> error 23505
INSERT INTO m VALUES (4, 'new'), (4, 'NEW');
--> error 23505
INSERT INTO m VALUES (1, 'BO', 'again') ON CONFLICT (time, name) DO UPDATE SET note = excluded.name RETURNING *;
INSERT INTO m VALUES (2, 'ada'), (5, 'Di'), (5, 'DI') ON CONFLICT DO NOTHING RETURNING *;
UPDATE m SET time = 1 WHERE time = 2;
--> error 23505
UPDATE m SET name = 'CY' WHERE name = 'cy' RETURNING *;
CREATE TABLE users (name citext PRIMARY KEY, mail text);
CREATE UNIQUE INDEX users_mail_idx ON users ((mail::citext));
CREATE TABLE logins (name citext REFERENCES users ON UPDATE CASCADE ON DELETE CASCADE, n int);
INSERT INTO users VALUES ('Ada', 'A@x'), ('Bo', 'b@x');
INSERT INTO users VALUES ('Cy', 'a@X');
--> error 23505
INSERT INTO logins VALUES ('ADA', 1), ('ada', 2), ('bO', 3);
INSERT INTO logins VALUES ('Cy', 4);
--> error 23503
UPDATE users SET name = 'adA' WHERE name = 'ada';
SELECT * FROM logins ORDER BY n;
DELETE FROM users WHERE name = 'ADA';
MERGE INTO users u USING (VALUES ('BO'::citext), ('Di')) v (name) ON u.name = v.name
WHEN MATCHED THEN UPDATE SET mail = 'known' WHEN NOT MATCHED THEN INSERT VALUES (v.name);
SELECT * FROM users LEFT JOIN logins USING (name) ORDER BY name;
CREATE TABLE words (word text UNIQUE);
INSERT INTO words VALUES ('a'), ('A');
ALTER TABLE words ALTER word TYPE citext;
--> error 23505
DELETE FROM words WHERE word = 'a';
ALTER TABLE words ALTER word TYPE citext;
SELECT * FROM words WHERE word = 'a';

-- Comparisons. Beside a text, a citext is a text.
SELECT * FROM m ORDER BY name, time DESC;
SELECT time FROM m WHERE name = 'aDa' ORDER BY 1;
SELECT time FROM m WHERE name = 'BO' ORDER BY 1;
SELECT time FROM m WHERE name = 'cY' ORDER BY 1;
SELECT time FROM m WHERE name = 'ada'::text ORDER BY 1;
SELECT time FROM m WHERE name > 'ADA' AND name <= 'cy' ORDER BY 1;
SELECT name = note, name = note::citext, name IN ('BO', 'cy'), name BETWEEN 'A' AND 'BO', name IS DISTINCT FROM 'ADA',
    name = ANY ('{ADA,di}'), name < ALL ('{B,z}'), CASE name WHEN 'ADA' THEN 1 END, nullif(name, 'ada'), greatest(name, 'B'),
    (time, name) = (1, 'BO'), pg_typeof(coalesce(name, note)) FROM m ORDER BY time, name;
SELECT 'red' = ANY (tags), tags @> '{BLUE}', tags = '{red,NULL}', array_position(tags, 'rED'), array_remove(tags, 'red')
FROM m ORDER BY time, name;
SELECT x.time, y.time FROM m x JOIN m y ON x.name = y.name AND x.time < y.time ORDER BY 1, 2;
SELECT time, (SELECT count(*) FROM m y WHERE y.name = m.name) FROM m WHERE name NOT IN (SELECT name FROM users) ORDER BY 1;

-- Groups.
SELECT lower(name), count(*) FROM m GROUP BY name ORDER BY name;
SELECT lower(tags::text), count(*) FROM m GROUP BY tags ORDER BY tags;
SELECT lower(min(name)), max(name), count(DISTINCT name), lower(array_agg(DISTINCT name)::text),
    string_agg(name, ',' ORDER BY name, time), array_agg(name ORDER BY name, time) FROM m WHERE name <> '';
SELECT count(*) FROM (SELECT DISTINCT name FROM m) names;
SELECT DISTINCT ON (name) name, time FROM m ORDER BY name, time DESC;
SELECT count(*) FROM (SELECT name FROM m UNION SELECT name FROM users) names;
SELECT lower(name) FROM (SELECT name FROM m INTERSECT SELECT name FROM logins) names;
SELECT count(*) OVER (PARTITION BY name), rank() OVER (ORDER BY name) FROM m ORDER BY time, name;

-- Patterns and functions.
SELECT name LIKE 'a%', name NOT LIKE '%O', name LIKE '!_X' ESCAPE '!', name ~ '^[ab]', name !~ 'D', name SIMILAR TO '(c|D)%',
    name LIKE ANY (ARRAY['B%', 'c%']), note LIKE name, name OPERATOR(public.=) 'ada',
    name OPERATOR(public.=) ANY ('{BO}') FROM m ORDER BY time, name;
SELECT strpos(c, 'B.'), position('B' IN c), replace(c, 'B.', '-'), translate(c, 'ab', 'xy'), split_part(c, 'B.', 2),
    regexp_match(c, '(B).'), regexp_match(c, '(B).', 'c'), regexp_replace(c, 'a', '-'), regexp_replace(c, 'a', '-', 'g'),
    regexp_split_to_array(c, 'b'), c || '!', length(c), upper(c), concat(c, 1), to_json(c) FROM (SELECT 'Ab.aB.Abc'::citext c) v;
SELECT regexp_matches('AbaB'::citext, '(a)(b)', 'g'), regexp_split_to_table('1x2X3'::citext, 'x') AS part ORDER BY part;
SELECT 12::citext, true::citext, '12'::citext::int, 'Ab'::citext::varchar(1), 'ab '::char(3)::citext, citext('Ab'),
    '{Ab}'::text[]::citext[], pg_typeof('a'::public.citext), pg_typeof('{}'::citext[]);

-- Views, routines, domains and composite types.
CREATE VIEW adas AS SELECT time, name FROM m WHERE name = 'ADA' OR name LIKE 'c%';
SELECT * FROM adas WHERE name <> 'cy' ORDER BY time;
CREATE FUNCTION tally(sought citext, exact text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE other citext := upper(sought); BEGIN
    RETURN concat_ws(' ', other = sought, (SELECT count(*) FROM m WHERE name = other), (SELECT count(*) FROM m WHERE name = exact)); END $$;
SELECT tally('Ada', 'Ada');
CREATE DOMAIN email AS citext CHECK (VALUE ~ '^[a-z]+@');
CREATE TYPE contact AS (name citext, n int);
CREATE TABLE mails (mail email UNIQUE, who contact);
INSERT INTO mails VALUES ('ADA@x', '(Ada,1)');
INSERT INTO mails VALUES ('ada@X');
--> error 23505
SELECT * FROM mails WHERE mail = 'ada@x' AND who = '(ADA,1)'::contact;

-- These would compare spellings.
--! SELECT mode() WITHIN GROUP (ORDER BY name) FROM m;
--> error 0A000
--! SELECT approx_count_distinct(name) FROM m;
--> error 0A000
--! SELECT width_bucket(name, '{a,B}') FROM m;
--> error 0A000
--! WITH RECURSIVE r (name) AS (SELECT 'a'::citext UNION SELECT upper(name)::citext FROM r) SELECT * FROM r;
--> error 0A000
--! SELECT name FROM m ORDER BY name COLLATE "C";
--> error 0A000
--! CREATE TABLE sorted (name citext COLLATE "C");
--> error 0A000
--! CREATE TABLE contacts (who contact UNIQUE);
--> error 0A000

-- Only the schema of the extension has its operators and functions.
SELECT 'a'::citext OPERATOR(public.=) 'A', 'a'::citext OPERATOR(pg_catalog.=) 'A', 'a'::citext OPERATOR(pg_catalog.=) ANY ('{A}'),
  public.strpos('a'::citext, 'A'), pg_catalog.strpos('a'::citext, 'A');
CREATE TABLE reserved (word citext CHECK (word NOT IN ('Root', 'Admin')));
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'reserved'::regclass;
DROP TABLE reserved;

-- A parameter that is declared as a string is a text.
PREPARE by_text (varchar) AS SELECT 'Ada'::citext = $1, 'Ada'::citext IN ($1, 'Bo'), 'Ada'::citext = $1::citext;
EXECUTE by_text ('ADA');
EXECUTE by_text ('Ada');
EXECUTE by_text ('ada');
DEALLOCATE by_text;

-- The catalog.
SELECT column_name, data_type, udt_schema, udt_name FROM information_schema.columns
WHERE table_schema = 's' AND table_name = 'm' ORDER BY 1;
SELECT typname, typnamespace::regnamespace, typtype, typcategory, typlen, format_type(oid, NULL) FROM pg_type
WHERE oid IN ('citext'::regtype, 'citext[]'::regtype) ORDER BY typcategory;
CREATE TYPE public.citext AS ENUM ();
--> error 42710
SELECT a ~<~ b, a ~<=~ b, a ~>~ b, a ~>=~ b, a ~<~ 'B', a::text ~<~ b, a::char(3) ~>=~ b::char(2),
    citext_pattern_lt(a, b), citext_pattern_le(a, b), citext_pattern_gt(a, b), citext_pattern_ge(a, b), sign(citext_pattern_cmp(a, b)),
    citext_eq(a, b), citext_ne(a, b), citext_lt(a, b), citext_le(a, b), citext_gt(a, b), citext_ge(a, b), sign(citext_cmp(a, b)),
    citext_smaller(a, b), citext_larger(a, b)
FROM (VALUES (1, 'a'::citext, 'B'::citext), (2, 'Ab', 'aB'), (3, 'B', 'a'), (4, NULL, 'a')) v (n, a, b) ORDER BY n;
SELECT time FROM m WHERE name ~>=~ 'ADA' AND name OPERATOR(public.~<~) 'Bp' ORDER BY 1;
SELECT 'a' COLLATE "und-x-icu" ~<~ 'B', 'B' ~<~ 'a';
SET search_path = s;
SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'm'::regclass AND attnum > 0 ORDER BY attnum;
DROP EXTENSION citext;
--> error 2BP01
DROP VIEW adas;
DROP FUNCTION tally;
DROP TABLE m, logins, users, words, mails;
DROP TYPE contact;
DROP DOMAIN email;
DROP EXTENSION citext;
