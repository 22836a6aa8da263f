-- Tools that build an API find the row types of tables and views, and the functions that describe objects.
CREATE TABLE readings (id int PRIMARY KEY, note text);
CREATE VIEW recent AS SELECT id FROM readings;
CREATE MATERIALIZED VIEW kept AS SELECT id FROM readings;
CREATE INDEX by_note ON readings (note DESC, id);
CREATE FUNCTION all_readings(since int DEFAULT 5) RETURNS SETOF readings LANGUAGE sql AS $$ SELECT * FROM readings $$;
CREATE FUNCTION shout(r readings) RETURNS text LANGUAGE sql AS $$ SELECT upper(r.note) $$;
SELECT relname, reltype::regtype, typtype, typcategory, typrelid = c.oid, typarray::regtype, pg_type_is_visible(t.oid)
FROM pg_class c LEFT JOIN pg_type t ON t.oid = reltype WHERE relnamespace = 's'::regnamespace ORDER BY 1;
SELECT typname, typtype, typelem::regtype, format_type(oid, NULL) FROM pg_type WHERE typnamespace = 's'::regnamespace ORDER BY 1;
SELECT proname, prorettype::regtype, format_type(proargtypes[0], NULL), pg_get_function_arg_default(oid, 1)
FROM pg_proc WHERE pronamespace = 's'::regnamespace ORDER BY 1;
SELECT ev_action::text <> '' FROM pg_rewrite WHERE ev_class = 'recent'::regclass;

SELECT pg_stat_get_dead_tuples(oid), pg_stat_get_live_tuples(oid), pg_stat_get_last_vacuum_time(oid) FROM pg_class WHERE oid = 'readings'::regclass;
SELECT pg_stat_get_db_numbackends(oid) > 0, pg_stat_get_tuples_inserted(0) FROM pg_database WHERE datname = current_database();
SELECT pg_column_size(1), pg_column_size(1::bigint), pg_column_size(now()), pg_column_size('abc'::text), pg_column_size(NULL::int);
SELECT pg_column_size(r) > 0, pg_column_size(ARRAY[1]) > 0, pg_column_size(1.5) > 0 FROM (SELECT 1, 'a'::text) r;
SELECT n, p, pg_index_column_has_property('by_note'::regclass, n, p)
FROM generate_series(1, 3) n, unnest('{asc,desc,nulls_first,nulls_last,orderable,other}'::text[]) p ORDER BY 1, 2;
SELECT amname, pg_indexam_has_property(oid, 'can_order'), pg_indexam_has_property(oid, 'can_multi_col') FROM pg_am ORDER BY 1;
SELECT pg_filenode_relation(0, pg_relation_filenode('readings')), pg_encoding_max_length(6), getpgusername() = current_user;

-- Dumps put quotes around the type of a trigger's function, and older ones switch OIDs off.
CREATE FUNCTION touch() RETURNS "pg_catalog"."trigger" LANGUAGE plpgsql AS $$ BEGIN NEW.note := 'a'; RETURN NEW; END $$;
CREATE FUNCTION nothing() RETURNS "void" LANGUAGE plpgsql AS $$ BEGIN END $$;
CREATE TRIGGER touch BEFORE INSERT ON readings FOR EACH ROW EXECUTE FUNCTION touch();
INSERT INTO readings VALUES (1) RETURNING note;
SELECT proname, prorettype::regtype FROM pg_proc WHERE proname IN ('touch', 'nothing') ORDER BY 1;
SET default_with_oids = false;
SET default_with_oids = true;
--> error 0A000
