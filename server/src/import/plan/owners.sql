-- Who owns the chosen objects, and who may use them. This text follows chosen.sql in every query.
-- An object is closed while the import runs. At the end it gets its owner, and no privilege that the source lacks.
, secured AS (
    SELECT 'pg_class'::regclass AS class, c.oid, relowner AS owner, rel::text AS name,
           CASE WHEN r.relkind = 'm' OR rel IN (SELECT rel FROM aggregates) THEN 'MATERIALIZED VIEW'
                WHEN r.relkind = 'v' THEN 'VIEW' WHEN r.relkind = 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind,
           r.relkind IN ('v', 'm') AS runs_as_owner, false AS is_public
    FROM relations r JOIN pg_class c ON c.oid = rel
    WHERE r.relkind IN ('v', 'm') OR rel IN (SELECT rel FROM columns UNION ALL SELECT rel FROM sequences)
    UNION ALL
    SELECT 'pg_proc'::regclass, oid, proowner,
           format('%s.%I(%s)', pronamespace::regnamespace, proname, pg_get_function_identity_arguments(oid)),
           CASE p.prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, prosecdef,
           -- The target may let roles reach a routine that the source keeps out of its database or schema.
           has_function_privilege('public', oid, 'EXECUTE')
           AND (NOT prosecdef OR has_schema_privilege('public', pronamespace, 'USAGE')
                                 AND has_database_privilege('public', current_database(), 'CONNECT'))
    FROM routines JOIN pg_proc p USING (oid) WHERE p.prokind IN ('f', 'p')
),
user_jobs AS (
    SELECT j.*, r.oid AS owner_id
    FROM given, jobs j LEFT JOIN pg_roles r ON j.owner IN (rolname::text, quote_ident(rolname))
    WHERE NOT is_policy AND proc_schema IN (SELECT nspname FROM schemas) AND input->>'aggregate' IS NULL
),
weak_roles AS (SELECT oid, rolname, rolbypassrls, rolcreaterole FROM pg_roles WHERE NOT rolsuper),
-- The importing role stands in for superusers only.
owners AS (
    SELECT weak_roles.* FROM weak_roles, given
    WHERE input->'keeps_owners' = 'true' AND oid IN (SELECT owner FROM secured UNION SELECT owner_id FROM user_jobs)
),
-- Memberships and rules are not copied, so these limits of an owner would be lost.
lost_limits AS (
    SELECT polrelid AS rel, o.oid AS role FROM pg_policy, unnest(polroles) named, owners o
    WHERE NOT polpermissive AND CASE WHEN named IN (0, o.oid) THEN false ELSE pg_has_role(o.oid, named, 'USAGE') END
    UNION ALL
    SELECT ev_class, o.oid FROM relations JOIN pg_rewrite ON ev_class = rel, owners o WHERE rulename <> '_RETURN'
),
accesses AS (
    SELECT s.*, CASE WHEN class = 'pg_class'::regclass AND kind <> 'SEQUENCE' THEN 'TABLE' ELSE kind END AS granted_kind,
           -- Such an object could do more than in the source, so only its owner may use it.
           runs_as_owner AND owner IN (SELECT oid FROM weak_roles)
           AND (owner NOT IN (SELECT oid FROM owners) OR owner IN (SELECT role FROM lost_limits)) AS gains_privileges
    FROM secured s
),
-- An owner's views, routines and jobs need its privileges on the objects of others.
owner_grants AS (
    SELECT class, a.oid, format('GRANT %s ON %s %s TO %I', string_agg(privilege, ', ' ORDER BY privilege),
                                granted_kind, name, rolname) AS statement
    FROM accesses a JOIN owners o ON o.oid <> owner,
         unnest(CASE granted_kind WHEN 'TABLE' THEN '{SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES}'
                                  WHEN 'SEQUENCE' THEN '{SELECT,UPDATE,USAGE}' ELSE '{EXECUTE}' END::text[]) privilege
    WHERE NOT is_public AND NOT gains_privileges AND (a.oid, o.oid) NOT IN (TABLE lost_limits)
      AND CASE granted_kind WHEN 'TABLE' THEN has_table_privilege(o.oid, a.oid, privilege)
                            WHEN 'SEQUENCE' THEN has_sequence_privilege(o.oid, a.oid, privilege)
                            ELSE has_function_privilege(o.oid, a.oid, privilege) END
    GROUP BY class, a.oid, granted_kind, name, rolname
),
handovers AS (
    SELECT class, a.oid, CASE WHEN class = 'pg_proc'::regclass THEN kind || ' ' || name END AS routine,
           nullif(concat_ws(E';\n',
               -- An interrupted run may have granted what the source has revoked since.
               (SELECT format('REVOKE ALL ON %s %s FROM ', granted_kind, name)
                       || string_agg(quote_ident(rolname), ', ' ORDER BY rolname)
                FROM owners o WHERE o.oid <> owner),
               -- The sequence of a column follows its table.
               (SELECT format('ALTER %s %s OWNER TO %I', kind, name, rolname) FROM owners o
                WHERE o.oid = owner
                  AND (kind <> 'SEQUENCE' OR a.oid IN (SELECT rel FROM sequences s WHERE s.owner IS NULL))),
               grants,
               CASE WHEN is_public AND NOT gains_privileges
                    THEN format('GRANT EXECUTE ON %s %s TO PUBLIC', kind, name) END), '') AS handover
    FROM accesses a
    LEFT JOIN (SELECT class, oid, string_agg(statement, E';\n' ORDER BY statement) AS grants
               FROM owner_grants GROUP BY class, oid) g USING (class, oid)
),
-- The privileges on the database and its schemas.
container_privileges AS (
    SELECT 'DATABASE' AS kind, d.oid, input->>'target_database' AS name, privilege
    FROM given, pg_database d, unnest('{CONNECT,TEMPORARY,CREATE}'::text[]) privilege WHERE datname = current_database()
    UNION ALL
    SELECT 'SCHEMA', oid, nspname::text, privilege FROM schemas, unnest('{USAGE,CREATE}'::text[]) privilege
)
