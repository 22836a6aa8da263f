-- Owners, privileges, memberships and default privileges, each with the statement that takes it back.
-- A follower's tables take no writes, so it gives out only what readers need.
, privileges AS (
    SELECT object, object AS target, owner, grantee, privilege, is_grantable,
           CASE WHEN class = 'pg_proc'::regclass
                THEN NOT runs_as_owner OR owner IN (SELECT oid FROM weak_roles)
                ELSE privilege_type = 'SELECT' END AS is_for_readers,
           owner IN (SELECT oid FROM owners) AS is_owned
    FROM accesses a, LATERAL (
        SELECT grantee, privilege_type, privilege_type AS privilege, is_grantable FROM aclexplode(acl)
        WHERE grantee <> 0 OR is_reachable
        UNION ALL
        SELECT grantee, privilege_type, name, is_grantable FROM column_privileges
        WHERE rel = a.oid AND class = 'pg_class'::regclass
        UNION ALL
        SELECT r.oid, 'EXECUTE', 'EXECUTE', false FROM weak_roles r JOIN pg_proc p ON p.oid = a.oid
        WHERE NOT is_reachable AND r.rolname !~ '^pg_' AND has_function_privilege('public', p.oid, 'EXECUTE')
          AND has_schema_privilege(r.oid, pronamespace, 'USAGE')
          AND has_database_privilege(r.oid, current_database(), 'CONNECT')) granted
    WHERE NOT gains_privileges AND privilege_type <> 'MAINTAIN' AND NOT EXISTS (
        SELECT FROM lost_limits
        WHERE rel = a.oid AND class = 'pg_class'::regclass AND (limits_reads OR privilege_type <> 'SELECT'))
    UNION ALL
    SELECT NULL, kind || ' ' || name, owner,
           -- The schema public belongs to whoever owns the database.
           CASE WHEN grantee = to_regrole('pg_database_owner')
                THEN (SELECT owner FROM containers WHERE kind = 'DATABASE') ELSE grantee END,
           privilege_type, is_grantable, privilege_type <> 'CREATE',
           (kind, oid) IN (SELECT kind, oid FROM owned_containers WHERE owner IN (SELECT oid FROM owners))
    FROM containers, aclexplode(acl)
    WHERE grantee IS DISTINCT FROM to_regrole('pg_database_owner')
       OR (SELECT owner FROM containers WHERE kind = 'DATABASE') IN (SELECT oid FROM weak_roles)
),
grants AS (
    SELECT object, target, grantee, is_grantable,
           CASE WHEN grantee = owner AND is_owned THEN 'following' WHEN is_for_readers THEN 'always' ELSE 'finished' END
           AS phase,
           string_agg(DISTINCT privilege, ', ' ORDER BY privilege) AS names
    FROM privileges
    WHERE (grantee = 0 OR grantee IN (SELECT oid FROM known_roles))
      AND (grantee <> owner OR grantee IN (SELECT oid FROM weak_roles) AND (is_for_readers OR NOT is_owned))
    GROUP BY 1, 2, 3, 4, 5
),
defaults AS (
    SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s%s', defaclrole::regrole,
                  CASE WHEN defaclnamespace <> 0 THEN ' IN SCHEMA ' || defaclnamespace::regnamespace END) AS head,
           CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
                              ELSE 'SCHEMAS' END AS class, d.*
    FROM role_choices, pg_default_acl d
    WHERE copies_roles AND defaclobjtype IN ('r', 'S', 'f', 'n') AND defaclrole IN (SELECT oid FROM known_roles)
      AND (defaclnamespace = 0 OR defaclnamespace IN (SELECT oid FROM schemas))
),
grantees AS (SELECT oid, quote_ident(rolname) AS quoted FROM known_roles UNION ALL SELECT 0, 'PUBLIC')
SELECT object, statement, undo, phase FROM (
    SELECT CASE WHEN object IS NULL THEN 1 ELSE 4 END, object,
           format('GRANT %s ON %s TO %s%s', names, target, quoted,
                  CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END),
           format('REVOKE %s ON %s FROM %s', names, target, quoted), phase
    FROM grants JOIN grantees ON oid = grantee
    UNION ALL
    SELECT 2, CASE WHEN kind IN ('TYPE', 'DOMAIN') THEN 'TYPE ' || name END,
           format('ALTER %s %s OWNER TO %I', kind, name, rolname), NULL, 'finished'
    FROM owned_containers JOIN owners o ON o.oid = owner
    UNION ALL
    SELECT 3, object, format('ALTER %s %s OWNER TO %I', kind, name, rolname), NULL,
           CASE kind WHEN 'TABLE' THEN 'finished' ELSE 'always' END
    FROM accesses a JOIN owners o ON o.oid = owner
    -- The sequence of a column follows its table.
    WHERE kind <> 'SEQUENCE' OR a.oid IN (SELECT rel FROM sequences s WHERE s.owner IS NULL)
    UNION ALL
    SELECT 5, NULL,
           format('GRANT %s TO %s%s', roleid::regrole, member::regrole,
                  CASE WHEN bool_or(admin_option) THEN ' WITH ADMIN OPTION' END),
           format('REVOKE %s FROM %s', roleid::regrole, member::regrole),
           CASE WHEN roleid = to_regrole('pg_write_all_data') THEN 'finished' ELSE 'always' END
    FROM memberships WHERE is_copied GROUP BY roleid, member
    UNION ALL
    SELECT 6, NULL,
           format('%s GRANT %s ON %s TO %s%s', head, string_agg(privilege_type, ', ' ORDER BY privilege_type), class,
                  quoted, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END), NULL, 'last'
    FROM defaults, aclexplode(defaclacl) JOIN grantees g ON g.oid = grantee
    WHERE grantee <> defaclrole AND privilege_type <> 'MAINTAIN'
      AND (grantee, class, defaclnamespace) <> (0, 'FUNCTIONS', 0)
    GROUP BY head, class, quoted, is_grantable
    UNION ALL
    SELECT 6, NULL, head || ' REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC', NULL, 'last' FROM defaults
    WHERE (class, defaclnamespace) = ('FUNCTIONS', 0) AND NOT EXISTS (SELECT FROM aclexplode(defaclacl) WHERE grantee = 0)
) statements (stage, object, statement, undo, phase)
ORDER BY stage, statement
