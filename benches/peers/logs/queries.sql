-- name: errors-by-hour
SELECT date_trunc('hour', time), service, count(*) FROM logs WHERE level = 'error' GROUP BY 1, 2 ORDER BY 1, 2;
-- name: mean-sizes
SELECT status, count(*), avg(bytes)::float8, avg(duration) FROM logs GROUP BY 1 ORDER BY 1;
-- name: top-paths
SELECT path, count(*), sum(bytes) FROM logs GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10;
-- name: top-clients
SELECT client, count(*) FROM logs GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10;
-- name: top-users
SELECT user_id, count(*), avg(duration) FROM logs GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10;
-- name: distinct-users
SELECT count(DISTINCT user_id) FROM logs;
-- name: users-by-region
SELECT region, count(DISTINCT user_id), count(*) FROM logs GROUP BY 1 ORDER BY 1;
-- name: count-word
SELECT count(*) FROM logs WHERE message LIKE '%timeout%';
-- name: newest-with-word
SELECT * FROM logs WHERE message LIKE '%timeout%' ORDER BY time DESC LIMIT 20;
-- name: slowest-with-word
SELECT * FROM logs WHERE line LIKE '%orders%' ORDER BY duration DESC, time LIMIT 10;
-- name: one-trace
SELECT * FROM logs WHERE trace = md5('4711');
-- name: agents
SELECT method, count(*) FROM logs WHERE agent ILIKE '%android%' AND referrer IS NOT NULL GROUP BY 1 ORDER BY 1;
-- name: sections
SELECT regexp_replace(line, '^(GET|PUT|POST) /([a-z]+)/.*', '\2'), count(*) FROM logs GROUP BY 1 ORDER BY 1;
-- name: message-lengths
SELECT service, avg(length(message))::float8 FROM logs GROUP BY 1 ORDER BY 1;
-- name: by-member
SELECT attributes ->> 'tier', sum((attributes ->> 'retries')::int) FROM logs GROUP BY 1 ORDER BY 1;
-- name: one-tenant
SELECT count(*), max(duration) FROM logs WHERE (attributes ->> 'tenant') = 'tenant-7';
