-- Queries that a user of ClickHouse writes in another way.
-- name: one-device-by-name
SELECT date_trunc('minute', r.time) AS minute, max(r.temperature) FROM readings r JOIN devices d ON d.id = r.device
WHERE d.name = 'device-77' AND r.time >= '2024-03-03 06:00:00' AND r.time < '2024-03-03 18:00:00' GROUP BY 1 ORDER BY 1;
-- name: one-device-by-id
SELECT date_trunc('minute', r.time) AS minute, max(r.temperature) FROM readings r
WHERE r.device = 77 AND r.time >= '2024-03-03 06:00:00' AND r.time < '2024-03-03 18:00:00' GROUP BY 1 ORDER BY 1;
-- name: last-point-lateral
SELECT d.name, l.newest, l.temperature FROM devices d
JOIN (SELECT device, max(time) AS newest, argMax(temperature, time) AS temperature FROM readings GROUP BY 1) l ON l.device = d.id ORDER BY 1;
-- name: last-point-subquery
SELECT d.name, l.newest FROM devices d
LEFT JOIN (SELECT device, max(time) AS newest FROM readings WHERE device IN (SELECT id FROM devices WHERE site = 7) GROUP BY 1) l ON l.device = d.id
WHERE d.site = 7 ORDER BY 1;
-- name: silent-devices
SELECT name FROM devices WHERE id NOT IN (SELECT DISTINCT device FROM readings) ORDER BY 1;
-- name: as-of
SELECT a.level, avg(r.temperature) FROM alarms a ASOF JOIN readings r ON r.device = a.device AND r.time <= a.time GROUP BY 1 ORDER BY 1;
-- name: jumps
SELECT device, count(*) FROM (SELECT device, temperature - lag(toNullable(temperature)) OVER (PARTITION BY device ORDER BY time) AS step FROM readings) t
WHERE step > 4.55 GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10;
-- name: busiest-buckets
SELECT device, toStartOfFiveMinutes(time) AS bucket, sum(power) FROM readings GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 10;
-- name: medians
SELECT device, quantileExactInclusive(0.5)(power) FROM readings GROUP BY 1 ORDER BY 1;
-- name: by-label
SELECT date_trunc('hour', time) AS hour, JSONExtractString(labels, 'job'), avg(value) FROM samples
WHERE name = 'metric_3' AND JSONExtractString(labels, 'zone') = 'zone-1' GROUP BY 1, 2 ORDER BY 1, 2;
-- name: label-values
SELECT DISTINCT JSONExtractString(labels, 'instance') FROM samples ORDER BY 1;
