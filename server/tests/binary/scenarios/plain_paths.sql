-- Paths of members and comparisons with constants, on documents in which each member may be of any kind.
CREATE TABLE m (time int NOT NULL, g int, doc jsonb);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 100);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'g');
CREATE TABLE kinds AS SELECT n, v FROM jsonb_array_elements('[-81, -80.0, 1e30, "a", "{\"", "}", true, null, [], [-90, 5], {}, {"a": -99}, [{"a": 1}]]') WITH ORDINALITY AS e (v, n);
INSERT INTO m SELECT l.n * 13 + r.n, l.n % 3, jsonb_build_object('a', l.v, 'pad', repeat('{', r.n::int * 9), 'radio', jsonb_build_object('a', r.v, 'last', l.v), 'the last one', r.v)
  FROM kinds l, kinds r;
INSERT INTO m SELECT n, 0, v FROM kinds;
INSERT INTO m VALUES (0, 0, NULL);
SELECT p, count(*) FILTER (WHERE doc @? p::jsonpath), count(doc @? p::jsonpath), sum(length(jsonb_path_query_array(doc, p::jsonpath)::text))
  FROM m, unnest(ARRAY['$.radio.a ? (@ < -80)', '$.radio.a.a', '$.last', '$ ? (@.a == null || !(@.radio.a != "a"))."the last one"', '$.a ? (exists(@.a) && $.radio.a >= -80)',
  '$.a ? (@ == true)', '$ ? (!(@.a > 0))']) WITH ORDINALITY AS paths (p, n) GROUP BY n, p ORDER BY n;
SELECT count(*) FILTER (WHERE doc @@ '$.radio.a == -80'), count(doc @@ '$.radio.a == -80'), count(doc @@ '$.a > "" && $.missing < 1'), count(doc @@ '$.a') FROM m;
SELECT count(doc -> 'a'), count(doc -> 'last'), count(doc -> 'the last one'), count(doc -> 'radio' -> 'last') FROM m;
