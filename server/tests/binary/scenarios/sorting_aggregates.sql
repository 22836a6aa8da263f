-- Aggregates that sort their arguments, over types that are not held in their order.
CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad');
CREATE TYPE pair AS (n numeric, mood mood);
CREATE TABLE t (id int, k int, mood mood, moods mood[], pairs pair[], spans interval[], facts jsonb[]);
INSERT INTO t VALUES (1, 1, 'sad', '{sad}', '{"(10,sad)"}', '{1 mon}', '{10}'),
    (2, 1, 'glad', '{glad,sad}', '{"(9,glad)"}', '{40 days}', '{9}'), (3, 1, 'ok', '{ok}', '{"(10,ok)"}', '{20 days}', '{true}'),
    (4, 1, 'ok', NULL, NULL, NULL, NULL), (5, 2, 'glad', '{NULL}', '{NULL}', '{NULL}', '{}'),
    (6, 2, NULL, '{glad}', '{"(1,)"}', '{1 s}', '{1}'), (7, 3, NULL, NULL, NULL, NULL, NULL);
SELECT k, min(moods), max(moods), min(pairs), max(pairs), min(spans), max(spans), min(facts), max(facts) FROM t GROUP BY k;
SELECT max(DISTINCT moods), max(DISTINCT spans), min(spans) FILTER (WHERE id <> 6), max(DISTINCT mood ORDER BY mood) FROM t;
SELECT id, max(moods) OVER (), min(moods) OVER w, max(spans) OVER w, min(pairs) OVER (ORDER BY id) FROM t
WINDOW w AS (ORDER BY id ROWS 1 PRECEDING) ORDER BY 1;
SELECT array_agg(DISTINCT mood), array_agg(DISTINCT mood ORDER BY mood DESC), jsonb_agg(DISTINCT mood) FROM t;
SELECT k, percentile_disc(0.9) WITHIN GROUP (ORDER BY mood), percentile_disc(ARRAY[0, 1]) WITHIN GROUP (ORDER BY mood DESC),
    mode() WITHIN GROUP (ORDER BY mood), mode() WITHIN GROUP (ORDER BY moods) FROM t GROUP BY k ORDER BY 1;
--! SELECT first(id, mood), last(id, mood), last(id, pairs[1]), last(id, spans) FROM t WHERE k = 1;
--> 1|2|3|2
--! SELECT mode() WITHIN GROUP (ORDER BY pairs[1]) FROM t;
--> error 0A000
