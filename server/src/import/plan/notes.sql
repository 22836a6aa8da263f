-- Differences between source and target that no statement shows.
SELECT format('column %s.%I of type %s becomes %s', rel, attname, source_type, target_type)
FROM attributes WHERE source_type <> target_type AND rel NOT IN (SELECT store FROM aggregates)
UNION ALL
SELECT format('constraint %I of domain %s is not valid, and is not copied', conname, d.oid::regtype)
FROM domains d JOIN pg_constraint ON contypid = d.oid WHERE NOT convalidated
UNION ALL
SELECT format('constraint %I of %s is a NOT NULL that is not valid, and is not copied', conname, rel)
FROM tables JOIN pg_constraint ON conrelid = rel WHERE contype = 'n' AND NOT convalidated
UNION ALL
SELECT format('the partitions of %s become one table', rel) FROM tables WHERE relkind = 'p'
UNION ALL
SELECT format('%s no longer inherits from %s, so queries and views of %2$s miss its rows', rel, inhparent::regclass)
FROM tables JOIN pg_inherits ON inhrelid = rel
UNION ALL
SELECT format('policy %I of %s needs its roles and their members in the target: %s', polname, rel,
              array_to_string(polroles::regrole[], ', '))
FROM role_choices, tables JOIN pg_policy ON polrelid = rel WHERE polroles <> '{0}' AND NOT copies_roles
UNION ALL
SELECT format('%s %s is closed to PUBLIC, as in the source', lower(kind), name) FROM accesses
WHERE class = 'pg_proc'::regclass AND NOT gains_privileges
  AND NOT (is_reachable AND EXISTS (SELECT FROM aclexplode(acl) WHERE grantee = 0))
UNION ALL
SELECT format('%s %s gets no grants, since it could do more than its owner in the source', lower(kind), name)
FROM accesses WHERE gains_privileges
UNION ALL
SELECT format('the views, routines and jobs of role %I will run as the importing role (--no-owner)', rolname)
FROM weak_roles
WHERE oid IN (SELECT owner FROM secured UNION SELECT owner_id FROM user_jobs) AND oid NOT IN (SELECT oid FROM owners)
UNION ALL
SELECT format(CASE WHEN limits_reads THEN '%s gets no grants, since a policy of a group would no longer limit its members'
                   ELSE '%s gets no grants but SELECT, since its rules would no longer limit its writers' END,
              rel::regclass)
FROM lost_limits WHERE rel IN (SELECT oid FROM secured)
UNION ALL
SELECT format('the views and routines of role %I lack rows of %s until the role has its groups in the target; '
              'grant them, and refresh its materialized views', rolname, rel)
FROM role_choices, tables t JOIN secured s ON s.oid = rel AND class = 'pg_class'::regclass JOIN owners o ON o.oid <> s.owner
WHERE NOT copies_roles AND t.relrowsecurity AND NOT rolbypassrls AND o.oid IN (SELECT owner FROM secured WHERE runs_as_owner)
  AND (pg_has_role(o.oid, s.owner, 'USAGE') OR EXISTS (
      SELECT FROM pg_policy, unnest(polroles) named
      WHERE polrelid = rel AND polpermissive
        AND CASE WHEN named IN (0, o.oid) THEN false ELSE pg_has_role(o.oid, named, 'USAGE') END))
UNION ALL
SELECT format('table %s has no columns and is not copied', rel) FROM tables WHERE rel NOT IN (SELECT rel FROM columns)
UNION ALL
SELECT format('foreign table %s is not copied', rel) FROM relations
WHERE relkind = 'f' AND rel NOT IN (SELECT inhrelid FROM pg_inherits JOIN hypertables h ON h.rel = inhparent)
UNION ALL
SELECT format('rule %I of %s is not copied', rulename, rel)
FROM relations JOIN pg_rewrite ON ev_class = rel WHERE rulename <> '_RETURN'
UNION ALL
SELECT format('disabled trigger %I of %s is not copied', tgname, rel)
FROM relations JOIN pg_trigger ON tgrelid = rel WHERE NOT tgisinternal AND tgenabled NOT IN ('O', 'A')
UNION ALL
SELECT format('ordered-set aggregate or window function %s is not copied', oid::regprocedure) FROM routines
WHERE NOT is_copied
UNION ALL
SELECT format('%s stores summaries of the toolkit, so it is computed anew; its rows are kept in a table as text', rel)
FROM aggregates WHERE has_summaries
UNION ALL
SELECT format('materialized view %s is computed anew: rows that its query no longer gives are not copied', rel)
FROM relations WHERE relkind = 'm'
UNION ALL
SELECT 'large objects are not copied' WHERE EXISTS (SELECT FROM pg_largeobject_metadata)
UNION ALL
SELECT format('job %s (%s of %s) is scheduled, and ends the import if it changes a chunk; pause it with alter_job',
              job_id, proc_name, rel)
FROM given, jobs JOIN relations USING (rel)
WHERE is_running AND is_policy AND proc_name !~ 'refresh' AND input->'follows' = 'false'
UNION ALL
SELECT format('the functions of extension %I are called without the schema %s', extname, extnamespace::regnamespace)
FROM pg_extension
WHERE extname ~ '^(timescaledb|uuid-ossp$|pgcrypto$)' AND extnamespace::regnamespace::text <> 'public'
UNION ALL
SELECT format('extension %I is not copied', extname) FROM pg_extension
WHERE extname !~ '^(plpgsql$|timescaledb)' AND NOT (extname = 'citext' AND EXISTS (TABLE kept_citext))
ORDER BY 1
