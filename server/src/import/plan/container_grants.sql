-- The privileges of the owners on the database and its schemas.
SELECT format('GRANT %s ON %s %I TO %I', string_agg(privilege, ', ' ORDER BY privilege), kind, name, rolname)
FROM container_privileges c, owners o
WHERE CASE kind WHEN 'SCHEMA' THEN has_schema_privilege(o.oid, c.oid, privilege)
                ELSE has_database_privilege(o.oid, c.oid, privilege) END
GROUP BY kind, name, rolname
ORDER BY 1
