-- The series columns follow the settings of a table, and a dump has only what a user has set.

CREATE TABLE m (time int NOT NULL, host int, site int, seen int);
SELECT create_hypertable('m', by_range('time', 10));
INSERT INTO m SELECT n, n % 3, n % 2, n FROM generate_series(0, 39) n;
ALTER TABLE m SET (timescaledb.compress);
ALTER TABLE m SET (timescaledb.orderby = 'time');
SELECT * FROM meridian_information.layouts;
--> public|m|{}|-
SELECT reloptions::text LIKE '%segmentby%' FROM pg_class WHERE relname = 'm';
--> f
ALTER TABLE m SET (timescaledb.segmentby = 'site, host');
SELECT * FROM meridian_information.layouts;
--> public|m|{site,host}|segmentby
SELECT time FROM m ORDER BY time DESC LIMIT 3;
--> 39; 38; 37
ALTER TABLE m DROP COLUMN site;
--> error 0A000

-- An empty list is a setting too, until it is reset.
BEGIN;
ALTER TABLE m SET (timescaledb.segmentby = '');
ALTER TABLE m SET (timescaledb.orderby = 'time DESC');
COMMIT;
ALTER TABLE m DROP COLUMN site;
SELECT 'timescaledb.segmentby=' = ANY (reloptions) FROM pg_class WHERE relname = 'm';
--> t
CREATE TABLE dumped (time timestamptz) WITH ("timescaledb.hypertable" = 'true', "timescaledb.segmentby" = '');
SELECT * FROM meridian_information.layouts ORDER BY 2;
--> public|dumped|{}|segmentby; public|m|{}|segmentby
DROP TABLE dumped;
ALTER TABLE m RESET (timescaledb.segmentby);
SELECT * FROM meridian_information.layouts;
--> public|m|{}|-

SELECT add_dimension('m', by_range('seen', 5));
--> error 0A000
SELECT add_dimension('m', by_hash('host', 2));
SELECT * FROM meridian_information.layouts;
--> public|m|{host}|space key
SELECT reloptions::text LIKE '%segmentby%' FROM pg_class WHERE relname = 'm';
--> f
