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
