-- first_value and its kin over partitions of many batches. Device 1 begins with NULL, and three devices have one row.
CREATE TABLE picked (time timestamptz NOT NULL, device int NOT NULL, n int NOT NULL, value int);
INSERT INTO picked SELECT timestamptz '2024-01-01' + n * interval '1 minute', 1 + n / 20000, n, nullif(n * 7919 % 1009, 0) FROM generate_series(0, 44999) n;
INSERT INTO picked SELECT timestamptz '2024-01-01' + n * interval '1 day', 10 * n, n, n FROM generate_series(1, 3) n;
SELECT device, count(a), sum(a), count(b), sum(b), count(c), sum(c), count(d), sum(d) FROM (SELECT device, first_value(value) OVER w a, last_value(value) OVER w b, nth_value(value, 2) OVER w c, nth_value(value, 9000) OVER w d FROM picked WINDOW w AS (PARTITION BY device ORDER BY time)) t GROUP BY 1 ORDER BY 1;
-- Alone, a function lets the stream drop more rows than beside others.
SELECT device, count(a), sum(a) FROM (SELECT device, first_value(value) OVER (PARTITION BY device ORDER BY time) a FROM picked) t GROUP BY 1 ORDER BY 1;
SELECT device, count(a), sum(a) FROM (SELECT device, nth_value(value, 9000) OVER (PARTITION BY device ORDER BY time ROWS BETWEEN UNBOUNDED PRECEDING AND 5 FOLLOWING) a FROM picked) t GROUP BY 1 ORDER BY 1;
SELECT device, count(a), sum(a) FROM (SELECT device, last_value(value) OVER (PARTITION BY device ORDER BY time ROWS BETWEEN UNBOUNDED PRECEDING AND 3 PRECEDING) a FROM picked) t GROUP BY 1 ORDER BY 1;
SELECT device, count(a), sum(a) FROM (SELECT device, first_value(value) OVER (PARTITION BY device ORDER BY time ROWS BETWEEN UNBOUNDED PRECEDING AND 9000 PRECEDING) a FROM picked) t GROUP BY 1 ORDER BY 1;
SELECT device, count(a), sum(a), sum(b), sum(c) FROM (SELECT device, first_value(value) OVER w a, lag(value, 10000) OVER w b, sum(value) OVER w c FROM picked WINDOW w AS (PARTITION BY device ORDER BY time DESC)) t GROUP BY 1 ORDER BY 1;
SELECT device, count(a), sum(a), count(b), sum(b), count(c), sum(c) FROM (SELECT device, first_value(value) OVER w a, last_value(value) OVER w b, nth_value(value, 4) OVER w c FROM picked WINDOW w AS (PARTITION BY device ORDER BY time ROWS BETWEEN 2 FOLLOWING AND 7 FOLLOWING)) t GROUP BY 1 ORDER BY 1;
SELECT device, max(a), count(*) FILTER (WHERE b), sum(c) FROM (SELECT device, first_value(time) OVER w a, last_value(value > 500) OVER w b, nth_value(value::numeric(8, 2), 30) OVER w c FROM picked WINDOW w AS (PARTITION BY device ORDER BY time RANGE BETWEEN interval '1 hour' PRECEDING AND interval '1 minute' PRECEDING)) t GROUP BY 1 ORDER BY 1;
-- The last peer may lie in a later batch.
SELECT count(a), sum(a), sum(b) FROM (SELECT last_value(n / 10000) OVER w a, nth_value(n / 10000, 10004) OVER w b FROM picked WINDOW w AS (ORDER BY n / 10000)) t;
SELECT count(a), sum(a) FROM (SELECT nth_value(value, 2147483647) OVER (ORDER BY time, device) a FROM picked) t;
-- Frames up to the end of their partitions, and no rows at all.
SELECT device, count(a), sum(a), count(b), sum(b), count(c), sum(c) FROM (SELECT device, first_value(value) OVER w a, last_value(value) OVER w b, nth_value(value, 2) OVER w c FROM picked WINDOW w AS (PARTITION BY device ORDER BY time ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)) t GROUP BY 1 ORDER BY 1;
SELECT device, count(a), sum(a), count(b), sum(b), count(c), sum(c) FROM (SELECT device, first_value(value) OVER w a, last_value(value) OVER w b, nth_value(value, 700) OVER w c FROM picked WINDOW w AS (PARTITION BY device ORDER BY time ROWS BETWEEN 3 FOLLOWING AND UNBOUNDED FOLLOWING)) t GROUP BY 1 ORDER BY 1;
SELECT count(a), sum(a), sum(b) FROM (SELECT first_value(n / 100) OVER w a, last_value(n / 100) OVER w b FROM picked WINDOW w AS (ORDER BY n / 100 RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING)) t;
SELECT count(a), sum(a) FROM (SELECT last_value(device) OVER (PARTITION BY device) a FROM picked) t;
SELECT first_value(value) OVER (ORDER BY time), last_value(value) OVER () FROM picked WHERE n < 0;
