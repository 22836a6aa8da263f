-- Forms that tools and PostgreSQL's manual use.
SELECT 'a'::information_schema.sql_identifier, 7::information_schema.character_data, '3'::information_schema.cardinal_number + 1,
    'YES'::information_schema.yes_or_no;
CREATE TABLE t (id int, span interval day to second(2), path text[], doc jsonb, PRIMARY KEY (span, id));
SELECT attname, information_schema._pg_interval_type(atttypid, atttypmod), information_schema._pg_index_position('t_pkey'::regclass, attnum)
FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum;
SELECT count(*) FROM pg_class c LEFT JOIN pg_type y ON y.oid = c.reltype AND y.typrelid = c.oid WHERE c.relkind IN ('r', 'v') AND y.oid IS NULL;
SELECT count(*) - count(DISTINCT oid), 'xml'::regtype::oid FROM pg_type;

INSERT INTO t VALUES (1, '1 day', '{a,0}', '{"a": ["x"]}'), (2, '1 day', '{a,NULL}', '{"a": 1}'), (3, '1 day', NULL, '{}');
SELECT concat(VARIADIC path), concat_ws('/', VARIADIC path), jsonb_extract_path(doc, VARIADIC path), json_extract_path_text(doc::json, VARIADIC path)
FROM t ORDER BY id;

SELECT timestamptz(date '2024-03-01', time '10:00'), timestamptz(date '2024-03-01', timetz '10:00-05'), "timestamp"(date '2024-03-01', time '10:00'),
    timestamptz('2024-03-01'::date), '4714-11-23 20:00-04 BC'::timestamptz;
CREATE AGGREGATE mean (float8) (sfunc = float8_accum, stype = float8[], finalfunc = float8_avg, initcond = '{0,0,0}');
SELECT mean(nullif(id, 1)), mean(id) FILTER (WHERE false) FROM t;
SELECT float8_accum('{2,4,2}', 5), float8_combine('{2,4,2}', '{1,5,0}'), booleq(true, false), boolne(true, false), numeric_inc(1.5);

CREATE TEMP SEQUENCE passing START 5;
SELECT nextval('passing'), (SELECT relpersistence FROM pg_class WHERE oid = 'passing'::regclass);
DISCARD TEMP;
SELECT nextval('passing');
--> error 42P01

SELECT pg_advisory_lock(93001);
SELECT pg_advisory_unlock(93001), pg_advisory_unlock(93001);

BEGIN;
DECLARE plain CURSOR FOR SELECT id FROM t ORDER BY id;
DECLARE onward NO SCROLL CURSOR FOR SELECT id FROM t ORDER BY id;
FETCH 3 FROM plain;
FETCH PRIOR FROM plain;
FETCH LAST FROM plain;
FETCH 2 FROM onward;
FETCH PRIOR FROM onward;
--> error 55000
ROLLBACK;

CREATE FUNCTION all_rows(one t) RETURNS SETOF t LANGUAGE sql AS 'TABLE t';
SELECT r.data_type, r.type_udt_schema, r.type_udt_name, p.data_type, p.udt_name
FROM information_schema.routines r JOIN information_schema.parameters p USING (specific_name) WHERE routine_name = 'all_rows';

-- A search in the array of a subquery's rows.
SELECT v, v = ANY (ARRAY(SELECT id FROM t ORDER BY id DESC LIMIT 2)), v <> ALL (ARRAY(SELECT nullif(id, 1) FROM t)),
    v = ANY (ARRAY(SELECT id FROM t WHERE id > v + 5)), v = ANY (ARRAY(SELECT ARRAY[id, 9] FROM t))
FROM (VALUES (1::bigint), (3), (9), (NULL)) probes (v) ORDER BY v;
CREATE TABLE logins AS SELECT n FROM generate_series(1, 30000) n;
DELETE FROM logins WHERE ctid = ANY (ARRAY(SELECT ctid FROM logins WHERE n > 100 LIMIT 20000));
SELECT count(*), count(*) FILTER (WHERE n <= 100) FROM logins;

-- A record within a record may be given as a string, and keeps the fields that its object lacks.
CREATE TYPE spot AS (x int, y int);
CREATE TYPE sensor AS (name text, place spot);
SELECT n, jsonb_populate_record(ROW('a', ROW(1, 2))::sensor, doc), json_populate_record(NULL::sensor, doc::json)
FROM (VALUES (1, '{"place": {"y": 5}}'::jsonb), (2, '{"place": "(7,8)"}'), (3, '{"place": null}'), (4, '{}')) v (n, doc) ORDER BY n;
SELECT jsonb_populate_record(ROW('a', ROW(1, 2))::sensor, '{"place": 3}');
--> error 22023
SELECT jsonb_path_query('{"a": 1}', '$.a'::jsonpath);
