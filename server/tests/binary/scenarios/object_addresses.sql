-- Objects have identities and addresses that do not depend on the search path.
CREATE TABLE "My sites" (id serial PRIMARY KEY, "a ""b"", \c" text DEFAULT 'x' CONSTRAINT "not, empty" CHECK ("a ""b"", \c" <> ''));
CREATE VIEW names AS SELECT id FROM "My sites";
CREATE MATERIALIZED VIEW ids AS SELECT id FROM "My sites";
CREATE DOMAIN short AS text CONSTRAINT fits CHECK (length(VALUE) < 9);
CREATE TYPE mood AS ENUM ('calm');
CREATE COLLATION swedish (provider = icu, locale = 'sv');
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE FUNCTION many(int, text, varchar[], mood, numeric, timestamptz, OUT n int) LANGUAGE sql AS 'SELECT 1';
CREATE PROCEDURE tidy(short) LANGUAGE plpgsql AS 'BEGIN END';
CREATE TRIGGER edited BEFORE UPDATE ON "My sites" FOR EACH ROW EXECUTE FUNCTION pass();
CREATE POLICY first ON "My sites" USING (id = 1);
CREATE TABLE asked (n serial, kind text, names text[], arguments text[] DEFAULT '{}');
INSERT INTO asked (kind, names) VALUES ('table', ARRAY['My sites']), ('view', '{s,names}'), ('materialized view', '{ids}'),
    ('index', ARRAY['My sites_pkey']), ('sequence', ARRAY['My sites_id_seq']),
    ('table column', ARRAY['s', 'My sites', 'a "b", \c']), ('default value', ARRAY['My sites', 'id']),
    ('table constraint', ARRAY['My sites', 'not, empty']), ('rule', '{names,_RETURN}'),
    ('trigger', ARRAY['My sites', 'edited']), ('policy', ARRAY['My sites', 'first']), ('function', '{pass}'),
    ('type', '{short}'), ('type', '{s.mood[]}'), ('type', '{int}'), ('type', '{text[]}'), ('type', '{numeric}'),
    ('type', '{names}'), ('collation', '{swedish}'), ('schema', '{s}'), ('role', '{pg_monitor}'), ('extension', '{plpgsql}');
INSERT INTO asked (kind, names, arguments) VALUES ('domain constraint', '{short}', '{fits}'), ('procedure', '{s,tidy}', '{short}'),
    ('function', '{many}', '{int,text,varchar[],mood,numeric,timestamptz}');
CREATE VIEW found AS SELECT n, a.* FROM asked, pg_get_object_address(kind, names, arguments) a;

SELECT classid::regclass, objsubid, i.* FROM found, pg_identify_object(classid, objid, objsubid) i ORDER BY n;
SELECT i.* FROM found, pg_identify_object_as_address(classid, objid, objsubid) i ORDER BY n;
SELECT pg_describe_object(classid, objid, objsubid) FROM found WHERE n NOT IN (24, 25) ORDER BY n;
SELECT (pg_identify_object('pg_class'::regclass, 'names'::regclass, 1)).type;
SELECT identity FROM pg_identify_object('pg_class'::regclass, 1, 0);

-- Each address leads back to its object, also under another search path.
CREATE TABLE kept AS SELECT * FROM found;
SET search_path = pg_catalog;
SELECT count(*) FROM s.kept f, pg_identify_object_as_address(f.classid, f.objid, f.objsubid) i,
    pg_get_object_address(i.type, i.object_names, i.object_args) a
    WHERE (a.classid, a.objid, a.objsubid) = (f.classid, f.objid, f.objsubid);
SET search_path = s;

SELECT * FROM pg_get_object_address('table', '{names}', '{}');
--> error 42809
SELECT * FROM pg_get_object_address('table', '{absent}', '{}');
--> error 42P01
SELECT * FROM pg_get_object_address('table column', '{asked,absent}', '{}');
--> error 42703
SELECT * FROM pg_get_object_address('trigger', '{asked,absent}', '{}');
--> error 42704
SELECT * FROM pg_get_object_address('trigger', '{asked}', '{}');
--> error 42601
SELECT * FROM pg_get_object_address('procedure', '{pass}', '{}');
--> error 42809
SELECT * FROM pg_get_object_address('table', '{}', '{}');
--> error 22023
SELECT * FROM pg_get_object_address('table', '{NULL}', '{}');
--> error 22023
SELECT * FROM pg_get_object_address('chair', '{asked}', '{}');
--> error 22023

-- The functions and computed names of a view follow the search path of its reader.
CREATE VIEW looked_up AS SELECT to_regclass('names') IS NOT NULL AS is_found, pg_table_is_visible('s.names'::regclass),
    format_type('s.mood'::regtype, NULL), pg_describe_object('pg_class'::regclass, 's.names'::regclass, 0);
CREATE VIEW computed AS SELECT names[1]::regclass = 's.ids'::regclass AS is_found FROM asked WHERE n = 3;
CREATE VIEW read_again AS SELECT to_regclass(oid::regclass::text) = oid AS is_found, pg_relation_size('asked'::regclass) >= 0 AS has_size
    FROM pg_class WHERE oid = 'asked'::regclass;
SELECT * FROM looked_up, computed, read_again;
SET search_path = public;
SELECT * FROM s.looked_up, s.read_again;
SELECT * FROM s.computed;
--> error 42P01
SET search_path = s;

-- The names in a view's literals keep their meaning, also when the reader's path has other relations of those names.
CREATE TABLE public.shadowed (n int);
SET search_path = public;
CREATE VIEW s.literals AS SELECT 'public.shadowed'::regclass = ANY ('{shadowed}'::regclass[]) AS in_literal,
    'public.shadowed'::regclass = ANY (ARRAY['shadowed']::regclass[]) AS in_array,
    'public.shadowed'::regclass IN ('shadowed'::regclass, 'pg_class') AS in_list,
    'public.shadowed'::regclass::text::regclass = 'public.shadowed'::regclass AS read_again,
    pg_relation_is_updatable('shadowed', false), to_regclass('shadowed') = 'public.shadowed'::regclass AS is_first;
CREATE TABLE s.shadowed (n int);
SELECT * FROM s.literals;
SET search_path = s, public;
SELECT * FROM s.literals;
SELECT 'public.shadowed'::regclass::text, pg_table_is_visible('public.shadowed'::regclass), 's.shadowed'::regclass::text;
SET search_path = '';
SELECT * FROM s.literals;
SET search_path = public;
CREATE TEMPORARY TABLE shadowed (n int);
SELECT * FROM s.literals;
SET search_path = s;
DROP TABLE pg_temp.shadowed;
DROP VIEW literals;
DROP TABLE public.shadowed;

SELECT * FROM pg_get_object_address('schema', '{s,public}', '{}');
--> error 22023
GRANT SELECT ON shadowed TO PUBLIC;
SELECT has_table_privilege('public', 'shadowed', 'SELECT'), has_table_privilege('public', 'shadowed', 'INSERT');
SELECT pg_has_role('public', 'pg_monitor', 'MEMBER');
--> error 42704

-- The same holds for the names in the literals of a policy or a default, and for those of a schema other than public.
CREATE SCHEMA addresses_other;
CREATE TABLE addresses_other.shadowed (n int);
CREATE TYPE addresses_other.mood AS ENUM ('other');
CREATE TABLE guarded (relation text, kind text, n int, has_mood bool DEFAULT 'mood'::regtype = 's.mood'::regtype);
INSERT INTO guarded VALUES ('s.shadowed', 'int', 1), ('addresses_other.shadowed', 'int', 2), ('s.asked', 's.mood', 3),
    ('s.asked', 'addresses_other.mood', 4);
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
CREATE POLICY listed ON guarded USING (relation::regclass = ANY ('{shadowed,NULL}'::regclass[]) OR kind::regtype = 'mood'::regtype);
CREATE VIEW in_s AS SELECT 's.shadowed'::regclass = ANY ('{shadowed}'::regclass[]) AS is_found, 'pass'::regproc = 's.pass'::regproc AS has_routine;
CREATE SCHEMA addresses_hidden;
CREATE TABLE addresses_hidden.secret (n int);
CREATE FUNCTION secret() RETURNS regclass LANGUAGE plpgsql SECURITY DEFINER AS $$BEGIN RETURN 'addresses_hidden.secret'::regclass; END$$;
CREATE VIEW returned AS SELECT secret()::oid > 0 AS is_found;
CREATE ROLE addresses_reader;
GRANT USAGE ON SCHEMA s, addresses_other TO addresses_reader;
GRANT SELECT ON guarded, in_s, returned TO addresses_reader;
SET search_path = addresses_other, s;
INSERT INTO guarded VALUES ('s.asked', 'int', 5) RETURNING has_mood;
SET ROLE addresses_reader;
SELECT n FROM guarded ORDER BY n;
SELECT * FROM in_s, returned;
RESET ROLE;

-- Only a relation hides a relation.
CREATE TYPE addresses_other.asked AS ENUM ('a');
SELECT pg_table_is_visible('s.asked'::regclass), pg_table_is_visible('s.shadowed'::regclass);
SET search_path = s;
DROP TABLE guarded;
DROP SCHEMA addresses_other, addresses_hidden CASCADE;
DROP OWNED BY addresses_reader;
DROP ROLE addresses_reader;
