-- The comments on the user's objects, each with its name in COMMENT ON, or NULL if it is not copied.
, comments AS (
    SELECT classoid, objoid, description, CASE classoid
        WHEN 'pg_class'::regclass THEN coalesce(
            (SELECT CASE WHEN objsubid = 0 THEN kind || ' ' || name
                         ELSE format('COLUMN %s.%I', name, (SELECT attname FROM pg_attribute
                                                            WHERE (attrelid, attnum) = (objoid, objsubid))) END
             FROM secured WHERE (class, oid) = (classoid, objoid)),
            (SELECT 'INDEX ' || objoid::regclass FROM pg_index JOIN tables ON rel = indrelid
             WHERE indexrelid = objoid AND indisvalid))
        WHEN 'pg_proc'::regclass THEN
            (SELECT kind || ' ' || name FROM secured WHERE (class, oid) = (classoid, objoid))
        WHEN 'pg_constraint'::regclass THEN
            (SELECT format('CONSTRAINT %I ON %s', conname, rel) FROM pg_constraint JOIN tables ON rel = conrelid
             WHERE oid = objoid AND contype IN ('p', 'u', 'c', 'f'))
        WHEN 'pg_policy'::regclass THEN
            (SELECT format('POLICY %I ON %s', polname, rel) FROM pg_policy JOIN tables ON rel = polrelid
             WHERE oid = objoid)
        WHEN 'pg_trigger'::regclass THEN
            (SELECT format('TRIGGER %I ON %s', tgname, rel) FROM pg_trigger JOIN relations ON rel = tgrelid
             WHERE oid = objoid AND NOT tgisinternal AND tgenabled IN ('O', 'A'))
        WHEN 'pg_namespace'::regclass THEN (SELECT 'SCHEMA ' || name FROM containers WHERE (kind, oid) = ('SCHEMA', objoid))
        WHEN 'pg_type'::regclass THEN
            (SELECT kind || ' ' || name FROM containers WHERE kind IN ('TYPE', 'DOMAIN') AND oid = objoid)
        WHEN 'pg_collation'::regclass THEN
            (SELECT kind || ' ' || name FROM containers WHERE (kind, oid) = ('COLLATION', objoid))
        END AS target
    FROM pg_description
    WHERE objoid >= 16384 AND objoid NOT IN (TABLE of_extensions) AND classoid <> 'pg_extension'::regclass
)
