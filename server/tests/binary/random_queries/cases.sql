-- Queries whose answers once differed from PostgreSQL's, one a line, over the tables of tables.rs.

-- Groups over a join with a subquery that is unique in one of their keys
SELECT k, count(*) FROM (SELECT d.k, m.v FROM (SELECT k FROM a GROUP BY k) d, m GROUP BY 1,2) q GROUP BY k;
SELECT DISTINCT k FROM (SELECT d.k, m.v FROM (SELECT k FROM a GROUP BY k) d, m GROUP BY 1,2) q;
SELECT k, v FROM (SELECT d.k, m.v FROM (SELECT k FROM a GROUP BY k) d, m GROUP BY 1,2) q ORDER BY k, v DESC LIMIT 2;
SELECT count(*) FROM (SELECT d.k, m.v FROM (SELECT k FROM a GROUP BY k) d, m GROUP BY 1,2) q GROUP BY k, v;
SELECT b.id FROM b LEFT JOIN (SELECT d.k, m.v FROM (SELECT k FROM a GROUP BY k) d, m GROUP BY 1,2) q ON q.k = b.k;
SELECT k, sum(v) OVER (ORDER BY k) FROM (SELECT d.k, m.v FROM (SELECT k FROM a GROUP BY k) d, m GROUP BY 1,2) q;
SELECT (SELECT count(*) FROM (SELECT 1 FROM a r1 JOIN (SELECT DISTINCT r0.v + k AS v FROM m) r2 ON r1.v = 3 GROUP BY r2.v) q) FROM a r0;
SELECT k, v FROM (SELECT DISTINCT d.k, m.v FROM (SELECT DISTINCT k FROM a) d, m) q ORDER BY k, v DESC LIMIT 2;
WITH d AS (SELECT k FROM a GROUP BY k) SELECT d.k, v, count(*) FROM d, m GROUP BY 1, 2 ORDER BY 1, 2 DESC LIMIT 2;

-- Set operations that count equal rows
SELECT f FROM m EXCEPT ALL SELECT 0.5::float8;
SELECT k FROM e INTERSECT ALL SELECT 4;
SELECT DISTINCT 1, interval '31 days', v FROM b EXCEPT ALL SELECT 1, interval '1 day', id FROM a;
SELECT n, j, i, r FROM e EXCEPT ALL SELECT DISTINCT n, j, i, r FROM e;
SELECT k, (SELECT count(*) FROM (SELECT k FROM e EXCEPT ALL SELECT a.k) q) FROM a;

-- Values that are compared by a key
SELECT '10'::jsonb > ALL (SELECT '9'::jsonb), '1.0'::jsonb IN (SELECT '1'::jsonb);
SELECT k FROM e WHERE i IN (SELECT interval '24 hours') OR i > ANY (SELECT interval '800 hours');
SELECT k FROM c WHERE (k, n) NOT IN (SELECT k, n / 1 FROM a WHERE k + n > 0) OR n > ALL (SELECT n / 4 FROM a WHERE n > 0);
SELECT max(x), min(x), greatest(interval '1 day', '30 hours') FROM (VALUES (interval '1 day'), ('30 hours')) q(x);
SELECT max(i) OVER (ORDER BY k, i ROWS 2 PRECEDING), rank() OVER (ORDER BY i) FROM e;
SELECT greatest('9'::jsonb, '10'::jsonb), least(j, '10') FROM e;

-- Types that DataFusion takes for text
SELECT j FROM e UNION ALL SELECT DISTINCT CASE WHEN k > 1 THEN '9'::jsonb ELSE '[1]'::jsonb END FROM a;
SELECT greatest(p, p), coalesce(p, 'a'::char(3)), (SELECT max(p) FROM e) FROM e;

-- Aggregates of aggregates within IN
SELECT k FROM a WHERE k IN (SELECT w FROM c WHERE 1 NOT IN (SELECT max(k) FROM m));
SELECT k FROM a WHERE k IN (SELECT DISTINCT x FROM c, (SELECT max(k) AS x FROM m) q);

-- Forms
SELECT a.k, x FROM a LEFT JOIN LATERAL (SELECT a.k + v AS x FROM b) q ON a.v < ANY (SELECT w FROM c WHERE c.k = q.x);
SELECT k ISNULL, k + v NOTNULL FROM a;
SELECT (k, v) IS NULL, (k, v) IS NOT NULL, (k, v) IS DISTINCT FROM (1, NULL) FROM a;
SELECT k, x FROM a FULL JOIN m USING (k) CROSS JOIN LATERAL (SELECT a.n + f AS x FROM b) q;
SELECT g AS a, g AS b FROM generate_series(1, 3) g GROUP BY a, ROLLUP (b);
SELECT '#' || -123456789012345678901234567890123456789012345678901234567890.50, '#' || 1e40, f < 1e300 FROM m;
SELECT round(stddev(v), 2), round(sum(power(n, 2)), 1) FROM a;
SELECT * FROM generate_series((SELECT min(at) FROM m), (SELECT max(at) FROM m), interval '1 day');
SELECT k, generate_series(min(at), max(at), '1 day') FROM m GROUP BY k;
SELECT k, generate_series(k, v, -2) FROM a;
SELECT count(*) FROM a LEFT JOIN LATERAL (SELECT q.* FROM m, LATERAL (SELECT m.k + b.k FROM b) q) r ON a.k = 1, LATERAL (SELECT max(k) FROM c) z;

-- Joins in which NULL equals NULL, beside others
SELECT count(*) FROM a JOIN b ON a.k IS NOT DISTINCT FROM b.k WHERE a.s = b.s;
SELECT count(*) FROM a, LATERAL (SELECT a.n, b.s FROM b) q WHERE a.s = q.s;
SELECT count(*) FROM a JOIN b ON a.s = b.s JOIN m ON m.k IS NOT DISTINCT FROM a.k;
SELECT count(*) FROM a JOIN b ON a.s IS NOT DISTINCT FROM b.s, m;
SELECT count(*) FROM a LEFT JOIN b ON a.s IS NOT DISTINCT FROM b.s WHERE a.k = b.k;
SELECT interval '1 day', 1.5, f FROM m EXCEPT SELECT interval '1 day', n, f FROM a, m WHERE a.s <> m.s;
SELECT sum(x) OVER w, avg(x) OVER w FROM (VALUES (1, 'NaN'::float8), (2, 1e20), (3, 0.1), (4, 0.2), (5, 0), (6, NULL), (7, NULL)) t (k, x) WINDOW w AS (ORDER BY k ROWS 1 PRECEDING);
SELECT max(s), sum(s) FROM (SELECT k, sum(CASE k WHEN 5 THEN 'NaN' ELSE k::float8 END) OVER (ORDER BY k ROWS 300 PRECEDING) s FROM generate_series(1, 1000) k) t WHERE k > 305;
SELECT bool_and(x > 1) OVER w, string_agg(k::text, ',') OVER w, regr_slope(x, k) OVER w, count(*) OVER w, min(k) OVER w FROM (VALUES (1, 'NaN'::float8), (2, 1), (3, 3), (4, 7)) t (k, x) WINDOW w AS (ORDER BY k ROWS 1 PRECEDING);
SELECT sum(x), count(*) FILTER (WHERE x > 0.1), avg(coalesce(x, 0.0)), sum(coalesce(x, 0.1)) FROM (VALUES (0.1::real), (NULL)) t (x);
SELECT f, sum(f), count(*) FILTER (WHERE 0.1::real + f - f > 0.1) FROM e GROUP BY f;
WITH x AS (SELECT random() v) SELECT l.v = r.v FROM x l, x r;
SELECT 1.1 ^ 2 = 1.21, 'x' || 3::numeric ^ 40, 'x' || power(1.5, -3), 'x' || n ^ k FROM a;
SELECT count(DISTINCT (1, x)), count(DISTINCT ARRAY[x]) FROM (VALUES (1.5), (1.50)) t (x);
SELECT 'x' || x FROM (VALUES (1.5), (2.125), (3)) t (x);
SELECT lag(k, 1, 0.5) OVER w, lead(nullif(k, 2), 1, k) OVER w, lag(k::text, 2, 'none') OVER w FROM generate_series(1, 3) k WINDOW w AS (ORDER BY k);
SELECT r[1], unnest(r), nullif(i, '0'), nullif(s, 'a') FROM e;
SELECT '2024-01-01 12:00:00+00'::timestamptz AS k, 'a' AS v FROM (SELECT 10 AS k, (SELECT (max(r4.d) + 1) AS k FROM c r4 CROSS JOIN c r5 FULL JOIN m r6 ON r4.w = r6.v GROUP BY r6.k, r4.d ORDER BY 1 LIMIT 1) AS v, '2024-01-01'::date AS id FROM m r1 CROSS JOIN (SELECT -4::float8 AS k, '0'::smallint AS v FROM e r3 ORDER BY 1 NULLS FIRST, 2 DESC LIMIT 3) r2 EXCEPT ALL SELECT DISTINCT (r7.n / 4) AS k, r7.d AS v, r7.d AS id FROM c r7 RIGHT JOIN e r8 ON r7.k = r8.k WHERE (r7.n <= r7.n OR coalesce(r7.n > r7.n, true)) ORDER BY 1, 2 NULLS FIRST, 3 LIMIT 4) r0;
WITH w0 AS MATERIALIZED (SELECT coalesce(r2.k, r2.k) AS k, coalesce(r2.k, r2.k) AS v FROM (SELECT 0::float8 AS k, bool_or(r1.ok) AS v, '2024-01-03'::date AS id FROM c r1 WHERE r1.k <> r1.k GROUP BY r1.n) r0 RIGHT JOIN e r2 ON 0 IS NOT DISTINCT FROM r2.k) SELECT 'a'::varchar(4) AS k FROM w0 r3 WHERE EXISTS (SELECT 0.5::float8 AS k FROM w0 r4) GROUP BY r3.v, r3.k;
SELECT DISTINCT 2.25::float8 AS k, ('2024-01-02'::date + 1) AS v, 2.25::float8 AS id, '9'::jsonb AS s FROM a r0 EXCEPT ALL SELECT r1.f AS k, '2024-01-01'::date AS v, r1.f AS id, '9'::jsonb AS s FROM m r1;
SELECT '2024-01-01 12:00:00+00'::timestamptz AS k, r0.k AS v FROM (SELECT rank() OVER (PARTITION BY r1.v ORDER BY r1.id)::int AS k, CASE WHEN r4.id = r4.id THEN r1.k ELSE r1.k END AS v FROM (SELECT (r2.n / 4) AS k, -1.5 AS v, r2.n AS id FROM a r2 WHERE r2.id IN (r2.k, 2) EXCEPT SELECT coalesce(0.25, -1.5) AS k, (1.50 / 4) AS v, (2 + -1.5) AS id FROM b r3 WHERE ('b'::varchar(4) > 'b'::varchar(4) OR ('2024-01-04'::date > '2024-01-01'::date OR coalesce(r3.f >= r3.f, true)))) r1 JOIN a r4 ON 0 = r4.v) r0;
WITH w AS (SELECT CASE WHEN k > 1 THEN j END AS v FROM e) SELECT v ->> 'a', (SELECT count(*) FROM e WHERE j <= w.v) FROM w;
SELECT j -> 'a' FROM e GROUP BY ROLLUP (l, j);
SELECT v FROM (SELECT v FROM m ORDER BY v DESC) q WHERE v < 4 LIMIT 3;
WITH q AS (SELECT k, v FROM m ORDER BY v DESC) SELECT array_agg(v), string_agg(v::text, ',') FROM q;
SELECT v, row_number() OVER () FROM (SELECT v FROM m ORDER BY v) q;
SELECT ARRAY[w, 2, NULL] AS k FROM c ORDER BY k NULLS FIRST LIMIT 4;
SELECT DISTINCT ON (ARRAY[w]) ARRAY[w] FROM c ORDER BY ARRAY[w] DESC NULLS LAST LIMIT 2;
SELECT w, rank() OVER (ORDER BY ARRAY[w] NULLS FIRST) FROM c;
SELECT k, (SELECT count(*) FROM e WHERE e.v = c.n), (SELECT count(*) FROM e WHERE e.v + 1 = c.k) FROM c;
SELECT k, (SELECT count(*) FROM m WHERE m.at::date = c.d), (SELECT count(*) FROM a WHERE a.n::int = c.k) FROM c;
SELECT count(*) FROM e JOIN LATERAL (SELECT o FROM x WHERE e.k = x.k AND false) r ON true;
SELECT count(*) FROM c LEFT JOIN LATERAL (SELECT v FROM b GROUP BY v HAVING c.k = 0 OR true) r ON true;
SELECT k, (SELECT count(*) FROM (SELECT 1 FROM x WHERE c.w = x.k) r CROSS JOIN e) FROM c;
SELECT k FROM c WHERE k IN (SELECT k FROM (VALUES (c.w), (4)) r (k) UNION SELECT v FROM b);
WITH w AS (SELECT DISTINCT k, (SELECT v FROM a WHERE k < c.k ORDER BY 1 LIMIT 1) FROM c) SELECT id FROM g WHERE EXISTS (SELECT FROM w WHERE g.k = w.k);
SELECT count(*) FROM x JOIN LATERAL (SELECT * FROM b JOIN LATERAL (SELECT s AS t FROM a, unnest('{1,3}'::int[]) u WHERE u = x.k) r ON b.s = r.t) q ON x.k = q.id;
SELECT f * k AS z, w, v FROM e ORDER BY 1, 2, 3 LIMIT 3;
SELECT (SELECT k FROM unnest(r0.r) u (k) ORDER BY 1 LIMIT 1) FROM e r0 LEFT JOIN LATERAL (SELECT id FROM a WHERE r0.k = a.v) r1 ON r0.k = r1.id;
SELECT count(*) FROM m, LATERAL (SELECT 0 FROM (SELECT c.d FROM c, e WHERE (m.v, 2.0) = (e.k, c.n)) r2) r1;
SELECT ok FROM c WHERE ok = ANY (SELECT DISTINCT ok FROM c WHERE w > 2 AND EXISTS (SELECT 1 FROM a HAVING NOT 2 < 1));
SELECT s FROM x WHERE s IN (SELECT s FROM x WHERE EXISTS (SELECT max(ip) FROM x HAVING 2 > 0 UNION SELECT ip FROM x));
SELECT mode() WITHIN GROUP (ORDER BY j), mode() WITHIN GROUP (ORDER BY j DESC), percentile_disc(ARRAY[0, 0.3, 0.6, 1]) WITHIN GROUP (ORDER BY j) FROM (VALUES ('10'::jsonb), ('9'), ('"z"'), ('null'), ('[1]'), ('true'), ('{}')) q (j);
SELECT greatest(NULL::bpchar, p), coalesce(p, 'a'::bpchar) FROM e WHERE p IS NOT NULL;
SELECT count(DISTINCT e.k) FROM c RIGHT JOIN e USING (k) CROSS JOIN LATERAL (SELECT a.n FROM a WHERE c.k = 1) r;

-- Every NaN is equal to the others, and greater than all numbers
SELECT x, x = 'NaN', x > 1, -x = x, (x::real * 2) >= 'inf' FROM (SELECT 'inf'::float8 * (k - k) AS x FROM a) q;
SELECT '-NaN'::float8 = 'NaN', -'NaN'::real > 0, 'inf'::float8 / 'inf' IN (1, 'NaN'), ARRAY['inf'::float8 - 'inf'] = '{NaN}';
SELECT sum(x) = 'NaN', avg(x) > 0, sum(DISTINCT x) > 0, stddev(x) = 'NaN', regr_sxx(x, x) > 0, percentile_cont(0.5) WITHIN GROUP (ORDER BY x) > 0 FROM (VALUES ('inf'::float8), ('-inf')) t (x);
SELECT k, sum(x) = 'NaN', avg(x) > 0 FROM a, (VALUES ('inf'::float8), ('-inf')) t (x) GROUP BY k;
SELECT sum(x) OVER (ORDER BY x) > 0, avg(x) OVER (ORDER BY x ROWS 1 PRECEDING) > 0 FROM (VALUES ('inf'::float8), ('-inf')) t (x);
SELECT count(*), count(DISTINCT x) FROM (SELECT 'inf'::float8 * (k - 1) AS x FROM a UNION ALL SELECT 'NaN') q JOIN (VALUES ('NaN'::float8)) t (x) USING (x);

-- Forms that other dialects read in another way
SELECT id FROM a WHERE k IN ((SELECT min(k) FROM a), (SELECT max(k) FROM a)) OR v NOT IN ((SELECT min(v) FROM a) + 1, 3);
SELECT id FROM a WHERE k IN ((SELECT k FROM b)) AND v IN ((SELECT 1) UNION (SELECT 2));
SELECT false = s ~ 'a', s ~~ 'a%' IN (true), s || 'b' !~* 'AB' IS NULL FROM a;
SELECT a.* IS NULL, a.*::text, pg_catalog.date '2020-01-01' FROM a;
-- Sums of squares beyond 38 digits
SELECT stddev((900000000 + i)::numeric(18, 9)), variance((900000000 + i)::numeric(18, 9)) FROM generate_series(1, 1000) i;
SELECT var_pop((9e37 + i)::numeric(38, 0)), stddev_pop((9e27 - i)::numeric(28, 0)) FROM generate_series(1, 1000) i;
SELECT DISTINCT variance((9e17 + i)::numeric(18, 0)) OVER () FROM generate_series(1, 1000) i;
WITH w AS MATERIALIZED (SELECT k FROM m WHERE NOT (k = ANY ('{1,2,NULL}')) ORDER BY 1 LIMIT 1) SELECT 1 FROM w WHERE NOT EXISTS (SELECT k FROM w GROUP BY k);
SELECT k FROM m WHERE k IN (SELECT r.v FROM x r JOIN LATERAL (SELECT max(v) AS k, r.v FROM e) l ON r.k = l.k);
WITH w AS (SELECT c.w AS k, '1 day'::interval AS v FROM c FULL JOIN m ON c.k = m.f WHERE c.w = c.w) SELECT '' AS k, '12:00'::time + w.v, '00:00'::time - w.v, w.v::time FROM w;
SELECT DISTINCT (r0.d + ('13:00+01'::timetz)) AS k, (('{ok,NULL}'::mood[]))[1] AS v, (SELECT max(q.k) FROM (SELECT 3 AS k FROM m r2) q) AS id FROM g r0 CROSS JOIN e r1, g c WHERE r0.k BETWEEN c.id AND 3 GROUP BY r0.d UNION ALL SELECT (SELECT min(q.k) FROM (SELECT (r8.at + r8.i) AS k FROM e r8) q) AS k, CASE WHEN (r3.k = ANY ('{1,2,NULL}')) THEN 'glad'::mood ELSE NULL END AS v, extract(hour FROM r3.at)::int AS id FROM e r3 RIGHT JOIN (SELECT (s || 'x') AS k, CASE x.ir WHEN int4range(least(k, 2), 3, '[]') THEN k END AS v FROM m r5 NATURAL FULL JOIN x WHERE '2024-01-02'::timestamp NOT IN (SELECT DISTINCT '2024-01-01'::timestamp AS k FROM (VALUES (v, k), ('0', x.v)) r6 (k, v) WHERE coalesce(r6.k IS NOT DISTINCT FROM r6.k, false) GROUP BY r6.k, r6.v HAVING (sum(r6.k)::int < '2' OR r6.k BETWEEN max(r6.k) AND 2)) EXCEPT SELECT DISTINCT pg_typeof(('-3'::smallint) + ('2'::smallint))::text AS k, CASE '2024-01-05 12:00+00'::timestamptz WHEN '2024-01-02'::timestamp THEN '1'::natural_number END AS v FROM b r7 WHERE (r7.id <= (ROW(r7.s, r7.id)).f2 AND (r7.v > 1 AND random() < 2))) r4 ON r3.n = r4.v;
SELECT count(*) FILTER (WHERE x.n > 0) FROM (SELECT count(*) AS n FROM (VALUES (1), (2)) v) x;
SELECT string_agg(x.n::text, '' ORDER BY x.n) FROM (SELECT count(*) AS n FROM e) x;
