-- A year of four meters, once a minute, with an hourly and a daily continuous aggregate. DuckDB keeps them as tables.
-- The steps `raw` and `stored` give the same rows.
--: peers duckdb
--: schema
CREATE TABLE power (time timestamptz NOT NULL, meter int NOT NULL, volts float8, amperes float8)
--: schema hypertables @meridian
SELECT create_hypertable('power', 'time');

ALTER TABLE power SET (timescaledb.compress, timescaledb.compress_segmentby = 'meter');

CREATE MATERIALIZED VIEW hourly WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
SELECT time_bucket('1 hour', time) AS hour, meter, count(*) AS n, sum(volts) AS volts, max(amperes) AS peak, sum(volts * amperes) AS energy,
       count(*) FILTER (WHERE volts > 235) AS high FROM power GROUP BY hour, meter WITH NO DATA;

CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
SELECT time_bucket('1 day', hour) AS day, meter, sum(n) AS n, sum(energy) AS energy FROM hourly GROUP BY day, meter WITH NO DATA;

CREATE MATERIALIZED VIEW sketches WITH (timescaledb.continuous) AS
SELECT time_bucket('1 hour', time) AS hour, meter, percentile_agg(amperes) AS sketch, stats_agg(amperes) AS stats FROM power GROUP BY hour, meter WITH NO DATA
--: rows power
SELECT ago(({525600} - i // 4) * 60000), i % 4, round(225 + 12 * u(i, 1), 1), round(8 + 6 * sin(i / 917) + u(i, 2), 2) FROM range({2102400}) AS r (i)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('power') c
--: write first refresh
CALL refresh_continuous_aggregate('hourly', NULL, '2024-06-30 22:00')
-- check
SELECT count(*), sum(energy) FROM hourly
--: write first refresh @duckdb
CREATE TABLE hourly AS SELECT time_bucket('1 hour', time) AS hour, meter, count(*) AS n, sum(volts) AS volts, max(amperes) AS peak, sum(volts * amperes) AS energy,
       count(*) FILTER (WHERE volts > 235) AS high FROM power GROUP BY hour, meter
-- check
SELECT count(*), sum(energy) FROM hourly
--: write first refresh, of the daily one @meridian
CALL refresh_continuous_aggregate('daily', NULL, '2024-06-30')
--: write first refresh, of the sketches @meridian
CALL refresh_continuous_aggregate('sketches', NULL, NULL)
--: query raw: average by day
SELECT time_bucket('1 day', time) AS day, meter, avg(volts), max(amperes) FROM power GROUP BY day, meter
--: query stored: average by day
SELECT time_bucket('1 day', hour) AS day, meter, sum(volts) / sum(n), max(peak) FROM hourly GROUP BY day, meter
--: query raw: energy by day
SELECT time_bucket('1 day', time) AS day, meter, sum(volts * amperes) FROM power GROUP BY day, meter
--: query stored: energy by day
SELECT time_bucket('1 day', hour) AS day, meter, sum(energy) FROM hourly GROUP BY day, meter
--: query stored daily: energy by day @meridian
SELECT day, meter, energy FROM daily
--: query raw: high minutes by day
SELECT time_bucket('1 day', time) AS day, count(*) FILTER (WHERE volts > 235) FROM power GROUP BY day
--: query stored: high minutes by day
SELECT time_bucket('1 day', hour) AS day, sum(high) FROM hourly GROUP BY day
--: query raw: percentile by day @meridian
SELECT time_bucket('1 day', time) AS day, approx_percentile(0.95, percentile_agg(amperes)) FROM power GROUP BY day
--: query stored: percentile by day @meridian
SELECT time_bucket('1 day', hour) AS day, approx_percentile(0.95, rollup(sketch)) FROM sketches GROUP BY day
--: query raw: deviation by day @meridian
SELECT time_bucket('1 day', time) AS day, stddev(stats_agg(amperes)) FROM power GROUP BY day
--: query stored: deviation by day @meridian
SELECT time_bucket('1 day', hour) AS day, stddev(rollup(stats)) FROM sketches GROUP BY day
--: query real time: a day of one meter
SELECT hour, energy FROM hourly WHERE meter = 1 AND hour >= '2024-06-30' ORDER BY hour
--: query real time: a week of the daily one @meridian
SELECT day, energy FROM daily WHERE meter = 1 AND day >= '2024-06-24' ORDER BY day
--: write refresh of two hours
CALL refresh_continuous_aggregate('hourly', NULL, NULL)
--: write refresh of two hours @duckdb
DELETE FROM hourly WHERE hour >= '2024-06-30 22:00';
INSERT INTO hourly SELECT time_bucket('1 hour', time) AS hour, meter, count(*), sum(volts), max(amperes), sum(volts * amperes), count(*) FILTER (WHERE volts > 235)
FROM power WHERE time >= '2024-06-30 22:00' GROUP BY hour, meter
--: write refresh without a change @meridian
CALL refresh_continuous_aggregate('hourly', NULL, NULL)
--: do late rows
INSERT INTO power SELECT timestamptz '2024-06-30 12:00:30' - n * INTERVAL '43 hours', 1, 230, 1 FROM generate_series(1, {200}) AS g (n)
--: write refresh after 200 late rows
CALL refresh_continuous_aggregate('hourly', NULL, NULL)
-- check
SELECT count(*), sum(energy) FROM hourly
--: write refresh after 200 late rows @duckdb
CREATE OR REPLACE TABLE hourly AS SELECT time_bucket('1 hour', time) AS hour, meter, count(*) AS n, sum(volts) AS volts, max(amperes) AS peak, sum(volts * amperes) AS energy,
       count(*) FILTER (WHERE volts > 235) AS high FROM power GROUP BY hour, meter
-- check
SELECT count(*), sum(energy) FROM hourly
