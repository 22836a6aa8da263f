//! PostgreSQL's functions and operators: every expected row and SQLSTATE is what PostgreSQL 15 answers to the same
//! statement, NULL as `-`.

use crate::common::{ServerNode, SqlClient};

async fn connect(node: &ServerNode) -> SqlClient {
    let sql = node.connect().await;
    sql.run("SET timezone = 'UTC'").await;
    sql
}

async fn check(sql: &SqlClient, cases: &[(&str, &[&str])]) {
    for (query, expected) in cases {
        assert_eq!(sql.rows(query).await, *expected, "{query}");
    }
}

#[tokio::test]
async fn arrays_have_their_functions() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT ARRAY[1,2] @> '{1}', '{1}' <@ ARRAY[1,2], ARRAY[1,2] && '{2,3}', ARRAY[1,2] && ARRAY[3], ARRAY[1,NULL] @> ARRAY[NULL]::int[]", &["t|t|t|f|f"]),
        ("SELECT array_position('{a,b,a}'::text[], 'a'), array_position('{a,b,a}'::text[], 'a', 2), array_position(ARRAY[1,NULL], NULL), array_position(ARRAY[1], 5)", &["1|3|2|-"]),
        ("SELECT array_positions('{1,2,1}'::int[], 1), array_positions('{1}'::int[], 2), array_remove('{1,2,1,NULL}'::int[], 1), array_remove('{1,NULL}'::int[], NULL)", &["{1,3}|{}|{2,NULL}|{1}"]),
        ("SELECT array_replace('{1,2,1}'::int[], 1, 9), trim_array('{1,2,3}'::int[], 2)", &["{9,2,9}|{1}"]),
        ("SELECT array_append(ARRAY[1,2], 3), array_prepend(0, ARRAY[1]), array_cat(ARRAY[1], ARRAY[2,3]), ARRAY[1] || 2, 0 || ARRAY[1], ARRAY[1] || '{2,3}'", &["{1,2,3}|{0,1}|{1,2,3}|{1,2}|{0,1}|{1,2,3}"]),
        ("SELECT array_to_string(ARRAY[1,NULL,3], ','), array_to_string(ARRAY[1,NULL,3], ',', '*'), string_to_array('a,b,', ','), string_to_array('abc', NULL)", &["1,3|1,*,3|{a,b,\"\"}|{a,b,c}"]),
        ("SELECT array_agg(DISTINCT x), array_agg(DISTINCT x ORDER BY x DESC) FROM (VALUES (2), (1), (NULL), (2)) v(x)", &["{1,2,NULL}|{NULL,2,1}"]),
        ("SELECT regexp_split_to_array('a1b22c', '[0-9]+')", &["{a,b,c}"]),
        ("SELECT num_nulls(1, NULL, 'a'), num_nonnulls(1, NULL, 'a'), width_bucket(5.5, ARRAY[1, 5, 9]), width_bucket(0, ARRAY[1, 5, 9])", &["1|2|2|0"]),
    ]).await;
}

#[tokio::test]
async fn cases_take_the_type_of_all_their_results() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT sum(CASE WHEN x IS NULL THEN '0' ELSE x END) FROM (VALUES (1.5)) a(x)", &["1.5"]),
        ("SELECT avg(CASE WHEN x > 1 THEN '2' WHEN x > 0 THEN x END) FROM (VALUES (1), (2)) a(x)", &["1.5000000000000000"]),
        ("SELECT date_trunc('month', CASE WHEN true THEN '2024-05-06' ELSE d END) FROM (VALUES (timestamp '2024-01-01')) a(d)", &["2024-05-01 00:00:00"]),
        ("SELECT CASE WHEN true THEN 'a' ELSE x END, CASE WHEN true THEN 'a' END, CASE x WHEN 'b' THEN 'c' ELSE NULL END FROM (VALUES ('b'::text)) a(x)", &["a|a|c"]),
        ("SELECT round(CASE WHEN false THEN x ELSE '2.567' END, 1) FROM (VALUES (1.5)) a(x)", &["2.6"]),
        ("SELECT CASE WHEN x = 1 THEN 'one' ELSE 'many' END, count(*) FROM (VALUES (1), (2), (3)) a(x) GROUP BY 1 ORDER BY 1", &["many|2", "one|1"]),
    ]).await;
}

#[tokio::test]
async fn deviations_keep_their_digits() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT var_pop(x), stddev_pop(x), var_samp(x) FROM (VALUES ('NaN'::float8)) q(x)", &["NaN|NaN|-"]),
        ("SELECT var_pop(x), stddev_pop(x) FROM (VALUES ('Infinity'::float8)) q(x)", &["NaN|NaN"]),
        ("SELECT var_pop(x), var_samp(x), stddev_samp(x), variance(x) FROM (VALUES (100000003::float8), (100000004), (100000006), (100000007)) v(x)", &["2.5|3.3333333333333335|1.8257418583505538|3.3333333333333335"]),
        ("SELECT k, stddev(x), var_pop(x) FROM (VALUES (1, 1::float8), (1, 3), (2, 5)) v(k, x) GROUP BY k ORDER BY k", &["1|1.4142135623730951|1", "2|-|0"]),
        ("SELECT x, stddev_pop(x) OVER (ORDER BY x ROWS 1 PRECEDING) FROM (VALUES (1::float8), (3), (7)) v(x)", &["1|0", "3|1", "7|2"]),
    ]).await;
}

#[tokio::test]
async fn bad_input_gets_postgresqls_sqlstate() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    for (query, state) in [
        ("SELECT 0x1F", "42601"),
        ("SELECT to_char(interval '1 day', 'Day')", "22007"),
        ("SELECT to_timestamp('x', 'YYYY')", "22007"),
        ("SELECT to_timestamp('2024-02-30', 'YYYY-MM-DD')", "22008"),
        ("SELECT to_timestamp('13:00 PM', 'HH12:MI PM')", "22007"),
        ("SELECT to_timestamp('2024 UTC', 'YYYY TZ')", "0A000"),
        ("SELECT to_char(1, '9.9.9')", "42601"),
        ("SELECT to_char(1, '9EEEE9')", "42601"),
        ("SELECT to_number('abc', '999')", "22P02"),
        ("SELECT to_number('X', 'RN')", "0A000"),
        ("SELECT '1'::jsonb - 'a'", "22023"),
        ("SELECT '{\"a\":1}'::jsonb - 1", "22023"),
        ("SELECT jsonb_set('1', '{b}', '9')", "22023"),
        ("SELECT jsonb_set('[]', '{b}', '9')", "22P02"),
        ("SELECT jsonb_insert('{\"a\":[1,2]}', '{a}', '9')", "22023"),
        ("SELECT jsonb_array_length('1')", "22023"),
        ("SELECT jsonb_array_length('{}')", "22023"),
        ("SELECT jsonb_object('{a,1,b}')", "2202E"),
        ("SELECT jsonb_build_object('a')", "22023"),
        ("SELECT jsonb_build_object(null, 1)", "22023"),
        ("SELECT jsonb_object_agg(null::text, 1)", "22023"),
        ("SELECT jsonb_array_elements('{}')", "22023"),
        ("SELECT jsonb_object_keys('[1]')", "22023"),
        ("SELECT jsonb_array_length('x'::text)", "42883"),
        ("SELECT '{a'::jsonb = '1'", "22P02"),
        ("SELECT pg_size_bytes('1 AB')", "22023"),
        ("SELECT percentile_disc(1.5) WITHIN GROUP (ORDER BY x) FROM (VALUES (1)) t(x)", "22003"),
        ("SELECT interval '1 day' / 0", "22012"),
        ("SELECT trim_array(ARRAY[1], 2)", "2202E"),
    ] {
        assert_eq!(sql.fail(query).await.0, state, "{query}");
    }
}

#[tokio::test]
async fn intervals_are_added_up_and_ordered() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT sum(i), avg(i) FROM (VALUES (interval '1 day'), ('2 hours'), (NULL)) t(i)", &["1 day 02:00:00|13:00:00"]),
        ("SELECT k, avg(i) FROM (VALUES (1, interval '1 mon'), (1, '1 day'), (2, '00:00:01')) t(k, i) GROUP BY k ORDER BY k", &["1|15 days 12:00:00", "2|00:00:01"]),
        ("SELECT sum(i) OVER (ORDER BY i ROWS 1 PRECEDING) FROM (VALUES (interval '1 day'), ('2 days'), ('3 days')) t(i)", &["1 day", "3 days", "5 days"]),
        ("SELECT interval '1 day' / 3, interval '1 mon 1 day' / 7, interval '1 day' / 0.5, interval '3 days' * 1.5", &["08:00:00|4 days 10:17:08.546743|2 days|4 days 12:00:00"]),
        ("SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY x), percentile_cont(0.5) WITHIN GROUP (ORDER BY x) FROM (VALUES (1), (2), (5), (9)) t(x)", &["2|3.5"]),
        ("SELECT percentile_disc(0.25) WITHIN GROUP (ORDER BY x DESC), mode() WITHIN GROUP (ORDER BY x) FROM (VALUES ('a'), ('b'), ('c'), ('b')) t(x)", &["c|b"]),
        ("SELECT percentile_disc(array[0, 0.5, 1]) WITHIN GROUP (ORDER BY x), percentile_cont(array[0.25, 0.75]) WITHIN GROUP (ORDER BY x) FROM (VALUES (1), (2), (3)) t(x)", &["{1,2,3}|{1.5,2.5}"]),
        ("SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY i) FROM (VALUES (interval '1 day'), ('2 days')) t(i)", &["1 day 12:00:00"]),
        ("SELECT k, percentile_disc(0.5) WITHIN GROUP (ORDER BY x) FROM (VALUES (1, 3), (1, 1), (2, 7)) t(k, x) GROUP BY k ORDER BY k", &["1|1", "2|7"]),
        ("SELECT mode() WITHIN GROUP (ORDER BY x), percentile_disc(0.5) WITHIN GROUP (ORDER BY x) FROM (VALUES (1)) t(x) WHERE x > 1", &["-|-"]),
        ("SELECT (date '2001-02-16', date '2001-12-21') OVERLAPS (date '2001-10-30', date '2002-10-30'), (date '2001-02-16', interval '100 days') OVERLAPS (date '2001-10-30', date '2002-10-30')", &["t|f"]),
        ("SELECT (time '10:00', time '11:00') OVERLAPS (time '10:30', time '12:00'), (timestamp '2024-01-01', NULL) OVERLAPS (timestamp '2024-01-01', timestamp '2024-01-02')", &["t|-"]),
        ("SELECT timestamptz '2024-01-01 12:00+00' AT TIME ZONE INTERVAL '02:30', timestamp '2024-01-01 12:00' AT TIME ZONE INTERVAL '-05:00'", &["2024-01-01 14:30:00|2024-01-01 17:00:00+00"]),
    ]).await;
}

#[tokio::test]
async fn jsonb_functions_match_postgresql() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT jsonb_typeof('null'), jsonb_typeof('1.5'), jsonb_typeof('\"a\"'), jsonb_typeof('[]'), jsonb_typeof('{}'), jsonb_typeof('true')", &["null|number|string|array|object|boolean"]),
        ("SELECT jsonb_array_length('[1,[2,3],\"a,b\"]'), json_array_length('[]')", &["3|0"]),
        ("SELECT jsonb_build_array(1, 'a', null, true, 1.50, '{\"x\":1}'::jsonb, array[1,2]), jsonb_build_array()", &["[1, \"a\", null, true, 1.50, {\"x\": 1}, [1, 2]]|[]"]),
        ("SELECT jsonb_build_object('a', 1, 'b', null, 3, array[1,2], 't', timestamp '2024-01-02 03:04:05.6', 'd', date '2024-01-01', 'i', interval '1 day', 'f', 'NaN'::float8, 'g', 1e30::float8)", &["{\"3\": [1, 2], \"a\": 1, \"b\": null, \"d\": \"2024-01-01\", \"f\": \"NaN\", \"g\": 1000000000000000000000000000000, \"i\": \"1 day\", \"t\": \"2024-01-02T03:04:05.6\"}"]),
        ("SELECT jsonb_object('{a,1,b,2}'), jsonb_object('{a,b}', '{1,null}')", &["{\"a\": \"1\", \"b\": \"2\"}|{\"a\": \"1\", \"b\": null}"]),
        ("SELECT jsonb_extract_path('{\"a\":{\"b\":1}}', 'a', 'b'), jsonb_extract_path_text('{\"a\":{\"b\":\"x\"}}', 'a', 'b')", &["1|x"]),
        ("SELECT jsonb_set('{\"a\":[1,2]}', '{a,5}', '9'), jsonb_set('{\"a\":[1,2]}', '{b}', '9'), jsonb_set('{\"a\":[1,2]}', '{b}', '9', false), jsonb_set('{\"a\":{\"b\":[{}]}}', '{a,b,0,x}', '9')", &["{\"a\": [1, 2, 9]}|{\"a\": [1, 2], \"b\": 9}|{\"a\": [1, 2]}|{\"a\": {\"b\": [{\"x\": 9}]}}"]),
        ("SELECT jsonb_insert('{\"a\":[1,2]}', '{a,0}', '9'), jsonb_insert('{\"a\":[1,2]}', '{a,0}', '9', true)", &["{\"a\": [9, 1, 2]}|{\"a\": [1, 9, 2]}"]),
        ("SELECT jsonb_strip_nulls('{\"a\":null,\"b\":[null,{\"c\":null}]}')", &["{\"b\": [null, {}]}"]),
        ("SELECT jsonb_pretty('{\"a\":{},\"b\":[1,{\"x\":null}]}')", &["{\n    \"a\": {\n    },\n    \"b\": [\n        1,\n        {\n            \"x\": null\n        }\n    ]\n}"]),
        ("SELECT to_jsonb(1), to_jsonb('a'::text), to_jsonb(null::int), to_jsonb(array['a','b']), to_jsonb(true)", &["1|\"a\"|-|[\"a\", \"b\"]|true"]),
        ("SELECT jsonb_agg(x ORDER BY x DESC), jsonb_agg(DISTINCT x), jsonb_agg(x ORDER BY x DESC) FILTER (WHERE x > 1) FROM (VALUES (1), (2), (2), (NULL)) t(x)", &["[null, 2, 2, 1]|[1, 2, null]|[2, 2]"]),
        ("SELECT jsonb_agg(jsonb_build_object('k', k, 'v', v) ORDER BY k) FROM (VALUES (1, 'a'), (2, 'b')) t(k, v)", &["[{\"k\": 1, \"v\": \"a\"}, {\"k\": 2, \"v\": \"b\"}]"]),
        ("SELECT jsonb_object_agg(k, v) FROM (VALUES ('b', 1), ('a', 2), ('b', 3)) t(k, v)", &["{\"a\": 2, \"b\": 3}"]),
        ("SELECT k, jsonb_agg(v ORDER BY v) FROM (VALUES (1, 'b'), (1, 'a'), (2, NULL)) t(k, v) GROUP BY k ORDER BY k", &["1|[\"a\", \"b\"]", "2|[null]"]),
        ("SELECT jsonb_agg(x) FROM (VALUES (1)) t(x) WHERE x > 5", &["-"]),
        ("SELECT to_jsonb(q), row_to_json(q)::jsonb FROM (VALUES (1, 'a')) q(x, y)", &["{\"x\": 1, \"y\": \"a\"}|{\"x\": 1, \"y\": \"a\"}"]),
        ("SELECT jsonb_agg(q ORDER BY x) FROM (VALUES (2, 'b'), (1, 'a')) q(x, y)", &["[{\"x\": 1, \"y\": \"a\"}, {\"x\": 2, \"y\": \"b\"}]"]),
        ("SELECT jsonb_agg(t) FROM (SELECT 1 AS a, timestamp '2024-01-01' AS b) t", &["[{\"a\": 1, \"b\": \"2024-01-01T00:00:00\"}]"]),
    ]).await;
}

#[tokio::test]
async fn jsonb_has_its_operators() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT '{\"a\":1,\"b\":{\"c\":[1,2]}}'::jsonb @> '{\"b\":{\"c\":[2]}}', '{\"a\":1}'::jsonb <@ '{\"a\":1,\"b\":2}', '[1,2]'::jsonb @> '1', '1'::jsonb @> '[1]'", &["t|t|t|f"]),
        ("SELECT '{\"a\":1}'::jsonb ? 'a', '[\"a\"]'::jsonb ? 'b', '{\"a\":1}'::jsonb ?| array['x','a'], '{\"a\":1}'::jsonb ?& array['x','a']", &["t|f|t|f"]),
        ("SELECT '{\"a\":1,\"b\":2}'::jsonb || '{\"b\":3,\"cc\":4}', '[1]'::jsonb || '2', '1'::jsonb || '{\"a\":1}', '[]'::jsonb || '{}'", &["{\"a\": 1, \"b\": 3, \"cc\": 4}|[1, 2]|[1, {\"a\": 1}]|[{}]"]),
        ("SELECT '{\"a\":1,\"b\":2}'::jsonb - 'a', '[\"a\",\"b\"]'::jsonb - 'a', '[\"a\",\"b\"]'::jsonb - 1, '[\"a\",\"b\"]'::jsonb - (-1), '{\"a\":1,\"b\":2}'::jsonb - array['a','c']", &["{\"b\": 2}|[\"b\"]|[\"a\"]|[\"a\"]|{\"b\": 2}"]),
        ("SELECT '{\"a\":[1,2,{\"b\":3}]}'::jsonb #- '{a,2,b}', '{\"a\":[1,2]}'::jsonb #- '{a,-1}', '{\"a\":[1,2]}'::jsonb #- '{}'", &["{\"a\": [1, 2, {}]}|{\"a\": [1]}|{\"a\": [1, 2]}"]),
        ("SELECT '{\"a\":[1,{\"b\":\"x\"}]}'::jsonb #> '{a,1}', '{\"a\":[1,{\"b\":\"x\"}]}'::jsonb #>> '{a,1,b}', '[1,2]'::jsonb -> -1, '{\"a\":null}'::jsonb ->> 'a', '{\"a\":null}'::jsonb -> 'a'", &["{\"b\": \"x\"}|x|2|-|null"]),
        ("SELECT j -> 'a' -> 0, (j ->> 'n')::int + 1 FROM (VALUES ('{\"a\":[\"x\"],\"n\":\"41\"}'::jsonb)) t(j)", &["\"x\"|42"]),
        ("SELECT id FROM (VALUES (1, '{\"tags\":[\"x\",\"y\"]}'::jsonb), (2, '{\"tags\":[]}')) t(id, j) WHERE j @> '{\"tags\":[\"y\"]}'", &["1"]),
    ]).await;
}

#[tokio::test]
async fn jsonb_is_compared_by_its_value() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT '{\"a\":1}'::jsonb = '{\"a\":1}', '{\"a\": 1, \"bb\": 2}'::jsonb = '{\"bb\":2,\"a\":1.0}', '1'::jsonb <> '1.0', '10'::jsonb < '9'", &["t|t|f|f"]),
        ("SELECT j FROM (VALUES ('{\"a\":1}'::jsonb), ('[1]')) t(j) WHERE j IN ('{\"a\":1}', '{\"b\":2}')", &["{\"a\": 1}"]),
        ("SELECT count(*) FROM (SELECT DISTINCT j FROM (VALUES ('1'::jsonb), ('1.0'), ('[1.0]'), ('[1]')) t(j)) x", &["2"]),
        ("SELECT count(*), count(DISTINCT j) FROM (VALUES ('1'::jsonb), ('1.0'), ('2')) t(j)", &["3|2"]),
        ("SELECT count(*) FROM (VALUES ('1'::jsonb), ('1.0'), ('2')) t(j) GROUP BY j ORDER BY j", &["2", "1"]),
        ("SELECT j FROM (VALUES ('[]'::jsonb), ('null'), ('1'), ('\"a\"'), ('true'), ('[1]'), ('{}'), ('[1, 2]'), ('10'), ('9'), ('-1.5')) t(j) ORDER BY j", &["[]", "null", "\"a\"", "-1.5", "1", "9", "10", "true", "[1]", "[1, 2]", "{}"]),
        ("SELECT a.j, b.k FROM (VALUES ('1'::jsonb), ('{\"a\": 2}')) a(j) JOIN (VALUES ('1.00'::jsonb, 1), ('{\"a\":2.0}', 2)) b(j, k) ON a.j = b.j ORDER BY b.k", &["1|1", "{\"a\": 2}|2"]),
        ("SELECT k FROM (VALUES ('1'::jsonb)) a(j) JOIN (VALUES ('1.00'::jsonb, 7)) b(j, k) USING (j)", &["7"]),
        ("SELECT j FROM (VALUES ('{\"a\":1}'::jsonb)) t(j) WHERE j -> 'a' = '1' AND j ->> 'a' = '1'", &["{\"a\": 1}"]),
        ("SELECT '{\"a\":1}'::jsonb IS DISTINCT FROM '{\"a\":1.0}', '2'::jsonb BETWEEN '1' AND '10'", &["f|t"]),
        ("SELECT row_number() OVER (PARTITION BY j ORDER BY k) FROM (VALUES ('1'::jsonb, 1), ('1.0', 2)) t(j, k)", &["1", "2"]),
        ("SELECT pg_typeof(CASE WHEN true THEN '{}'::jsonb END), pg_typeof(coalesce('{}'::jsonb, '[]'))", &["jsonb|jsonb"]),
        ("SELECT DISTINCT ON (j) x FROM (VALUES ('1'::jsonb, 2), ('1.0', 1), ('2', 3)) t(j, x) ORDER BY j, x", &["1", "3"]),
    ]).await;
}

#[tokio::test]
async fn numbers_are_written_by_templates() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT to_char(-0.1, '99.99'), to_char(-0.1, 'FM9.99'), to_char(12, '9990999.9'), to_char(12, 'FM9990999.9'), to_char(485, '999'), to_char(-485, '999')", &["  -.10|-.1|    0012.0|0012.| 485|-485"]),
        ("SELECT to_char(1485, '9,999'), to_char(3148.5, '9G999D999'), to_char(-485, '999S'), to_char(-485, '999MI'), to_char(485, 'PL999'), to_char(-485, '9SG99'), to_char(-485, '999PR')", &[" 1,485| 3,148.500|485-|485-|+ 485|4-85|<485>"]),
        ("SELECT to_char(485, 'RN'), to_char(5.2, 'FMRN'), to_char(482, '999th'), to_char(12.45, '99V9'), to_char(0.0004859, '9.99EEEE'), to_char(1234, '999')", &["        CDLXXXV|V| 482nd| 125| 4.86e-04| ###"]),
        ("SELECT to_char(1234567.891, 'FM999,999,999.00'), to_char(0.5::float8, 'FM990.00'), to_char('NaN'::float8, '999'), to_char(1e20::float8, '9.99EEEE'), to_char(125.8::real, '999D9')", &["1,234,567.89|0.50| NaN| 1.00e+20| 125.8"]),
        ("SELECT to_char(1234567890123, '9999999999999'), to_char(7, '000'), to_char(5, 'FM000'), to_char(0, '9.9'), to_char(0, 'FM9.9'), to_char(1, '')", &[" 1234567890123| 007|005|  .0|0.|"]),
        ("SELECT to_number('12,454.8-', '99G999D9S'), to_number('-34,338,492.654', '99G999G999D999'), to_number('<564646.654>', '999999.999PR'), to_number('$1,234.56', 'L9,999.99')", &["-12454.8|-34338492.654|-564646.654|1234.56"]),
    ]).await;
}

#[tokio::test]
async fn prefix_operators_bind_as_in_postgresql() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(
        &sql,
        &[
            ("SELECT -2 ^ 2, |/ 9 + 7, ~1 + 1, -2 ^ 2 * 3", &["4|4|-3|12"]),
            ("SELECT - 5 % 3, @ -5 + 3, |/ 9 + 7, -(-3), - -3, +4 - -4", &["-2|2|4|3|3|8"]),
            ("SELECT -x ^ 2, ~x, - x * x FROM (VALUES (3)) a(x)", &["9|-4|-9"]),
            ("SELECT ~1 | 4, 2 ^ 3 ^ 2, -1 IS NULL, NOT -1 > 0", &["-2|64|f|t"]),
            (
                "SELECT 2 BETWEEN SYMMETRIC 3 AND 1, 2 NOT BETWEEN SYMMETRIC 3 AND 1, 2 BETWEEN ASYMMETRIC 1 AND 3",
                &["t|f|t"],
            ),
            ("SELECT x FROM (VALUES (1), (2), (5)) a(x) WHERE x BETWEEN SYMMETRIC 3 AND 1 AND x > 1", &["2"]),
        ],
    )
    .await;
}

#[tokio::test]
async fn reals_stay_reals() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT sum(x) FROM (VALUES (0.1::real)) a(x)", &["0.1"]),
        ("SELECT sum(x) OVER (), x FROM (VALUES (0.5::real), (0.25)) a(x)", &["0.75|0.5", "0.75|0.25"]),
        ("SELECT k, sum(x), count(*) FROM (VALUES (1, 0.5::real), (1, 0.25), (2, 1)) a(k, x) GROUP BY k HAVING sum(x) > 0.1 ORDER BY k", &["1|0.75|2", "2|1|1"]),
        ("SELECT coalesce(x, 0.1), greatest(x, 0.1), CASE WHEN x IS NULL THEN 0.3 ELSE x END FROM (VALUES (0.2::real), (NULL)) a(x)", &["0.2|0.2|0.2", "0.1|0.1|0.3"]),
        ("SELECT 0.1::real AS x UNION ALL SELECT 0.2 UNION ALL SELECT 3 ORDER BY x", &["0.1", "0.2", "3"]),
        ("SELECT x FROM (VALUES (0.1::real), (0.2), (0.3)) a(x) WHERE x IN (0.1, 0.2)", &["0.1", "0.2"]),
        ("SELECT x FROM (VALUES (0.1::real), (0.25)) a(x) WHERE x IN (0.25)", &["0.25"]),
        ("SELECT avg(x), max(x), x * 2 FROM (VALUES (0.5::real)) a(x) GROUP BY x", &["0.5|0.5|1"]),
        ("SELECT pg_typeof(sum(x)), pg_typeof(avg(x)), pg_typeof(coalesce(min(x), 0.1)) FROM (VALUES (0.1::real)) a(x)", &["real|double precision|real"]),
    ]).await;
}

#[tokio::test]
async fn set_returning_functions_give_rows() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT * FROM jsonb_array_elements('[1,\"a\",null]')", &["1", "\"a\"", "null"]),
        ("SELECT value ->> 'a' FROM jsonb_array_elements('[{\"a\":1},{\"a\":2}]')", &["1", "2"]),
        ("SELECT e ->> 'a' FROM jsonb_array_elements('[{\"a\":1},{\"a\":2}]') e", &["1", "2"]),
        ("SELECT jsonb_array_elements('[1,2]'), jsonb_array_elements_text('[\"a\",null]')", &["1|a", "2|-"]),
        ("SELECT * FROM jsonb_each('{\"a\":{\"x\":1},\"b\":null}')", &["a|{\"x\": 1}", "b|null"]),
        ("SELECT key, value FROM jsonb_each_text('{\"a\":\"x\",\"b\":null}') ORDER BY key DESC", &["b|-", "a|x"]),
        ("SELECT k FROM jsonb_object_keys('{\"bb\":1,\"a\":2}') k", &["a", "bb"]),
        ("SELECT id, e FROM (VALUES (1, '[\"x\",\"y\"]'::jsonb), (2, '[]'), (3, '[\"z\"]')) t(id, j), jsonb_array_elements_text(t.j) e ORDER BY id, e", &["1|x", "1|y", "3|z"]),
        ("SELECT t.id, x.key, x.value FROM (VALUES (1, '{\"a\":1,\"b\":2}'::jsonb)) t(id, j) CROSS JOIN LATERAL jsonb_each(j) x ORDER BY 2", &["1|a|1", "1|b|2"]),
        ("SELECT t.id, v FROM (VALUES (1, '{5,6}'::int[]), (2, '{7}')) t(id, a), unnest(t.a) v ORDER BY v", &["1|5", "1|6", "2|7"]),
        ("SELECT string_to_table('a,b', ',')", &["a", "b"]),
        ("SELECT s FROM string_to_table('a,,b', ',', '') s", &["a", "-", "b"]),
        ("SELECT regexp_split_to_table('a1b22c', '[0-9]+')", &["a", "b", "c"]),
        ("SELECT regexp_matches('foobarbequebaz', '(b[^b]+)(b[^b]+)'), regexp_matches('ab', 'x')", &["{bar,beque}|-"]),
        ("SELECT m[1] FROM regexp_matches('a1b2', '([a-z])[0-9]', 'g') m", &["a", "b"]),
        ("SELECT * FROM unnest('{1,2}'::int[], '{a,b,c}'::text[]) AS t(x, y)", &["1|a", "2|b", "-|c"]),
        ("SELECT * FROM unnest('{a,b}'::text[]) WITH ORDINALITY AS t(v, n)", &["a|1", "b|2"]),
        ("SELECT generate_subscripts('{5,6}'::int[], 1)", &["1", "2"]),
        ("SELECT unnest('{3,4}'::int[]) + 1", &["4", "5"]),
    ]).await;
}

#[tokio::test]
async fn left_right_and_size_functions() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT left('abc', 1) || 'x', right('abc', 2) || 'x', left('abc', -1), right('abc', -1), concat(left('ab', 1), 'y'), left('abc', 1) LIKE 'a%'", &["ax|bcx|ab|bc|ay|t"]),
        ("SELECT left(t, 2) || '-', upper(right(t, 1)), count(*) FROM (VALUES ('abc'), ('abd')) a(t) GROUP BY 1, 2 ORDER BY 2", &["ab-|C|1", "ab-|D|1"]),
        ("SELECT pg_size_pretty(0::bigint), pg_size_pretty(10240::bigint), pg_size_pretty(-20480::bigint), pg_size_pretty(10737418239), pg_size_pretty(1.5)", &["0 bytes|10 kB|-20 kB|10 GB|1.5 bytes"]),
        ("SELECT pg_size_bytes('1.5 GB'), pg_size_bytes(' 10 kb '), pg_size_bytes('7')", &["1610612736|10240|7"]),
        ("SELECT width_bucket(5.35, 0.024, 10.06, 5), width_bucket(now(), array[now() - interval '1 day', now()])", &["3|2"]),
    ]).await;
}

#[tokio::test]
async fn subscripts_outside_of_an_array_are_null() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT (ARRAY[1,2])[-1], (ARRAY[1,2])[0], (ARRAY[1,2])[1], (ARRAY[1,2])[3]", &["-|-|1|-"]),
        ("SELECT a[i - 3], a[i] FROM (VALUES ('{5,6,7}'::int[], 2)) t(a, i)", &["-|6"]),
        ("SELECT (ARRAY[1,2,3])[-2:-1], (ARRAY[1,2,3])[2:3], (ARRAY[1,2,3])[2:], (ARRAY[1,2,3])[:2], (ARRAY[1,2,3])[5:9]", &["{}|{2,3}|{2,3}|{1,2}|{}"]),
        ("SELECT (string_to_array('a,b', ','))[-1], (string_to_array('a,b', ','))[2]", &["-|b"]),
        ("SELECT (array_agg(x ORDER BY x DESC))[1] FROM (VALUES (1), (2)) a(x)", &["2"]),
        ("SELECT ('{\"a\": [1, {\"b\": 2}]}'::jsonb)['a'][1]['b'], ('[1, 2]'::jsonb)[-1]", &["2|2"]),
    ]).await;
}

#[tokio::test]
async fn strings_are_parsed_by_templates() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT to_date('05 Dec 2000', 'DD Mon YYYY'), to_date('20240229', 'YYYYMMDD'), to_date('95-7-4', 'YY-MM-DD'), to_date('2024 60', 'YYYY DDD')", &["2000-12-05|2024-02-29|1995-07-04|2024-02-29"]),
        ("SELECT to_timestamp('2024-02-29 13:05:09.25', 'YYYY-MM-DD HH24:MI:SS.MS'), to_timestamp('2011-12-18 11:38 PM', 'YYYY-MM-DD HH12:MI PM')", &["2024-02-29 13:05:09.25+00|2011-12-18 23:38:00+00"]),
        ("SELECT to_timestamp('2011-12-18 11:38 -05', 'YYYY-MM-DD HH24:MI TZH'), to_timestamp('2011-12-18 11:38+05:20', 'YYYY-MM-DD HH24:MITZH:TZM')", &["2011-12-18 16:38:00+00|2011-12-18 06:18:00+00"]),
        ("SELECT to_date('2005-1-6', 'IYYY-IW-ID'), to_date('1,999 xii 31st', 'Y,YYY rm DDth'), to_date('44-02-01 BC', 'YYYY-MM-DD BC'), to_date('2451187', 'J')", &["2005-01-08|1999-12-31|0044-02-01 BC|1999-01-08"]),
        ("SELECT to_timestamp('  20050302', 'YYYYMMDD'), to_timestamp('2005-03-02', 'YYYY MM DD'), to_timestamp('2005/03/02 5', 'YYYY-MM-DD HH'), to_timestamp(1284352323.5)", &["2005-03-02 00:00:00+00|2005-03-02 00:00:00+00|2005-03-02 05:00:00+00|2010-09-13 04:32:03.5+00"]),
        ("SELECT to_date('21 9', 'CC YY'), to_date('2001-02', 'YYYY-MM'), to_timestamp('12:30', 'HH24:MI'), to_timestamp('2024-1-1 07.5', 'YYYY-MM-DD SS.MS')", &["2009-01-01|2001-02-01|0001-01-01 12:30:00+00 BC|2024-01-01 00:00:07.5+00"]),
    ]).await;
}

#[tokio::test]
async fn times_are_written_by_templates() {
    let node = ServerNode::start();
    let sql = connect(&node).await;
    check(&sql, &[
        ("SELECT to_char(timestamp '2024-02-29 13:05:09.123456', 'YYYY-MM-DD HH24:MI:SS.US HH12 AM a.m. MS FF3')", &["2024-02-29 13:05:09.123456 01 PM p.m. 123 123"]),
        ("SELECT to_char(timestamp '2024-02-29 13:05:09', 'Day, DD Month YYYY|FMDay, FMDD FMMonth YYYY|DY dy Dy|MON mon Mon')", &["Thursday , 29 February  2024|Thursday, 29 February 2024|THU thu Thu|FEB feb Feb"]),
        ("SELECT to_char(timestamp '2024-02-09 03:05:09', 'DDth FMDDTH Q CC W WW IW IYYY-\"W\"IW-ID DDD IDDD J SSSS Y,YYY RM rm')", &["09th 9TH 1 21 2 06 06 2024-W06-5 040 040 2460350 11109 2,024 II   ii  "]),
        ("SELECT to_char(timestamp '2024-01-01', '\"Day\" \\\"D\\\" \\x'), to_char(timestamp 'infinity', 'YYYY'), to_char(timestamp '2024-01-01', '')", &["Day \"2\" \\x|-|-"]),
        ("SELECT to_char(timestamp '0044-03-15 BC', 'YYYY BC b.c. CC'), to_char(date '2024-07-04', 'FMDay'), to_char(time '12:34:56', 'HH24:MI')", &["0044 BC b.c. -01|Thursday|12:34"]),
        ("SELECT to_char(timestamptz '2024-07-01 12:00+00', 'HH24 TZ tz OF TZH TZM'), to_char(timestamp '2024-07-01 12:00', 'HH24 TZ|OF')", &["12 UTC utc +00 +00 00|12 |+00"]),
        ("SELECT to_char(interval '14 mon -3 days 25:01:01', 'YYYY MM DD HH24:MI:SS'), to_char(interval '90 minutes', 'FMHH24:MI')", &["0001 02 -3 25:01:01|1:30"]),
        ("SELECT to_char(x, 'YYYY-MM') AS m, count(*) FROM (VALUES (timestamp '2024-01-05'), ('2024-01-09'), ('2024-02-01')) t(x) GROUP BY m ORDER BY m", &["2024-01|2", "2024-02|1"]),
    ]).await;
}
