-- Arrays of several dimensions, and lower bounds other than 1.

-- Literals and constructors.
SELECT '{{1,2,3},{4,5,NULL}}'::int[], ' { { "a b" , NULL } , { "" , "null" } } '::text[][], '{{{1}},{{2}}}'::int8[3][3];
SELECT '[0:1]={1,2}'::int[], '[-1:0][2:4]={{1,2,3},{4,5,6}}'::int[], '[1:1][1:2]={{1,2}}'::int[], '[2][1]={{1},{2}}'::int[];
SELECT '{{1,2},{3}}'::int[];
--> error 22P02
SELECT '{{1},2}'::int[];
--> error 22P02
SELECT '{1,{2}}'::int[];
--> error 22P02
SELECT '{{}}'::int[];
--> error 22P02
SELECT '[1:2][1:1]={1,2}'::int[];
--> error 22P02
SELECT '{{{{{{{1}}}}}}}'::int[];
--> error 54000
SELECT ARRAY[[1, 2], [3, 4.5]], ARRAY[ARRAY['a'], '{b}'], ARRAY[[[true]], [[NULL::bool]]], ARRAY[[1, 2]]::text[], pg_typeof(ARRAY[[1]]);
SELECT ARRAY[NULL::int[], '{}'], ARRAY['[0:0]={1}'::int[], '[0:0]={2}'], ARRAY[[]]::int[];
SELECT ARRAY[[1, 2], [3]];
--> error 2202E
SELECT ARRAY[ARRAY[1], NULL];
--> error 2202E
SELECT ARRAY[[[[[[[1]]]]]]];
--> error 54000
SELECT array_fill(7, ARRAY[2, 3]), array_fill(NULL::text, ARRAY[2, 1]), array_fill(1.5, ARRAY[1, 2], ARRAY[0, -3]), array_fill(1, ARRAY[2, 0]);

-- Stored arrays. Each row of a column has its own dimensions.
CREATE TABLE m (time int NOT NULL, device int NOT NULL, grid int[][], notes varchar(3)[][], amounts numeric[][]);
--! SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m VALUES
  (1, 1, '{{1,2},{3,4}}', '{{a,b},{c,NULL}}', '{{1.50,2},{3,NaN}}'),
  (2, 1, '{1,2,3,4}', '{a}', '{1.5}'),
  (3, 2, '[0:3]={1,2,3,4}', '{{NULL},{NULL}}', '{{1.5,2.0},{3,NaN}}'),
  (4, 2, ARRAY[[[1, 2]], [[3, 4]]], ARRAY[['x']], ARRAY[[1], [2]]),
  (5, 3, '{{1,2}}', '{}', '{}'),
  (6, 3, NULL, NULL, NULL),
  (7, 3, '{}', '[5:5]={z}', array_fill(NULL::numeric, ARRAY[2, 2])),
  (8, 4, '{{1,2},{3,4}}', NULL, NULL),
  (9, 4, '{1,2,-5}', NULL, NULL),
  (10, 4, '{{1,NULL},{3,4}}', NULL, NULL);
INSERT INTO m (time, device, notes) VALUES (11, 1, '{{a},{long}}');
--> error 22001
SELECT * FROM m ORDER BY time;
SELECT time, array_dims(grid), array_ndims(grid), cardinality(grid), array_lower(grid, 1), array_upper(grid, 1), array_length(grid, 2),
  array_length(grid, 0) FROM m ORDER BY time;
SELECT time, grid[0], grid[1], grid[2][1], grid[2][1][2], grid[3][1], grid[1][NULL], notes[2][1], amounts[1][1] FROM m ORDER BY time;
SELECT time, grid[2:], grid[:1], grid[1:2][2:2], grid[:][2], grid[2][1:9], grid[3:2], grid[1:NULL], (grid[2:2])[1][2] FROM m ORDER BY time;
SELECT time, grid FROM m WHERE grid[2][2] = 4 ORDER BY time;

-- Comparisons, groups and order.
SELECT time FROM m WHERE grid = '{{1,2},{3,4}}' ORDER BY time;
SELECT time FROM m WHERE amounts = ARRAY[[1.5, 2], [3, 'NaN'::numeric]] ORDER BY time;
SELECT time FROM m WHERE grid IN ('{1,2,3,4}', '{{1,2}}') OR grid < '{1,2,3}' ORDER BY time;
SELECT time, grid FROM m ORDER BY grid, time;
SELECT time, grid FROM m ORDER BY grid DESC NULLS LAST, time LIMIT 4;
SELECT time FROM m ORDER BY ROW(grid, time);
SELECT grid, count(*) FROM m GROUP BY grid ORDER BY grid;
SELECT count(DISTINCT grid), count(DISTINCT amounts), min(grid), max(grid), min(notes), max(amounts) FROM m;
SELECT device, min(grid), max(grid) FROM m GROUP BY device ORDER BY device;
SELECT time, min(grid) OVER (ORDER BY time ROWS 1 PRECEDING), rank() OVER (ORDER BY grid), lag(grid) OVER (ORDER BY time) FROM m ORDER BY time;
SELECT DISTINCT ON (grid) grid, time FROM m ORDER BY grid, time;
SELECT a.time, b.time FROM m a JOIN m b USING (grid) WHERE a.time < b.time;
SELECT greatest('{{1,2}}'::int[], '{1,2}'), least('{{1,2}}'::int[], '{1,2,-5}'), nullif('{{1}}'::int[], '{1}');
SELECT grid FROM m INTERSECT SELECT '{{1,2}}';
SELECT a FROM (VALUES ('[0:1]={1,2}'::int[]), ('{1,2}'), ('[2:3]={1,2}'), ('{{1,2}}'), ('{{1},{2}}'), ('{}'), ('{NULL}'), ('{1,2,NULL}'),
  ('{1}'), ('[-1:0]={1,2}'), ('[0:0][1:2]={{1,2}}')) v (a) ORDER BY a;
SELECT a FROM (VALUES ('{""}'::text[]), ('{}'), ('{"",""}'), ('{a}'), ('{a,""}'), ('{ab}'), ('{NULL}'), ('{a,NULL}')) v (a) ORDER BY a;
SELECT time, max(grid) OVER w, min(notes) FILTER (WHERE time <> 2) OVER w FROM m
  WINDOW w AS (ORDER BY time ROWS BETWEEN 1 FOLLOWING AND 3 FOLLOWING) ORDER BY time;
SELECT mode() WITHIN GROUP (ORDER BY grid), percentile_disc(0.3) WITHIN GROUP (ORDER BY grid DESC),
  percentile_cont('{{0.5},{0.25}}'::float8[]) WITHIN GROUP (ORDER BY time), percentile_disc('[0:1]={1,NULL}'::float8[]) WITHIN GROUP (ORDER BY time) FROM m;

-- Elements.
SELECT time, 4 = ANY (grid), 0 < ALL (grid), grid @> '{4,1}', grid <@ '{{1,2},{3,4}}', grid && '{0,3}', 'b' LIKE ANY (notes),
  2 = ANY (amounts) FROM m ORDER BY time;
SELECT time FROM m WHERE time = ANY ('{{1,2},{9,77}}') AND device <> ALL (ARRAY[[0], [4]]) ORDER BY time;
SELECT time, element, position FROM m, unnest(grid) WITH ORDINALITY AS u (element, position) WHERE time IN (1, 3, 10) ORDER BY 1, 3;
SELECT time, generate_subscripts(grid, 1), generate_subscripts(grid, 2, true) FROM m WHERE time IN (3, 5) ORDER BY 1, 2, 3;
SELECT time, array_to_string(grid, ',', '*'), array_replace(grid, 2, 20), array_replace(amounts, NULL, 0) FROM m ORDER BY time;
SELECT array_position(grid, 1), array_position(grid, 2, 1), array_positions(grid, 4), array_remove(grid, 1), grid || 5, 0 || grid FROM m WHERE time = 3;
SELECT array_position(grid, 1) FROM m;
--> error 0A000
SELECT array_remove(grid, 1) FROM m;
--> error 0A000
SELECT trim_array('{{1,2},{3,4}}'::int[], 1), trim_array('[0:2]={1,2,3}'::int[], 1), concat_ws('-', VARIADIC ARRAY[[1, 2], [3, 4]]);

-- Concatenation.
SELECT grid || grid, grid || ARRAY[5, 6], ARRAY[5, 6] || grid, grid || '{}'::int[], NULL || grid, array_cat(grid, '{{7,8}}') FROM m WHERE time = 1;
SELECT grid || ARRAY[5] FROM m WHERE time = 1;
--> error 2202E
SELECT grid || 5 FROM m WHERE time = 1;
--> error 22000

-- Arrays of arrays.
SELECT device, array_agg(ARRAY[time, time * 10] ORDER BY time) FROM m GROUP BY device ORDER BY device;
SELECT array_agg(grid ORDER BY time), array_agg(DISTINCT grid) FROM m WHERE time IN (1, 8, 10);
SELECT time, array_agg(ARRAY[time]) OVER (ORDER BY time ROWS 1 PRECEDING) FROM m WHERE time < 4 ORDER BY time;
SELECT ARRAY(SELECT ARRAY[time, device] FROM m WHERE time < 3 ORDER BY time), ARRAY(SELECT grid FROM m WHERE false);
SELECT time, ARRAY(SELECT ARRAY[b.time] FROM m b WHERE b.device = a.time ORDER BY 1), ARRAY[grid, grid] FROM m a WHERE time < 7 ORDER BY time;
SELECT array_agg(grid) FROM m WHERE time IN (1, 2);
--> error 2202E
SELECT array_agg(grid) FROM m WHERE time = 6;
--> error 22004
SELECT array_agg(grid) FROM m WHERE time = 7;
--> error 2202E

-- Casts and JSON.
SELECT time, grid::text, grid::text[], grid::numeric(4, 1)[], grid::float8[], grid::text[]::int2[] = grid::int2[] FROM m ORDER BY time;
SELECT ARRAY[['1']]::int[] = '{{1}}', '{{1.4}}'::numeric[]::int[] = '{{1}}', '{{abc}}'::varchar(2)[], '{{a}}'::char(2)[];
SELECT time, to_json(grid), to_jsonb(notes), array_to_json(grid, true), to_jsonb(amounts) FROM m ORDER BY time;
SELECT jsonb_agg(grid ORDER BY time), json_agg(DISTINCT grid) FROM m;
SELECT * FROM json_to_record('{"a": [[1, null], [3, 4]], "b": [["x"]], "c": [[]]}') AS r (a int[], b text[], c int[]);
SELECT * FROM jsonb_to_record('{"a": [[1], [2, 3]]}') AS r (a int[]);
--> error 22P02
SELECT json_object('{{a,1},{b,2}}'), jsonb_object('{{a,1},{b,NULL}}'), '{"a": 1}'::jsonb ?| '{{x},{a}}', '{"a": {"b": 1}}'::jsonb #> '{{a,b}}';
SELECT jsonb_object('{{a,1,2},{b,2,3}}');
--> error 2202E
SELECT jsonb_set('{"a": 1}', '{{a}}', '2');
--> error 2202E

-- Assignments.
UPDATE m SET grid[2][1] = 30, notes[1:2][2:2] = '{{p},{q}}', amounts[2:2] = '{7,8.00}' WHERE time = 1 RETURNING *;
UPDATE m SET grid[-1] = 0, notes[3] = 'x', amounts[0:1][2:2] = '{1,2}' WHERE time = 6 RETURNING *;
UPDATE m SET grid[-2] = 9, grid[6:7] = '{6,7}' WHERE time IN (2, 3) RETURNING time, grid;
UPDATE m SET grid[3][1] = 0 WHERE time = 1;
--> error 2202E
UPDATE m SET grid[1] = 0 WHERE time = 1;
--> error 2202E
UPDATE m SET grid[1:2][1:2] = '{1,2,3}' WHERE time = 1;
--> error 2202E
DELETE FROM m WHERE array_ndims(grid) > 1 AND time > 4 RETURNING time;
SELECT * FROM m ORDER BY time;

-- Keys, defaults, checks and views.
CREATE TABLE boards (cells int[] PRIMARY KEY CHECK (cells[1][1] > 0), start float8[][] DEFAULT ARRAY[[0.5], [1]]);
INSERT INTO boards (cells) VALUES ('{{1,2}}'), ('{1,2}'), ('{{1},{2}}');
INSERT INTO boards (cells) VALUES (ARRAY[[1], [2]]);
--> error 23505
INSERT INTO boards (cells) VALUES ('{{0}}');
--> error 23514
ALTER TABLE boards ADD COLUMN labels text[] DEFAULT '{{a},{b}}';
ALTER TABLE boards ALTER COLUMN start TYPE text[];
CREATE VIEW corners AS SELECT cells[1][2] AS corner, cells[2:][:1] AS rest, (cells[1:1])[1][1] AS first, cells[1:1][2] AS top, start, labels FROM boards;
ALTER TABLE boards RENAME COLUMN cells TO fields;
SELECT * FROM corners ORDER BY 1, 2, 3;
SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'm'::regclass AND attnum > 2 ORDER BY attnum;

-- Elements of other types.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE spot AS (name text, cells int[][]);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TABLE kinds (moods mood[][], spots spot[][], counts positive[][], documents jsonb[], spans interval[], nets inet[], times timestamptz[],
  ids uuid[], ranges numrange[], flags bit(2)[], bytes bytea[]);
INSERT INTO kinds VALUES ('{{glad},{sad}}', ARRAY[[ROW('a', '{{1},{2}}')::spot], [NULL::spot]], '{{1},{2}}', '{{1.0},{"{\"a\": 1}"}}', '{{1 day},{1 mon}}',
  '{{::1},{10.0.0.1}}', '{{2024-01-01 00:00+00},{infinity}}', '{{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}}', '{{"[1.0,2)"},{empty}}', '{{01},{10}}',
  '{{"\\x00"},{""}}');
SELECT * FROM kinds;
SELECT to_jsonb(kinds) - 'times' FROM kinds;
SELECT moods > '{{sad},{glad}}', (spots[1][1]).cells[2][1], documents = '{{1},{"{\"a\": 1.0}"}}', documents[2][1], spans = '{{24:00},{30 days}}',
  ranges = '{{"[1,2)"},{empty}}', times::date[], nets::text[], spots = spots FROM kinds;
UPDATE kinds SET moods[1][1] = 'sad', spots[2][1].cells[0] = 5, counts[2][1] = 3, flags[1][1] = B'11' RETURNING moods, spots, counts, flags;
UPDATE kinds SET counts[2][1] = 0;
--> error 23514
UPDATE kinds SET moods = '{{sad},{mad}}';
--> error 22P02
SELECT count(*) FROM (SELECT DISTINCT * FROM (SELECT * FROM kinds UNION ALL SELECT * FROM kinds) twice) once;
DELETE FROM kinds;
SELECT count(*) FROM kinds;

-- Routines.
CREATE FUNCTION transposed(given anyarray) RETURNS anyarray LANGUAGE plpgsql AS $$
DECLARE
  result given%TYPE := array_fill(given[1][1], ARRAY[array_length(given, 2), array_length(given, 1)]); --
BEGIN
  FOR i IN 1 .. array_length(given, 1) LOOP
    FOR j IN 1 .. array_length(given, 2) LOOP
      result[j][i] := given[i][j]; --
    END LOOP; --
  END LOOP; --
  RETURN result; --
END $$;
SELECT transposed(ARRAY[[1, 2, 3], [4, 5, 6]]), transposed('{{a},{b}}'::text[]);
CREATE FUNCTION slices(given int[][]) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
  part int[]; --
  element int; --
BEGIN
  FOREACH element IN ARRAY given LOOP RETURN NEXT element; END LOOP; --
  FOREACH part SLICE 1 IN ARRAY given LOOP RETURN NEXT part; END LOOP; --
  FOREACH part SLICE 2 IN ARRAY given LOOP RETURN NEXT part; END LOOP; --
END $$;
SELECT slices('[0:1][1:1][3:4]={{{1,2}},{{3,NULL}}}');
SELECT slices('{1}');
--> error 2202E
DO $$ DECLARE element int; BEGIN FOREACH element SLICE 1 IN ARRAY ARRAY[[1]] LOOP NULL; END LOOP; END $$;
--> error 42804
CREATE FUNCTION from_zero(count int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  squares int[]; --
  late int[] := '{}'; --
  total int := 0; --
BEGIN
  FOR i IN 0 .. count LOOP squares[i] := i * i + 1; END LOOP; --
  FOR i IN 0 .. count LOOP total := total + squares[i]; END LOOP; --
  late[3] := 1; --
  RETURN concat_ws(' ', squares, total, cardinality(squares), array_length(squares, 1), late); --
END $$;
SELECT from_zero(5);
CREATE FUNCTION rows_of(given int[]) RETURNS SETOF int[] LANGUAGE sql AS 'SELECT given[i:i] FROM generate_subscripts(given, 1) i';
SELECT * FROM rows_of('{{1,2},{3,4}}') WITH ORDINALITY;

-- The vectors of the catalogs begin at 0.
SELECT indkey::int2[], (indkey::int2[])[0], indkey::text[], array_position(indkey, 1::int2) FROM pg_index WHERE indrelid = 'boards'::regclass;
SELECT v::int2[], array_positions(v, 7::int2), 7 = ANY (v) FROM (VALUES (1, '7 8 7'::int2vector), (2, ''), (3, NULL)) t (n, v) ORDER BY n;
SELECT information_schema._pg_expandarray('[0:1]={7,8}'::int[]);

-- Elements whose NULLs have the pattern that marks the stored shape [0:0].
CREATE TABLE lookalike AS SELECT place::int, CASE WHEN digit = '1' THEN 5 END AS element
  FROM string_to_table('10001000100011010010011010001011000111011100000011100100101110010111001001010', NULL) WITH ORDINALITY u (digit, place);
CREATE TABLE gathered AS SELECT array_agg(element ORDER BY place) AS a, string_agg(coalesce(element::text, 'NULL'), ',' ORDER BY place) AS t
  FROM lookalike;
SELECT a, cardinality(a), array_dims(a), a[77], a[76], to_json(a), a::text[], (SELECT count(*) FROM unnest(a)) FROM gathered;
SELECT ('{' || t || '}')::int[] = a, string_to_array(t, ',', 'NULL') = a::text[], a[:76] || a[77], a[:9] || a[10:] = a, a[:] = a,
  array_remove(9 || a, 9) = a, array_dims(ARRAY[a]), a < a || 1, (SELECT count(*) FROM string_to_table(t, ',', 'NULL')) FROM gathered;
SELECT cardinality(ARRAY(SELECT element FROM lookalike ORDER BY place)), jsonb_array_length(jsonb_agg(element ORDER BY place)) FROM lookalike;
SELECT cardinality(array_agg(element ORDER BY place)), length(jsonb_object_agg(place, element)::text) FROM lookalike GROUP BY place / 100;
SELECT cardinality(array_agg(element) OVER (ORDER BY place ROWS 80 PRECEDING)) FROM lookalike ORDER BY place DESC LIMIT 1;
SELECT cardinality(ARRAY[
  a[1], NULL, NULL, NULL, 5, NULL, NULL, NULL, 5, NULL, NULL, NULL, 5, 5, NULL, 5, NULL, NULL, 5, NULL, NULL, 5, 5,
  NULL, 5, NULL, NULL, NULL, 5, NULL, 5, 5, NULL, NULL, NULL, 5, 5, 5, NULL, 5, 5, 5, NULL, NULL, NULL, NULL, NULL,
  NULL, 5, 5, 5, NULL, NULL, 5, NULL, NULL, 5, NULL, 5, 5, 5, NULL, NULL, 5, NULL, 5, 5, 5, NULL, NULL, 5, NULL,
  NULL, 5, NULL, 5, NULL]) FROM gathered;
CREATE FUNCTION copied(given int[]) RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE
  result int[]; --
BEGIN
  FOR i IN 1 .. cardinality(given) LOOP result[i] := given[i]; END LOOP; --
  RETURN result; --
END $$;
SELECT cardinality(copied(a)) FROM gathered;

-- Not in PostgreSQL, or not as there.
--! SELECT flatten(ARRAY[[1, 2], [3, 4]]), flatten(ARRAY[[1], [2, 3]]), make_array(ARRAY[1], ARRAY[2]);
--> {1,2,3,4}|{1,2,3}|{{1},{2}}
--! SELECT flatten(array_agg(grid ORDER BY time)) FROM m WHERE time IN (1, 4);
--> {1,2,30,4,1,2,3,4}
--! SELECT array_sum(grid) FROM m;
--> error 0A000
