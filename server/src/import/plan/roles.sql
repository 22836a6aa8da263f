-- The roles that the import creates if the target lacks them. Without copies_roles, these are bare owners.
SELECT rolname::text AS name, quote_ident(rolname) AS quoted, rolsuper, rolbypassrls, rolcreaterole,
       oid IN (SELECT oid FROM owners) AS is_owner,
       oid IN (SELECT roleid FROM memberships WHERE is_copied) AS is_group,
       ARRAY(SELECT g.rolname::text FROM pg_roles g WHERE pg_has_role(r.oid, g.oid, 'MEMBER')) AS groups,
       CASE WHEN copies_roles THEN concat_ws(' ',
           (SELECT string_agg(CASE WHEN is_set THEN word ELSE 'NO' || word END, ' ')
            FROM (VALUES ('LOGIN', rolcanlogin), ('SUPERUSER', rolsuper), ('INHERIT', rolinherit),
                         ('CREATEROLE', rolcreaterole), ('CREATEDB', rolcreatedb), ('BYPASSRLS', rolbypassrls))
                 attributes (word, is_set)),
           'CONNECTION LIMIT ' || rolconnlimit,
           format('VALID UNTIL %L', coalesce(rolvaliduntil, 'infinity'))) END AS options
FROM pg_roles r, role_choices
WHERE copies_roles AND rolname !~ '^pg_' OR oid IN (SELECT oid FROM owners)
ORDER BY 1
