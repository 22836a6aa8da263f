-- Calls and casts run only for the rows that reach them: by an index, beside locks and in outer LATERAL joins.
CREATE TABLE jobs (id int PRIMARY KEY, tags int[]);
INSERT INTO jobs VALUES (1, '{1,2}'), (2, '{}'), (3, NULL), (4, '{NULL}'), (5, '{5}');
CREATE SEQUENCE calls;
SELECT id FROM jobs WHERE nextval('calls') > 1 ORDER BY id LIMIT 2;
SELECT currval('calls');
SELECT id FROM jobs WHERE nextval('calls') % 2 = 1 ORDER BY id DESC LIMIT 1 FOR UPDATE;
SELECT id FROM jobs WHERE nextval('calls') > 0 ORDER BY id LIMIT 1 OFFSET 1 FOR UPDATE SKIP LOCKED;
SELECT nextval('calls') FROM jobs WHERE nextval('calls') > 0 LIMIT 1 FOR UPDATE SKIP LOCKED;
SELECT nextval('calls'), (SELECT count(*) FROM jobs j WHERE j.id = jobs.id) FROM jobs ORDER BY id LIMIT 1 OFFSET 2;
SELECT nextval('calls'), (SELECT count(*) FROM jobs) FROM jobs ORDER BY id OFFSET 3;
SELECT currval('calls');
CREATE TABLE copies (id int, earlier bigint);
CREATE FUNCTION copied(x int) RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM copies); END $$;
CREATE FUNCTION copied_rows(x int) RETURNS SETOF bigint LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT count(*) FROM copies HAVING x <> 2; END $$;
INSERT INTO copies SELECT id, copied(id) + id FROM jobs ORDER BY id DESC LIMIT 3 FOR UPDATE RETURNING *;
INSERT INTO copies SELECT * FROM (SELECT id, copied(id) FROM jobs WHERE id < 3 ORDER BY id FOR SHARE) s RETURNING *;
INSERT INTO copies SELECT id, c FROM jobs LEFT JOIN LATERAL copied(id) c ON true RETURNING earlier;
INSERT INTO copies SELECT g, c FROM generate_series(1, 3) g LEFT JOIN LATERAL copied_rows(g) c ON true RETURNING *;
SELECT id, t FROM jobs LEFT JOIN LATERAL unnest(tags) t ON true ORDER BY 1, 2;
SELECT id FROM jobs LEFT JOIN LATERAL unnest(tags) t ON true WHERE t IS NULL ORDER BY 1;
SELECT id, count(t), count(*) FROM jobs LEFT JOIN LATERAL generate_series(3, id) t ON true GROUP BY 1 ORDER BY 1;
SELECT id, t, n FROM jobs LEFT JOIN LATERAL unnest(tags) WITH ORDINALITY u (t, n) ON true ORDER BY 1, 2;
SELECT id, u FROM jobs LEFT JOIN LATERAL (SELECT unnest(tags), 1) u ON true ORDER BY 1, 2;
SELECT id, u, u IS NULL FROM jobs LEFT JOIN LATERAL (SELECT unnest(tags)) u ON true ORDER BY 1, 2;
SELECT id, u.* FROM jobs LEFT JOIN LATERAL unnest(tags, ARRAY[id] || tags) u ON true ORDER BY 1, 2, 3;
SELECT id, u.* FROM jobs LEFT JOIN LATERAL (SELECT id + 1, 7) u ON true ORDER BY 1;
SELECT g, n FROM generate_series(10, 30000, 3) WITH ORDINALITY s (g, n) WHERE n IN (1, 8193, 9997);
DO $$ DECLARE x bigint; BEGIN WITH gone AS (DELETE FROM copies RETURNING id) SELECT nextval('calls') INTO x FROM gone; END $$;
SELECT currval('calls'), (SELECT count(*) FROM copies);
UPDATE jobs SET tags = ARRAY[set_config('my.id', id::text, true)::int] RETURNING tags[1] - current_setting('my.id')::int;
INSERT INTO copies (id) SELECT 5000000000 FROM jobs WHERE id = 7;
--> error 22003
INSERT INTO copies (id) SELECT 5000000000 FROM jobs WHERE id = 7 LIMIT 3;
INSERT INTO copies (id) SELECT 5000000000 FROM jobs LIMIT 3;
--> error 22003
INSERT INTO copies SELECT 5000000000, unnest(tags) FROM jobs WHERE id = 7;
INSERT INTO copies (id) SELECT 5000000000 + extract(epoch FROM now()) FROM jobs WHERE id = 7;
UPDATE jobs SET id = 5000000000 + extract(epoch FROM now()) WHERE id = 7;
UPDATE jobs SET id = 5000000000 + extract(epoch FROM now()) WHERE id = 1;
--> error 22003
SELECT (5000000000 + extract(epoch FROM now()))::int FROM jobs WHERE id = 7;
SELECT CASE WHEN id = 7 THEN extract(epoch FROM now())::smallint END FROM jobs WHERE id = 1;
SELECT extract(epoch FROM now())::smallint FROM jobs;
--> error 22003
SELECT id FROM jobs WHERE id IN (SELECT j.id FROM jobs j JOIN LATERAL (SELECT max(id) AS id, j.tags FROM jobs) m ON m.id = j.id);

CREATE TABLE divisors (id int PRIMARY KEY, d int);
INSERT INTO divisors VALUES (1, 1), (2, 0), (3, 3);
CREATE FUNCTION is_safe(d int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RETURN d <> 0; END $$;
CREATE FUNCTION new_id() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN nextval('calls'); END $$;
SELECT id FROM divisors WHERE is_safe(d) ORDER BY 10 / d LIMIT 2 FOR UPDATE SKIP LOCKED;
SELECT id, 10 / d FROM divisors WHERE is_safe(d) ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED;
SELECT id, u FROM divisors LEFT JOIN LATERAL generate_series(1, 4 / d) u ON true WHERE id IN (SELECT id FROM divisors WHERE d <> 0) ORDER BY 1, 2;
SELECT id, u FROM divisors s, generate_series(1, 4 / d) u WHERE EXISTS (SELECT FROM divisors t WHERE t.d <> 0 AND t.id = s.id) ORDER BY 1, 2;
INSERT INTO copies WITH z AS (SELECT id, new_id() x FROM divisors ORDER BY id FOR UPDATE) SELECT a.x, b.x FROM z a JOIN z b USING (id) ORDER BY 1 RETURNING *;
INSERT INTO copies SELECT id, NULL FROM divisors ORDER BY id FOR UPDATE RETURNING *;
INSERT INTO copies SELECT '5', copied(id) FROM divisors FOR UPDATE RETURNING *;
