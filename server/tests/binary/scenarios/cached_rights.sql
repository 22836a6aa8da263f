-- A cached plan or binding has the policies, privileges and casts of the whole statement that was checked.
CREATE ROLE cache_a; CREATE ROLE cache_b; GRANT ALL ON SCHEMA s TO PUBLIC;
CREATE TABLE t (id int PRIMARY KEY, tenant text, deleted bool, v text);
CREATE TABLE m (at int NOT NULL, tenant text, deleted bool, v text);
--! SELECT create_hypertable('m', 'at', chunk_time_interval => 2);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'tenant');
INSERT INTO t VALUES (1, 'a', false, 'mine'), (2, 'a', true, 'hidden'), (3, 'b', false, 'other');
INSERT INTO m TABLE t;
CREATE TABLE copies (v text);
ALTER TABLE t ENABLE ROW LEVEL SECURITY; ALTER TABLE m ENABLE ROW LEVEL SECURITY;
CREATE POLICY s ON t FOR SELECT USING (tenant = 'a' AND NOT deleted);
CREATE POLICY d ON t FOR DELETE USING (tenant = 'a');
CREATE POLICY u ON t FOR UPDATE USING (true);
CREATE POLICY i ON t FOR INSERT WITH CHECK (true);
CREATE POLICY s ON m FOR SELECT USING (tenant = 'a' AND NOT deleted);
CREATE POLICY d ON m FOR DELETE USING (true);
CREATE POLICY u ON m FOR UPDATE USING (true);
GRANT ALL ON t, m, copies TO cache_a; GRANT UPDATE, DELETE ON t, m TO cache_b;
CREATE FUNCTION emptied() RETURNS SETOF text LANGUAGE sql AS 'DELETE FROM t RETURNING v';
CREATE FUNCTION renamed(name text) RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN QUERY UPDATE t SET v = name RETURNING id; END';

-- RETURNING alone decides whether the policies of SELECT hold.
SET ROLE cache_a;
BEGIN;
SAVEPOINT full_tables;
DELETE FROM t RETURNING v;
--> mine
DELETE FROM m RETURNING *;
ROLLBACK TO full_tables;
DELETE FROM t;
DELETE FROM m;
ROLLBACK TO full_tables;
DELETE FROM t RETURNING 1;
DELETE FROM m RETURNING 1;
ROLLBACK TO full_tables;
DELETE FROM t RETURNING upper(v) || '!';
DELETE FROM m RETURNING (SELECT m.v);
ROLLBACK TO full_tables;
UPDATE t SET v = 'x' RETURNING id;
--> 1
UPDATE m SET v = 'x' RETURNING m;
UPDATE t SET v = 'y';
UPDATE m SET v = 'y' RETURNING 'changed';
ROLLBACK TO full_tables;
WITH gone AS (DELETE FROM t RETURNING v) INSERT INTO copies TABLE gone RETURNING v;
WITH gone AS (DELETE FROM m RETURNING 1) SELECT count(*) FROM gone;
ROLLBACK TO full_tables;
SELECT renamed('z');
SELECT emptied();
ROLLBACK TO full_tables;
PREPARE changed(text) AS UPDATE t SET v = $1 RETURNING id;
EXECUTE changed('p');
ROLLBACK;

-- The same texts for a role that may write but not read.
SET ROLE cache_b;
DELETE FROM t RETURNING v;
--> error 42501
UPDATE t SET v = 'x' RETURNING id;
--> error 42501
UPDATE t SET v = 'y';
SET ROLE cache_a; SELECT v FROM t;
RESET ROLE; REVOKE UPDATE ON t FROM cache_b;
SET ROLE cache_b; UPDATE t SET v = 'y';
--> error 42501

-- Consecutive INSERTs share their checks only if all or none of them read the table.
SET ROLE cache_a;
INSERT INTO t VALUES (4, 'a', false) RETURNING 1; INSERT INTO t VALUES (5, 'a', false) RETURNING id;
INSERT INTO t VALUES (6, 'a', false) RETURNING id; INSERT INTO t VALUES (7, 'a', false) RETURNING id; INSERT INTO t VALUES (8, 'b', false) RETURNING 1;
INSERT INTO t VALUES (9, 'b', false) RETURNING 1; INSERT INTO t VALUES (10, 'b', false) RETURNING 1; INSERT INTO t VALUES (11, 'b', false) RETURNING id;
--> error 42501
INSERT INTO t SELECT 12, 'b', false RETURNING id;
--> error 42501
INSERT INTO t SELECT 12, 'b', false;

-- The declared type of a parameter is no part of the text.
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
PREPARE found(positive) AS SELECT count(*) FROM t WHERE id = $1;
PREPARE removed(positive) AS DELETE FROM t WHERE id = $1;
EXECUTE found(1);
EXECUTE found(-1);
--> error 23514
EXECUTE removed(99);
EXECUTE removed(-1);
--> error 23514

-- The target of an INSERT decides which values its query computes.
CREATE TABLE numbered (a int GENERATED ALWAYS AS IDENTITY (MAXVALUE 9), b int);
INSERT INTO numbered OVERRIDING USER VALUE SELECT 10 * id, 20 * id FROM t WHERE id = 1 RETURNING b;
DROP TABLE numbered;
CREATE TABLE numbered (a int, b int GENERATED ALWAYS AS IDENTITY (MAXVALUE 9));
INSERT INTO numbered OVERRIDING USER VALUE SELECT 10 * id, 20 * id FROM t WHERE id = 1 RETURNING b < 10 AND a = 10;
DROP TABLE numbered;
CREATE TABLE numbered (a positive, b int);
INSERT INTO numbered SELECT id, 0 FROM t WHERE id = 1;
INSERT INTO numbered SELECT -id, 0 FROM t WHERE id = 1;
--> error 23514

-- The constants of a statement are found wherever it stands in its message.
SELECT 1; SELECT id FROM t WHERE id = 4; SELECT id FROM t WHERE id = 5;
SELECT 'é'; SELECT id FROM t
  WHERE id = 6; SELECT id FROM t
  WHERE id = 7;
RESET ROLE;
SELECT id, v FROM t ORDER BY id;
DROP OWNED BY cache_a, cache_b CASCADE;
DROP ROLE cache_a, cache_b;
