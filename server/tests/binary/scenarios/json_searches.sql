-- Keys and strings that look like other parts of a document, in documents long enough for a search of their text.
CREATE TABLE m (time int NOT NULL, g int, doc jsonb);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 100);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'g');
CREATE TABLE words AS SELECT row_number() OVER () AS n, w FROM unnest(ARRAY['key', '', 'k', '{', '}', ', ', '"key": 1', 'x"key', '\', E'\n', 'é', 'the longest key of all']) w;
INSERT INTO m SELECT l.n * 12 + r.n, l.n % 3,
  jsonb_build_object('a', jsonb_build_object(r.w, l.n, 'key', l.w), 'b', jsonb_build_array(l.w, jsonb_build_object('key', r.n), 1.50), l.w, r.w, 'padding', repeat('.', 40))
  FROM words l, words r;
INSERT INTO m VALUES (1, 0, '"key"'), (2, 0, '["key", {"key": 1}, 1.5]'), (3, 1, 'null'), (4, 1, NULL), (5, 2, '{}'), (6, 2, '[]');
SELECT count(doc -> 'key'), count(doc -> ''), count(doc -> '{'), count(doc -> ', '), count(doc -> 'x"key'), count(doc -> 'the longest key of all') FROM m;
SELECT time, doc ->> 'key', doc -> 'a' -> 'key', doc #>> '{b,1,key}', jsonb_extract_path(doc, 'a', 'k') FROM m WHERE time < 40 ORDER BY time;
SELECT w, count(doc -> w), count(*) FILTER (WHERE doc ? w), count(*) FILTER (WHERE doc -> 'b' ? w) FROM m, words GROUP BY n, w ORDER BY n;
SELECT count(*) FILTER (WHERE doc ? 'key'), count(*) FILTER (WHERE doc ?| '{k,é,NULL}'), count(*) FILTER (WHERE doc ?& '{a,key}'), count(*) FILTER (WHERE doc ?& '{}') FROM m;
SELECT count(*) FROM m WHERE doc ?| (SELECT array_agg(w || s) FROM words, unnest('{"",x}'::text[]) s);
SELECT count(*) FILTER (WHERE doc @> '{"key": "k"}'), count(*) FILTER (WHERE doc @> '{"a": {"key": "k"}, "b": [1.5]}'), count(*) FILTER (WHERE doc @> '"key"'),
  count(*) FILTER (WHERE doc @> '{"b": [{"key": 2.0}]}'), count(*) FILTER (WHERE doc @> '{}'), count(*) FILTER (WHERE doc <@ '["key", 1]') FROM m;
SELECT count(*) FROM m l, (SELECT doc - 'a' AS part FROM m WHERE time > 12) r WHERE l.doc @> r.part;
SELECT count(*) FILTER (WHERE doc @? '$.key'), count(*) FILTER (WHERE doc @? '$.a.k ? (@ > 5)'), count(*) FILTER (WHERE doc @? 'strict $.b[*].key'),
  count(*) FILTER (WHERE doc @@ '$.a.key == $.key'), count(*) FILTER (WHERE doc @? '$.b ? (@.key < $.a."")'), count(*) FILTER (WHERE doc @? '$.a ? ($.size() == 1)') FROM m;
SELECT jsonb_path_query(doc, 'strict $.a.missing') FROM m WHERE time = 20;
--> error 2203A
SELECT key, count(*), count(DISTINCT value) FROM m, jsonb_each(doc) WHERE time > 12 GROUP BY key ORDER BY key COLLATE "C";
SELECT r.key, count(*), sum((r.a ->> 'k')::int) FROM m, jsonb_to_record(doc) AS r (key text, a jsonb) WHERE time > 12 GROUP BY 1 ORDER BY r.key COLLATE "C";
SELECT r.key FROM m, jsonb_to_record(doc) AS r (key text) WHERE time IN (4, 5);
SELECT r.key FROM m, jsonb_to_record(doc) AS r (key text) WHERE time = 2;
--> error 22023
SELECT g, jsonb_object_agg(doc -> 'b' ->> 0, time ORDER BY time), jsonb_agg(doc -> 'key' ORDER BY time DESC) FILTER (WHERE time < 20) FROM m WHERE time > 12 GROUP BY g ORDER BY g;
SELECT to_jsonb('{-0,-0.5,1e300,1e-7,NaN}'::float8[]), to_jsonb(-0::float8), to_jsonb(E'\x01"\\é'::text), to_jsonb('{"b": 1,"a":1e2}'::json);
-- Ordered arrays and strings of groups.
SELECT g, array_agg(time ORDER BY doc ->> 'key' COLLATE "C" DESC NULLS LAST, time) FILTER (WHERE time < 30), array_agg(time ORDER BY time) FILTER (WHERE time = 5) FROM m GROUP BY g ORDER BY g;
SELECT g, string_agg(doc ->> 'k', '|' ORDER BY time DESC), string_agg(time::text, NULL ORDER BY time) FILTER (WHERE time < 3) FROM m GROUP BY g ORDER BY g;
