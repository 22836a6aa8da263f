-- EXCLUDE in window frames, hypothetical rows, and forms of GROUP BY and ORDER BY.
CREATE TABLE runs (id int, team text, points int, day date);
INSERT INTO runs VALUES (1, 'a', 10, '2024-01-01'), (2, 'a', 10, '2024-01-03'), (3, 'a', 30, '2024-02-01'),
  (4, 'b', NULL, '2024-01-02'), (5, 'b', 20, '2024-01-02'), (6, 'b', 20, '2024-03-09'), (7, 'b', 50, NULL);
SELECT id, sum(points) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING EXCLUDE CURRENT ROW) FROM runs ORDER BY 1;
SELECT id, count(*) OVER w, max(id) OVER w, avg(points) OVER w FROM runs
  WINDOW w AS (ORDER BY points GROUPS BETWEEN 1 PRECEDING AND 1 FOLLOWING EXCLUDE GROUP) ORDER BY 1;
SELECT id, sum(id) FILTER (WHERE id <> 2) OVER (w RANGE BETWEEN 10 PRECEDING AND 10 FOLLOWING EXCLUDE TIES) FROM runs
  WINDOW w AS (PARTITION BY team ORDER BY points DESC) ORDER BY 1;
SELECT id, sum(id) OVER (PARTITION BY team ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING EXCLUDE TIES),
  sum(id) OVER (RANGE UNBOUNDED PRECEDING EXCLUDE CURRENT ROW),
  sum(id) OVER (ORDER BY id ROWS 1 PRECEDING EXCLUDE NO OTHERS) FROM runs ORDER BY 1;
SELECT id, first_value(id) OVER w, last_value(id) OVER w, nth_value(id, 2) OVER w, lag(id) OVER w, rank() OVER w,
  string_agg(team, '-') OVER w, array_agg(points) OVER w, round(stddev(points) OVER w, 3) FROM runs
  WINDOW w AS (ORDER BY id ROWS BETWEEN CURRENT ROW AND 2 FOLLOWING EXCLUDE CURRENT ROW) ORDER BY 1;
SELECT id, nth_value(points, 1 + id % 3) OVER (ORDER BY id), ntile(NULL) OVER () FROM runs ORDER BY 1;
SELECT nth_value(points, id - 1) OVER (ORDER BY id) FROM runs;
--> error 22016
SELECT id, count(*) OVER (ORDER BY day RANGE BETWEEN '2 days'::interval PRECEDING AND '1 month'::interval FOLLOWING) FROM runs ORDER BY 1;
SELECT count(*) OVER (ORDER BY points::float8 RANGE 'NaN' PRECEDING) FROM runs;
--> error 22013
CREATE VIEW others AS SELECT id, sum(points) OVER (ORDER BY points RANGE BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW
  EXCLUDE GROUP) AS below FROM runs;
SELECT * FROM others;
SELECT pg_get_viewdef('others') LIKE '%runs.points RANGE BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW EXCLUDE GROUP)%';

SELECT team, rank(20) WITHIN GROUP (ORDER BY points), dense_rank(40) WITHIN GROUP (ORDER BY points),
  percent_rank(20) WITHIN GROUP (ORDER BY points DESC), cume_dist(20) WITHIN GROUP (ORDER BY points NULLS FIRST)
  FROM runs GROUP BY team ORDER BY 1;
SELECT rank('b', NULL) WITHIN GROUP (ORDER BY team, points DESC NULLS LAST) FILTER (WHERE id > 1) FROM runs;
SELECT percent_rank(1) WITHIN GROUP (ORDER BY id), cume_dist(1) WITHIN GROUP (ORDER BY id) FROM runs WHERE id < 0;
SELECT rank(- -3) WITHIN GROUP (ORDER BY - -id) FILTER (WHERE id = 1 OR team <> E'\'') FROM runs;
SELECT rank(id) WITHIN GROUP (ORDER BY points) FROM runs;
--> error 42803
SELECT rank(1) WITHIN GROUP (ORDER BY id, points) FROM runs;
--> error 42883
--! SELECT rank(id) WITHIN GROUP (ORDER BY points) FROM runs GROUP BY ROLLUP (id);
--> error 0A000
SELECT percentile_disc(0.5 ORDER BY id) WITHIN GROUP (ORDER BY points) FROM runs;
--> error 42601

SELECT team, points, count(*) FROM runs GROUP BY GROUPING SETS (team, GROUPING SETS ((team, points), GROUPING SETS (())));
SELECT team, points, count(*) FROM runs GROUP BY DISTINCT ROLLUP (team, points), ROLLUP (team);
SELECT team, count(*) FROM runs GROUP BY ALL ROLLUP (team), team;
SELECT id FROM runs ORDER BY team USING >, points USING < NULLS FIRST, id;
SELECT ((SELECT max(id) FROM runs) EXCEPT SELECT 1), ((SELECT id FROM runs) ORDER BY 1 LIMIT 1), ((SELECT 1) + 1);
SELECT DISTINCT ON (team) team, id, generate_series(5, 7) FROM runs ORDER BY team, id DESC;
SELECT DISTINCT ON (team) team, generate_series(1, count(*)) FROM runs GROUP BY team, points ORDER BY team DESC, points LIMIT 3;
SELECT DISTINCT ON (team) team, generate_series(5, 7) FROM runs;

-- A frame that starts after its end is empty. In RANGE mode, rows without a key still have their peers.
CREATE TABLE laps (id int, points int, day date);
INSERT INTO laps VALUES (1, 10, '2024-01-01'), (2, 10, '2024-01-31'), (3, 11, '2024-03-01'), (4, NULL, NULL), (5, 13, '2024-03-31'), (6, NULL, NULL);
SELECT id, count(*) OVER w, sum(id) OVER w, array_agg(id) OVER w, first_value(id) OVER w, last_value(id) OVER w,
  nth_value(id, 1) OVER w, lag(id) OVER w, row_number() OVER w FROM laps WINDOW w AS (ORDER BY id ROWS BETWEEN 1 PRECEDING AND 2 PRECEDING)
  ORDER BY id;
SELECT id, count(*) OVER (ROWS BETWEEN 3 FOLLOWING AND 1 FOLLOWING), max(id) OVER (ORDER BY id ROWS BETWEEN 0 PRECEDING AND 4 PRECEDING EXCLUDE TIES),
  count(*) OVER (ORDER BY points GROUPS BETWEEN 1 PRECEDING AND 2 PRECEDING), sum(id) OVER (ORDER BY points GROUPS BETWEEN 2 FOLLOWING AND 0 FOLLOWING) FROM laps ORDER BY id;
SELECT id, sum(id) OVER (ORDER BY points RANGE BETWEEN 1 PRECEDING AND 2 PRECEDING),
  count(*) OVER (PARTITION BY id % 2 ORDER BY points DESC RANGE BETWEEN 3 FOLLOWING AND 1 FOLLOWING) FROM laps ORDER BY id;
SELECT id, sum(id) OVER (ORDER BY day RANGE BETWEEN '1 month' PRECEDING AND '70 days' PRECEDING),
  sum(id) OVER (ORDER BY day RANGE BETWEEN '70 days' PRECEDING AND '1 month' PRECEDING),
  sum(id) OVER (ORDER BY day RANGE BETWEEN '30 days' FOLLOWING AND '1 month' FOLLOWING) FROM laps ORDER BY id;
