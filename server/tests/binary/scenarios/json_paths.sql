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
