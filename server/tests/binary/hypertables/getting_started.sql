-- The steps of TimescaleDB's first tutorial in their order, with fewer rows.
-- covers function: convert_to_columnstore, add_columnstore_policy
CREATE EXTENSION IF NOT EXISTS timescaledb;
CREATE TABLE sensor_data (time TIMESTAMPTZ NOT NULL, sensor_id TEXT NOT NULL, temperature DOUBLE PRECISION,
    humidity DOUBLE PRECISION) WITH (tsdb.hypertable);
SET timescaledb.enable_direct_compress_insert = on;
INSERT INTO sensor_data SELECT time, 'sensor_' || n, 20 + n, 40 + random() * 30
    FROM generate_series(NOW() - INTERVAL '480 hours', NOW(), INTERVAL '1 hour') AS time, generate_series(1, 2) n;
DO $$ DECLARE ch TEXT; BEGIN FOR ch IN SELECT show_chunks('sensor_data') LOOP
    CALL convert_to_columnstore(ch, recompress := true); END LOOP; END $$;
SELECT COUNT(*), (SELECT bool_and(is_compressed) FROM timescaledb_information.chunks) FROM sensor_data;
--> 962|t
SELECT sensor_id, COUNT(*), ROUND(AVG(temperature)::numeric, 2) FROM sensor_data
    WHERE time > NOW() - INTERVAL '7 days' GROUP BY sensor_id ORDER BY sensor_id;
--> sensor_1|168|21.00; sensor_2|168|22.00
SELECT sensor_id, mean FROM (SELECT time_bucket('1 hour', time) AS hour, sensor_id, AVG(temperature) AS mean
    FROM sensor_data WHERE time > NOW() - INTERVAL '24 hours' GROUP BY hour, sensor_id ORDER BY hour DESC, sensor_id LIMIT 2) s;
--> sensor_1|21; sensor_2|22
SELECT DISTINCT ON (sensor_id) sensor_id, time > NOW() - INTERVAL '1 hour' FROM sensor_data ORDER BY sensor_id, time DESC;
--> sensor_1|t; sensor_2|t
CREATE MATERIALIZED VIEW sensor_data_hourly WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 hour', time) AS hour, sensor_id, AVG(temperature) AS avg_temp, COUNT(*) AS reading_count
    FROM sensor_data GROUP BY hour, sensor_id;
SELECT add_continuous_aggregate_policy('sensor_data_hourly', start_offset => INTERVAL '3 hours',
    end_offset => INTERVAL '1 hour', schedule_interval => INTERVAL '1 hour');
SELECT sensor_id, ROUND(avg_temp::numeric, 2), reading_count FROM sensor_data_hourly
    WHERE hour > NOW() - INTERVAL '24 hours' ORDER BY hour DESC, sensor_id LIMIT 2;
--> sensor_1|21.00|1; sensor_2|22.00|1
CALL add_columnstore_policy('sensor_data', after => INTERVAL '1d');

-- The tables of its other tutorials.
CREATE TABLE trips (borough VARCHAR, pickup TIMESTAMP NOT NULL, fare NUMERIC) WITH (tsdb.hypertable,
    tsdb.partition_column='pickup', tsdb.enable_columnstore=true, tsdb.segmentby='borough', tsdb.orderby='pickup DESC');
CREATE INDEX ON trips (borough, pickup DESC);
CREATE TABLE stock_prices (ts TIMESTAMPTZ NOT NULL, ticker TEXT NOT NULL, volume BIGINT CHECK (volume >= 0))
    WITH (timescaledb.hypertable, timescaledb.segmentby='ticker');
CREATE TABLE app_events (event_id UUID NOT NULL) WITH (tsdb.hypertable, tsdb.partition_column = 'event_id');
SELECT hypertable_name, primary_dimension, compression_enabled FROM timescaledb_information.hypertables ORDER BY 1;
--> app_events|event_id|t; sensor_data|time|t; stock_prices|ts|t; trips|pickup|t
