-- The privileges on the database and its schemas that PUBLIC lacks, each with a query that finds it in the target.
SELECT format('REVOKE %s ON %s %I FROM PUBLIC', privilege, kind, name) AS statement,
       format(CASE kind
              WHEN 'SCHEMA' THEN 'SELECT 1 FROM pg_namespace, aclexplode(nspacl) WHERE nspname = %L'
              ELSE 'SELECT 1 FROM pg_database, aclexplode(coalesce(datacl, acldefault(''d'', datdba))) WHERE datname = %L'
              END || ' AND grantee = 0 AND privilege_type = %L', name, privilege) AS probe
FROM container_privileges
WHERE NOT CASE kind WHEN 'SCHEMA' THEN has_schema_privilege('public', oid, privilege)
                    ELSE has_database_privilege('public', oid, privilege) END
ORDER BY 1
