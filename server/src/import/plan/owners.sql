-- Who owns the chosen objects, and which roles the target will have. This text follows chosen.sql in every query.
-- An object is closed while the import runs. At the end it gets its owner, and no privilege that the source lacks.
, role_choices AS (
    SELECT input->'copies_roles' = 'true' AS copies_roles, input->'keeps_owners' = 'true' AS keeps_owners FROM given
),
secured AS (
    SELECT 'pg_class'::regclass AS class, c.oid, relowner AS owner, rel::text AS name,
           CASE WHEN r.relkind = 'm' OR rel IN (SELECT rel FROM aggregates) THEN 'MATERIALIZED VIEW'
                WHEN r.relkind = 'v' THEN 'VIEW' WHEN r.relkind = 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS kind,
           coalesce(relacl, acldefault(CASE r.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)) AS acl,
           r.relkind IN ('v', 'm') AS runs_as_owner, true AS is_reachable
    FROM relations r JOIN pg_class c ON c.oid = rel
    WHERE r.relkind IN ('v', 'm') OR rel IN (SELECT rel FROM columns UNION ALL SELECT rel FROM sequences)
    UNION ALL
    SELECT 'pg_proc'::regclass, oid, proowner,
           format('%s.%I(%s)', pronamespace::regnamespace, proname, pg_get_function_identity_arguments(oid)),
           CASE p.prokind WHEN 'p' THEN 'PROCEDURE' WHEN 'a' THEN 'ROUTINE' ELSE 'FUNCTION' END,
           coalesce(proacl, acldefault('f', proowner)), prosecdef,
           -- The target may let roles reach a routine that the source keeps out of its database or schema.
           NOT prosecdef OR has_schema_privilege('public', pronamespace, 'USAGE')
                            AND has_database_privilege('public', current_database(), 'CONNECT')
    FROM routines JOIN pg_proc p USING (oid) WHERE is_copied
),
-- The database, its schemas, its types and its collations. The last two have only owners.
containers AS (
    SELECT 'DATABASE' AS kind, d.oid, quote_ident(input->>'target_database') AS name, datdba AS owner,
           coalesce(datacl, acldefault('d', datdba)) AS acl
    FROM given, pg_database d WHERE datname = current_database()
    UNION ALL
    SELECT 'SCHEMA', oid, oid::regnamespace::text, nspowner, coalesce(nspacl, acldefault('n', nspowner))
    FROM schemas JOIN pg_namespace USING (oid)
    UNION ALL
    SELECT CASE typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END, oid, oid::regtype::text, typowner, NULL FROM pg_type
    WHERE oid IN (SELECT oid FROM domains UNION ALL SELECT oid FROM own_types WHERE typtype = 'c')
       OR typtype = 'e' AND typnamespace IN (SELECT oid FROM schemas)
    UNION ALL
    SELECT 'COLLATION', oid, name, collowner, NULL FROM collations JOIN pg_collation USING (oid) WHERE is_created
),
-- A role that gets the database or a schema can drop all that is in it. So only a whole database changes hands.
owned_containers AS (
    SELECT c.* FROM given, role_choices, containers c JOIN pg_roles r ON r.oid = owner
    WHERE copies_roles AND keeps_owners AND rolname !~ '^pg_'
      AND (kind <> 'DATABASE' OR input->'schemas' = '[]' AND NOT rolsuper)
),
user_jobs AS (
    SELECT j.*, r.oid AS owner_id
    FROM given, jobs j LEFT JOIN pg_roles r ON j.owner IN (rolname::text, quote_ident(rolname))
    WHERE NOT is_policy AND proc_schema IN (SELECT nspname FROM schemas) AND input->>'aggregate' IS NULL
),
weak_roles AS (SELECT oid, rolname FROM pg_roles WHERE NOT rolsuper),
-- The importing role stands in for a superuser that is none in the target.
owners AS (
    SELECT oid, rolname, rolbypassrls FROM pg_roles, given, role_choices
    WHERE keeps_owners AND (NOT rolsuper OR copies_roles AND NOT input->'weak_target_roles' ? rolname::text)
      AND oid IN (SELECT owner FROM secured UNION SELECT owner_id FROM user_jobs
                  UNION SELECT owner FROM owned_containers)
),
known_roles AS (
    SELECT oid, rolname FROM pg_roles, given, role_choices
    WHERE copies_roles AND rolname !~ '^pg_' OR input->'target_roles' ? rolname::text OR oid IN (SELECT oid FROM owners)
),
-- From PostgreSQL 16 on, a membership has options of its own. Here, only the member's INHERIT decides.
memberships AS (
    SELECT roleid, member, admin_option, inherits, rolinherit,
           copies_roles AND roleid IN (SELECT oid FROM known_roles)
           AND coalesce((facts->>'set_option')::boolean, true) AND (inherits OR NOT rolinherit) AS is_copied
    FROM role_choices, pg_auth_members m JOIN pg_roles r ON r.oid = member, to_jsonb(m) facts,
         coalesce((facts->>'inherit_option')::boolean, rolinherit) inherits
    WHERE rolname !~ '^pg_'
),
-- The tables on which a rule, or a restrictive policy of a group, would no longer limit some role.
lost_limits AS (
    SELECT polrelid AS rel, true AS limits_reads FROM pg_policy, unnest(polroles) named
    WHERE NOT polpermissive AND EXISTS (
        SELECT FROM memberships WHERE inherits AND NOT (is_copied AND rolinherit)
          AND CASE named WHEN 0 THEN false ELSE pg_has_role(roleid, named, 'USAGE') END)
    UNION
    SELECT ev_class, false FROM relations JOIN pg_rewrite ON ev_class = rel WHERE rulename <> '_RETURN'
),
-- The privileges on single columns, each as GRANT names it.
column_privileges AS (
    SELECT attrelid AS rel, grantee, privilege_type, is_grantable, format('%s (%I)', privilege_type, attname) AS name
    FROM secured JOIN pg_attribute ON (class, attrelid) = ('pg_class'::regclass, oid), aclexplode(attacl)
    WHERE attnum > 0 AND NOT attisdropped
),
accesses AS (
    SELECT s.*,
           format('%s %s', CASE WHEN kind ~ 'VIEW' THEN 'TABLE' ELSE kind END, name) AS object,
           -- Such an object could do more than in the source, so only its owner may use it.
           runs_as_owner AND owner IN (SELECT oid FROM weak_roles)
           AND (owner NOT IN (SELECT oid FROM owners) OR EXISTS (
               SELECT FROM lost_limits JOIN pg_class c ON c.oid = rel WHERE pg_has_role(s.owner, relowner, 'USAGE')))
           AS gains_privileges
    FROM secured s
)
