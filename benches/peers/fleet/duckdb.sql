-- Queries that a user of DuckDB writes in another way.
-- name: as-of
SELECT a.level, avg(r.temperature) FROM alarms a ASOF JOIN readings r ON r.device = a.device AND r.time <= a.time GROUP BY 1 ORDER BY 1;
-- name: by-label
SELECT date_trunc('hour', time) AS hour, labels ->> 'job', avg(value) FROM samples WHERE name = 'metric_3' AND (labels ->> 'zone') = 'zone-1' GROUP BY 1, 2 ORDER BY 1, 2;
