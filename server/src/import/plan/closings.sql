-- The privileges on the database and its schemas that PUBLIC lacks, each with a query that finds it in the target.
SELECT format('REVOKE %s ON %s %s FROM PUBLIC', privilege, kind, name) AS statement,
       format(CASE kind
              WHEN 'SCHEMA' THEN 'SELECT 1 FROM pg_namespace, aclexplode(nspacl) WHERE nspname = %L'
              ELSE 'SELECT 1 FROM pg_database, aclexplode(coalesce(datacl, acldefault(''d'', datdba))) WHERE datname = %L'
              END || ' AND grantee = 0 AND privilege_type = %L', (parse_ident(name))[1], privilege) AS probe
FROM containers,
     unnest(CASE kind WHEN 'SCHEMA' THEN '{USAGE,CREATE}' WHEN 'DATABASE' THEN '{CONNECT,TEMPORARY,CREATE}' END::text[])
     privilege
WHERE NOT EXISTS (SELECT FROM aclexplode(acl) WHERE grantee = 0 AND privilege_type = privilege)
ORDER BY 1
