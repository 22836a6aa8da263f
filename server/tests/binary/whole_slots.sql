-- A query, and after " -- " words that its plan must have. A word with "!" must be absent.
-- Groups
SELECT device, date_trunc('hour', time), sum(v) FROM r GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 7 -- whole slots
SELECT device, time_bucket('2 hours', time), sum(v) FROM r GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 7 OFFSET 2 -- whole slots, buckets
SELECT device, v, count(*) FROM r GROUP BY 1, 2 HAVING count(*) > 3 -- whole slots
SELECT device, v, count(*) FROM r GROUP BY 1, 2 HAVING count(*) > 3 ORDER BY 1, 2 -- whole slots
SELECT device, percentile_cont(0.5) WITHIN GROUP (ORDER BY f), percentile_disc(0.3) WITHIN GROUP (ORDER BY f DESC) FROM r GROUP BY 1 ORDER BY 1 -- whole slots
SELECT device, percentile_cont(0.25) WITHIN GROUP (ORDER BY f) FROM r GROUP BY 1 HAVING count(*) > 1 ORDER BY 1 -- whole slots
SELECT device, count(DISTINCT v) FROM r GROUP BY 1 ORDER BY 1 -- whole slots
SELECT device, count(DISTINCT v), count(DISTINCT state), sum(v) FROM r GROUP BY 1 HAVING sum(v) > 0 -- whole slots
SELECT count(DISTINCT device) FROM r WHERE v > 3 -- whole slots
SELECT n, count(*) FROM (SELECT device, v, count(*) AS n FROM r GROUP BY 1, 2) t GROUP BY 1 ORDER BY 1 -- whole slots
SELECT device, array_agg(v ORDER BY time) FROM r WHERE time < '2024-01-01 03:00' GROUP BY 1 HAVING count(*) > 2
SELECT array_agg(device) FROM (SELECT device FROM r GROUP BY 1 HAVING sum(v) > 9 ORDER BY 1 DESC) t
SELECT p.name, t.n FROM p JOIN (SELECT device, v, count(*) AS n FROM r GROUP BY 1, 2 HAVING count(*) > 3) t ON t.device = p.device -- whole slots
SELECT t.device, t.n, u.n FROM (SELECT device, count(DISTINCT v) AS n FROM r GROUP BY 1) t JOIN (SELECT device, count(*) AS n FROM a GROUP BY 1 HAVING count(*) > 1) u USING (device)
SELECT state, count(*) FROM r GROUP BY 1 HAVING count(*) > 3 -- !whole slots
SELECT device, state, count(*) FROM r GROUP BY ROLLUP (device, state) HAVING count(*) > 3 -- !whole slots
SELECT device / 2, count(*) FROM r GROUP BY 1 HAVING count(*) > 3 -- !whole slots
-- Windows
SELECT device, count(*) FROM (SELECT device, v - lag(v) OVER (PARTITION BY device ORDER BY time) AS step FROM r) t WHERE step > 4 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5 -- window
SELECT state, sum(step) FROM (SELECT state, v - lead(v, 2, 0) OVER (PARTITION BY device ORDER BY time DESC) AS step FROM r) t GROUP BY 1 -- window, partial aggregate
SELECT device, time FROM (SELECT device, time, row_number() OVER (PARTITION BY device ORDER BY f DESC, time) AS n FROM r) t WHERE n <= 2 ORDER BY 1, 2 -- first rows
SELECT device, time FROM (SELECT device, time, row_number() OVER (PARTITION BY device ORDER BY f DESC, time) AS n FROM r) t WHERE n % 20 = 2 ORDER BY 1, 2 -- window
SELECT sum(s), sum(m), sum(k) FROM (SELECT sum(v) OVER (PARTITION BY device) AS s, max(v) OVER (PARTITION BY device ORDER BY time ROWS 3 PRECEDING) AS m, rank() OVER (PARTITION BY device, state ORDER BY v) AS k FROM r) t -- window
SELECT sum(n) FROM (SELECT count(*) OVER (PARTITION BY device ORDER BY time RANGE interval '2 hours' PRECEDING) AS n FROM r) t -- window
SELECT device, round(max(m)::numeric, 6), round(sum(d)::numeric, 6) FROM (SELECT device, avg(f) OVER w AS m, covar_pop(f, v) OVER w AS d FROM r WINDOW w AS (PARTITION BY device ORDER BY time ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING)) t GROUP BY 1 -- window
SELECT sum(x * v), sum(y * v) FROM (SELECT v, lag(v) OVER (PARTITION BY device ORDER BY time) AS x, lag(v) OVER (PARTITION BY device ORDER BY time DESC) AS y FROM r) t
SELECT sum(n) FROM (SELECT count(*) FILTER (WHERE v > 5) OVER (PARTITION BY device ORDER BY time) AS n FROM r) t -- window
SELECT sum(x) FROM (SELECT lag(v) OVER (PARTITION BY device ORDER BY time) AS x FROM r WHERE device = 3) t
SELECT sum(d) FROM (SELECT s - lag(s) OVER (PARTITION BY device ORDER BY hour) AS d FROM (SELECT device, date_trunc('hour', time) AS hour, sum(v) AS s FROM r GROUP BY 1, 2) g) t WHERE d > 0 -- window
SELECT sum(n * v) FROM (SELECT v, rank() OVER (PARTITION BY state ORDER BY time) AS n FROM r) t -- !window
SELECT device, time, x FROM (SELECT device, time, lag(v) OVER (PARTITION BY device ORDER BY time) AS x FROM r) t WHERE x > 8 ORDER BY 1, 2 LIMIT 3
-- As-of joins
SELECT a.level, sum(l.v), count(*) FROM a, LATERAL (SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time ORDER BY time DESC LIMIT 1) l GROUP BY 1 ORDER BY 1 -- as-of join, partial aggregate
SELECT a.*, l.* FROM a, LATERAL (SELECT time, v FROM r WHERE r.device = a.device AND r.time > a.time ORDER BY time LIMIT 1) l WHERE l.v > 4 AND a.level < 3 -- as-of join
SELECT a.*, l.* FROM a LEFT JOIN LATERAL (SELECT 1 AS one, coalesce(v, 0) + a.level, state FROM r WHERE a.device = r.device AND a.time > r.time AND r.time >= a.time - interval '50 minutes' AND state = 's1' ORDER BY time DESC LIMIT 1) l ON true -- as-of join
SELECT a.*, (SELECT v FROM r WHERE r.device = a.device AND r.time < a.time ORDER BY time DESC LIMIT 1), (SELECT state FROM r WHERE r.device = a.device AND r.time >= a.time ORDER BY time LIMIT 1) FROM a -- as-of join
SELECT count(*) FROM a WHERE level < (SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time ORDER BY time DESC LIMIT 1) -- as-of join
SELECT a.*, l.v FROM a JOIN LATERAL (SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time ORDER BY time LIMIT 1) l ON l.v > a.level WHERE a.device = 4
SELECT a.*, l.v FROM a LEFT JOIN LATERAL (SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time ORDER BY time DESC LIMIT 1) l ON l.v > 4
SELECT a.*, l.v FROM a, LATERAL (SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time AND r.v > a.level ORDER BY time DESC LIMIT 1) l -- !As-Of
SELECT x.device, x.time, l.time FROM a x LEFT JOIN LATERAL (SELECT time FROM a WHERE a.device = x.device AND a.level = x.level AND a.time < x.time ORDER BY time DESC LIMIT 1) l ON true -- as-of join
SELECT p.name, l.* FROM p LEFT JOIN LATERAL (SELECT time, v FROM r WHERE r.device = p.device AND r.time <= p.since ORDER BY time DESC LIMIT 1) l ON true -- As-Of Join, !as-of join
SELECT a.*, (SELECT max_v FROM (SELECT since, max(device) AS max_v FROM p GROUP BY 1) p WHERE since <= a.time ORDER BY since DESC LIMIT 1) FROM a -- As-Of Join
SELECT a.*, l.v FROM a, LATERAL (SELECT v FROM wide w WHERE w.device = a.device AND w.time <= a.time ORDER BY time DESC LIMIT 1) l -- As-Of Join, !as-of join
SELECT a.*, l.v FROM a LEFT JOIN LATERAL (SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time AND r.time > '2030-01-01' ORDER BY time DESC LIMIT 1) l ON true
SELECT count(*) FROM a, LATERAL (SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time ORDER BY time DESC LIMIT 1) l WHERE random() < 2 -- As-Of Join
-- Range joins and joins on the space key
SELECT a.level, sum(r.v), count(*) FROM a JOIN r ON r.device = a.device AND r.time BETWEEN a.time - interval '90 minutes' AND a.time GROUP BY 1 ORDER BY 1 -- series join, partial aggregate, !filter=
SELECT a.*, r.time FROM r JOIN a ON r.device = a.device AND r.time > a.time - interval '1 hour' AND r.time < a.time + interval '1 hour' AND r.v > a.level -- series join
SELECT a.*, r.time FROM a LEFT JOIN r ON r.device = a.device AND r.time BETWEEN a.time AND a.time + interval '1 hour' AND r.v > 2 * a.level -- series join
SELECT r.device, count(*) FROM r RIGHT JOIN a ON r.device = a.device AND r.time = a.time GROUP BY 1 HAVING count(*) > 0 -- series join
SELECT * FROM a WHERE EXISTS (SELECT FROM r WHERE r.device = a.device AND r.time BETWEEN a.time - interval '20 minutes' AND a.time) -- series join
SELECT * FROM a WHERE NOT EXISTS (SELECT FROM r WHERE r.device = a.device AND r.time > a.time AND r.v = a.level + 7) -- series join
SELECT sum(x.v - y.v), count(*) FROM r x JOIN r y ON y.device = x.device AND y.time = x.time - interval '24 hours' WHERE x.time >= '2024-01-03' -- series join, partial aggregate
SELECT count(*), sum(r.v * a.level) FROM a JOIN r USING (device) -- series join
SELECT a.device, count(*) FROM a JOIN r ON r.device = a.device AND r.v = a.level GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 4 -- series join
SELECT count(*), sum(y.v) FROM a JOIN r x ON x.device = a.device AND x.time = a.time JOIN r y ON y.device = x.device AND y.time BETWEEN x.time AND x.time + interval '2 hours' -- series join, !Hash Join
SELECT a.time, r.time FROM a JOIN r ON r.device = a.device AND r.time >= a.time WHERE a.device IN (1, 2) AND r.v = 3 ORDER BY 1, 2 -- series join
SELECT p.name, count(*) FROM p JOIN r ON r.device = p.device AND r.time BETWEEN p.since AND p.since + interval '5 hours' GROUP BY 1 -- Series Join, !series join
SELECT count(*) FROM a JOIN r ON r.device = a.device AND r.time <= a.time WHERE a.level > 100
SELECT count(*) FROM a JOIN r ON r.device IS NOT DISTINCT FROM a.device AND r.time = a.time -- !series join
SELECT count(*) FROM a FULL JOIN r ON r.device = a.device AND r.time = a.time -- !series join
SELECT count(*) FROM a WHERE device NOT IN (SELECT device FROM r WHERE v = 1 AND device IS NOT NULL) -- !series join
SELECT count(*) FROM a JOIN wide w ON w.device = a.device AND w.time = a.time -- !series join
SELECT count(*) FROM a JOIN finer f ON f.device = a.device AND f.time = a.time -- !series join
SELECT count(*) FROM a JOIN r ON r.device = a.level AND r.time = a.time -- !series join
SELECT r.time, rank() OVER (PARTITION BY r.v ORDER BY r.time) FROM a JOIN r ON r.device = a.device AND r.time BETWEEN a.time AND a.time + interval '3 hours' WHERE r.v = 4 -- series join
