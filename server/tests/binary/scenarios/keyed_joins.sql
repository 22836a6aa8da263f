-- Joins and subqueries that read each table by a unique key, whose cached plans read one row after the other.
-- The role makes each query run three times, so that it gets such a plan.
CREATE ROLE keyed_reader; GRANT ALL ON SCHEMA s TO PUBLIC;
CREATE TABLE sites (code text PRIMARY KEY, name text, fee numeric(6, 2));
CREATE TABLE devices (id int PRIMARY KEY, site text, parent int, wide int8, factor float8);
CREATE TABLE limits (device int, kind text, value float8, UNIQUE (device, kind));
CREATE TABLE m (time int NOT NULL, device int NOT NULL, value float8, UNIQUE (device, time));
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => 100);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO sites VALUES ('a', 'roof', 1.5), ('b', NULL, NULL), ('', 'none', 0);
INSERT INTO devices VALUES (1, 'a', NULL, 2, 'NaN'), (2, 'b', 1, 5000000000, 0), (3, 'lost', 2, NULL, '-0'), (4, NULL, 4, 1, NULL), (5, '', 9, 5, 2);
INSERT INTO limits VALUES (1, 'high', 'NaN'), (1, 'low', 1), (2, 'high', '-0'), (2, NULL, 3), (2, NULL, 4), (NULL, 'high', 5);
INSERT INTO m SELECT n, 1 + n % 3, n / 2.0 FROM generate_series(1, 90) n;
CREATE VIEW placed AS SELECT d.id, s.name, s.fee, s.code IS NOT NULL AS is_placed FROM devices d LEFT JOIN sites s ON s.code = d.site;
CREATE FUNCTION name_of(wanted int) RETURNS text STABLE LANGUAGE plpgsql AS $$ BEGIN
  RETURN (SELECT s.name FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = wanted); END $$;
GRANT ALL ON sites, devices, limits, m, placed TO keyed_reader;
SET ROLE keyed_reader;

-- Partners that exist, are missing, or have a NULL for their key.
SELECT * FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = 1;
SELECT * FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = 3;
SELECT * FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = 4;
SELECT * FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = 5;
SELECT * FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = 9;
SELECT * FROM placed WHERE id = 1;
SELECT * FROM placed WHERE id = 3;
SELECT * FROM placed WHERE id = 4;
SELECT d.id, s.name FROM sites s RIGHT JOIN devices d ON s.code = d.site AND s.fee > 1 WHERE d.id = 1;
SELECT d.id, s.name FROM sites s RIGHT JOIN devices d ON s.code = d.site AND s.fee > 1 WHERE d.id = 5;
SELECT d.id, p.id, g.id, s.name FROM devices d JOIN devices p ON p.id = d.parent LEFT JOIN devices g ON g.id = p.parent LEFT JOIN sites s ON s.code = g.site WHERE d.id = 3;
SELECT d.id, p.id, g.id, s.name FROM devices d JOIN devices p ON p.id = d.parent LEFT JOIN devices g ON g.id = p.parent LEFT JOIN sites s ON s.code = g.site WHERE d.id = 2;
SELECT d.id, p.* FROM devices d LEFT JOIN placed p ON p.id = d.parent WHERE d.id = 2;
SELECT d.id, p.* FROM devices d LEFT JOIN placed p ON p.id = d.parent WHERE d.id = 5;
SELECT d.id, s.name FROM devices d, sites s WHERE d.id = 2 AND s.code = 'a';

-- Keys of other types, of several columns, and with two values.
SELECT p.id FROM devices d JOIN devices p ON p.id = d.wide WHERE d.id = 1;
SELECT p.id FROM devices d JOIN devices p ON p.id = d.wide WHERE d.id = 2;
SELECT p.id FROM devices d JOIN devices p ON p.id = d.parent AND p.id = d.id WHERE d.id = 4;
SELECT p.id FROM devices d JOIN devices p ON p.id = d.parent AND p.id = d.id + 1 WHERE d.id = 2;
SELECT l.value FROM devices d JOIN limits l ON l.device = d.parent AND l.kind = 'low' WHERE d.id = 2;
SELECT l.value FROM devices d JOIN limits l ON l.device = d.id AND l.kind = 'high' AND l.value = d.factor WHERE d.id = 1;
SELECT l.value FROM devices d JOIN limits l ON l.device = d.id AND l.kind = 'high' AND l.value = d.factor WHERE d.id = 2;
SELECT l.value FROM devices d JOIN limits l ON l.device = d.id AND l.kind IS NULL WHERE d.id = 2 ORDER BY 1;
SELECT m.value FROM devices d JOIN m ON m.device = d.parent AND m.time = 30 WHERE d.id = 2;
SELECT m.value FROM devices d LEFT JOIN m ON m.device = d.parent AND m.time = 3000 WHERE d.id = 2;

-- Subqueries.
SELECT id, (SELECT name FROM sites WHERE code = site), (SELECT count(*) FROM sites WHERE code = site) FROM devices WHERE id = 1;
SELECT id, (SELECT name FROM sites WHERE code = site), (SELECT count(*) FROM sites WHERE code = site) FROM devices WHERE id = 3;
SELECT (SELECT name FROM sites WHERE code = 'a'), (SELECT sum(fee) FROM sites WHERE code = 'lost');
SELECT id FROM devices WHERE id = 1 AND EXISTS (SELECT FROM sites WHERE code = site);
SELECT id FROM devices WHERE id = 3 AND EXISTS (SELECT FROM sites WHERE code = site);
SELECT id FROM devices WHERE id = 1 AND NOT EXISTS (SELECT FROM sites WHERE code = site);
SELECT id FROM devices WHERE id = 4 AND NOT EXISTS (SELECT FROM sites WHERE code = site);
SELECT id, EXISTS (SELECT FROM sites WHERE code = site) FROM devices WHERE id = 2;
SELECT id, EXISTS (SELECT FROM sites WHERE code = site) FROM devices WHERE id = 4;
SELECT id, site IN (SELECT code FROM sites) FROM devices WHERE id = 4;
SELECT id FROM devices WHERE id = 4 AND site NOT IN (SELECT code FROM sites WHERE code = 'a');
SELECT site, (SELECT value FROM m WHERE device = 2 ORDER BY time DESC LIMIT 1) FROM devices WHERE id = 2;
SELECT site, (SELECT value FROM m WHERE device = 4 ORDER BY time DESC LIMIT 1) FROM devices WHERE id = 4;
SELECT name_of(n) FROM generate_series(0, 6) n ORDER BY n;
SELECT 1 / s.fee FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = 5;
--> error 22012

-- The transaction's own changes.
BEGIN;
UPDATE devices SET site = 'new' WHERE id = 1;
SELECT * FROM placed WHERE id = 1;
INSERT INTO sites VALUES ('new', 'cellar', 2);
SELECT * FROM placed WHERE id = 1;
DELETE FROM sites WHERE code = 'new';
SELECT * FROM placed WHERE id = 1;
ROLLBACK;

-- A lost key, a policy and a lost privilege.
RESET ROLE;
ALTER TABLE sites DROP CONSTRAINT sites_pkey;
INSERT INTO sites VALUES ('a', 'roof', 1.5);
SET ROLE keyed_reader;
SELECT * FROM devices d JOIN sites s ON s.code = d.site WHERE d.id = 1;
SELECT l.value FROM devices d JOIN limits l ON l.device = d.parent AND l.kind = 'low' WHERE d.id = 2;
RESET ROLE;
ALTER TABLE limits ENABLE ROW LEVEL SECURITY;
CREATE POLICY only_high ON limits USING (kind = 'high');
SET ROLE keyed_reader;
SELECT l.value FROM devices d JOIN limits l ON l.device = d.parent AND l.kind = 'low' WHERE d.id = 2;
SELECT m.value FROM devices d JOIN m ON m.device = d.parent AND m.time = 30 WHERE d.id = 2;
RESET ROLE;
REVOKE ALL ON m FROM keyed_reader;
SET ROLE keyed_reader;
SELECT m.value FROM devices d JOIN m ON m.device = d.parent AND m.time = 30 WHERE d.id = 2;
--> error 42501
RESET ROLE;
DROP OWNED BY keyed_reader; DROP ROLE keyed_reader;
