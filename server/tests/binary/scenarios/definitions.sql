-- Stored definitions keep their meaning after DDL, and under other settings.
CREATE TABLE r (dev int, v int, spare int);
INSERT INTO r VALUES (1, 10), (2, 20);
CREATE TABLE broken (dev int, since date);
INSERT INTO broken VALUES (2, '2024-01-01'), (3, '2024-02-01');
CREATE VIEW good AS SELECT v FROM r WHERE dev NOT IN (SELECT dev FROM broken);
CREATE VIEW bad AS SELECT v FROM r NATURAL JOIN broken;
CREATE VIEW captured AS SELECT dev FROM r WHERE EXISTS (SELECT 1 FROM broken WHERE v = 10);
CREATE VIEW starred AS SELECT * FROM broken;
CREATE VIEW stacked AS SELECT s.since, b.dev FROM starred s JOIN broken b USING (dev);
CREATE VIEW merged AS SELECT dev, v, since FROM r FULL JOIN broken USING (dev);
CREATE VIEW whole AS SELECT to_jsonb(b) AS j FROM broken b;
CREATE VIEW aliased AS SELECT to_jsonb(j) ->> 'since' AS day FROM ((SELECT dev FROM r) r JOIN broken USING (dev)) j;
ALTER TABLE broken ADD COLUMN v int;
ALTER TABLE broken ADD COLUMN b int;
ALTER TABLE broken RENAME dev TO device;
ALTER TABLE r RENAME dev TO since;
ALTER TABLE broken RENAME TO mended;
SELECT * FROM good;
SELECT * FROM bad;
SELECT * FROM captured ORDER BY 1;
SELECT * FROM starred ORDER BY 1;
SELECT * FROM stacked ORDER BY 1;
SELECT * FROM merged ORDER BY 1;
SELECT j ->> 'device' FROM whole ORDER BY 1;
SELECT * FROM aliased;
DROP VIEW whole, aliased;
ALTER TABLE mended DROP COLUMN device;
--> error 2BP01
ALTER TABLE r ALTER since TYPE bigint;
--> error 0A000
ALTER TABLE mended DROP COLUMN v;
ALTER TABLE r DROP COLUMN spare;
SELECT * FROM bad;

-- Each form has a spelling. Only a printed text names a column with its relation.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE f (id int PRIMARY KEY, t timestamptz, n numeric(6, 2), x float8, w varchar(9), c char(3), a int[], j jsonb, e mood);
INSERT INTO f VALUES (1, '2024-01-01 10:00+00', 1.5, 0.1, 'it''s', 'a', '{1,2}', '{"k": [1]}', 'sad'),
    (2, '2024-01-02 10:00+00', -2, 1e30, 'b\c', 'bc', '{3}', '{}', 'glad');
CREATE FUNCTION plus(a int, b int DEFAULT 1, c int DEFAULT 2) RETURNS int LANGUAGE sql AS 'SELECT a + b + c';
CREATE VIEW f1 AS SELECT id, -id AS neg, n * 1.50 - -1 AS p, x / 3 AS q, w || 'x' AS ww, c = 'a ' AS cc, n::int AS i, 'abcd'::varchar(2) AS cut, NULL AS nothing, 5000000000 AS big, unnest(ARRAY[id]) AS u FROM f;
CREATE VIEW f2 AS SELECT id, extract(day FROM t) AS d, position('t' IN w) AS p, substring(w FROM 2 FOR 2) AS s, trim(w) AS tr, overlay(w PLACING 'x' FROM 1) AS o, t AT TIME ZONE 'Asia/Tokyo' AS z, left(w, 1) AS l, current_date > date '2020-01-01' AS late, plus(id, c => 5) FROM f;
CREATE VIEW f3 AS SELECT id, w LIKE 'i%' AS l, w NOT ILIKE 'B%' AS nl, w SIMILAR TO 'i%' AS s, id BETWEEN 1 AND 1 AS b, id NOT IN (2, 3) AS i, id = ANY (a) AS q, x IS NOT DISTINCT FROM 1 AS d, e > 'sad' AS g, (id, n) < (2, 0) AS rows FROM f;
CREATE VIEW f4 AS SELECT id, a[1] AS one, a[1:1] AS part, ARRAY[id, 2] AS made, j -> 'k' ->> 0 AS k, CASE id WHEN 1 THEN 'a' ELSE w END AS c, coalesce(n, 0) AS n, nullif(id, 1) AS z, ARRAY(SELECT id FROM f ORDER BY 1) AS ids, jsonb_build_object('a', id) AS o FROM f;
CREATE VIEW f5 AS SELECT id, count(*) AS n, sum(DISTINCT n) FILTER (WHERE x > 0) AS s, string_agg(w, ',' ORDER BY t DESC) AS ws, percentile_cont(0.5) WITHIN GROUP (ORDER BY x) AS p, grouping(id) AS g FROM f GROUP BY ROLLUP (id) HAVING count(*) > 0;
CREATE VIEW f6 AS SELECT id, sum(id) OVER (ORDER BY t RANGE '1 day' PRECEDING) AS s, lag(w) OVER o AS l, count(*) OVER (PARTITION BY e ORDER BY id ROWS BETWEEN 1 PRECEDING AND UNBOUNDED FOLLOWING) AS c FROM f WINDOW o AS (ORDER BY id);
CREATE VIEW f7 AS WITH RECURSIVE up(id) AS (SELECT min(id) FROM f UNION ALL SELECT id + 1 FROM up WHERE id < 3) SELECT * FROM up UNION (SELECT id FROM f ORDER BY t LIMIT 1) EXCEPT VALUES (2) ORDER BY 1 DESC OFFSET 0;
CREATE VIEW f8 AS SELECT id, u, o, g, k, y.z FROM f, unnest(a) WITH ORDINALITY AS p(u, o), generate_series(1, 1) g, jsonb_to_record('{"k": 1}') AS q(k int), LATERAL (SELECT id + 1 AS z) y;
CREATE VIEW f9 AS SELECT DISTINCT ON (e) id, w, (SELECT max(id) FROM f WHERE id < g.id) AS m FROM f g WHERE id >= ALL (SELECT 1) GROUP BY id ORDER BY e, t FETCH FIRST 2 ROWS WITH TIES;
--! SELECT viewname FROM pg_views WHERE viewname ~ '^f[0-9]' AND definition !~ '[fg]\.id' UNION ALL SELECT 'none';
--> none
ALTER TABLE f RENAME id TO key;
ALTER TYPE mood RENAME TO temper;
SELECT * FROM f1 ORDER BY 1;
SELECT * FROM f2 ORDER BY 1;
SELECT * FROM f3 ORDER BY 1;
SELECT * FROM f4 ORDER BY 1;
SELECT * FROM f5 ORDER BY 1;
SELECT * FROM f6 ORDER BY 1;
SELECT * FROM f7 ORDER BY 1;
SELECT * FROM f8 ORDER BY 1, 2;
SELECT * FROM f9 ORDER BY 1;

-- Names in constants and casts are resolved at CREATE.
CREATE SEQUENCE q;
CREATE VIEW named AS SELECT nextval('q') AS n, 'f'::regclass::text AS r, 'sad'::temper AS e;
SET search_path = public;
SELECT n, r, e::text FROM s.named;
SET search_path = s;

-- A continuous aggregate keeps its meaning, and a text from which a dump can create it again.
--! CREATE TABLE m (time timestamptz NOT NULL, v int);
--! SELECT created FROM create_hypertable('m', 'time');
--! CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time) AS day, sum(v) AS total FROM m GROUP BY day;
--! CREATE MATERIALIZED VIEW weekly WITH (timescaledb.continuous) AS SELECT time_bucket('7 days', day), sum(total) FROM daily GROUP BY 1;
--! ALTER TABLE m ADD COLUMN day int;
--! ALTER MATERIALIZED VIEW daily RENAME COLUMN total TO amount;
--! INSERT INTO m VALUES ('2024-01-01 10:00+00', 1, 1), ('2024-01-01 11:00+00', 2, 2);
--! CALL refresh_continuous_aggregate('daily', NULL, NULL);
--! CALL refresh_continuous_aggregate('weekly', NULL, NULL);
--! SELECT amount, sum, pg_get_viewdef('weekly'::regclass) LIKE '%sum(daily.amount)%FROM s.daily GROUP%' FROM daily, weekly;
--> 3|3|t

-- Constants are read at CREATE.
SET TIME ZONE 'Asia/Tokyo';
SET datestyle = 'ISO, DMY';
CREATE VIEW since AS SELECT timestamptz '2024-01-01 20:00+00' >= '2024-01-02' AS x, date '01/02/2024' AS d;
CREATE TABLE t (id int, until timestamptz DEFAULT '2030-01-01', d date DEFAULT '01/02/2024',
    at timestamptz CHECK (at > '2024-01-01'), late bool GENERATED ALWAYS AS (at > timestamptz '2024-01-01 03:00') STORED);
ALTER TABLE t ADD COLUMN added timestamptz DEFAULT '2031-01-01'::timestamptz, ADD CHECK (at < '2025-01-01');
SET TIME ZONE 'UTC';
SET datestyle = 'ISO, MDY';
SELECT * FROM since;
INSERT INTO t (id, at) VALUES (1, '2023-12-31 20:00') RETURNING until, d, late, added;
INSERT INTO t (id, at) VALUES (2, '2024-12-31 20:00');
--> error 23514
CREATE TABLE once (id int, made timestamptz(3) DEFAULT 'now');
INSERT INTO once VALUES (1);
SELECT 1 FROM pg_sleep(0.01);
INSERT INTO once VALUES (2);
SELECT count(DISTINCT made) FROM once;
