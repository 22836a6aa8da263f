-- For DuckDB. At scale 1, 1000 devices report each minute for four days (5.8 M rows), and 2000 series are scraped each
-- minute for a day (2.9 M). A larger scale has more devices and series. A smaller one keeps only some minutes, so that
-- the devices and days that the queries name are still there.
CREATE MACRO r(n, salt, m) AS (hash(n::bigint * 1000003 + salt) % m)::int;
CREATE MACRO scaled(n) AS (n * greatest(getvariable('scale'), 1))::bigint;
CREATE MACRO is_kept(minute) AS minute % greatest(1 / getvariable('scale'), 1)::bigint = 0;
CREATE VIEW sites AS SELECT i AS id, 'site-' || i AS name, 'region-' || i % 5 AS region FROM range(50) t(i);
CREATE VIEW devices AS
  SELECT i AS id, 'device-' || i AS name, r(i, 1, 50) AS site, 'model-' || r(i, 2, 12) AS model,
    70 + r(i, 3, 10) AS max_temperature
  FROM range(scaled(1020)) t(i);
CREATE VIEW readings AS
  SELECT timestamp '2024-03-01' + to_minutes(minute) AS time, device,
    round(45 + 25 * sin(minute / 200 + device) + r(i, 4, 50) / 10, 1) AS temperature, r(i, 5, 5000) / 10 AS power,
    CASE WHEN r(minute // 60 * scaled(1000) + device, 6, 10) = 0 THEN 'idle' ELSE 'running' END AS state,
    (hash(i) >> 12)::bigint AS trace
  FROM (SELECT i, i // scaled(1000) AS minute, i % scaled(1000) AS device FROM range(5760 * scaled(1000)) t(i))
  WHERE is_kept(minute);
CREATE VIEW alarms AS
  SELECT timestamp '2024-03-01' + to_microseconds((i * 17e6 / getvariable('scale'))::bigint) AS time,
    r(i, 7, scaled(1000)) AS device, r(i, 8, 4) AS level
  FROM range((20000 * getvariable('scale'))::bigint) t(i);
CREATE VIEW samples AS
  SELECT timestamp '2024-03-01' + to_minutes(minute) AS time, 'metric_' || series % 10 AS name,
    json_object('job', 'job-' || series // 10 % 8, 'instance', 'host-' || series // 10,
      'zone', 'zone-' || series // 10 % 3) AS labels,
    minute * 10 + r(i, 9, 10) AS value
  FROM (SELECT i, i // scaled(2000) AS minute, i % scaled(2000) AS series FROM range(1440 * scaled(2000)) t(i))
  WHERE is_kept(minute);
