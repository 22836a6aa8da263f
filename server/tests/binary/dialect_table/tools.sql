CREATE TABLE sites (id serial PRIMARY KEY, name varchar(20) NOT NULL UNIQUE, size numeric(8,2))
CREATE TABLE parts (site int REFERENCES sites, tags text[])
CREATE VIEW names AS SELECT name FROM sites
CREATE ROLE reader
GRANT SELECT ON sites TO reader

-- Settings
SET client_encoding = 'utf-8'
SET TIME ZONE INTERVAL '+02:00' HOUR TO MINUTE
SELECT timestamptz '2024-01-01Z'
SELECT set_config('statement_timeout', '90s', false)
SELECT setting, unit, source FROM pg_settings WHERE name = 'statement_timeout'
SET TIME ZONE "Asia/Tokyo"
RESET ALL
SHOW statement_timeout
SELECT set_config('is_superuser', 'on', false)
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED
SHOW TRANSACTION ISOLATION LEVEL
SET SCHEMA 'public'
SET role = reader
SELECT current_user, pg_reload_conf()
SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'
RESET ROLE
SELECT set_config('bytea_output', 'hex', false) FROM pg_show_all_settings() WHERE name = 'bytea_output'
SELECT pg_postmaster_start_time() <= now(), pg_is_in_recovery(), pg_reload_conf()
SELECT name, abbrev, utc_offset, is_dst FROM pg_timezone_names WHERE name = 'Asia/Tokyo'

-- Prepared statements and cursors
PREPARE twice (int) AS SELECT $1 * 2
EXECUTE twice (4)
DEALLOCATE twice
EXECUTE twice (4)
DECLARE held SCROLL CURSOR WITH HOLD FOR SELECT g FROM generate_series(1, 5) g
FETCH 2 FROM held
FETCH LAST FROM held
CLOSE held

-- Trees of objects, as in DBeaver, pgAdmin and Metabase
SELECT count(*) FROM information_schema.tables WHERE table_name = 'df_settings'
SELECT relname, relkind, pg_get_expr(relpartbound, oid), pg_get_partkeydef(oid) FROM pg_class WHERE relnamespace = 2200 ORDER BY 1
SELECT pg_total_relation_size(oid) >= pg_relation_size(oid), pg_indexes_size(oid) >= 0 FROM pg_class WHERE relname = 'sites'
SELECT relname FROM pg_class WHERE relname = 'sites' ORDER BY pg_total_relation_size(oid) DESC LIMIT 1
SELECT last_value, is_called, parse_ident('A."b C"') FROM sites_id_seq
SELECT pg_database_size(current_database()) >= 0, has_database_privilege(current_database(), 'CREATE')
SELECT tablename, has_any_column_privilege('reader', format('%I.%I', schemaname, tablename), 'select') FROM pg_tables WHERE schemaname = 'public' ORDER BY 1
SELECT column_name, udt_name, is_nullable, column_default, character_maximum_length, numeric_scale FROM information_schema.columns WHERE table_schema = 'public' ORDER BY table_name, ordinal_position
SELECT constraint_name, column_name FROM information_schema.key_column_usage WHERE table_schema = 'public' ORDER BY 1
SELECT constraint_name, unique_constraint_name, delete_rule FROM information_schema.referential_constraints
SELECT conname, conkey, confkey, pg_get_constraintdef(oid, true) FROM pg_constraint WHERE connamespace = 2200 ORDER BY 1
SELECT indexname, indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1
SELECT indexrelid::regclass::text, indkey[0], indkey::text FROM pg_index WHERE indrelid = 'sites'::regclass ORDER BY 1
SELECT a.privilege_type, a.is_grantable FROM pg_class c, aclexplode(c.relacl) a WHERE relname = 'sites' AND a.grantee = 'reader'::regrole
SELECT relname FROM pg_statio_all_tables WHERE schemaname = 'public' ORDER BY 1
SELECT numbackends FROM pg_stat_database WHERE datname = current_database()
SELECT state, usename FROM pg_stat_activity WHERE pid = pg_backend_pid()

-- The views that depend on a table, as dbt asks
SELECT DISTINCT r.ev_class::regclass::text FROM pg_rewrite r JOIN pg_depend d ON d.objid = r.oid WHERE d.refobjid = 'sites'::regclass
DROP VIEW meridian.public.names CASCADE

-- Types, as Npgsql and postgres.js load them
SELECT t.typname, CASE WHEN p.proname = 'array_recv' THEN 'a' ELSE t.typtype::text END, CASE WHEN t.typtype = 'm' THEN (SELECT rngtypid FROM pg_range WHERE rngmultitypid = t.oid) ELSE t.typelem END::bigint AS element FROM pg_type t LEFT JOIN pg_proc p ON p.oid = t.typreceive LEFT JOIN pg_class c ON c.oid = t.typrelid WHERE t.typname IN ('int4', '_int4', 'jsonb') ORDER BY 1
SELECT e.oid, e.typarray FROM pg_type a JOIN pg_type e ON e.oid = a.typelem WHERE a.typcategory = 'A' AND e.oid IN (16, 25) GROUP BY 1, 2 ORDER BY 1

-- Arrays of object identifiers
SELECT '{int4,NULL,float8}'::regtype[] AS a, ARRAY['sites']::regclass[] AS b, ARRAY[23, 25]::regtype[]::text[] AS c, '{bool}'::regtype[]::text AS d
SELECT attname FROM pg_attribute WHERE attrelid = 'pg_am'::regclass AND attnum > 0 AND atttypid = ANY ('{name,regproc}'::regtype[]) ORDER BY 1
SELECT array_to_string(proargtypes::regtype[], ', ') FROM pg_proc WHERE proname = 'make_date'
SELECT '{nothing}'::regtype[]
SELECT pg_describe_object('pg_class'::regclass, 'sites'::regclass, 0), pg_blocking_pids(1)

-- Enum values have their own type
CREATE TYPE level AS ENUM ('low', 'high')
CREATE TABLE alarms (l level)
INSERT INTO alarms VALUES ('high') RETURNING l
SELECT l, l::text AS a, l::text || 'er' AS b, upper(l::text), 'low'::level AS c, pg_typeof(l)::text AS d, coalesce(l, 'low') FROM alarms
SELECT max(l), min(l::text), count(l) FROM alarms

-- The state of a session
PREPARE kept(int, text) AS SELECT $1, $2
SELECT name, statement, parameter_types FROM pg_prepared_statements WHERE from_sql
DEALLOCATE kept
SELECT name FROM pg_prepared_statements WHERE from_sql
BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY
DECLARE walk SCROLL CURSOR FOR SELECT 1
SELECT name, statement, is_holdable, is_scrollable FROM pg_cursors
COMMIT AND CHAIN
SELECT current_setting('transaction_isolation') AS a, current_setting('transaction_read_only') AS b, count(*) FROM pg_cursors
COMMIT
