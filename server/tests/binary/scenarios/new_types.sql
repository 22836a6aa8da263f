-- Several changes of types in one ALTER TABLE. Each of them reads the old row.
CREATE TABLE m (time int NOT NULL, a int NOT NULL, b int, unit text DEFAULT 'm', CONSTRAINT differ CHECK (a <> b), UNIQUE (time, a, b));
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress);
INSERT INTO m VALUES (1, 1, 2, 'km'), (1, 3, 2, 'm'), (20, 5, 6, 'km');
ALTER TABLE m ALTER a TYPE bigint USING b, ALTER b TYPE bigint USING a;
SELECT * FROM m;
ALTER TABLE m ALTER a TYPE int, ALTER a TYPE smallint;
--> error
ALTER TABLE m ALTER a TYPE bigint USING a + 100, ALTER a TYPE int USING a + 10;
ALTER TABLE m ALTER a TYPE int USING 1, ALTER b TYPE int USING 2;
--> error
ALTER TABLE m ALTER b TYPE int, ALTER a TYPE int USING NULL;
--> error
ALTER TABLE m ALTER a TYPE int, ALTER b TYPE date;
--> error
ALTER TABLE m DROP b, ALTER b TYPE int;
--> error
ALTER TABLE m ADD c int, ALTER a TYPE int USING c;
--> error
SELECT * FROM m;
ALTER TABLE m DROP unit, ALTER a TYPE numeric USING CASE unit WHEN 'km' THEN a * 1000 ELSE a END, ADD unit int DEFAULT 7;
SELECT * FROM m;
BEGIN;
ALTER TABLE m ALTER a TYPE text USING a || '/' || unit, ALTER b TYPE text, DROP unit, DROP CONSTRAINT differ, ALTER a DROP NOT NULL;
INSERT INTO m VALUES (2, NULL, 'x');
UPDATE m SET b = b || '!';
COMMIT;
SELECT * FROM m;

CREATE TABLE p (a serial, b int DEFAULT 1, twice int GENERATED ALWAYS AS (b * 2) STORED, note varchar(3), PRIMARY KEY (a, b));
CREATE TABLE c (a int, b int, FOREIGN KEY (a, b) REFERENCES p);
INSERT INTO p (a, b) VALUES (1, 2), (2, 1);
INSERT INTO c VALUES (1, 2);
ALTER TABLE p ALTER b TYPE bigint;
--> error
ALTER TABLE p ALTER a TYPE bigint USING b, ALTER b TYPE bigint USING a + twice - twice, ALTER note TYPE text, DROP twice, ALTER b DROP DEFAULT;
INSERT INTO p (b, note) VALUES (9, 'longer') RETURNING *;
INSERT INTO p (a) VALUES (5);
--> error
DELETE FROM p WHERE b = 2;
--> error
SELECT * FROM p;
