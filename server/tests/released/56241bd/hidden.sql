-- 56241bd ran these statements with --shards 2 and data.history=15s. It was killed after its first purge, when it
-- showed 2 of the 3 rows of t and 100 of the 900 rows of h. hidden.tar.zst is its folder.
CREATE TABLE t (id int PRIMARY KEY, v int);
INSERT INTO t VALUES (1, 10), (2, 20), (3, 30), (4, 40);
CREATE TABLE h (at timestamptz NOT NULL, device int, v int);
SELECT create_hypertable('h', 'at');
INSERT INTO h SELECT timestamptz '2026-01-01 00:00+00' + g / 20 * interval '1 s', g % 10, 1 FROM generate_series(0, 999) g;
BEGIN;
UPDATE t SET v = 11 WHERE id = 1;
DELETE FROM h WHERE device = 0;
INSERT INTO h SELECT timestamptz '2026-01-01 00:00+00' + g / 20 * interval '1 s', 0, 1 FROM generate_series(0, 999, 10) g;
SELECT pg_sleep(1);
UPDATE t SET v = 20 WHERE id = 2;
UPDATE t SET v = 40 WHERE id = 4;
DELETE FROM t WHERE id = 4;
DELETE FROM h WHERE device > 0;
INSERT INTO h SELECT timestamptz '2026-01-01 00:00+00' + g / 20 * interval '1 s', g % 10, 1 FROM generate_series(0, 999) g WHERE g % 10 BETWEEN 1 AND 8;
COMMIT;
