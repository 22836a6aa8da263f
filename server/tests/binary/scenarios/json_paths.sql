-- SQL/JSON paths.
CREATE TABLE events (id int, body jsonb);
INSERT INTO events VALUES (1, '{"host": "web-1", "load": [0.5, 2, 7.25], "disk": {"free": 10, "parts": [{"n": "a"}, {"n": "b"}]}}'),
  (2, '{"host": "db-1", "load": 3, "disk": null}'), (3, '[{"host": "Web-2"}, 4, "x", [5]]'), (4, NULL), (5, '"a b"');
SELECT id, body @? '$.load[*] ? (@ > 2.5)', body @@ '$.load > 5', body @? 'strict $.disk.free', body @@ '$.host' FROM events;
SELECT id FROM events WHERE body @? '$.host ? (@ like_regex "^web" flag "i")';
SELECT id FROM events WHERE body @@ '$.host starts with "db" || exists($.disk.parts ? (@.n == "b"))';
SELECT id, jsonb_path_query(body, '$.load[last, 0 to 1]') FROM events;
SELECT id, jsonb_path_query_array(body, '$.*'), jsonb_path_query_array(body, 'strict $.**.n'),
  jsonb_path_query_array(body, '$.**{2 to last}'), jsonb_path_query_array(body, '$.**{last}') FROM events;
SELECT id, jsonb_path_query_first(body, '$.load.size() * 2 + 1 / 4', silent => true), jsonb_path_query_array(body, '$[*].type()') FROM events;
SELECT id, jsonb_path_query_array(body, '-$.load.floor()'), jsonb_path_query_array(body, '$.load.ceiling().abs()') FROM events;
SELECT id, jsonb_path_exists(body, '$.load ? (@ >= $low && !(@ > $"high"))', '{"low": 2, "high": 2}') FROM events;
SELECT id, jsonb_path_match(body, '($.host > 1) is unknown'), jsonb_path_match(body, '$.disk != null') FROM events;
SELECT jsonb_path_query('{"a b": "1.50e1"}', '$."a\u0020b".double() % 4');
SELECT jsonb_path_query(body, 'strict $.missing') FROM events WHERE id = 1;
--> error 2203A
SELECT jsonb_path_query(body, 'strict $.load[3]') FROM events WHERE id = 1;
--> error 22033
SELECT id FROM events WHERE jsonb_path_match(body, '$.load + 1 > 0 || $.host.abs() > 0') AND jsonb_path_exists(body, '$.host.abs()');
--> error 22036
SELECT jsonb_path_query(body, '$.load + 1') FROM events WHERE id = 1;
--> error 22038
SELECT jsonb_path_query('1', '$ / 0');
--> error 22012
SELECT jsonb_path_query('1', '$x', silent => true);
--> error 42704
SELECT '1'::jsonb @? '$.a ? (';
--> error 42601
SELECT '1'::jsonb @? '@ + 1';
--> error 42601

-- The methods datetime and keyvalue.
CREATE TABLE moments (n int, doc jsonb);
INSERT INTO moments VALUES (1, '"2024-03-31"'), (2, '"2024-03-31 01:30:00.25"'), (3, '"2024-03-31T03:30:00+2"'), (4, '"2024-03-31 00:10:00-05:30"'),
    (5, '"23:59:59"'), (6, '"07:00:00.5+01"'), (7, '"2024-02-30"'), (8, '17');
SELECT n, jsonb_path_query_first(doc, '$.datetime()', silent => true), jsonb_path_query_first(doc, '$.datetime().type()', silent => true) FROM moments ORDER BY n;
SELECT jsonb_path_query('["01.02.0044 BC", "1.2.2024 AD "]', '$.datetime("DD.MM.YYYY BC")');
SET TIME ZONE 'Europe/Berlin';
SELECT n, jsonb_path_match_tz(doc, '$.datetime() < $t.datetime()', '{"t": "2024-03-31 00:45:00+00"}') FROM moments ORDER BY n;
SET TIME ZONE 'UTC';
SELECT n, jsonb_path_query_tz(doc, '$ ? (@.datetime() < "2024-03-31 00:45:00+00".datetime())') FROM moments ORDER BY n;
SELECT doc @? '$ ? (@.datetime() < "2024-03-31 00:45:00+00".datetime())' FROM moments WHERE n = 1;
--> error 0A000
SELECT jsonb_path_query(doc, '$.datetime()') FROM moments WHERE n = 8;
--> error 22031
SELECT jsonb_path_query('"2024-03"', '$.datetime("YYYY-MM-DD")');
--> error 22007
SELECT jsonb_path_query('"2024/03"', '$.datetime("YYYY-MM")');
--> error 22007
SELECT jsonb_path_query_array('{"up": [1], "down": {"x": 2}}', '$.keyvalue()'),
    jsonb_path_query_array('[{"a": 1, "b": 5}, {"c": 7}]', '$.keyvalue() ? (@.value > 2).key'),
    jsonb_path_match('[{"a": 1}, {"a": 1}]', '$[0].keyvalue().id == $[1].keyvalue().id');
SELECT jsonb_path_query('1', '$.keyvalue()');
--> error 2203C
