-- The order of strings by a collation, wherever values are ordered.
CREATE TABLE m (time timestamptz NOT NULL, site text COLLATE "en-x-icu", code varchar(9) COLLATE "sv-x-icu", plain text, n int);
--! SELECT create_hypertable('m', 'time', 'site', 3, chunk_time_interval => interval '1 day');
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'site');
INSERT INTO m SELECT timestamptz '2024-01-01' + n * interval '5 hours', word, word, word, n
FROM unnest(ARRAY['Zoo', 'apple', 'Äpfel', 'zebra', 'Apple', 'b', 'B', '_x', '10', '9', 'éclair', 'Öl', '', 'a b', NULL,
  'apple', 'Zoo', 'co-op', 'coop', 'b']) WITH ORDINALITY AS words (word, n);

-- Sorts
SELECT site FROM m ORDER BY site, n;
SELECT code FROM m ORDER BY code DESC NULLS LAST, n;
SELECT plain FROM m ORDER BY plain, n;
SELECT site FROM m ORDER BY site COLLATE "C", n;
SELECT plain FROM m ORDER BY plain COLLATE "de-x-icu" DESC, n LIMIT 7 OFFSET 2;
SELECT site, time FROM m ORDER BY site, time DESC LIMIT 6;
SELECT site FROM m ORDER BY site FETCH FIRST 9 ROWS WITH TIES;
SELECT DISTINCT site FROM m ORDER BY 1;
SELECT site, count(*) FROM m GROUP BY site ORDER BY site DESC LIMIT 5;
SELECT DISTINCT ON (site) site, n FROM m ORDER BY site, time DESC;
SELECT DISTINCT ON (site) site, n FROM m ORDER BY site DESC, time LIMIT 4;
SELECT DISTINCT ON (n % 3) n % 3, site FROM m ORDER BY n % 3, site DESC NULLS LAST;
SELECT site, generate_series(1, 2) FROM m ORDER BY site DESC NULLS LAST LIMIT 4;
SELECT site, (SELECT count(*) FROM m other WHERE other.site < m.site) FROM m ORDER BY 2, 1;
SELECT n, next FROM m, LATERAL (SELECT site FROM m other WHERE other.site > m.site ORDER BY site LIMIT 1) l (next) ORDER BY n;

-- Comparisons prune nothing that they should find.
SELECT site FROM m WHERE site < 'b' ORDER BY n;
SELECT site FROM m WHERE site BETWEEN 'B' AND 'Zoo' ORDER BY n;
SELECT site FROM m WHERE 'zebra' <= site AND time > '2024-01-02' ORDER BY n;
SELECT code FROM m WHERE code > 'z' ORDER BY n;
SELECT count(*) FROM m WHERE site = 'apple' OR site IN ('B', 'zoo') OR site LIKE 'co%';
SELECT count(*) FROM m a JOIN m b ON a.site < b.plain;
SELECT n FROM m WHERE (site, n) > ('apple', 2) ORDER BY site, n LIMIT 4;
SELECT n FROM m WHERE (site, n) > (SELECT 'coop', 0) ORDER BY n;
SELECT n FROM m WHERE site > ALL (ARRAY['b', 'Öl']) ORDER BY n;
SELECT n FROM m WHERE plain < ANY (SELECT site FROM m WHERE n IN (2, 3)) ORDER BY n;
SELECT n FROM m WHERE (plain, 1) >= ALL (SELECT site, 1 FROM m WHERE n IN (4, 7)) ORDER BY n;
SELECT greatest(site, 'b', NULL), least(code, 'Z'), greatest(plain, 'b') FROM m ORDER BY n;
SELECT width_bucket(site, ARRAY['a', 'B', 'c']) FROM m ORDER BY n;
SELECT 'a' < 'B', 'a' < 'B' COLLATE "en-x-icu", 'a' COLLATE "en-US-x-icu" < 'A', 'ä' > 'z' COLLATE pg_catalog."sv-SE-x-icu";
-- Texts that ICU finds equal are ordered by their bytes.
SELECT U&'e\0301' COLLATE "und-x-icu" = U&'\00E9', U&'e\0301' COLLATE "und-x-icu" < U&'\00E9', U&'a\200B' COLLATE "und-x-icu" > 'a';
SELECT 'b'::char(3) COLLATE "en-x-icu" < 'B'::char(2), 'b'::char(3) COLLATE "en-x-icu" <= 'b'::char(1);

-- Aggregates and windows
SELECT min(site), max(site), min(code), max(code), max(plain), max(plain COLLATE "en-x-icu") FROM m;
SELECT n % 2, min(site) FILTER (WHERE site > '9'), max(DISTINCT site) FROM m GROUP BY 1 ORDER BY 1;
SELECT max(site) FROM m WHERE false;
SELECT n % 3 FROM m GROUP BY 1 HAVING max(site) > 'zebra' ORDER BY 1;
SELECT array_agg(site ORDER BY site), string_agg(plain, ',' ORDER BY code DESC) FROM m;
SELECT array_agg(DISTINCT site), array_agg(DISTINCT site ORDER BY site DESC), jsonb_agg(DISTINCT code) FROM m;
SELECT string_agg(DISTINCT site, ','), string_agg(DISTINCT site, NULL ORDER BY site DESC), count(DISTINCT site) FROM m;
SELECT string_agg(DISTINCT site, ',') FROM m WHERE site IS NULL;
SELECT string_agg(DISTINCT site, (n % 2)::text), json_object_agg(DISTINCT site, 1) FROM m WHERE site > '9';
SELECT array_agg(site) FROM (SELECT site FROM m ORDER BY site) sorted;
SELECT mode() WITHIN GROUP (ORDER BY site), mode() WITHIN GROUP (ORDER BY site DESC),
  percentile_disc(0.5) WITHIN GROUP (ORDER BY site), percentile_disc(ARRAY[0.3, 1]) WITHIN GROUP (ORDER BY code) FROM m;
SELECT rank('B') WITHIN GROUP (ORDER BY site), dense_rank('Z') WITHIN GROUP (ORDER BY code) FROM m;
--! SELECT first(n, site), last(n, code) FROM m;
--> 13|12
SELECT n, rank() OVER (ORDER BY site), lag(site) OVER (PARTITION BY n % 2 ORDER BY code, n),
  max(site) OVER (ORDER BY n ROWS 2 PRECEDING), count(*) OVER (ORDER BY site DESC GROUPS 1 PRECEDING),
  min(code) OVER (PARTITION BY site) FROM m ORDER BY n;

-- The collation of an expression
SELECT site || '!' AS x FROM m ORDER BY x, n;
SELECT coalesce(plain, code) AS x FROM m ORDER BY x, n;
SELECT CASE site WHEN 'b' THEN 'none' ELSE plain END AS x FROM m ORDER BY x, n;
SELECT n::text AS x FROM m ORDER BY x LIMIT 3;
SELECT x FROM (SELECT plain COLLATE "en-x-icu" AS x, n FROM m) inner_rows ORDER BY x, n;
WITH named AS MATERIALIZED (SELECT substr(site, 1, 2)::varchar AS x FROM m) SELECT x FROM named ORDER BY x;
SELECT site FROM m UNION SELECT 'C' ORDER BY 1;
SELECT x FROM (VALUES ('b'), ('C' COLLATE "en-x-icu"), ('a')) v (x) ORDER BY x;
SELECT unnest(ARRAY['b', 'C', 'a'] COLLATE "en-x-icu") AS x ORDER BY x;
SELECT x FROM m, regexp_split_to_table(site, '[ -]') x WHERE n IN (1, 14, 18) ORDER BY x;
SELECT (SELECT site FROM m WHERE n = 1) > 'b', (SELECT plain FROM m WHERE n = 1) > 'b';
WITH RECURSIVE walk (x) AS (SELECT min(site) FROM m UNION ALL
  SELECT (SELECT min(site) FROM m WHERE site > x) FROM walk WHERE x IS NOT NULL) SELECT array_agg(x) FROM walk;
SELECT site FROM m a FULL JOIN (SELECT 'C'::text AS site) b USING (site) ORDER BY site;
SELECT pg_collation_for(site), COLLATION FOR (plain), COLLATION FOR (site || code), COLLATION FOR ('x'),
  COLLATION FOR (upper(plain COLLATE "C")), COLLATION FOR (current_user), COLLATION FOR (ARRAY[code]) FROM m WHERE n = 1;
SELECT pg_collation_for(1);
--> error 42804
SELECT count(*) FROM m WHERE site < code;
--> error 42P22
SELECT count(*) FROM m WHERE site < code COLLATE "C";
SELECT site || code FROM m WHERE n = 1;
SELECT site || code FROM m ORDER BY 1;
--> error 42P21
SELECT site COLLATE "de-x-icu" || code COLLATE "C" FROM m;
--> error 42P21
SELECT coalesce(site COLLATE "de-x-icu", code COLLATE "C") FROM m;
--> error 42P21
SELECT 'a' COLLATE "no such";
--> error 42704
SELECT 1 COLLATE "en-x-icu";
--> error 42804

-- Arrays and records
SELECT ARRAY[site, 'x'] AS a FROM m ORDER BY a, n;
SELECT ARRAY[site] < ARRAY['b'], max(ARRAY[site]) OVER () FROM m ORDER BY n;
SELECT n FROM m ORDER BY ROW(site, n);
SELECT n FROM (SELECT code, n FROM m) r ORDER BY r DESC;
CREATE TYPE pair AS (a text COLLATE "en-x-icu", b text);
CREATE TABLE pairs (p pair, tags text[] COLLATE "en-x-icu");
INSERT INTO pairs VALUES (('b', 'b'), '{b,C}'), (('b', 'C'), '{b,a}'), (('C', 'a'), '{C}'), (NULL, '{b,NULL}');
SELECT p FROM pairs ORDER BY p;
SELECT (p).a FROM pairs ORDER BY 1;
SELECT tags FROM pairs ORDER BY tags DESC;
SELECT tags[1] > 'C', 'B' > ANY (tags) FROM pairs ORDER BY tags;

-- Views, domains, constraints and copies
CREATE VIEW sorted AS SELECT site, plain COLLATE "de-x-icu" AS german, plain < 'b' COLLATE "en-x-icu" AS is_early, n FROM m;
SELECT german, is_early FROM sorted ORDER BY german, n;
SELECT max(site) FROM sorted WHERE site < 'C';
CREATE DOMAIN early AS text COLLATE "en-x-icu" CHECK (VALUE < 'n');
SELECT 'B'::early > 'a', 'b'::early < 'C';
-- Its constraints have the order of the base type.
SELECT 'Z'::early;
SELECT 'z'::early;
--> error 23514
CREATE TABLE d (a early, b early COLLATE "C", c text COLLATE "en-x-icu" CHECK (c < 'n'), is_early bool GENERATED ALWAYS AS (c < 'b') STORED);
INSERT INTO d VALUES ('a', 'a', 'a'), ('B', 'B', 'B');
INSERT INTO d (c) VALUES ('Z');
--> error 23514
SELECT min(a), min(b), count(*) FILTER (WHERE is_early) FROM d;
CREATE TABLE copied AS SELECT site, code || '' AS code, plain FROM m;
SELECT max(site), max(code), max(plain) FROM copied;
CREATE TABLE alike (LIKE d);
CREATE MATERIALIZED VIEW kept AS SELECT max(site) AS site FROM m GROUP BY n;
SELECT max(site) FROM kept;
CREATE TABLE mixed AS SELECT site || code AS x FROM m;
--> error 42P22
CREATE VIEW mixed AS SELECT site || code AS x FROM m;
--> error 42P22
SELECT attrelid::regclass::text, attname, attcollation::regcollation FROM pg_attribute
WHERE attrelid::regclass::text IN ('m', 'pair', 'sorted', 'd', 'copied', 'alike', 'kept') AND attnum > 0 ORDER BY 1, attnum;
SELECT column_name, collation_schema, collation_name FROM information_schema.columns WHERE table_name = 'd' ORDER BY 1;
SELECT typcollation::regcollation FROM pg_type WHERE typname = 'early';
SELECT collname, collprovider, collencoding, collcollate, colliculocale FROM pg_collation
WHERE collname IN ('default', 'C', 'ucs_basic', 'C.utf8', 'de-AT-x-icu') ORDER BY 1;

-- Writes, and changes of a column
UPDATE m SET n = -n WHERE site > 'Öl';
DELETE FROM m WHERE site < 'a' AND time > '2024-01-01';
SELECT n FROM m ORDER BY 1;
CREATE TABLE k (name text PRIMARY KEY CHECK (name < 'b'), note varchar(20));
INSERT INTO k VALUES ('a', 'a'), ('Z', 'Z');
ALTER TABLE k ALTER name TYPE text COLLATE "en-x-icu";
--> error 23514
ALTER TABLE k DROP CONSTRAINT k_name_check;
ALTER TABLE k ALTER COLUMN name SET DATA TYPE text COLLATE "en-x-icu", ADD more text COLLATE "sv-x-icu",
  ALTER note TYPE varchar(50) COLLATE "pg_catalog"."default";
SELECT max(name), max(note) FROM k;
INSERT INTO k VALUES ('a', 'B') ON CONFLICT (name) DO UPDATE SET note = excluded.note WHERE k.name < excluded.note RETURNING note;
ALTER TABLE k ALTER name TYPE text, ALTER note TYPE text COLLATE "de-x-icu" USING note || 'ä';
SELECT max(name), COLLATION FOR (max(note)), COLLATION FOR (max(more)) FROM k;
ALTER TABLE k ALTER note TYPE int COLLATE "de-x-icu" USING 1;
--> error 42804
CREATE INDEX by_name ON k (name COLLATE "en-x-icu" DESC, more, note COLLATE "de-x-icu", lower(name) COLLATE "C");
ALTER TABLE k RENAME name TO title;
SELECT pg_get_indexdef(indexrelid), indkey, ARRAY(SELECT unnest(indcollation)::regcollation) FROM pg_index WHERE indexrelid = 'by_name'::regclass;
ALTER TABLE k ADD CONSTRAINT early_title CHECK (title COLLATE "en-x-icu" <= 'Z');
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'early_title';

-- A cached plan keeps its collation, and follows a change of it.
PREPARE below (text) AS SELECT count(*) FROM k WHERE title < $1;
EXECUTE below ('b');
EXECUTE below ('B');
EXECUTE below ('b');
ALTER TABLE k DROP CONSTRAINT early_title, ALTER title TYPE text COLLATE "en-x-icu";
EXECUTE below ('b');
EXECUTE below ('B');
EXECUTE below ('A');
EXECUTE below ('zz');
DEALLOCATE below;

-- A routine's parameters and variables have the collation of its call.
CREATE FUNCTION inlined(a text, b text) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT a < b';
CREATE FUNCTION called(a text) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS $$ DECLARE b text := 'b'; c text := a; BEGIN RETURN c < b; END $$;
CREATE FUNCTION queried(a text) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM m WHERE plain < a';
SELECT inlined(site, 'b'), inlined(plain, 'b'), called(site), called(plain), called(plain COLLATE "en-x-icu"), queried(site), queried(plain) FROM m ORDER BY n;
CREATE FUNCTION declared() RETURNS text LANGUAGE plpgsql AS $$
DECLARE own text COLLATE "en-x-icu" := 'Z'; copy m.site%TYPE := 'Z'; plain text := 'Z'; whole m; found_row record; result text; --
BEGIN
  SELECT * INTO whole FROM m WHERE n = -1; --
  result := concat(own > 'b', copy > 'b', plain > 'b', whole.site > 'b', whole.plain > 'b'); --
  FOR found_row IN SELECT site AS x FROM m WHERE n = -1 LOOP result := concat(result, found_row.x > 'b'); END LOOP; --
  RETURN result; --
END $$;
SELECT declared();
CREATE FUNCTION note_order() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.is_late := NEW.name > 'b'; RETURN NEW; END $$;
CREATE TABLE english (name text COLLATE "en-x-icu", is_late bool);
CREATE TABLE bytes (name text, is_late bool);
CREATE TRIGGER noted BEFORE INSERT ON english FOR EACH ROW EXECUTE FUNCTION note_order();
CREATE TRIGGER noted BEFORE INSERT ON bytes FOR EACH ROW EXECUTE FUNCTION note_order();
BEGIN;
INSERT INTO english VALUES ('Z'), ('a') RETURNING *;
INSERT INTO bytes VALUES ('Z'), ('a') RETURNING *;
COMMIT;
CREATE FUNCTION later(a text, b text) RETURNS text LANGUAGE sql STRICT AS 'SELECT greatest(a, b)';
CREATE AGGREGATE latest (text) (sfunc = later, stype = text);
SELECT latest(site), latest(plain) FROM m;

-- Released versions take these spellings, in which COLLATE "C" changes no order.
--! SELECT DISTINCT plain FROM m ORDER BY plain COLLATE "C" LIMIT 1;
--> Apple
--! SELECT DISTINCT ON (plain) plain FROM m ORDER BY plain COLLATE "C", n LIMIT 1;
--> Apple
--! SELECT plain FROM m GROUP BY plain COLLATE "C" ORDER BY 1 LIMIT 1;
--> Apple
--! SELECT left(string_agg(DISTINCT plain, ',' ORDER BY plain COLLATE "C"), 7), 'a' COLLATE "C" < 'B' COLLATE "POSIX" FROM m;
--> Apple,B|f
-- The names of libc have ICU's order.
--! SELECT 'a' < 'B' COLLATE "en_US.UTF-8", 'a' < 'B' COLLATE "en_US.utf8", 'ä' < 'z' COLLATE "sv_SE", 'a' < 'B' COLLATE "C.UTF-8";
--> t|t|f|f
