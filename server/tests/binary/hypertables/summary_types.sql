-- covers function: heartbeat_agg, uptime, downtime, live_ranges, dead_ranges, live_at, trim_to, interpolated_uptime
-- covers function: min_n, max_n, min_n_by, max_n_by, into_array, mcv_agg, raw_mcv_agg, topn, timevector, asap_smooth
-- covers function: candlestick
CREATE TABLE trades (time timestamptz, id int, price float8, venue text)
    WITH (tsdb.hypertable, tsdb.chunk_interval = '1 day', tsdb.hash_partitions = 'id 4');
INSERT INTO trades VALUES ('2024-01-01 10:00', 1, 9, 'a'), ('2024-01-01 10:00', 2, 5, 'b'), ('2024-01-01 11:00', 3, 'NaN', 'a'),
    ('2024-01-01 23:30', 4, -2, 'a'), ('2024-01-02 00:45', 5, 7, 'c'), ('2024-01-02 12:00', 6, NULL, NULL);
CREATE MATERIALIZED VIEW trading_days WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time) AS day,
    heartbeat_agg(time, time_bucket('1 day', time), '1 day', '1 hour') AS beats, min_n(price, 2) AS least,
    max_n_by(id::bigint, venue, 2) AS newest, mcv_agg(2, venue) AS venues, tdigest(50, id) AS digest, stats_agg(id) AS stats,
    timevector(time, price) AS series FROM trades GROUP BY 1;

-- Types and arrows.
SELECT pg_typeof(beats), pg_typeof(least), pg_typeof(newest), pg_typeof(venues), pg_typeof(series) FROM trading_days LIMIT 1;
--> heartbeatagg|minfloats|maxbyints|spacesavingtextaggregate|timevector_tstz_f64
SELECT rollup(stats) -> average(), rollup(stats) -> sum(), rollup(digest) -> approx_percentile(1), num_vals(rollup(digest)) / 4::float8 FROM trading_days;
--> 3.5|21|6|1.5
SELECT stats -> count() FROM trading_days;
--> error 42601
CREATE TABLE kept (digest tdigest, stats public.statssummary1d, plain bytea);
INSERT INTO kept SELECT digest, stats, stats FROM trading_days;
INSERT INTO kept (digest) SELECT stats FROM trading_days;
--> error 42804
INSERT INTO kept (digest) VALUES ('(version:1,buckets:1,max_buckets:100)');
--> error 22P03
SELECT mean('(version:1,max_buckets:9,count:3,sum:6,min:1,max:4,centroids:[(mean:1,weight:2),(mean:4,weight:1)])'::tdigest);
--> 2
INSERT INTO kept (stats) SELECT plain FROM kept;
SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'kept'::regclass AND attnum > 0 ORDER BY attnum;
--> tdigest; statssummary1d; bytea
SELECT rollup(stats) -> num_vals(), rollup(plain) -> num_vals(), pg_typeof(rollup(plain)::statssummary1d) FROM kept;
--> 12|6|statssummary1d
CREATE FUNCTION widest(digest tdigest) RETURNS float8 LANGUAGE plpgsql AS $$ DECLARE copy tdigest := digest; BEGIN
    RETURN (copy -> max_val()) - min_val(copy); END $$;
SELECT widest(digest) FROM trading_days ORDER BY day;
--> 3; 1
CREATE TABLE copied AS SELECT least FROM trading_days;
SELECT into_array(rollup(least)) FROM copied;
--> {-2,5}
CREATE TYPE candlestick AS (open int);
SELECT (ROW(1)::candlestick).open, pg_typeof(NULL::pg_catalog.candlestick);
--> 1|pg_catalog.candlestick
DROP TYPE candlestick;

-- Heartbeats.
SELECT uptime(beats), downtime(beats), num_gaps(beats), interpolated_uptime(beats, lag(beats) OVER (ORDER BY day)) FROM trading_days ORDER BY day;
--> 02:30:00|21:30:00|2|02:30:00; 02:00:00|22:00:00|3|02:30:00
SELECT start::time, "end"::time FROM live_ranges((SELECT rollup(beats) FROM trading_days));
--> 10:00:00|12:00:00; 23:30:00|00:30:00; 00:45:00|01:45:00; 12:00:00|13:00:00
SELECT (dead_ranges(trim_to(rollup(beats), '2024-01-02', '1 hour'))).start::time, live_at(rollup(beats), '2024-01-01 12:00') FROM trading_days;
--> 00:30:00|f
SELECT heartbeat_agg(time, '2024-01-01', '1 day', '1 hour') FROM trades;
--> error 22023

-- Extremes and common values.
SELECT into_array(max_n(price, 3)), into_array(min_n(id, 1)), cardinality(max_n(time, 9) -> into_array()) FROM trades;
--> {NaN,9,7}|{1}|6
SELECT * FROM into_values((SELECT rollup(newest) FROM trading_days), NULL::text);
--> 6|-; 5|c
SELECT value, (data).venue FROM into_values((SELECT min_n_by(price, trades, 2) FROM trades), NULL::trades);
--> -2|a; 5|b
SELECT min_n(id, 0) FROM trades;
--> error 22023
SELECT topn(rollup(venues), 1), max_frequency(rollup(venues), 'a'), rollup(venues) -> min_frequency('x') FROM trading_days;
--> a|0.6|0
SELECT * FROM into_values((SELECT mcv_agg(1, id / 5) FROM trades WHERE id < 6));
--> 0|0.8|0.8; 1|0.2|0.2
SELECT topn(raw_mcv_agg(1, time::date), NULL::date) + 1 FROM trades;
--> 2024-01-02
SELECT topn(rollup(venues), 3) FROM trading_days;
--> error 22023
SELECT topn(mcv_agg(2, 3, n)) FROM generate_series(1, 1000) n;
--> error 22000

-- Rows with equal times, NaN and NULL.
SELECT count(*), max(value) FROM unnest((SELECT lttb(time, price, 100) FROM trades WHERE id < 3));
--> 2|9
SELECT open(candlestick_agg(time, price, 1 ORDER BY id)), open(candlestick_agg(time, price, 1 ORDER BY id DESC)),
    high(candlestick_agg(time, price, 1)), vwap(candlestick_agg(time, price, 1)) FROM trades;
--> 9|5|9|-
SELECT rollup(candle) -> close(), vwap(rollup(candle)) FROM (SELECT candlestick(time, 1, 4, 0, id, 10) FROM trades WHERE id IN (2, 5)) c (candle);
--> 5|2.5
SELECT value FROM unnest((SELECT lttb(rollup(series), 9) FROM trading_days WHERE day = '2024-01-02'));
--> 7; NaN
SELECT value FROM unnest((SELECT timevector(time, price) -> delta() FROM trades WHERE id IN (4, 5)));
--> 9
SELECT count(*) <= 100, max(value) < 2 FROM unnest((SELECT asap_smooth(to_timestamp(n), sin(n) + n / 1000.0, 100) FROM generate_series(1, 1000) n));
--> t|t
SELECT num_vals(stats_agg(price)), average(stats_agg(price)) FROM trades WHERE id = 6;
--> 0|-
SELECT bool_and(count = 50) FROM (SELECT distinct_count(hyperloglog(1024, n)) AS count FROM generate_series(0, 999) n GROUP BY n / 50) sets;
--> t
SELECT rollup(log) FROM (SELECT hyperloglog(64, 1) UNION ALL SELECT hyperloglog(64, 1::bigint)) l (log);
--> error 22023
SELECT interpolated_duration_in(NULL, 'a', '2024-01-03', '1 day', state_agg(time, venue)) FROM trades WHERE id = 4;
--> 1 day
SELECT days_in_month('2024-02-10'), month_normalize(29, '2024-02-01', 30), to_epoch('1970-01-01 00:01');
--> 29|30|60

CREATE MATERIALIZED VIEW trading_months WITH (timescaledb.continuous) AS
    SELECT timescaledb_experimental.time_bucket_ng('2 days', time, timezone => 'UTC') AS start, count(*) FROM trades GROUP BY 1;
SELECT start::date, count FROM trading_months ORDER BY 1;
--> 2024-01-01|6
CREATE MATERIALIZED VIEW local_days WITH (timescaledb.continuous) AS
    SELECT timescaledb_experimental.time_bucket_ng('1 day', time), count(*) FROM trades GROUP BY 1;
--> error 0A000
SELECT venue % 'a' FROM trades;
--> error 0A000
ALTER TABLE trades ATTACH PARTITION kept DEFAULT;
--> error 0A000
ALTER TABLE IF EXISTS ONLY public.trades NO INHERIT kept;
--> error 0A000

-- A stored summary does not depend on the settings of the session that made it.
SET DateStyle = 'SQL, DMY';
SET TimeZone = 'Asia/Tokyo';
CREATE TABLE styled AS SELECT min_n_by(1, date '2020-02-01', 1) AS least, raw_mcv_agg(1, timestamptz '2020-02-01 00:00+00') AS common;
RESET DateStyle;
SET TimeZone = 'America/Lima';
SELECT into_values(least, NULL::date)::text, max_frequency(common, timestamptz '2020-02-01 00:00+00') FROM styled;
--> (1,2020-02-01)|1
RESET TimeZone;

-- The count of a summary for percentiles is a double, as in the toolkit.
SELECT num_vals(percentile_agg(n) FILTER (WHERE n < 2)) / num_vals(percentile_agg(n)),
    (tdigest(9, n) FILTER (WHERE n < 3) -> num_vals()) / num_vals(tdigest(9, n)), pg_typeof(num_vals(stats_agg(n)))
FROM generate_series(1, 4) n;
--> 0.25|0.5|bigint

-- Equal numerics count once, whatever their scales are.
SELECT distinct_count(rollup(h)) FROM (
    SELECT hyperloglog(64, n::numeric(5, 1)) AS h FROM generate_series(1, 5) n
    UNION ALL SELECT hyperloglog(64, n::numeric(20, 3)) FROM generate_series(1, 6) n
    UNION ALL SELECT hyperloglog(64, round(n::numeric, n)) FROM generate_series(1, 7) n) s;
--> 7
SELECT distinct_count(approx_count_distinct(n)) FROM unnest('{1, 1.0, 1.00, 2}'::numeric[]) n;
--> 2
