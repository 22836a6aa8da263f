-- The options of views, and whose privileges count within a view.
CREATE ROLE view_reader;
CREATE ROLE view_other;
GRANT USAGE ON SCHEMA s TO view_reader, view_other;
CREATE TABLE t (tenant text, val text);
INSERT INTO t VALUES ('view_reader', '1'), ('view_other', 'private');

CREATE VIEW o (a, b) WITH (security_invoker = on, SECURITY_BARRIER) AS TABLE t WITH LOCAL CHECK OPTION;
SELECT reloptions FROM pg_class WHERE oid = 'o'::regclass;
--> {security_invoker=on,security_barrier=true,check_option=local}
SELECT check_option FROM information_schema.views WHERE table_name = 'o';
--> LOCAL
ALTER VIEW o SET ("security_invoker" = 'Yes'), RESET (check_option, unknown);
ALTER TABLE o SET (security_barrier = 0);
ALTER VIEW o RENAME TO o2;
ALTER TABLE t RENAME val TO value;
SELECT reloptions FROM pg_class WHERE oid = 'o2'::regclass;
--> {security_invoker=Yes,security_barrier=0}
CREATE OR REPLACE VIEW o2 (a, b) AS TABLE t;
SELECT reloptions IS NULL FROM pg_class WHERE oid = 'o2'::regclass;
--> t
ALTER VIEW IF EXISTS absent SET (security_barrier);
CREATE VIEW wrong WITH (security_invokr = true) AS TABLE t;
--> error 22023
CREATE VIEW wrong WITH (check_option = local) AS TABLE t WITH CHECK OPTION;
--> error 22023
CREATE SECURE VIEW wrong AS SELECT 1;
--> error 42601
ALTER VIEW o2 SET (security_barrier = 2);
--> error 22023
ALTER VIEW o2 SET (other.security_barrier);
--> error 22023
ALTER VIEW o2 RESET (security_barrier = true);
--> error 42601
ALTER VIEW t SET (security_barrier);
--> error 42809
ALTER TABLE t SET (security_barrier);
--> error 22023

-- Functions and system views answer for the reader.
CREATE SCHEMA closed;
CREATE TABLE closed.granted AS SELECT 7 AS n;
CREATE FUNCTION closed.twice(n int) RETURNS int LANGUAGE sql AS 'SELECT 2 * n';
CREATE SEQUENCE numbers;
ANALYZE t;
CREATE VIEW mine AS SELECT * FROM t WHERE pg_has_role(tenant, 'member');
CREATE VIEW answers AS SELECT has_schema_privilege('closed', 'usage') AS a, has_table_privilege('s.t', 'select') AS b,
  (SELECT count(*) FROM information_schema.tables WHERE table_schema = 's' AND table_name = 't') AS c,
  (SELECT count(*) FROM pg_stats WHERE schemaname = 's' AND tablename = 't') AS d;
CREATE VIEW numbered AS SELECT nextval('s.numbers');
CREATE VIEW invoked WITH (security_invoker) AS TABLE t;
CREATE VIEW around AS TABLE invoked;
CREATE VIEW above WITH (security_invoker) AS TABLE mine;
CREATE VIEW api WITH (security_invoker) AS SELECT closed.twice(n) FROM closed.granted;
GRANT SELECT ON mine, answers, numbered, invoked, around, above, api, closed.granted TO view_reader;
SET ROLE view_reader;
TABLE mine;
--> view_reader|1
TABLE answers;
--> f|f|0|0
TABLE numbered;
--> error 42501
TABLE invoked;
--> error 42501
TABLE around;
--> error 42501
TABLE above;
--> view_reader|1
TABLE api;
--> 14
TABLE closed.granted;
--> error 42501
ALTER VIEW invoked RESET (security_invoker);
--> error 42501
ALTER TABLE invoked RESET (security_invoker);
--> error 42501
BEGIN;
LOCK mine IN ACCESS SHARE MODE;
LOCK invoked IN ACCESS SHARE MODE;
--> error 42501
ROLLBACK;
RESET ROLE;

-- A repeated statement follows the option and the role.
ALTER VIEW invoked RESET (security_invoker);
PREPARE counted AS SELECT count(*) FROM invoked;
SET ROLE view_reader;
EXECUTE counted;
EXECUTE counted;
EXECUTE counted;
--> 2
RESET ROLE;
CREATE OR REPLACE VIEW invoked WITH (security_invoker = 't') AS TABLE t;
EXECUTE counted;
SET ROLE view_reader;
EXECUTE counted;
--> error 42501
RESET ROLE;

-- The reader's privileges are enough, whatever the owner has.
ALTER VIEW invoked OWNER TO view_other;
GRANT SELECT ON t TO view_reader;
SET ROLE view_reader;
EXECUTE counted;
--> 2
RESET ROLE;

-- Relations of the open transaction belong to their creator alone.
BEGIN;
CREATE TABLE fresh AS SELECT 1 AS n;
CREATE VIEW fresh_owned AS TABLE fresh;
CREATE VIEW fresh_invoked WITH (security_invoker) AS TABLE fresh;
GRANT SELECT ON fresh_owned, fresh_invoked TO view_reader;
SET LOCAL ROLE view_reader;
CREATE TEMP TABLE copied AS TABLE fresh_owned;
CREATE TEMP VIEW of_copy WITH (security_barrier) AS TABLE copied;
INSERT INTO copied TABLE of_copy;
TABLE of_copy;
--> 1; 1
TABLE fresh_invoked;
--> error 42501
ROLLBACK;

DROP SCHEMA closed CASCADE;
DROP TABLE t CASCADE;
DROP OWNED BY view_reader, view_other;
DROP ROLE view_reader, view_other;

-- A name in a literal needs USAGE on its schema. An OID does not, nor does a name that is stored.
RESET ROLE;
CREATE SCHEMA payroll;
CREATE TABLE payroll.pay (n int);
CREATE SEQUENCE payroll.numbers;
CREATE ROLE outsider;
CREATE VIEW pay_size AS SELECT pg_relation_size('payroll.pay') >= 0 AS has_size, 'payroll.pay'::regclass::text AS name;
CREATE TABLE slips (n bigint DEFAULT nextval('payroll.numbers'::regclass));
GRANT USAGE ON SCHEMA s TO outsider;
GRANT ALL ON pay_size, slips, payroll.numbers TO outsider;
SET ROLE outsider;
SELECT 'payroll.pay'::regclass;
--> error 42501
SELECT (name || '.pay')::regclass FROM (VALUES ('payroll')) v (name);
--> error 42501
SELECT to_regclass('payroll.pay');
--> error 42501
SELECT pg_relation_size('payroll.pay');
--> error 42501
SELECT nextval('payroll.numbers');
--> error 42501
SELECT pg_relation_size(oid) >= 0 FROM pg_class WHERE relname = 'pay';
SELECT * FROM pay_size;
-- once
INSERT INTO slips DEFAULT VALUES RETURNING n;
RESET ROLE;
DROP OWNED BY outsider;
DROP ROLE outsider;
DROP SCHEMA payroll CASCADE;
