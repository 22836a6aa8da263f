-- Follows timescaledb.sql. It adds a hypertable whose time is a uuid, with settings of TimescaleDB 2.32.
CREATE SCHEMA events;
CREATE TABLE events.log (id uuid PRIMARY KEY, n int);
INSERT INTO events.log VALUES ('018cc778-4fff-7fff-bfff-ffffffffffff', 1), ('018cc778-5000-7000-8000-000000000000', 2);

INSERT INTO timescaledb_information.hypertables VALUES ('events', 'log', false);
INSERT INTO timescaledb_information.dimensions VALUES ('events', 'log', 1, 'id', 'uuid', '1 day');
INSERT INTO timescaledb_information.chunks VALUES
    ('events', 'log', '_timescaledb_internal', '_hyper_8_8_chunk', '2024-01-01Z', '2024-01-02Z'),
    ('events', 'log', '_timescaledb_internal', '_hyper_8_9_chunk', '2024-01-02Z', '2024-01-03Z');

ALTER TABLE _timescaledb_catalog.hypertable ADD status int;
INSERT INTO _timescaledb_catalog.hypertable VALUES (8, 'events', 'log', 12);
CREATE TABLE _timescaledb_catalog.hypertable_cagg_settings AS SELECT 8 AS hypertable_id;
CREATE TABLE _timescaledb_catalog.chunk_column_stats (hypertable_id, chunk_id, column_name) AS
VALUES (8, NULL, 'n'), (8, 8, 'n'), (8, 9, 'n');
CREATE TABLE _timescaledb_catalog.dimension AS SELECT 8 AS hypertable_id, 172800000000 AS compress_interval_length;
CREATE TABLE _timescaledb_catalog.compression_settings AS
SELECT 'events.log'::regclass AS relid, '[{"type": "bloom", "column": "n", "source": "config"}]'::jsonb AS index;
