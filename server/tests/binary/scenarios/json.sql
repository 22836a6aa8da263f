-- json keeps its text, and each of its functions spaces its result in a way of its own.
CREATE TABLE m (time int NOT NULL, j json DEFAULT '{ }', b jsonb, js json[]);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress);
INSERT INTO m VALUES (1, ' {"b" : 1.50e1, "a":[1, 2 ,{"c":null}], "b":"\u00e9\ud83d\ude00\n"} ', '{"b":1,"a":2}', '{"[1,  2]",NULL}'),
    (2, '[ ]', NULL, '{}'), (15, '"x"', '[1]', NULL), (16, NULL, NULL, NULL), (17, 'null', 'null', NULL);
INSERT INTO m (time) VALUES (30);
INSERT INTO m (time, j, b) VALUES (31, '{"z":1,"y":2}'::jsonb, '{"z":1,"y":2}'::json);
INSERT INTO m (time, j) VALUES (32, '{"a"}');
--> error 22P02
INSERT INTO m (time, j) VALUES (32, 1);
--> error 42804
SELECT time, j, b, js, j::jsonb, b::json, j::text, pg_typeof(j), pg_typeof(js) FROM m;
SELECT time, j -> 'a', j ->> 'b', j -> 'a' -> -1, j #> '{a,2}', j #>> '{a,2,c}', j -> 0, j #> '{}', json_typeof(j) FROM m;
SELECT json_extract_path(j, 'a', '1'), json_extract_path_text(j, 'b'), json_strip_nulls(j) FROM m;
SELECT time FROM m WHERE j ->> 'z' = '1';
SELECT key, value, pg_typeof(value) FROM m, json_each(j) WHERE time = 1;
SELECT key, value FROM m, json_each_text(j) WHERE time = 1;
SELECT json_object_keys(j) FROM m WHERE time IN (1, 30);
SELECT json_array_elements('[1 , [2,  3],"a", null ]'), json_array_elements_text('[1 , [2,  3],"a", null ]');
SELECT json_array_length(' [ ] '), json_array_length('[1,[2,3],"a,b"]');
SELECT json_array_length('{}');
--> error 22023
SELECT json_each('[1]');
--> error 22023
SELECT '"\u0000"'::json, '1e9999'::json, json_strip_nulls('{"a":null, "b":[null,{"c" : null}], "d":"null", "e":null}');
SELECT '{"a":"\u0000"}'::json ->> 'a';
--> error 22P05
SELECT to_json(1e20::float8), to_json('a"'::text), to_json(ARRAY[1, NULL]), to_json('2024-01-02 03:04'::timestamptz), to_json(true);
SELECT row_to_json(m), to_json(m), to_jsonb(m), row_to_json(m, true), array_to_json(js, true), array_to_json(js, false) FROM m;
SELECT json_build_object('b', 1, 'a', ARRAY['x', 'y'], 1.5, NULL, true, j, 'b', ROW(1, b)), json_build_array(j, b, time) FROM m;
SELECT json_build_object(), json_build_array(), json_object('{b,1,a,NULL}'), json_object('{b,a}', '{1,2}'), json_object('{}');
SELECT json_build_object('a');
--> error 22023
SELECT json_build_object(NULL, 1);
--> error
SELECT json_agg(j ORDER BY time), json_agg(m ORDER BY time), json_agg(js ORDER BY time), jsonb_agg(j ORDER BY time) FROM m;
SELECT json_object_agg(time, j), json_agg(time) FILTER (WHERE false) FROM m WHERE time = 1;
SELECT coalesce(json_agg(time), '[]'), json_object_agg(time, 1) FROM m WHERE false;
SELECT * FROM json_to_record('{"a":[1,  2], "b":{"y":1,"x":2}, "c":{"y":1,"x":2}, "d":[3]}') AS t(a text, b json, c jsonb, d int[]);
SELECT * FROM json_populate_recordset(NULL::m, '[{"time":1,"j":{"a" :1}}, {"b":{"a" :1}}]');
UPDATE m SET j = json_build_object('t', time, 'old', j) WHERE time < 16 RETURNING j;
DELETE FROM m WHERE j -> 'old' ->> 'b' IS NOT NULL;
SELECT * FROM m;
CREATE UNIQUE INDEX ON m (time, j);
--> error 42704
CREATE VIEW v AS SELECT json_build_object('b', time, 'a', j) AS o FROM m;
SELECT o, pg_typeof(o) FROM v;
CREATE FUNCTION same(j json) RETURNS json LANGUAGE plpgsql AS $$ DECLARE k json := j; BEGIN RETURN k; END $$;
SELECT same('{"b" :1,"a":2}');
DROP FUNCTION same(json);
CREATE FUNCTION of_row() RETURNS json LANGUAGE plpgsql AS $$ DECLARE r record; BEGIN SELECT 1 AS bb, 'x' AS a INTO r; RETURN row_to_json(r); END $$;
SELECT of_row();
PREPARE with_json(json) AS SELECT json_build_array($1), $1 -> 'a';
EXECUTE with_json('{"a" : [ 1 ]}');

-- Released versions returned jsonb from these functions, and took a jsonb in them.
--! SELECT to_json(1) = to_json(1.0), json_build_object('a', 1) @> '{"a":1}', json_build_array(1) || json_build_array(2);
--> t|t|[1, 2]
--! SELECT json_typeof('1'::jsonb), jsonb_typeof(to_json(1)), '{"b":{"y":1,"x":2}}' -> 'b', to_json(1.5)::int, (to_json(ARRAY[7]))[0];
--> number|number|{"x": 2, "y": 1}|2|7
--! SELECT count(DISTINCT to_json(x)), coalesce(NULL::jsonb, json_build_array(1,2)) FROM (VALUES (1), (1.0), (2)) t(x);
--> 2|[1, 2]
--! SELECT json_build_object('b', 1) || '{"a":2}', '[0]' || to_json(1);
--> {"a": 2, "b": 1}|[0, 1]
SELECT to_json(1) || ',', '{' || to_json('a'::text);
-- Only ASCII's spaces may precede an index in a path, and nothing may follow it.
SELECT step, '[1, 2]'::jsonb #> ARRAY[step], '[1, 2]'::json #> ARRAY[step], ('[1, 2]'::jsonb)[step] FROM unnest(ARRAY['1 ', ' 1', '+1', U&'\00a01']) step;
SELECT jsonb_set('[1, 2]', '{"1 "}', '3');
--> error 22P02
CREATE TABLE spaced AS SELECT '{}'::jsonb AS j;
UPDATE spaced SET j['a']['1 '] = '3' RETURNING j;
