-- Deleted rows that are still stored do not count.
CREATE VIEW seed AS SELECT timestamptz '2024-01-01' + i * interval '1 min' AS time, i AS dev, i AS site FROM generate_series(1, 200) i;
CREATE TABLE a AS SELECT * FROM seed;
TRUNCATE a;
SELECT create_hypertable('a', 'time', 'dev', 2);
INSERT INTO a SELECT * FROM seed;
DELETE FROM a;
SELECT set_number_partitions('a', 3);
INSERT INTO a SELECT * FROM seed;
SELECT count(*) FROM show_chunks('a');
--> 3
TRUNCATE a;
BEGIN;
SELECT add_dimension('a', 'site', 2);
COMMIT;
SELECT count(*) FROM show_chunks('a');
--> 0
INSERT INTO a SELECT * FROM seed;

-- A rollback brings the rows back.
BEGIN;
TRUNCATE a;
SELECT set_number_partitions('a', 4, 'dev');
ROLLBACK;
BEGIN;
SAVEPOINT filled;
DELETE FROM a;
SELECT set_number_partitions('a', 4, 'dev');
INSERT INTO a SELECT * FROM seed;
--> error 0A000
ROLLBACK TO filled;
INSERT INTO a SELECT * FROM seed;
COMMIT;
SELECT count(*) FROM a;
--> 400

-- The dropped chunks decide a transaction that has rows elsewhere.
CREATE TABLE b (LIKE a);
BEGIN;
TRUNCATE a;
SELECT set_number_partitions('a', 4, 'dev');
SELECT set_number_partitions('a', 1, 'site');
INSERT INTO b SELECT * FROM seed;
COMMIT;
INSERT INTO a SELECT * FROM seed;
SELECT count(*), (SELECT count(*) FROM a), (SELECT count(*) FROM b) FROM show_chunks('a');
--> 4|200|200

-- A plain table is emptied, partitioned and filled in one transaction.
CREATE VIEW over_b AS SELECT count(*) FROM b;
BEGIN;
DELETE FROM b;
SELECT create_hypertable('b', 'time');
SELECT add_dimension('b', 'dev', 2);
INSERT INTO b SELECT * FROM seed;
COMMIT;
SELECT count(*), (SELECT * FROM over_b) FROM show_chunks('b');
--> 2|200

-- So is one that the transaction has created.
BEGIN;
CREATE TABLE c AS SELECT * FROM seed;
TRUNCATE c;
SELECT create_hypertable('c', 'time', migrate_data => true);
INSERT INTO c SELECT * FROM seed;
TRUNCATE c;
SELECT add_dimension('c', 'dev', 2);
COMMIT;
INSERT INTO c SELECT * FROM seed;
SELECT count(*), (SELECT count(*) FROM c) FROM show_chunks('c');
--> 2|200

-- Other DDL on the emptied table commits with its dimensions.
CREATE TABLE d AS SELECT * FROM seed;
TRUNCATE d;
BEGIN;
ALTER TABLE d RENAME TO e;
SELECT create_hypertable('e', 'time');
SELECT add_dimension('e', 'dev', 2);
CREATE INDEX ON e (site);
ALTER TABLE e ADD note text;
COMMIT;
INSERT INTO e SELECT *, 'x' FROM seed;
SELECT count(*), (SELECT count(note) FROM e) FROM show_chunks('e');
--> 2|200
BEGIN ISOLATION LEVEL REPEATABLE READ;
DELETE FROM e;
ALTER TABLE e DROP note;
SELECT set_number_partitions('e', 3);
COMMIT;
INSERT INTO e SELECT * FROM seed;
SELECT count(*), (SELECT count(*) FROM e) FROM show_chunks('e');
--> 3|200
