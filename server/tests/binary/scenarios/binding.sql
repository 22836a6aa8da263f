-- Types of literals, overloads, rows as values, groups, and the order of evaluation.
CREATE TABLE devices (id int PRIMARY KEY, site text, code char(3), doc jsonb, price numeric(6, 2));
CREATE TABLE readings (id int, v int);
INSERT INTO devices VALUES (1, 'roof', 'a', '{"n": 1}', 1.5), (2, 'cellar', NULL, '{}', 4);
INSERT INTO readings VALUES (1, 10), (2, 20), (3, 30);

-- A literal has the type of its parameter, and is read in the session's zone.
SET timezone = 'America/New_York';
SELECT date_bin('1 day', timestamptz '2024-03-01 12:00', '2024-01-01'), age(timestamptz '2024-03-01', '2024-01-01');
SELECT 1, generate_series(timestamptz '2024-01-01', '2024-01-03', '1 day');
SELECT (timestamptz '2024-03-01 00:00', timestamptz '2024-03-01 01:00') OVERLAPS ('2024-03-01 00:30', '2024-03-01 02:00');
SELECT extract(timezone FROM timestamptz '2024-07-01'), now() - now();
--! SELECT time_bucket('1 day', timestamptz '2024-03-01 03:00', 'America/New_York', origin => '2024-01-01');
--> 2024-03-01 00:00:00-05
--! SELECT time_bucket('300', timestamptz '2024-03-15 12:34'), time_bucket('5', 7);
--> 2024-03-15 12:30:00-04|5
--! SELECT time_bucket_gapfill('1 hour', t, '2024-01-01 10:00', '2024-01-01 12:00') FROM (VALUES (timestamptz '2024-01-01 10:30')) x(t) GROUP BY 1 ORDER BY 1;
--> 2024-01-01 10:00:00-05; 2024-01-01 11:00:00-05
--! SELECT time_bucket_gapfill(1, t, 0, 3), d, min(v) IS NULL FROM (VALUES (1, 7, 5)) x(t, d, v) GROUP BY 1, 2, d ORDER BY 1;
--> 0|7|t; 1|7|f; 2|7|t
SELECT timestamptz '2024-07-01 12:00+00' AT TIME ZONE 'PST', timestamp '2024-01-01 12:00' AT TIME ZONE 'cest';
SELECT now() AT TIME ZONE 'pm';
--> error 22023
--! SELECT time_bucket_gapfill('1 hour', t) FROM (VALUES (now())) x(t) WHERE t AT TIME ZONE 'UTC' BETWEEN '2024-01-01' AND '2024-01-02' GROUP BY 1;
--> error 22023
RESET timezone;
SELECT 10::numeric / '2', 2.5::float8 ^ '2', encode('\x12', 'hex'), array_append(ARRAY[1], '2'), power(2::numeric, '3');
SELECT 1, generate_series(1.0, 2::numeric, 0.5);
SELECT 10.0 ^ -2000000000 = 0, float8(3), 1::int2 << 17, 1::int2 << 15, stddev(NULL);
SELECT round(v::numeric, id), trunc(0.001, 50), stddev(v::numeric) OVER () FROM readings ORDER BY id;
SELECT coalesce(code, 'xyz'), concat(VARIADIC '{}'::int[]), concat_ws('-', VARIADIC ARRAY[id, 2]) FROM devices ORDER BY id;
SELECT string_agg(site::bytea, ',' ORDER BY id), bool_or(site::bytea LIKE 'r%') FROM devices;
SELECT encode(sha256('a'), 'hex'), date_trunc(unit, timestamp '2024-05-06 07:08') FROM (VALUES ('day')) x(unit);

-- A text and an integer both convert to a regclass, which gives them no operator.
SELECT 1259 = 'pg_class'::text;
--> error 42883
DELETE FROM devices WHERE (doc ->> 'n') BETWEEN -1 AND 5;
--> error 42883

-- Rows as values.
SELECT r, (r).v, ROW(id, v) FROM readings r ORDER BY (id, v);
SELECT count(r), count(DISTINCT (id, v)) FROM devices LEFT JOIN readings r USING (id);
SELECT * FROM jsonb_populate_recordset(NULL::readings, '[{"id": 7, "v": 8}]');
SELECT ARRAY[1.0] = '{1}'::numeric[], count(DISTINCT a) FROM (VALUES (ARRAY[1.0]), (ARRAY[1.00])) x(a);

-- Groups and windows.
SELECT d.id, site, count(*) FROM devices d JOIN readings USING (id) GROUP BY d.id ORDER BY 1;
SELECT site, count(*) FROM devices GROUP BY code;
--> error 42803
SELECT id, v, count(*) FROM readings GROUP BY ROLLUP ((id, v)) ORDER BY 1, 2;
SELECT id, (SELECT count(*) FROM readings x GROUP BY readings.id) FROM readings ORDER BY 1;
SELECT lag(v, id - 1) OVER (ORDER BY id), sum(v) OVER (ORDER BY id ROWS 1::int8 PRECEDING) FROM readings ORDER BY id;
SELECT DISTINCT ON (id) id, v + 1 AS v FROM readings GROUP BY 1, 2 ORDER BY 1, 2;

-- Grammar.
SELECT trim(both from site), substring(site for 2), site::text COLLATE "C" FROM devices ORDER BY id;
SELECT r.x, g FROM readings r(x), LATERAL unnest(ARRAY[x]) g WHERE (x, v) IN (VALUES (1, 10)) ORDER BY 1;
SELECT w FROM readings, LATERAL (SELECT v) s(w) WHERE id = ALL (VALUES (1), (1)) LIMIT 2.0;
SELECT j.id, b.v FROM devices JOIN readings a USING (id) AS j LEFT JOIN readings b JOIN readings c ON b.id = c.id ON b.id = j.id ORDER BY 1;
(TABLE readings EXCEPT TABLE readings);
SELECT id FROM devices WHERE doc @> ANY (ARRAY['{"n": 1}'::jsonb]);

-- Each row draws its own values, and calls with effects run although nobody reads them.
SELECT count(DISTINCT r) FROM (SELECT generate_series(1, 5), random() AS r) x;
CREATE SEQUENCE drawn;
SELECT count(*) FROM (SELECT nextval('drawn') FROM generate_series(1, 5)) x;
SELECT CASE WHEN id > 5 THEN nextval('drawn') END FROM readings;
SELECT currval('drawn');
SELECT id, 1 / length(site) / (id - 1) FROM devices WHERE id = 2 ORDER BY id;
SELECT ARRAY(SELECT id FROM (SELECT id FROM readings ORDER BY id DESC) s);
SELECT id, unnest(ARRAY['x', 'y', 'z', 'u', 'v', 'w']) FROM readings ORDER BY id LIMIT 5;

-- Released versions ran these, which PostgreSQL refuses.
--! SELECT coalesce(doc ->> 'n', 0) + 1, greatest('10'::text, id), CASE WHEN id = 1 THEN site ELSE id END, price < '3'::text FROM devices ORDER BY devices.id;
--> 2|10|roof|t; 1|10|2|f
--! SELECT time_bucket('1 day', timestamp '2024-01-01 10:30', '2000-01-01'), pg_size_pretty(4), 1_000, 5::jsonb, 1::int[];
--> 2024-01-01 00:00:00|4 bytes|1000|5|{1}
--! SELECT sum(NULL) IS NULL, NULL + NULL IS NULL, array_to_string(NULL, ',') IS NULL, array_dims(NULL) IS NULL, ARRAY[];
--> t|t|t|t|{}
--! SELECT count(generate_series(1, 3));
--> 3
--! WITH new AS (SELECT 8 AS id, NULL AS v UNION ALL SELECT 9, NULL) INSERT INTO readings SELECT * FROM new RETURNING v IS NULL;
--> t; t
