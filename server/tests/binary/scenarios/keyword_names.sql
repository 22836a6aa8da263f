-- Keywords of other dialects as names.
CREATE TABLE checks (seen timestamptz, interval interval CHECK (interval - grace > '0'), grace interval);
INSERT INTO checks VALUES ('2024-01-01 00:00Z', '1 day', '5 minutes');
CREATE INDEX ON checks (interval DESC) WHERE interval IS NOT NULL;
SELECT interval - grace, interval + grace, interval * 2, interval span, interval "Span", interval FROM checks;
DELETE FROM checks WHERE seen + interval - grace < '2024-01-01 01:00Z';
UPDATE checks SET interval = interval + interval '1 hour' WHERE interval IN ('1 day') RETURNING interval;
SELECT grace AS interval, count(*) FROM (SELECT grace FROM checks) c GROUP BY interval ORDER BY interval DESC LIMIT 1;
SELECT CASE interval WHEN grace THEN grace ELSE interval END FROM checks WHERE interval BETWEEN grace AND interval;
CREATE VIEW due AS SELECT interval - grace AS interval FROM checks sample;
SELECT * FROM due;
CREATE FUNCTION slack() RETURNS interval LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT interval - grace FROM checks); END $$;
SELECT slack();

CREATE TABLE t (id int, cube int, rollup int, exists boolean, trim text, time int);
INSERT INTO t VALUES (1, 1, 1, true, 'a', 1), (2, 1, 2, false, 'b', 2), (3, 1, 2, false, 'b', 2);
SELECT cube, rollup, exists, trim, count(*) FROM t WHERE NOT exists GROUP BY cube, rollup, exists, trim;
SELECT time "Time", id sort, id div, abs(id) ignore, (ARRAY[1, 2, 3])[time:id] view FROM t ORDER BY id;
SELECT count(*) FROM t anti JOIN t u USING (id);
SELECT count(*) FROM t ANTI JOIN t u USING (id);
SELECT count(*) FROM t anti JOIN t ON t.id = 1;
SELECT count(semi.id) FROM t semi JOIN t asof ON true JOIN t global ON global.id = asof.id;
SELECT sample.a, qualify.b FROM (SELECT 1) sample (a), (SELECT 2) qualify (b), (SELECT 3) minus;
CREATE VIEW pairs AS SELECT id FROM t ANTI JOIN t u USING (id);
SELECT count(*) FROM pairs;
SELECT sum(id) OVER (period ORDER BY id) FROM t WINDOW period AS (PARTITION BY rollup) ORDER BY id;
UPDATE t settings SET cube = 2 WHERE settings.id = 1;
ALTER TABLE t ADD partition int, ADD projection int, ADD index int;
ALTER TABLE t DROP partition, DROP projection CASCADE, DROP index;

CREATE DOMAIN uint256 AS numeric(30);
CREATE DOMAIN string AS text;
CREATE DOMAIN double AS double precision;
CREATE TYPE status AS ENUM ('ok');
CREATE TABLE typed (a uint256, b string, c double);
INSERT INTO typed VALUES (3::uint256, string 'x', CAST(1.5 AS double)) RETURNING *, status 'ok';
SELECT 'checks'::"regclass"::text, 1::"oid", 'a'::pg_catalog."name", 'int4'::"regtype"::text, 'ab'::"char";

-- Extensions remain where PostgreSQL rejects the text.
CREATE TABLE u AS SELECT 1 AS id, '2 days' AS span;
--! SELECT count(*) FROM t ANTI JOIN u ON t.id = u.id;
--> 2
--! SELECT count(*) FROM t x SEMI JOIN u USING (id);
--> 1
--! SELECT count(*) FROM t LEFT ANTI JOIN u USING (id);
--> 2
--! SELECT id FROM t QUALIFY row_number() OVER (ORDER BY id) = 2;
--> 2
--! SELECT id FROM t MINUS SELECT id FROM u ORDER BY 1;
--> 2; 3
--! SELECT INTERVAL 5 DAY, INTERVAL (span) FROM u WHERE INTERVAL '1 day' < INTERVAL span;
--> 5 days|2 days

CREATE FUNCTION floor(room text, width int) RETURNS text LANGUAGE sql AS 'SELECT left(room, width)';
CREATE FUNCTION convert(a int, b int) RETURNS int LANGUAGE sql AS 'SELECT a * b';
CREATE FUNCTION json_table(a int) RETURNS int LANGUAGE sql AS 'SELECT a';
SELECT floor('304', 1), s.floor('304', 2), pg_catalog.floor(1.5), pg_catalog.substr('abc', 2), convert(a, a) FROM json_table(3) a;
WITH recursive AS (SELECT 1 and, 2 like, 3 collate, 4 select) SELECT * INTO temp FROM recursive;
SELECT temp.and, temp.like, temp.collate, temp.select FROM temp;

-- A schema with the name of a table qualifies no column, so the word before JOIN is an alias.
CREATE SCHEMA twin;
CREATE TABLE twin (id int); CREATE TABLE twin.other (id int);
INSERT INTO twin VALUES (1), (2); INSERT INTO twin.other VALUES (1);
CREATE FUNCTION twin.double(n int) RETURNS int LANGUAGE sql AS 'SELECT 2 * n';
CREATE DOMAIN twin.number AS int;
SELECT twin.double(id) FROM twin anti JOIN twin.other USING (id);
SELECT id::twin.number FROM twin anti JOIN (VALUES (1)) v (id) USING (id);
SELECT twin.double(id) FROM twin anti JOIN (VALUES (1)) v (id) USING (id);
SELECT twin.other.id, v.id FROM twin anti JOIN (VALUES (1)) v (id) USING (id), twin.other;
INSERT INTO twin.other SELECT id FROM twin anti JOIN (VALUES (1)) v (id) USING (id) RETURNING id;
--! SELECT twin.* FROM twin ANTI JOIN twin.other USING (id);
--> 2
DROP SCHEMA twin CASCADE;
