-- Single rows by key. Each shape occurs three times, since only a cached plan takes the fast path.
CREATE TABLE a (id bigint PRIMARY KEY, name text UNIQUE, n int CHECK (n < 1000), at timestamptz);
INSERT INTO a SELECT g, 'n' || g, g FROM generate_series(1, 40) g;
CREATE TABLE m (time timestamptz NOT NULL, device text NOT NULL, v float8, PRIMARY KEY (time, device));
--! SELECT create_hypertable('m', 'time', 'device', 4);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO m SELECT '2024-01-01Z'::timestamptz + g / 4 * INTERVAL '1 hour', 'd' || g % 4, g FROM generate_series(0, 39) g;
CREATE TABLE child (id int PRIMARY KEY, a bigint REFERENCES a ON DELETE CASCADE);
INSERT INTO child SELECT g, g FROM generate_series(1, 12) g;
CREATE TABLE texts (v text);
CREATE TABLE halves (v numeric(4,1));

-- The rest of a condition counts, and no value is computed for a row that it rejects.
SELECT name, 10 / (n - 3) FROM a WHERE id = 1 AND n <> 3 LIMIT 5;
SELECT count(*), max(n) FROM a WHERE name = 'n1';
SELECT v FROM m WHERE time = '2024-01-01 01:00Z' AND device = 'd1';
SELECT name, 10 / (n - 3) FROM a WHERE id = 2 AND n <> 3 LIMIT 5;
SELECT count(*), max(n) FROM a WHERE name = 'n2';
SELECT v FROM m WHERE time = '2024-01-01 02:00Z' AND device = 'd2';
SELECT name, 10 / (n - 3) FROM a WHERE id = 3 AND n <> 3 LIMIT 5;
SELECT count(*), max(n) FROM a WHERE name = 'n3';
SELECT v FROM m WHERE time = '2024-01-01 03:00Z' AND device = 'd3';

-- A statement that is its whole transaction.
UPDATE a SET n = n + 1 WHERE id = 1 RETURNING n;
UPDATE m SET v = 0.1 WHERE time = '2024-01-01 01:00Z' AND device = 'd1';
DELETE FROM child WHERE id = 1 RETURNING a;
UPDATE a SET name = 'n4' WHERE id = 1;
--> error 23505
UPDATE a SET n = 1001 WHERE id = 1;
--> error 23514
UPDATE a SET n = n + 2 WHERE id = 2 RETURNING n;
UPDATE m SET v = 0.2 WHERE time = '2024-01-01 02:00Z' AND device = 'd2';
DELETE FROM child WHERE id = 2 RETURNING a;
UPDATE a SET name = 'n4' WHERE id = 2;
--> error 23505
UPDATE a SET n = 1002 WHERE id = 2;
--> error 23514
UPDATE a SET n = n + 3 WHERE id = 3 RETURNING n;
UPDATE m SET v = 0.3 WHERE time = '2024-01-01 03:00Z' AND device = 'd3';
DELETE FROM child WHERE id = 3 RETURNING a;
UPDATE a SET name = 'n4' WHERE id = 3;
--> error 23505
UPDATE a SET n = 1003 WHERE id = 3;
--> error 23514

-- A change that is sent late is read, rolled back and committed as any other.
BEGIN;
UPDATE a SET n = n + 1 WHERE id = 11;
UPDATE a SET n = n + 1 WHERE id = 11;
DELETE FROM child WHERE id = 11;
INSERT INTO child VALUES (11, (SELECT n FROM a WHERE id = 11));
SAVEPOINT s;
UPDATE a SET n = 0 WHERE id = 21;
ROLLBACK TO s;
UPDATE m SET v = 9 WHERE time = '2024-01-01 01:00Z' AND device = 'd0';
COMMIT;
BEGIN;
UPDATE a SET n = 7 WHERE id = 31;
COMMIT;
BEGIN;
UPDATE a SET n = 8 WHERE id = 31;
ROLLBACK;
BEGIN;
UPDATE a SET n = n + 2 WHERE id = 12;
UPDATE a SET n = n + 2 WHERE id = 12;
DELETE FROM child WHERE id = 12;
INSERT INTO child VALUES (12, (SELECT n FROM a WHERE id = 12));
SAVEPOINT s;
UPDATE a SET n = 0 WHERE id = 22;
ROLLBACK TO s;
UPDATE m SET v = 9 WHERE time = '2024-01-01 02:00Z' AND device = 'd0';
COMMIT;
BEGIN;
UPDATE a SET n = 7 WHERE id = 32;
COMMIT;
BEGIN;
UPDATE a SET n = 8 WHERE id = 32;
ROLLBACK;
BEGIN;
UPDATE a SET n = n + 3 WHERE id = 13;
UPDATE a SET n = n + 3 WHERE id = 13;
DELETE FROM child WHERE id = 13;
INSERT INTO child VALUES (13, (SELECT n FROM a WHERE id = 13));
SAVEPOINT s;
UPDATE a SET n = 0 WHERE id = 23;
ROLLBACK TO s;
UPDATE m SET v = 9 WHERE time = '2024-01-01 03:00Z' AND device = 'd0';
COMMIT;
BEGIN;
UPDATE a SET n = 7 WHERE id = 33;
COMMIT;
BEGIN;
UPDATE a SET n = 8 WHERE id = 33;
ROLLBACK;

-- Later statements that name no row.
BEGIN;
UPDATE a SET n = 5 WHERE id = 21;
ALTER TABLE a ADD COLUMN c1 int;
COMMIT;
BEGIN;
UPDATE a SET n = 5 WHERE id = 22;
ALTER TABLE a ADD COLUMN c2 int;
COMMIT;

-- A kept INSERT converts for its own table.
INSERT INTO texts SELECT n / 4.0::float8 FROM a WHERE id = 1;
INSERT INTO halves SELECT n / 4.0::float8 FROM a WHERE id = 1;
INSERT INTO halves VALUES (1 / 4.0);
INSERT INTO halves VALUES (count(*));
--> error 42803
INSERT INTO texts SELECT n / 4.0::float8 FROM a WHERE id = 2;
INSERT INTO halves SELECT n / 4.0::float8 FROM a WHERE id = 2;
INSERT INTO halves VALUES (2 / 4.0);
INSERT INTO halves VALUES (count(*));
--> error 42803
INSERT INTO texts SELECT n / 4.0::float8 FROM a WHERE id = 3;
INSERT INTO halves SELECT n / 4.0::float8 FROM a WHERE id = 3;
INSERT INTO halves VALUES (3 / 4.0);
INSERT INTO halves VALUES (count(*));
--> error 42803

CREATE FUNCTION bump(k bigint, amount int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE r int; BEGIN UPDATE a SET n = n + amount WHERE id = k; SELECT n INTO r FROM a WHERE id = k; RETURN r; END $$;
SELECT g, bump(g, g - 7) FROM generate_series(4, 10) g;
DELETE FROM a WHERE id = 4;
DELETE FROM a WHERE id = 5;
DELETE FROM a WHERE id = 6;
SELECT * FROM a ORDER BY id;
SELECT * FROM m ORDER BY 1, 2;
SELECT * FROM child ORDER BY id;
SELECT * FROM texts ORDER BY 1;
SELECT * FROM halves ORDER BY 1;
