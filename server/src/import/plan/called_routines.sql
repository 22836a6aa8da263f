-- The routines of weaker roles that the import itself would call, with the privileges of the importing role.
SELECT format('%s of role %I', p.oid::regprocedure, rolname)
FROM routines JOIN pg_proc p USING (oid) JOIN weak_roles r ON r.oid = proowner
WHERE p.oid IN (
        SELECT refobjid FROM pg_depend
        WHERE refclassid = 'pg_proc'::regclass AND (classid, objid) IN (
            SELECT tableoid, oid FROM pg_constraint
            WHERE conrelid IN (SELECT rel FROM tables) OR contypid IN (SELECT oid FROM domains)
            UNION ALL
            SELECT 'pg_class'::regclass, indexrelid FROM pg_index JOIN tables ON rel = indrelid WHERE indisunique
            UNION ALL
            SELECT d.tableoid, d.oid FROM pg_attrdef d JOIN columns ON (rel, attnum) = (adrelid, adnum)
            WHERE attgenerated <> ''
            UNION ALL
            -- Before PostgreSQL 15, a generated column itself depends on its routines.
            SELECT 'pg_class'::regclass, rel FROM columns WHERE attgenerated <> ''))
   OR (pronamespace::regnamespace::text, proname::text) IN (SELECT quote_ident(check_schema), check_name FROM user_jobs)
ORDER BY 1
