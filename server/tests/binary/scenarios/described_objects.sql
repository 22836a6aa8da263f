-- pg_describe_object names the objects that pg_depend has.
CREATE TABLE sites (id serial PRIMARY KEY, "Full name" text CHECK ("Full name" <> ''));
CREATE VIEW names AS SELECT "Full name" FROM sites;
CREATE MATERIALIZED VIEW ids AS SELECT id FROM sites;
CREATE DOMAIN short AS text CONSTRAINT fits CHECK (length(VALUE) < 9);
CREATE COLLATION swedish (provider = icu, locale = 'sv');
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER edited BEFORE UPDATE ON sites FOR EACH ROW EXECUTE FUNCTION pass();
CREATE POLICY first ON sites USING (id = 1);

SELECT pg_describe_object(classid, objid, objsubid), pg_describe_object(refclassid, refobjid, refobjsubid) FROM pg_depend
    WHERE classid = 'pg_rewrite'::regclass AND refobjid = 'sites'::regclass ORDER BY refobjsubid;
SELECT pg_describe_object('pg_attrdef'::regclass, oid, 0) FROM pg_attrdef WHERE adrelid = 'sites'::regclass;
SELECT pg_describe_object('pg_constraint'::regclass, oid, 0) FROM pg_constraint
    WHERE connamespace = 's'::regnamespace ORDER BY conname;
SELECT pg_describe_object('pg_trigger'::regclass, oid, 0) FROM pg_trigger WHERE tgrelid = 'sites'::regclass;
SELECT pg_describe_object('pg_policy'::regclass, oid, 0) FROM pg_policy WHERE polrelid = 'sites'::regclass;
SELECT pg_describe_object('pg_collation'::regclass, oid, 0) FROM pg_collation WHERE collname = 'swedish';
SELECT pg_describe_object('pg_class'::regclass, 'names'::regclass, 1), pg_describe_object('pg_class'::regclass, 'sites_pkey'::regclass, 0);
SELECT pg_describe_object('pg_extension'::regclass, oid, 0) FROM pg_extension WHERE extname = 'plpgsql';
SELECT count(pg_describe_object(classid, objid, objsubid)) > 0, count(pg_describe_object(refclassid, refobjid, refobjsubid)) > 0 FROM pg_depend;

-- An object that does not exist has no description.
SELECT pg_describe_object('pg_class'::regclass, 'sites'::regclass, 9), pg_describe_object('pg_trigger'::regclass, 1, 0),
    pg_describe_object('pg_constraint'::regclass, 1, 0), pg_describe_object('pg_rewrite'::regclass, 1, 0);

-- Functions that describe indexes, sequences, collations and grants.
CREATE INDEX by_hash ON sites USING hash ("Full name");
SELECT property, pg_index_has_property('sites_pkey', property), pg_index_has_property('by_hash', property), pg_index_has_property('sites', property)
    FROM unnest(ARRAY['clusterable', 'index_scan', 'bitmap_scan', 'BACKWARD_SCAN', 'other']) property ORDER BY 1;
CREATE SEQUENCE countdown INCREMENT -2 MINVALUE 1 MAXVALUE 9 CYCLE;
SELECT * FROM pg_sequence_parameters('countdown'::regclass);
SELECT pg_sequence_parameters('sites_id_seq'::regclass), (pg_sequence_parameters('sites_id_seq'::regclass)).maximum_value;
SELECT to_regcollation('swedish'), to_regcollation('"C"'), to_regcollation('absent'), pg_collation_actual_version(950);
SELECT datname = current_database() FROM pg_database
    WHERE oid IN (SELECT pg_tablespace_databases(1663)) AND datname = current_database();
SELECT count(*) FROM pg_tablespace_databases(1663) AS listed WHERE listed IS NULL;
SELECT count(*) FROM pg_extension_update_paths('plpgsql');
SELECT makeaclitem(0, 'pg_monitor'::regrole, 'select', false)::text, makeaclitem('pg_monitor'::regrole, 'pg_monitor'::regrole, 'UPDATE', true)::text;
SELECT makeaclitem(0, 0, 'READ', false);
--> error 22023
SELECT has_parameter_privilege('work_mem', 'SET'), has_parameter_privilege('pg_monitor', 'work_mem', 'ALTER SYSTEM');
SELECT has_parameter_privilege('work_mem', 'USAGE');
--> error 22023
SELECT count(*) FROM pg_foreign_server WHERE has_server_privilege(oid, 'USAGE');
SELECT has_server_privilege('absent', 'USAGE');
--> error 42704
SELECT has_foreign_data_wrapper_privilege('absent', 'USAGE');
--> error 42704

-- A predefined role can be asked about like any other.
SELECT has_table_privilege('pg_read_all_data', 'sites', 'SELECT'), has_table_privilege('pg_monitor', 'sites', 'SELECT');
