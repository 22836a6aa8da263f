-- covers function: time_bucket, time_bucket_gapfill, locf, interpolate, histogram, first, last
CREATE TABLE g (time int NOT NULL, host text, v float8);
SELECT create_hypertable('g', 'time', 'host', 2, chunk_time_interval => 20);
INSERT INTO g VALUES (-10, 'a', 0), (10, 'a', 2), (30, 'a', 6), (50, 'a', 8), (0, 'b', 1), (20, 'b', NULL);
SELECT host, time_bucket_gapfill(10, time), avg(v), locf(avg(v)), locf(avg(v), treat_null_as_missing => true),
    interpolate(avg(v)) FROM g WHERE time >= 0 AND time < 40 GROUP BY 1, 2 ORDER BY 1, 2;
--> a|0|-|-|-|-; a|10|2|2|2|2; a|20|-|2|2|4; a|30|6|6|6|6
--> b|0|1|1|1|1; b|10|-|1|1|-; b|20|-|-|1|-; b|30|-|-|1|-

-- A look-up keeps its digits.
SELECT time_bucket_gapfill(10, time, 0, 20), locf(max(v::numeric(5, 1)), (SELECT 1.234)), locf(max(v::numeric), '0.25')
    FROM g WHERE time = 10 GROUP BY 1 ORDER BY 1;
--> 0|1.234|0.25; 10|2.0|2

-- The shards apply HAVING before they fill, and constants stand for values outside of the range.
SELECT host, time_bucket_gapfill(10, time), count(DISTINCT v), locf(max(v), -1::float8), interpolate(max(v), (-10, 2.0::float8))
    FROM g WHERE time >= 0 AND time < 40 GROUP BY 1, 2 HAVING max(v) <> 2 ORDER BY 1, 2 LIMIT 6;
--> a|0|-|-1|3; a|10|-|-1|4; a|20|-|-1|5; a|30|1|6|6; b|0|1|1|1; b|10|-|1|-

-- Values from before and after the range.
SELECT time_bucket_gapfill(10, time, 0, 50),
    locf(avg(v), (SELECT v FROM g p WHERE p.host = g.host AND p.time < 0 ORDER BY time DESC LIMIT 1)),
    interpolate(avg(v), (SELECT (time, v) FROM g p WHERE p.host = g.host AND p.time < 0 ORDER BY time DESC LIMIT 1),
        (SELECT (time, v) FROM g n WHERE n.host = g.host AND n.time >= 50 ORDER BY time LIMIT 1))
    FROM g WHERE host = 'a' AND time BETWEEN 0 AND 49 GROUP BY 1, host ORDER BY 1;
--> 0|0|1; 10|2|2; 20|2|4; 30|6|6; 40|6|7
SELECT time_bucket_gapfill(10, time, 40, 60), round(locf(avg(time), 1.5), 1) FROM g WHERE time > 40 GROUP BY 1 ORDER BY 1;
--> 40|1.5; 50|50.0
SELECT time_bucket_gapfill(10, time) FROM g GROUP BY 1;
--> error 22023

-- Over a continuous aggregate, as dashboards do.
CREATE MATERIALIZED VIEW fives WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
    SELECT time_bucket(5, time) AS b, max(v) FROM g GROUP BY 1;
SELECT time_bucket_gapfill(10, b), locf(max(max)) FROM fives WHERE b >= 30 AND b < 60 GROUP BY 1 ORDER BY 1;
--> 30|6; 40|6; 50|8

-- Calendars and time zones.
SELECT time_bucket_gapfill('1 month', t, 'Europe/Berlin', '2024-03-01', '2024-04-20'), count(*)
    FROM (VALUES (timestamptz '2024-03-31 22:30Z')) s (t) GROUP BY 1 ORDER BY 1;
--> 2024-02-29 23:00:00+00|-; 2024-03-31 22:00:00+00|1
SELECT time_bucket('1 year', DATE '2024-07-04'), time_bucket('3 months', TIMESTAMP '2024-08-04 10:00'),
    time_bucket('1 day', timestamptz '2024-07-04 01:00Z', 'America/New_York');
--> 2024-01-01|2024-07-01 00:00:00|2024-07-03 04:00:00+00
SELECT histogram(v, 1, 7, 2), first(v, time), last(v, time) FROM g;
--> {1,2,1,1}|0|8
