-- Row-level security beside continuous aggregates, chunks, the tier and backups.
CREATE ROLE app; CREATE ROLE keeper; GRANT ALL ON SCHEMA public TO PUBLIC;
SET ROLE keeper; SET app.tenant = 1;
CREATE TABLE m (time timestamptz NOT NULL, tenant int, v int);
INSERT INTO m SELECT '2024-01-01Z'::timestamptz + t * interval '12 hours', n, n FROM generate_series(0, 3) t, generate_series(1, 3) n;
ALTER TABLE m ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON m USING (tenant = current_setting('app.tenant')::int);
SELECT create_hypertable('m', 'time', migrate_data => true);
CREATE MATERIALIZED VIEW hourly WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
SELECT sum(v) AS total, time_bucket('1 hour', time) AS hour, tenant AS customer FROM m GROUP BY 2, 3 WITH NO DATA;
CALL refresh_continuous_aggregate('hourly', NULL, '2024-01-02Z');
CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
SELECT customer, time_bucket('1 day', hour) AS day, sum(total) AS total FROM hourly GROUP BY 1, 2;
CREATE MATERIALIZED VIEW overall WITH (timescaledb.continuous) AS
SELECT time_bucket('1 day', time) AS day, max(tenant) AS tenant, sum(v) AS total FROM m GROUP BY 1;
SELECT sum(total) FROM daily;
--> 4
ALTER TABLE m NO FORCE ROW LEVEL SECURITY;
SELECT (SELECT sum(v) FROM m), (SELECT sum(total) FROM hourly), (SELECT sum(total) FROM daily);
--> 24|24|24
CREATE VIEW published AS TABLE overall; CREATE VIEW all_hours AS TABLE hourly;
GRANT ALL ON hourly, daily, overall, published, all_hours TO app;
CREATE FUNCTION ask(query text, relation text) RETURNS bigint LANGUAGE plpgsql AS
  'DECLARE answer bigint; BEGIN EXECUTE format(query, relation) INTO answer; RETURN answer; END';
CREATE VIEW stores AS SELECT view_name, '_timescaledb_internal.' || materialization_hypertable_name AS name
FROM timescaledb_information.continuous_aggregates; GRANT SELECT ON stores TO app;
SET ROLE app; SET app.tenant = 2;
SELECT (SELECT sum(total) FROM all_hours), (SELECT sum(total) FROM hourly), (SELECT sum(total) FROM daily);
--> 24|8|8
SELECT count(*), row_security_active('hourly') FROM hourly WHERE 1 / (total - 1) > 0;
--> 4|t
TABLE overall;
--> error 42501
SELECT sum(total) FROM published;
--> 24
SELECT ask('SELECT sum(total) FROM %s', name) FROM stores WHERE view_name = 'daily';
--> 8
SELECT ask('SELECT sum(total) FROM %s', name) FROM stores WHERE view_name = 'overall';
--> error 42501
SELECT sum(ask('SELECT sum(total) FROM %s', chunk::text)) FROM show_chunks('daily') chunk;
--> 8
SET row_security = off; TABLE daily;
--> error 42501

-- The owner of an aggregate must own every protected source.
RESET ROLE; GRANT ALL ON m TO app;
ALTER MATERIALIZED VIEW daily OWNER TO app;
--> error 42501
ALTER TABLE m OWNER TO app;
--> error 42501
CREATE TABLE sites (tenant int, name text); INSERT INTO sites VALUES (1, 'app'), (2, 'other'); GRANT SELECT ON sites TO PUBLIC;
ALTER TABLE sites ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON sites USING (name = current_user);
SET ROLE keeper;
CREATE MATERIALIZED VIEW named WITH (timescaledb.continuous) AS
SELECT time_bucket('1 day', time), m.tenant, name, sum(v) FROM m JOIN sites ON m.tenant = sites.tenant GROUP BY 1, 2, 3;
--> error 42501
RESET ROLE; ALTER TABLE sites DISABLE ROW LEVEL SECURITY; SET ROLE keeper;
CREATE MATERIALIZED VIEW named WITH (timescaledb.continuous) AS
SELECT time_bucket('1 day', time), m.tenant, name, sum(v) FROM m JOIN sites ON m.tenant = sites.tenant GROUP BY 1, 2, 3;
RESET ROLE; GRANT SELECT ON named TO app;
ALTER TABLE sites ENABLE ROW LEVEL SECURITY;
--> error 42501
ALTER ROLE keeper BYPASSRLS; ALTER TABLE sites ENABLE ROW LEVEL SECURITY;
ALTER ROLE keeper NOBYPASSRLS;
CALL refresh_continuous_aggregate('named', NULL, NULL);
--> error 42501
SET ROLE app; SELECT count(*) FROM named; SET app.tenant = 1; SELECT count(*) FROM named;
--> 0; 2

-- Chunks by name, compressed and in the tier.
RESET ROLE; ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'tenant');
SELECT compress_chunk(chunk) FROM show_chunks('m') chunk;
SELECT tier_chunk(chunk) FROM show_chunks('m') chunk;
SET ROLE app;
SELECT sum(ask('SELECT sum(v) FROM %s', chunk::text)) FROM show_chunks('m') chunk;
--> 4
UPDATE m SET v = 0; SELECT count(*), max(v), max(tenant) FROM m;
--> 4|0|1

-- A restored table keeps its policies. The restored rows of an aggregate are hidden.
RESET ROLE;
CALL backup_cluster();
CALL restore_table('m', new_name => 'earlier');
CALL restore_table('daily', new_name => 'days');
SELECT sum(v) FROM earlier; SET ROLE app; SELECT count(*) FROM earlier; SELECT count(*) FROM days;
--> 20; 4; 0
