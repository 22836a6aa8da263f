-- Keys, checks, foreign keys and generated columns, with their errors.
CREATE TABLE d (id int PRIMARY KEY, name varchar(5) NOT NULL UNIQUE, parent int REFERENCES d ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE m (time int, device int REFERENCES d ON DELETE CASCADE ON UPDATE CASCADE, spare int REFERENCES d ON DELETE SET NULL, v float8 CONSTRAINT positive CHECK (v > 0), PRIMARY KEY (time, device));
--! SELECT create_hypertable('m', 'time', 'device', 3, chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
INSERT INTO d VALUES (1, 'a', NULL), (2, 'b', 1), (3, 'c', 2), (4, 'd', NULL), (5, 'e', NULL);
INSERT INTO d VALUES (1, 'x', NULL);
--> error
INSERT INTO d VALUES (7, 'x', NULL), (8, 'x', NULL);
--> error
INSERT INTO d VALUES (7, NULL, NULL);
--> error
INSERT INTO d VALUES (7, 'too long', NULL);
--> error
INSERT INTO d VALUES (7, 'x', 9);
--> error
INSERT INTO m SELECT t, 1 + t % 4, 5 - t % 3, t FROM generate_series(1, 19) t;
INSERT INTO m VALUES (1, 2, NULL, 1);
--> error
INSERT INTO m VALUES (1, 9, NULL, 1);
--> error
INSERT INTO m VALUES (1, 3, NULL, -1);
--> error
INSERT INTO m VALUES (1, NULL, NULL, 1);
--> error
UPDATE m SET time = 5 WHERE time = 1;
--> error
UPDATE d SET id = 50 WHERE id = 5;
--> error
UPDATE d SET id = 10 WHERE id = 1;
DELETE FROM d WHERE id = 2;
SELECT * FROM d;
SELECT * FROM m;
TRUNCATE d;
--> error
DROP TABLE d;
--> error
CREATE TABLE r (d int REFERENCES d ON DELETE RESTRICT, c int REFERENCES d ON DELETE CASCADE);
INSERT INTO r VALUES (4, NULL), (NULL, 5), (NULL, 5);
DELETE FROM d WHERE id = 4;
--> error
DELETE FROM d WHERE id = 5;
SELECT * FROM r;
TRUNCATE d CASCADE;
SELECT count(*), min(time), max(v) FROM m;
CREATE TABLE g (id int GENERATED ALWAYS AS IDENTITY (START WITH 10 NO MAXVALUE INCREMENT BY 5), n bigserial, a int DEFAULT 2 + 3, b int GENERATED ALWAYS AS (a * 2) STORED UNIQUE);
INSERT INTO g DEFAULT VALUES RETURNING *;
INSERT INTO g VALUES (DEFAULT, DEFAULT, 1), (DEFAULT, DEFAULT, 2) RETURNING *;
INSERT INTO g (id, a) OVERRIDING SYSTEM VALUE VALUES (70, 7) RETURNING id, n;
INSERT INTO g SELECT 1;
--> error
UPDATE g SET id = 1;
--> error
UPDATE g SET b = 1;
--> error
UPDATE g SET a = 2 WHERE a = 1;
--> error
BEGIN;
TRUNCATE g, r RESTART IDENTITY;
INSERT INTO g DEFAULT VALUES RETURNING *;
COMMIT;
INSERT INTO g (a) VALUES (1) RETURNING *;
CREATE TABLE mismatched (d text REFERENCES d);
--> error
CREATE TABLE documents (body jsonb PRIMARY KEY);
INSERT INTO documents VALUES ('1'), ('10'), ('{"a": [0, 2.5]}'), ('"\"1.0"'), ('"\"1"');
INSERT INTO documents VALUES ('1.0');
--> error
INSERT INTO documents VALUES ('{"a": [0.0, 2.50]}'), ('10.00'), ('100.0'), ('1e2') ON CONFLICT DO NOTHING RETURNING *;
CREATE TABLE days (day date PRIMARY KEY);
--! SELECT create_hypertable('days', 'day');
INSERT INTO days VALUES ('2024-01-05');
INSERT INTO days VALUES ('2024-01-05');
--> error
INSERT INTO days VALUES ('2024-01-06'), ('2024-01-06');
--> error
INSERT INTO days VALUES ('2024-01-07'); SELECT 1; INSERT INTO days VALUES ('2024-01-07');
--> error
