-- At scale 1, one day has a million requests. Nearly all lines, messages and documents differ.
--: peers duckdb
--: schema
CREATE TABLE logs (
  time timestamptz NOT NULL, service text NOT NULL, host text NOT NULL, region text NOT NULL, level text NOT NULL,
  method text NOT NULL, path text NOT NULL, status int NOT NULL, bytes int NOT NULL, duration float8 NOT NULL,
  user_id bigint, client text NOT NULL, agent text NOT NULL, referrer text, trace text NOT NULL, line text NOT NULL,
  message text NOT NULL, attributes jsonb NOT NULL)
--: schema hypertables @meridian
SELECT create_hypertable('logs', 'time');

ALTER TABLE logs SET (timescaledb.compress)
--: macros
CREATE MACRO r(n, salt, m) AS (hash(n::bigint * 1000003 + salt) % m)::int;
CREATE MACRO one_of(n, salt, words) AS words[1 + r(n, salt, len(words))];
CREATE MACRO word(n, salt) AS one_of(n, salt, ['request', 'cache', 'upstream', 'session', 'queue', 'payload', 'retry',
  'accepted', 'finished', 'connection', 'handler', 'database', 'rendered', 'token', 'checked', 'forwarded'])
--: rows logs
SELECT timestamp '2024-03-01' + to_microseconds((i * 86400 / getvariable('scale'))::bigint) AS time,
  'service-' || r(i, 1, 200) % 20 AS service, 'host-' || r(i, 1, 200) AS host, 'region-' || r(i, 1, 200) % 5 AS region,
  CASE WHEN r(i, 2, 100) < 2 THEN 'error' WHEN r(i, 2, 100) < 10 THEN 'warning' ELSE 'info' END AS level,
  one_of(i, 3, ['GET', 'GET', 'GET', 'PUT', 'POST']) AS method,
  '/' || one_of(i, 4, ['users', 'orders', 'items', 'search', 'carts']) || '/' || r(i, 5, 1000) AS path,
  CASE WHEN r(i, 2, 100) < 2 THEN 500 ELSE one_of(i, 6, [200, 200, 200, 201, 304, 404]) END AS status,
  r(i, 7, 50000) AS bytes, r(i, 8, 2000000) / 1000 AS duration,
  CASE WHEN r(i, 9, 10) > 0 THEN r(i, 10, 200000) END AS user_id,
  '10.' || r(i, 11, 4) || '.' || r(i, 12, 256) || '.' || r(i, 13, 256) AS client,
  'Mozilla/5.0 (' || one_of(i, 14, ['Linux', 'Windows NT 10.0', 'Android 14']) || ') Browser/' || r(i, 15, 40) AS agent,
  CASE WHEN r(i, 16, 3) = 0 THEN 'https://site-' || r(i, 17, 300) || '.example/' || word(i, 18) END AS referrer,
  md5(i::text) AS trace,
  method || ' ' || path || '?page=' || r(i, 19, 100) || '&from=' || client || ' HTTP/1.1 ' || status || ' ' || bytes AS line,
  concat_ws(' ', word(i, 20), word(i, 21), word(i, 22), r(i, 23, 1000000), word(i, 24), word(i, 25),
    CASE WHEN r(i, 26, 500) = 0 THEN 'timeout after' END, word(i, 27), word(i, 28), r(i, 29, 9000), 'ms') AS message,
  '{"id": ' || i || ', "tier": "' || one_of(i, 30, ['free', 'team', 'business']) || '", "cache": {"hit": '
    || (r(i, 31, 3) = 0) || '}, "tenant": "tenant-' || r(i, 32, 500) || '", "retries": ' || r(i, 33, 4) || '}' AS attributes
FROM range((1000000 * getvariable('scale'))::bigint) t(i)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('logs') c
--: loaded @duckdb
CREATE OR REPLACE TABLE logs AS FROM logs ORDER BY time;

CHECKPOINT
--: query errors-by-hour
SELECT date_trunc('hour', time), service, count(*) FROM logs WHERE level = 'error' GROUP BY 1, 2 ORDER BY 1, 2
--: query mean-sizes
SELECT status, count(*), avg(bytes)::float8, avg(duration) FROM logs GROUP BY 1 ORDER BY 1
--: query top-paths
SELECT path, count(*), sum(bytes) FROM logs GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query top-clients
SELECT client, count(*) FROM logs GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query top-users
SELECT user_id, count(*), avg(duration) FROM logs GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
--: query distinct-users
SELECT count(DISTINCT user_id) FROM logs
--: query users-by-region
SELECT region, count(DISTINCT user_id), count(*) FROM logs GROUP BY 1 ORDER BY 1
--: query count-word
SELECT count(*) FROM logs WHERE message LIKE '%timeout%'
--: query newest-with-word
SELECT * FROM logs WHERE message LIKE '%timeout%' ORDER BY time DESC LIMIT 20
--: query slowest-with-word
SELECT * FROM logs WHERE line LIKE '%orders%' ORDER BY duration DESC, time LIMIT 10
--: query one-trace
SELECT * FROM logs WHERE trace = md5('4711')
--: query agents
SELECT method, count(*) FROM logs WHERE agent ILIKE '%android%' AND referrer IS NOT NULL GROUP BY 1 ORDER BY 1
--: query sections
SELECT regexp_replace(line, '^(GET|PUT|POST) /([a-z]+)/.*', '\2'), count(*) FROM logs GROUP BY 1 ORDER BY 1
--: query message-lengths
SELECT service, avg(length(message))::float8 FROM logs GROUP BY 1 ORDER BY 1
--: query by-member
SELECT attributes ->> 'tier', sum((attributes ->> 'retries')::int) FROM logs GROUP BY 1 ORDER BY 1
--: query one-tenant
SELECT count(*), max(duration) FROM logs WHERE (attributes ->> 'tenant') = 'tenant-7'
