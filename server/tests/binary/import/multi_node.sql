-- An imitation of an access node of TimescaleDB 2.13. Its chunks are foreign tables in the database dn1 of this server.
CREATE EXTENSION postgres_fdw;
CREATE SCHEMA timescaledb_information;
INSERT INTO pg_extension VALUES (4000000001, 'timescaledb', 10, 'public'::regnamespace, false, '2.13.1');
DO $$ BEGIN
    EXECUTE format('CREATE SERVER dn1 FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host %L, port %L, dbname %L)',
                   '127.0.0.1', current_setting('port'), 'dn1');
END $$;
CREATE USER MAPPING FOR meridian SERVER dn1 OPTIONS (user 'meridian');

CREATE TABLE _timescaledb_catalog.hypertable AS SELECT 1 AS id, 'public' AS schema_name, 'm' AS table_name;
CREATE TABLE devices AS SELECT 1 AS id;
CREATE TABLE m (time bigint NOT NULL, label text);
CREATE UNIQUE INDEX m_time ON m (time);
CREATE FOREIGN TABLE _timescaledb_internal.c0 () INHERITS (m) SERVER dn1;
CREATE FOREIGN TABLE _timescaledb_internal.c1 () INHERITS (m) SERVER dn1;
CREATE FOREIGN TABLE _timescaledb_internal.c2 () INHERITS (m) SERVER dn1;

SET search_path = timescaledb_information;
CREATE VIEW data_nodes AS SELECT srvname AS node_name, srvoptions AS options FROM pg_foreign_server;
CREATE TABLE hypertables (hypertable_schema, hypertable_name, is_distributed) AS VALUES ('public', 'm', true);
CREATE TABLE dimensions (hypertable_schema, hypertable_name, dimension_number, column_name, column_type, integer_interval)
AS VALUES ('public', 'm', 1, 'time', 'bigint', 100);
CREATE TABLE chunks AS
SELECT 'public' AS hypertable_schema, 'm' AS hypertable_name, '_timescaledb_internal' AS chunk_schema,
       'c' || n AS chunk_name, n * 100 AS range_start_integer, n * 100 + 100 AS range_end_integer, ARRAY['dn1'] AS data_nodes
FROM generate_series(0, 2) n;
CREATE TABLE compression_settings ();
CREATE TABLE continuous_aggregates ();
CREATE TABLE jobs ();
RESET search_path;
