-- A recursive view is a view of a recursive CTE.
CREATE RECURSIVE VIEW steps (n, "Twice") AS VALUES (1, 2) UNION ALL SELECT n + 1, 2 * n + 2 FROM steps WHERE n < 3;
SELECT * FROM steps ORDER BY n;
CREATE OR REPLACE RECURSIVE VIEW s.steps (n, "Twice") AS VALUES (1, 2) UNION SELECT n + 1, 0 FROM steps WHERE n < 4;
SELECT * FROM steps ORDER BY n;
CREATE RECURSIVE VIEW nameless AS SELECT 1;
--> error 42601

-- These operators sort by bytes under any collation.
CREATE TABLE sites (name text COLLATE "en-x-icu");
INSERT INTO sites VALUES ('apple'), ('Zoo'), ('beta'), (NULL);
SELECT name FROM sites ORDER BY name USING ~<~;
SELECT name AS shown FROM sites ORDER BY 1 USING ~>~ NULLS LAST LIMIT 2;
SELECT string_agg(name, ',' ORDER BY name USING ~<~), rank('b') WITHIN GROUP (ORDER BY name USING ~<~) FROM sites;
SELECT name, rank() OVER (ORDER BY name USING ~>~) FROM sites ORDER BY name;
SELECT 1 ORDER BY 1 USING ~<~;
--> error 42883

-- An array after VARIADIC may be empty or NULL.
SELECT int4multirange(VARIADIC '{}'::int4range[]), int4multirange(VARIADIC NULL::int4range[]);
SELECT num_nulls(VARIADIC '{}'::int[]), num_nonnulls(VARIADIC '{}'::int[]), num_nulls(VARIADIC NULL::int[]);
SELECT jsonb_extract_path('1', VARIADIC '{}'::text[]), json_extract_path_text('"a"', VARIADIC '{}'::text[]);
SELECT concat(VARIADIC '{}'::int[]), concat_ws(',', VARIADIC '{}'::int[]), format('a', VARIADIC NULL::int[]);
SELECT json_build_array(VARIADIC '{}'::int[]), json_build_array(VARIADIC NULL::int[]),
    jsonb_build_object(VARIADIC NULL::text[]);

-- A function in SQL may return the whole row of a table with one column.
CREATE FUNCTION all_sites() RETURNS SETOF sites LANGUAGE sql AS 'SELECT sites FROM sites';
CREATE FUNCTION site_of(name text) RETURNS sites LANGUAGE sql AS 'SELECT ROW(name)::sites';
CREATE FUNCTION site_named(name text) RETURNS sites LANGUAGE sql AS 'SELECT name';
SELECT * FROM all_sites() ORDER BY name;
SELECT * FROM site_of('a') UNION ALL SELECT * FROM site_named('b') ORDER BY 1;

-- A result has the collation of its domain, unless an argument has one.
CREATE DOMAIN site_name AS text COLLATE "en-x-icu";
CREATE FUNCTION nth_name(n int) RETURNS site_name LANGUAGE sql AS $$SELECT (ARRAY['Zoo', 'apple'])[n]::site_name$$;
CREATE FUNCTION both_names() RETURNS SETOF site_name LANGUAGE plpgsql AS
    $$BEGIN RETURN NEXT 'Zoo'; RETURN NEXT 'apple'; END$$;
CREATE FUNCTION as_name(given text) RETURNS site_name LANGUAGE sql AS 'SELECT given::site_name';
SELECT nth_name(n) FROM generate_series(1, 2) n ORDER BY 1;
SELECT min(name), max(name) FROM both_names() name;
SELECT both_names() ORDER BY 1;
SELECT as_name(given COLLATE "C") FROM (VALUES ('apple'), ('Zoo')) v (given) ORDER BY 1;

-- The functions behind the operators of ranges and multiranges.
CREATE TABLE spans (id int, a int4range, b int4range);
INSERT INTO spans VALUES (1, '[1,5)', '[1,3)'), (2, '[1,3)', '[3,9)'), (3, '[4,6)', '[1,4)'), (4, '[2,4)', '[1,9)'),
    (5, 'empty', '[1,2)'), (6, NULL, '[1,2)');
ALTER TABLE spans ADD c int4multirange, ADD d int4multirange;
UPDATE spans SET c = multirange(a), d = multirange(b);
SELECT range_contains(a, b), range_contained_by(a, b), range_overlaps(a, b), range_before(a, b), range_after(a, b),
    range_overleft(a, b), range_overright(a, b), range_adjacent(a, b), range_contains_elem(a, 3),
    elem_contained_by_range(3, b), range_union(a, b), range_intersect(a, b), range_minus(a, b),
    multirange_contains_elem(c, 3), elem_contained_by_multirange(3, d), multirange_union(c, d),
    multirange_intersect(c, d), multirange_minus(c, d)
FROM spans ORDER BY id;
SELECT range_contains_multirange(a, d), multirange_contains_range(c, b), multirange_contains_multirange(c, d),
    range_contained_by_multirange(a, d), multirange_contained_by_range(c, b),
    multirange_contained_by_multirange(c, d), range_overlaps_multirange(a, d), multirange_overlaps_range(c, b),
    multirange_overlaps_multirange(c, d), range_before_multirange(a, d), multirange_before_range(c, b),
    multirange_before_multirange(c, d), range_after_multirange(a, d), multirange_after_range(c, b),
    multirange_after_multirange(c, d), range_overleft_multirange(a, d), multirange_overleft_range(c, b),
    multirange_overleft_multirange(c, d), range_overright_multirange(a, d), multirange_overright_range(c, b),
    multirange_overright_multirange(c, d), range_adjacent_multirange(a, d), multirange_adjacent_range(c, b),
    multirange_adjacent_multirange(c, d)
FROM spans ORDER BY id;
CREATE AGGREGATE shared_span (int4range) (sfunc = range_intersect, stype = int4range);
SELECT shared_span(a) FROM spans WHERE id IN (1, 4);
