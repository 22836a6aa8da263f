-- covers statement: CREATE MATERIALIZED VIEW, ALTER MATERIALIZED VIEW, DROP MATERIALIZED VIEW
-- covers function: refresh_continuous_aggregate
-- covers view: timescaledb_information.continuous_aggregates
CREATE TABLE m (time timestamptz NOT NULL, host text, v int);
SELECT create_hypertable('m', 'time', 'host', 2, chunk_time_interval => INTERVAL '1 day');
INSERT INTO m VALUES ('2024-01-01 00:10', 'a', 1), ('2024-01-01 00:20', 'a', 3), ('2024-01-01 01:10', 'b', 5),
    ('2024-01-02 00:10', 'a', 7);
CREATE MATERIALIZED VIEW hourly WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 hour', time) AS hour, host, sum(v) AS total, avg(v) FROM m GROUP BY hour, host;
SELECT hour, host, total, round(avg) FROM hourly ORDER BY 1;
--> 2024-01-01 00:00:00+00|a|4|2; 2024-01-01 01:00:00+00|b|5|5; 2024-01-02 00:00:00+00|a|7|7
SELECT hypertable_name, view_schema, view_name, view_owner, materialized_only, compression_enabled,
    materialization_hypertable_name, finalized FROM timescaledb_information.continuous_aggregates;
--> m|public|hourly|meridian|t|f|_materialized_hypertable_2|t
SELECT hypertable_name FROM timescaledb_information.hypertables;
--> m
SELECT column_name, time_interval, num_partitions FROM timescaledb_information.dimensions WHERE hypertable_name <> 'm';
--> hour|10 days|-; host|-|2

-- A refresh takes the whole buckets of its window. Others stay stale until their turn.
INSERT INTO m VALUES ('2024-01-01 00:30', 'a', 10), ('2024-01-01 01:30', 'b', 10), ('2024-01-03', 'a', 9);
CALL refresh_continuous_aggregate('hourly', '2024-01-01', '2024-01-01 01:45');
SELECT total FROM hourly ORDER BY hour;
--> 14; 5; 7
ALTER MATERIALIZED VIEW hourly SET (timescaledb.materialized_only = false);
SELECT total, round(avg) FROM hourly ORDER BY hour;
--> 14|5; 5|5; 7|7; 9|9
CALL refresh_continuous_aggregate('hourly', window_start => NULL, window_end => now() - INTERVAL '1 day');
SELECT total FROM hourly ORDER BY hour;
--> 14; 15; 7; 9

-- On top of another aggregate, with months of a time zone; joined; with an origin and a bucket that is not shown.
CREATE MATERIALIZED VIEW monthly (month, total) WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
    SELECT time_bucket('1 month', hour, 'America/New_York'), sum(total) FROM hourly GROUP BY 1 ORDER BY 1 DESC WITH NO DATA;
CALL refresh_continuous_aggregate('monthly', NULL, '2024-01-15');
SELECT * FROM monthly;
--> 2024-01-01 05:00:00+00|16; 2023-12-01 05:00:00+00|29
CREATE TABLE hosts AS SELECT 'a' AS host, 'roof' AS site;
CREATE MATERIALIZED VIEW sites WITH (timescaledb.continuous) AS SELECT h.site, max(m.v)
    FROM m LEFT JOIN hosts h ON h.host = m.host GROUP BY site, time_bucket('7 days', m.time, origin => '2024-01-02');
UPDATE hosts SET site = 'cellar';
SET timezone = 'Asia/Tokyo';
CALL refresh_continuous_aggregate('sites', NULL, NULL);
RESET timezone;
SELECT * FROM sites ORDER BY 1, 2;
--> cellar|9; cellar|10; -|10

-- Names may change below and above.
ALTER TABLE m RENAME COLUMN time TO at;
ALTER TABLE m RENAME TO raw;
ALTER MATERIALIZED VIEW hourly RENAME COLUMN total TO amount;
CREATE SCHEMA reports;
ALTER MATERIALIZED VIEW hourly SET SCHEMA reports;
ALTER MATERIALIZED VIEW reports.hourly RENAME TO hours;
CREATE INDEX ON reports.hours (host, hour);
ALTER MATERIALIZED VIEW reports.hours SET (timescaledb.compress);
SELECT attname, segmentby_column_index FROM timescaledb_information.compression_settings;
--> host|1; hour|-
SELECT count(compress_chunk(c)) > 0 FROM show_chunks('reports.hours') c;
--> t
UPDATE raw SET v = 100 WHERE v = 1;
CALL refresh_continuous_aggregate('reports.hours', NULL, NULL);
CALL refresh_continuous_aggregate('monthly', NULL, NULL);
SELECT total FROM monthly;
--> 16; 128

-- Buckets outlive their raw rows until a refresh covers them. Dropped buckets come back only by force.
CALL refresh_continuous_aggregate('reports.hours', NULL, NULL, true); SELECT drop_chunks('raw', older_than => '2024-01-02');
CALL refresh_continuous_aggregate('reports.hours', '2024-01-02', NULL);
SELECT amount FROM reports.hours ORDER BY hour;
--> 113; 15; 7; 9
CALL refresh_continuous_aggregate('reports.hours', NULL, NULL);
SELECT amount FROM reports.hours ORDER BY hour;
--> 7; 9
SELECT drop_chunks('reports.hours', older_than => '2025-01-01');
CALL refresh_continuous_aggregate('reports.hours', NULL, NULL);
SELECT count(*) FROM reports.hours;
--> 0
CALL refresh_continuous_aggregate('reports.hours', NULL, NULL, force => true);

-- A reader needs privileges on the view alone. Only the owner refreshes.
CREATE ROLE analyst;
GRANT SELECT ON monthly TO analyst;
SET ROLE analyst;
SELECT count(*) FROM monthly;
--> 2
SELECT * FROM _timescaledb_internal._materialized_hypertable_2;
--> error 42501
CALL refresh_continuous_aggregate('monthly', NULL, NULL);
--> error 42501
RESET ROLE;
GRANT SELECT ON raw, hosts TO analyst;
ALTER MATERIALIZED VIEW sites OWNER TO analyst;
SET ROLE analyst;
CALL refresh_continuous_aggregate('sites', NULL, NULL);
SELECT * FROM sites;
--> cellar|9
RESET ROLE;

-- Dates, and the ends of time.
CREATE TABLE days (day date NOT NULL, price numeric(6, 2), tags jsonb);
SELECT create_hypertable('days', 'day');
CREATE MATERIALIZED VIEW weeks WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
    SELECT time_bucket('1 week', day), sum(price), last(tags, day) FROM days GROUP BY 1;
INSERT INTO days VALUES ('2024-01-03', 1.5, '{"a": 1}'), ('infinity', 2, NULL), ('-infinity', 3, NULL);
CALL refresh_continuous_aggregate('weeks', NULL, NULL);
SELECT time_bucket, sum, last ->> 'a' FROM weeks ORDER BY 1;
--> -infinity|3.00|-; 2024-01-01|1.50|1; infinity|2.00|-

-- Refusals.
CALL refresh_continuous_aggregate('weeks', '2024-01-02', '2024-01-09');
--> error 22023
CALL refresh_continuous_aggregate('raw', NULL, NULL);
--> error 22023
BEGIN; CALL refresh_continuous_aggregate('weeks', NULL, NULL);
--> error 25001
ROLLBACK;
CREATE MATERIALIZED VIEW bad WITH (timescaledb.continuous) AS SELECT host, sum(v) FROM raw GROUP BY 1;
--> error 0A000
CREATE MATERIALIZED VIEW bad WITH (timescaledb.continuous) AS SELECT time_bucket('1h', at) FROM raw WHERE at < now() GROUP BY 1;
--> error 0A000
CREATE MATERIALIZED VIEW bad WITH (timescaledb.continuous) AS SELECT time_bucket('1h', at), sum(random()) FROM raw GROUP BY 1;
--> error 0A000
CREATE MATERIALIZED VIEW bad WITH (timescaledb.continuous) AS SELECT time_bucket('1h', at) FROM raw, days GROUP BY 1;
--> error 0A000
CREATE MATERIALIZED VIEW bad WITH (timescaledb.continuous) AS SELECT time_bucket('90 min', hour) FROM reports.hours GROUP BY 1;
--> error 0A000
INSERT INTO sites VALUES ('roof', 1);
--> error 42809
DROP VIEW sites;
--> error 42809
ALTER TABLE raw DROP COLUMN v;
--> error 2BP01
DROP TABLE _timescaledb_internal._materialized_hypertable_2;
--> error 2BP01
DROP MATERIALIZED VIEW reports.hours;
--> error 2BP01
DROP MATERIALIZED VIEW IF EXISTS weeks, nothing;
DROP TABLE raw CASCADE;
SELECT hypertable_name FROM timescaledb_information.dimensions;
--> days

-- A constant keeps the time zone in which the aggregate was created.
CREATE TABLE zoned (time timestamptz) WITH (tsdb.hypertable, tsdb.partition_column = 'time');
INSERT INTO zoned VALUES ('2024-01-01 03:00Z'), ('2024-01-01 12:00Z');
CREATE MATERIALIZED VIEW late WITH (timescaledb.continuous) AS
    SELECT time_bucket('1 day', time), count(*) FROM zoned WHERE time > '2024-01-01 06:00' GROUP BY 1 WITH NO DATA;
SET timezone = 'Asia/Tokyo';
CALL refresh_continuous_aggregate('late', NULL, NULL);
SELECT count FROM late;
--> 1
RESET timezone;
