-- Tools cast each column of a catalog to the type that they expect. A NULL stands in for a column of another release.
CREATE TABLE t (a int, b text);
CREATE ROLE "casts web=user/""1""";
CREATE ROLE "Casts_owner";
ALTER TABLE t OWNER TO "Casts_owner";
GRANT SELECT, UPDATE (b) ON t TO "casts web=user/""1""";
SELECT to_json(relacl::pg_catalog."aclitem"[]), relacl::_aclitem IS NULL, relacl[2]::aclitem::text FROM pg_class WHERE oid = 't'::regclass;
SELECT row_to_json(own) FROM (SELECT NULL::aclitem[] AS attacl, NULL::pg_catalog."anyarray" AS attmissingval, NULL::bool AS attlater) absent
CROSS JOIN LATERAL (
    SELECT attname::text, attacl::aclitem[], attmissingval::anyarray, attlater::bool
    FROM pg_attribute WHERE attrelid IN (SELECT oid FROM pg_class WHERE oid = 't'::regclass) AND attnum > 0
) own ORDER BY attname;
SELECT ARRAY[1, 2]::anyarray, pg_typeof(ARRAY[1.5]::anyarray);
SELECT 1::anyarray;
--> error 42846

-- A role's name has quotes in a list of privileges unless it is one word.
SELECT grantor::regrole, grantee::regrole, privilege_type FROM pg_class, aclexplode(relacl) WHERE oid = 't'::regclass ORDER BY grantee::regrole::text, 3;
SELECT unnest(acldefault('f', oid))::text FROM pg_roles WHERE rolname LIKE 'casts web%';
ALTER DEFAULT PRIVILEGES FOR ROLE "Casts_owner" IN SCHEMA s GRANT INSERT ON TABLES TO "casts web=user/""1""";
SELECT defaclacl::text FROM pg_default_acl WHERE defaclnamespace = 's'::regnamespace;
DROP OWNED BY "Casts_owner";
DROP ROLE "Casts_owner", "casts web=user/""1""";

-- An array of a table's rows has a type too.
CREATE TABLE parts (a int);
CREATE FUNCTION count_parts(given parts[]) RETURNS int LANGUAGE sql AS $$ SELECT cardinality(given) $$;
SELECT format_type(proargtypes[0], NULL) FROM pg_proc WHERE proname = 'count_parts';

-- The columns of a view have the types of its query.
CREATE TYPE state AS ENUM ('on', 'off');
CREATE TYPE spot AS (x int, y int);
CREATE DOMAIN share AS numeric(5, 2) NOT NULL;
CREATE TABLE things (now state, past state[], at spot, load share, seen timestamptz(3), every interval day, label varchar(9), mask bit(4));
CREATE VIEW shown AS SELECT *, load + 1 AS more, coalesce(now, 'off') AS known, ARRAY[at] AS spots, seen::time(0) AS clock, current_user AS who,
    'things'::regclass AS origin FROM things;
CREATE VIEW nested (first, second) AS SELECT load, known FROM (SELECT * FROM shown) inside;
CREATE VIEW united AS SELECT now FROM things UNION SELECT known FROM shown;
SELECT relname, attname, format_type(atttypid, atttypmod), attlen, attcollation <> 0 FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
WHERE relkind = 'v' AND relnamespace = 's'::regnamespace ORDER BY relname, attnum;
SELECT table_name, column_name, data_type, udt_name, domain_name, datetime_precision, numeric_scale, is_nullable FROM information_schema.columns
WHERE table_schema = 's' AND table_name IN ('shown', 'nested') ORDER BY table_name, ordinal_position;

-- A row type does not have the comment of its table.
COMMENT ON TABLE things IS 'table';
COMMENT ON TYPE spot IS 'type';
SELECT obj_description('things'::regclass, 'pg_class'), obj_description('things'::regtype, 'pg_type'), obj_description('spot'::regtype, 'pg_type');

-- A definition leaves out a default operator class.
CREATE INDEX by_label ON things (label text_ops, seen pg_catalog.timestamptz_ops DESC, label varchar_pattern_ops);
CREATE UNIQUE INDEX by_part ON parts (a int4_ops);
SELECT pg_get_indexdef('by_label'::regclass), pg_get_indexdef('by_part'::regclass);

-- The condition of a trigger has the spelling of a check.
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
CREATE TRIGGER switched BEFORE UPDATE ON things FOR EACH ROW WHEN (OLD.now != NEW.now and NEW.label = 'a') EXECUTE FUNCTION pass();
SELECT pg_get_triggerdef(oid), pg_get_triggerdef(oid, true) FROM pg_trigger WHERE tgname = 'switched';
SELECT action_condition FROM information_schema.triggers WHERE trigger_name = 'switched';

-- The default of a domain has the spelling of a column's.
CREATE DOMAIN tag AS varchar(9) DEFAULT 'none';
CREATE DOMAIN first_state AS state DEFAULT 'on';
CREATE DOMAIN amount AS bigint DEFAULT -1;
SELECT typname, typdefault, pg_get_expr(typdefaultbin, 0), domain_default FROM pg_type JOIN information_schema.domains ON domain_name = typname
WHERE typnamespace = 's'::regnamespace AND domain_schema = 's' ORDER BY 1;
