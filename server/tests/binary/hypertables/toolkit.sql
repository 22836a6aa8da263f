-- covers function: counter_agg, rate, delta, increase, time_weight, average, integral, stats_agg, rollup
-- covers function: percentile_agg, uddsketch, approx_percentile, approx_count_distinct, hyperloglog, distinct_count
-- covers function: candlestick_agg, lttb
CREATE EXTENSION timescaledb_toolkit;
CREATE TABLE m (time timestamptz NOT NULL, v float8, amount int);
SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '20 seconds');
INSERT INTO m VALUES ('2024-01-01 00:00:00', 10, 1), ('2024-01-01 00:00:10', 30, 1), ('2024-01-01 00:00:15', NULL, 1),
    ('2024-01-01 00:00:20', 10, 2), ('2024-01-01 00:00:40', 20, 4);
SELECT delta(c), increase(c), rate(c), num_resets(c), irate_left(c), idelta_right(c), last_time(c)
    FROM (SELECT counter_agg(time, v) AS c FROM m) s;
--> 40|40|1|1|2|10|2024-01-01 00:00:40+00
SELECT average(time_weight('LOCF', time, v)), average(time_weight('Linear', time, v)),
    integral(time_weight('LOCF', time, v), 'minute') FROM m;
--> 15|17.5|10
SELECT open(c), high(c), low(c), close(c), volume(c), vwap(c), high_time(c)
    FROM (SELECT candlestick_agg(time, v, amount) AS c FROM m) s;
--> 10|30|10|20|8|17.5|2024-01-01 00:00:10+00
SELECT extract(second FROM time)::int, value FROM unnest((SELECT lttb(time, v, 3) FROM m));
--> 0|10; 10|30; 40|20
SELECT abs(distinct_count(approx_count_distinct(n % 20000)) - 20000) < 300,
    abs(distinct_count(hyperloglog(256, n::text)) - 30000) < 6000,
    abs(approx_percentile(0.9, uddsketch(1000, 0.01, n)) - 27000) < 280 FROM generate_series(1, 30000) n;
--> t|t|t

-- Summaries are stored in a continuous aggregate, and rolled up to the results of all rows.
CREATE MATERIALIZED VIEW parts WITH (timescaledb.continuous) AS SELECT time_bucket('20 s', time) AS b,
    counter_agg(time, v) AS counter, time_weight('LOCF', time, v) AS weight, stats_agg(v) AS stats,
    percentile_agg(v) AS sketch, approx_count_distinct(v) AS kinds, candlestick_agg(time, v, amount) AS candle
    FROM m GROUP BY 1;
SELECT delta(rollup(counter)), average(rollup(weight)), sum(rollup(stats)), round(approx_percentile(1, rollup(sketch))),
    mean(rollup(sketch)), distinct_count(rollup(kinds)), vwap(rollup(candle)) FROM parts;
--> 40|15|70|30|17.5|3|17.5
SELECT sum(stats), variance(stats), stddev(stats, 'population'), average(rollup(stats) OVER (ORDER BY b DESC)) FROM parts ORDER BY b;
--> 40|200|10|17.5; 10|-|0|15; 20|-|0|20
SELECT rate(stats) FROM parts;
--> error 42883
SELECT rate('\x05ff'::bytea);
--> error 22P03
SELECT rollup(counter) FROM parts, generate_series(1, 2);
--> error 22000
SELECT lttb(time, v, 2) FROM m;
--> error 22023
SELECT delta(counter_agg(time, n)), average(stats_agg(n)), mean(percentile_agg(n)), vwap(candlestick_agg(time, n, amount::numeric))
    FROM (SELECT time, v::numeric AS n, amount FROM m) s;
--> 40|17.5|17.5|17.5
SELECT sum(rolling(stats) OVER (ORDER BY b ROWS 1 PRECEDING)) FROM parts ORDER BY b;
--> 40; 50; 30
SELECT value FROM unnest((SELECT toolkit_experimental.lttb(time, v, 3) FROM m));
--> 10; 30; 20
