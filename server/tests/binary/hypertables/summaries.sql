-- covers function: interpolated_average, interpolated_integral, interpolated_delta, interpolated_rate
-- covers function: extrapolated_delta, extrapolated_rate, with_bounds, gauge_agg, state_agg, tdigest
-- covers function: approx_percentile_array, skewness, kurtosis, slope, duration_in, state_timeline
CREATE TABLE m (time timestamptz, device int, v float8, state text)
    WITH (tsdb.hypertable, tsdb.chunk_interval = '1 day', tsdb.hash_partitions = 'device 4');
-- The points of one series lie on different nodes.
INSERT INTO m VALUES ('2024-01-01 06:00', 1, 10, 'on'), ('2024-01-01 12:00', 2, 40, 'on'), ('2024-01-01 18:00', 3, 20, 'off'),
    ('2024-01-02 06:00', 4, 60, 'on'), ('2024-01-02 12:00', 5, NULL, NULL), ('2024-01-02 18:00', 6, 80, 'idle'),
    ('2024-01-03 06:00', 7, 30, 'idle');
CREATE MATERIALIZED VIEW days WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', time) AS day,
    time_weight('Linear', time, v) AS linear, time_weight('LOCF', time, v) AS locf, counter_agg(time, v) AS counter,
    gauge_agg(time, v) AS gauge, state_agg(time, state) AS states, state_agg(time, device / 4) AS numbers,
    stats_agg(v) AS stats, stats_agg(v, device) AS pairs, tdigest(100, v) AS digest FROM m GROUP BY 1;

-- Interpolation.
SELECT interpolated_integral(linear, day, '1 day', lag(linear) OVER w, lead(linear) OVER w, 'hour'),
    interpolated_average(locf, day, '1 day', lag(locf) OVER w, lead(locf) OVER w)::numeric(5, 2),
    interpolated_delta(counter, day, '1 day', lag(counter) OVER w, lead(counter) OVER w),
    interpolated_delta(gauge, day, '1 day', lag(gauge) OVER w, lead(gauge) OVER w),
    (interpolated_rate(gauge, day, '1 day', lag(gauge) OVER w, lead(gauge) OVER w) * 86400)::numeric(5, 2)
    FROM days WINDOW w AS (ORDER BY day) ORDER BY day;
--> 510|23.33|70|30|40.00; 1545|55.00|55|15|15.00; 255|42.50|15|-25|-100.00
SELECT interpolated_average(linear, day + INTERVAL '7 hours', '1 day') FROM days;
--> error 22023
SELECT interpolated_average(linear, day, '1 day', counter) FROM days;
--> error 22023
SELECT interpolated_average(counter, day, '1 day') FROM days;
--> error 42883
SET timezone = 'Europe/Berlin';
SELECT interpolated_integral(time_weight('LOCF', '2024-03-31', 1), '2024-03-31', '1 day', unit => 'hour');
--> 23
RESET timezone;

-- Extrapolation reaches a near edge, and goes half a step towards a far one.
SELECT extrapolated_delta(c, 'prometheus'), extrapolated_rate(c, 'prometheus'),
    extrapolated_delta(with_bounds(c, '[2024-01-01 00:00, 2024-01-02)'), 'prometheus') FROM (
    SELECT counter_agg(timestamptz '2024-01-01' + n * INTERVAL '10 s', 100 + 10 * n, '[2024-01-01, 2024-01-01 00:00:40.001)') AS c
    FROM generate_series(1, 3) n) s;
--> 40|1|35
SELECT extrapolated_delta(counter, 'prometheus') FROM days;
--> error 22023
SELECT counter_agg(time, v, '[2024-01-01, 2024-01-02)') FROM m;
--> error 22023

-- Counters and gauges.
SELECT delta(rollup(gauge)), idelta_right(rollup(gauge)), delta(rollup(counter)), num_changes(rollup(gauge)) FROM days;
--> 20|-50|140|5
WITH unreset (t, y) AS (SELECT extract(epoch FROM time - '2000-01-01')::float8,
    v + CASE WHEN device > 6 THEN 120 WHEN device > 2 THEN 40 ELSE 0 END FROM m)
SELECT abs(slope(c) / s - 1) < 1e-9, abs(intercept(c) / i - 1) < 1e-9, abs(corr(c) - r) < 1e-9,
    abs(extract(epoch FROM counter_zero_time(c) - '2000-01-01') + i / s) < 1
    FROM (SELECT rollup(counter) AS c FROM days) a,
    (SELECT regr_slope(y, t) AS s, regr_intercept(y, t) AS i, corr(y, t) AS r FROM unreset) b;
--> t|t|t|t
SELECT rollup(s) FROM (SELECT gauge FROM days WHERE day < '2024-01-02' UNION ALL SELECT counter FROM days WHERE day > '2024-01-02') u (s);
--> error 22023

-- Moments. The distances from the mean 40 have the sums of powers 3400, 36000 and 3700000.
SELECT round(skewness(s, 'population')::numeric, 6), round(kurtosis(s, 'pop')::numeric, 6), round(skewness(s)::numeric, 6)
    FROM (SELECT rollup(stats) FROM days UNION ALL SELECT stats_agg(v) FROM m) u (s);
--> 0.444795|1.920415|0.406040; 0.444795|1.920415|0.406040
SELECT num_vals(p), sum_x(p), average_y(p), round(variance_y(p)), round(kurtosis_y(p, 'pop')::numeric, 6),
    abs(slope(p) - s) + abs(intercept(p) - i) + abs(corr(p) - r) + abs(covariance(p) - c) + abs(determination_coeff(p) - d)
    + abs(x_intercept(p) + i / s) + abs(stddev_x(p) - x) < 1e-9
    FROM (SELECT rollup(pairs) AS p FROM days) a, (SELECT regr_slope(v, device) AS s, regr_intercept(v, device) AS i,
    corr(v, device) AS r, covar_samp(v, device) AS c, regr_r2(v, device) AS d, stddev(device::float8) AS x FROM m WHERE v > 0) b;
--> 6|23|40|680|1.920415|t
SELECT slope(stats_agg(1, 1)), covariance(stats_agg(1, 1)), average_x(stats_agg(1, NULL));
--> -|-|-

-- Summaries of the values 1, 2 and 6, as a released version has stored them.
CREATE TABLE released (stats bytea, counter bytea);
INSERT INTO released VALUES ('\x1d1a1b090000000000000840110000000000002240190000000000002c40',
    '\x560a540a120940623010d70d060011000000000000f03f12120980a43f10d70d06001100000000000000401a120980a43f10d70d060011000000000000004022120980ad7c10d70d060011000000000000184038024003');
SELECT average(stats), variance(stats), rate(counter), interpolated_delta(counter, '2024-01-01', '1 day') FROM released;
--> 3|7|1|5
SELECT sum(rollup(stats)), delta(rollup(counter)) FROM (SELECT * FROM released UNION ALL SELECT stats, counter FROM days) u;
--> 249|149
SELECT skewness(rollup(stats)) FROM (SELECT stats FROM released UNION ALL SELECT stats FROM days) u;
--> error 55000
SELECT slope(counter) FROM released;
--> error 55000

-- States.
SELECT rollup(states) = (SELECT state_agg(time, state) FROM m), duration_in(rollup(states), 'on'),
    duration_in(rollup(states), 'on', '2024-01-02'), duration_in(rollup(states), 'on', '2024-01-01', '7 hours'),
    duration_in(rollup(states), 'never'), duration_in(rollup(numbers), 1), state_at(rollup(states), '2024-01-02'),
    state_at(rollup(states), '2023-01-01'), state_at_int(rollup(numbers), '2025-01-01') FROM days;
--> t|1 day|12:00:00|01:00:00|00:00:00|1 day|off|-|1
SELECT * FROM into_values((SELECT rollup(states) FROM days));
--> idle|12:00:00; off|12:00:00; on|1 day
SELECT * FROM into_int_values((SELECT rollup(numbers) FROM days));
--> 0|1 day; 1|1 day
SELECT state, to_char(start_time, 'DD HH24'), to_char(end_time, 'DD HH24') FROM state_timeline((SELECT rollup(states) FROM days));
--> on|01 06|01 18; off|01 18|02 06; on|02 06|02 18; idle|02 18|03 06
SELECT state, end_time - start_time FROM state_int_timeline((SELECT rollup(numbers) FROM days));
--> 0|1 day; 1|1 day
SELECT * FROM state_periods((SELECT rollup(states) FROM days), 'off');
--> 2024-01-01 18:00:00+00|2024-01-02 06:00:00+00
SELECT count(*) FROM state_periods((SELECT rollup(states) FROM days), 'never');
--> 0
CREATE VIEW neighbours AS SELECT day, states, lag(states) OVER (ORDER BY day) AS before, numbers FROM days;
SELECT interpolated_duration_in(states, 'off', day, '1 day', before), interpolated_duration_in(states, 'idle', day, '1 day', before)
    FROM neighbours ORDER BY day;
--> 06:00:00|00:00:00; 06:00:00|06:00:00; 00:00:00|1 day
SELECT state, end_time - start_time FROM neighbours, interpolated_state_timeline(states, day, '1 day', before)
    WHERE day = '2024-01-02' ORDER BY start_time;
--> off|06:00:00; on|12:00:00; idle|06:00:00
SELECT sum(end_time - start_time) FROM neighbours, interpolated_state_periods(states, 'off', day, '1 day', before);
--> 12:00:00
SELECT (interpolated_state_int_timeline(numbers, day, '1 day', NULL)).* FROM neighbours WHERE day = '2024-01-03';
--> 1|2024-01-03 06:00:00+00|2024-01-04 00:00:00+00
SELECT duration_in(states, 1) FROM days;
--> error 22023
SELECT state_agg('2024-01-01', state) FROM m;
--> error 22000

-- Percentiles.
SELECT approx_percentile_array(ARRAY[0, 0.25, 0.5, 1], d), approx_percentile_rank(35, d), min_val(d), max_val(d), mean(d),
    total(d), num_vals(d) FROM (SELECT rollup(digest) AS d FROM days) s;
--> {10,20,35,80}|0.5|10|80|40|240|6
INSERT INTO m SELECT timestamptz '2024-02-01' + n * INTERVAL '10 s', n % 8, n * 7919 % 20000 FROM generate_series(1, 20000) n;
SELECT abs(approx_percentile(0.999, d) - 19980) < 5, abs(approx_percentile(0.5, d) - 10000) < 100, length(d) < 2000,
    abs((approx_percentile_array('{0.1,0.9}', s))[2] - 18000) < 700
    FROM (SELECT tdigest(100, v) AS d, percentile_agg(v) AS s FROM m WHERE time > '2024-02-01') s;
--> t|t|t|t
SELECT tdigest(0, v) FROM m;
--> error 22023
SELECT approx_percentile_array(ARRAY[2], digest) FROM days;
--> error 22003
