-- Inherited orders, infinite times, DISTINCT by keys, long rows and forward references.
CREATE TABLE m (time timestamptz NOT NULL, dev int, id int);
--! SELECT FROM create_hypertable('m', 'time', 'dev', 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev');
INSERT INTO m SELECT timestamptz '2024-01-01Z' + i * interval '1 min', i % 20, i FROM generate_series(1, 400) i;
CREATE TABLE t (id int, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 0);

SELECT id FROM m WHERE id = 7 UNION ALL SELECT -1 LIMIT (SELECT 1);
SELECT id FROM m WHERE id = 7 UNION ALL SELECT -1 OFFSET 1;
SELECT id, row_number() OVER () FROM (SELECT id FROM m WHERE id = 7 UNION ALL SELECT -1) x ORDER BY 1;
CREATE VIEW newest AS SELECT * FROM m ORDER BY time DESC;
SELECT (SELECT id FROM newest WHERE dev = t.id LIMIT t.id / t.id) FROM t ORDER BY t.id;
SELECT (SELECT id FROM newest WHERE dev = t.id AND random() < 2 LIMIT 1) FROM t ORDER BY t.id;
SELECT x.* FROM t, LATERAL (SELECT array_agg(id), array_agg(id ORDER BY id) FROM newest WHERE dev = t.id AND id < 70) x ORDER BY t.id;
SELECT extract(epoch FROM x), extract(year FROM x), extract(day FROM x) FROM (VALUES ('infinity'::timestamptz), ('2024-01-01')) v (x);
WITH RECURSIVE a AS (SELECT id FROM t), t AS (SELECT 7 AS id) SELECT * FROM a;
SELECT cardinality(array_agg(DISTINCT x)), json_array_length(json_agg(DISTINCT ROW(x))) FROM (VALUES (1.5), (1.50)) v (x);
CREATE TABLE periods AS SELECT * FROM (VALUES (1, 'infinity'::timestamptz, '-infinity'::date), (2, '2024-01-01 23:30Z', '2024-01-01'), (3, NULL, NULL)) v (id, until, since);
SELECT extract(epoch FROM until), extract(year FROM since), extract(day FROM until), extract(epoch FROM until)::float8 FROM periods ORDER BY id;
SELECT max(extract(epoch FROM until) / 60), count(*) FILTER (WHERE extract(year FROM until) > 2030) FROM periods;
SELECT extract(year FROM until)::int, to_timestamp(extract(epoch FROM until)) FROM periods WHERE id = 2;
SET timezone = 'Asia/Tokyo';
SELECT extract(isoyear FROM until), extract(julian FROM since) FROM periods ORDER BY id;
RESET timezone;
SELECT array_agg(DISTINCT x ORDER BY x DESC), array_agg(DISTINCT x), array_agg(DISTINCT x) FILTER (WHERE false) FROM (VALUES (interval '1 mon'), (NULL), ('40 days')) v (x);
SELECT (1, 1, 1, 1, 1, 1, 1, nullif(id, 3), 'a', 1.5) <= (1, 1, 1, 1, 1, 1, 1, 1, 'a', id) FROM t ORDER BY id;
CREATE VIEW ordered AS SELECT id, (id + floor(random()), NULL::int) < (2, 1) AS is_less FROM t;
SELECT * FROM ordered ORDER BY id;
