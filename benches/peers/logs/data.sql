-- For DuckDB. At scale 1, one day has a million requests. Nearly all lines, messages and documents differ.
CREATE MACRO r(n, salt, m) AS (hash(n::bigint * 1000003 + salt) % m)::int;
CREATE MACRO pick(n, salt, words) AS words[1 + r(n, salt, len(words))];
CREATE MACRO word(n, salt) AS pick(n, salt, ['request', 'cache', 'upstream', 'session', 'queue', 'payload', 'retry',
  'accepted', 'finished', 'connection', 'handler', 'database', 'rendered', 'token', 'checked', 'forwarded']);
CREATE VIEW logs AS
  SELECT timestamp '2024-03-01' + to_microseconds((i * 86400 / getvariable('scale'))::bigint) AS time,
    'service-' || r(i, 1, 200) % 20 AS service, 'host-' || r(i, 1, 200) AS host, 'region-' || r(i, 1, 200) % 5 AS region,
    CASE WHEN r(i, 2, 100) < 2 THEN 'error' WHEN r(i, 2, 100) < 10 THEN 'warning' ELSE 'info' END AS level,
    pick(i, 3, ['GET', 'GET', 'GET', 'PUT', 'POST']) AS method,
    '/' || pick(i, 4, ['users', 'orders', 'items', 'search', 'carts']) || '/' || r(i, 5, 1000) AS path,
    CASE WHEN r(i, 2, 100) < 2 THEN 500 ELSE pick(i, 6, [200, 200, 200, 201, 304, 404]) END AS status,
    r(i, 7, 50000) AS bytes, r(i, 8, 2000000) / 1000 AS duration,
    CASE WHEN r(i, 9, 10) > 0 THEN r(i, 10, 200000) END AS user_id,
    '10.' || r(i, 11, 4) || '.' || r(i, 12, 256) || '.' || r(i, 13, 256) AS client,
    'Mozilla/5.0 (' || pick(i, 14, ['Linux', 'Windows NT 10.0', 'Android 14']) || ') Browser/' || r(i, 15, 40) AS agent,
    CASE WHEN r(i, 16, 3) = 0 THEN 'https://site-' || r(i, 17, 300) || '.example/' || word(i, 18) END AS referrer,
    md5(i::text) AS trace,
    method || ' ' || path || '?page=' || r(i, 19, 100) || '&from=' || client || ' HTTP/1.1 ' || status || ' ' || bytes AS line,
    concat_ws(' ', word(i, 20), word(i, 21), word(i, 22), r(i, 23, 1000000), word(i, 24), word(i, 25),
      CASE WHEN r(i, 26, 500) = 0 THEN 'timeout after' END, word(i, 27), word(i, 28), r(i, 29, 9000), 'ms') AS message,
    '{"id": ' || i || ', "tier": "' || pick(i, 30, ['free', 'team', 'business']) || '", "cache": {"hit": '
      || (r(i, 31, 3) = 0) || '}, "tenant": "tenant-' || r(i, 32, 500) || '", "retries": ' || r(i, 33, 4) || '}' AS attributes
  FROM range((1000000 * getvariable('scale'))::bigint) t(i);
