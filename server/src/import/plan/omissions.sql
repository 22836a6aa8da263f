-- The items of pg_dumpall that are not copied, apart from those of notes.sql.
, database AS (SELECT * FROM pg_database WHERE datname = current_database()),
others AS (
    SELECT tableoid, oid, 0::oid AS namespace FROM pg_cast
    UNION ALL SELECT tableoid, oid, 0 FROM pg_am
    UNION ALL SELECT tableoid, oid, 0 FROM pg_event_trigger
    UNION ALL SELECT tableoid, oid, 0 FROM pg_foreign_data_wrapper
    UNION ALL SELECT tableoid, oid, 0 FROM pg_foreign_server
    UNION ALL SELECT tableoid, oid, 0 FROM pg_language
    UNION ALL SELECT tableoid, oid, 0 FROM pg_publication
    UNION ALL SELECT tableoid, oid, 0 FROM pg_tablespace
    UNION ALL SELECT tableoid, oid, 0 FROM pg_transform
    UNION ALL SELECT tableoid, oid, collnamespace FROM pg_collation WHERE oid NOT IN (SELECT oid FROM collations)
    UNION ALL SELECT tableoid, oid, connamespace FROM pg_conversion
    UNION ALL SELECT tableoid, oid, oprnamespace FROM pg_operator
    UNION ALL SELECT tableoid, oid, opcnamespace FROM pg_opclass
    UNION ALL SELECT tableoid, oid, opfnamespace FROM pg_opfamily
    UNION ALL SELECT tableoid, oid, stxnamespace FROM pg_statistic_ext
    UNION ALL SELECT tableoid, oid, cfgnamespace FROM pg_ts_config
    UNION ALL SELECT tableoid, oid, dictnamespace FROM pg_ts_dict
    UNION ALL SELECT tableoid, oid, prsnamespace FROM pg_ts_parser
    UNION ALL SELECT tableoid, oid, tmplnamespace FROM pg_ts_template
    UNION ALL SELECT tableoid, oid, typnamespace FROM pg_type WHERE typtype IN ('b', 'r') AND typcategory <> 'A'
    UNION ALL SELECT tableoid, oid, typnamespace FROM pg_type WHERE NOT typisdefined
    UNION ALL
    SELECT 'pg_class'::regclass, indexrelid, 0 FROM relations JOIN pg_index ON indrelid = rel
    WHERE NOT indisvalid
),
partitions AS (
    SELECT relid AS rel FROM tables, pg_partition_tree(rel) WHERE relkind = 'p' AND level > 0
),
partition_parts AS (
    SELECT 'pg_class'::regclass::oid AS class, indexrelid AS oid FROM partitions JOIN pg_index ON indrelid = rel
    WHERE indexrelid NOT IN (SELECT inhrelid FROM pg_inherits)
    UNION ALL SELECT c.tableoid, c.oid FROM partitions JOIN pg_constraint c ON conrelid = rel WHERE conislocal
    UNION ALL SELECT p.tableoid, p.oid FROM partitions JOIN pg_policy p ON polrelid = rel
    UNION ALL
    SELECT t.tableoid, t.oid FROM partitions JOIN pg_trigger t ON tgrelid = rel
    WHERE NOT tgisinternal AND tgname NOT IN (SELECT tgname FROM tables JOIN pg_trigger ON tgrelid = tables.rel)
),
-- Each kind is one note, with its first few names.
lists (what, name) AS (
    SELECT 'roles are not copied with their passwords, attributes and default privileges', quote_ident(rolname)
    FROM pg_roles, role_choices WHERE rolname !~ '^pg_' AND oid <> 10 AND NOT copies_roles
    UNION ALL
    SELECT 'Meridian sends no stream of changes, so REPLICATION is not copied for', quote_ident(rolname)
    FROM pg_roles WHERE rolreplication AND NOT rolsuper
    UNION ALL
    SELECT 'memberships are not copied', format('%s in %s', member::regrole, roleid::regrole)
    FROM memberships WHERE NOT is_copied
    UNION ALL
    SELECT 'other databases need an import of their own', quote_ident(datname)
    FROM pg_database WHERE datname NOT IN (current_database(), 'postgres', 'template0', 'template1')
    UNION ALL
    SELECT 'grants are not copied for roles that the target lacks', grantee::regrole::text
    FROM (SELECT acl, owner FROM secured UNION ALL SELECT acl, owner FROM containers
          UNION ALL SELECT attacl, 0 FROM relations JOIN pg_attribute ON attrelid = rel AND NOT attisdropped) acls,
         aclexplode(acl)
    WHERE grantee NOT IN (0, owner) AND grantee NOT IN (SELECT oid FROM known_roles)
    UNION ALL
    SELECT 'grants on system columns are not copied', rel::text
    FROM relations JOIN pg_attribute ON attrelid = rel WHERE attnum < 0 AND cardinality(attacl) > 0
    UNION ALL
    SELECT 'Meridian has no privilege MAINTAIN, which is lost for', grantee::regrole::text
    FROM secured, aclexplode(acl) WHERE privilege_type = 'MAINTAIN' AND grantee NOT IN (0, owner)
    UNION ALL
    SELECT 'default privileges on types and large objects are not copied', 'role ' || defaclrole::regrole
    FROM pg_default_acl WHERE defaclobjtype NOT IN ('r', 'S', 'f', 'n')
    UNION ALL
    SELECT 'these do not keep their owners', lower(kind) || ' ' || name FROM containers
    WHERE owner IN (SELECT oid FROM weak_roles WHERE rolname !~ '^pg_')
      AND (kind, oid) NOT IN (SELECT kind, oid FROM owned_containers)
    UNION ALL
    SELECT 'privileges on settings are not copied', pg_describe_object(classid, objid, 0) FROM pg_shdepend
    WHERE classid = to_regclass('pg_parameter_acl')
    UNION ALL
    SELECT 'Meridian has no privileges on types, languages, built-in functions and catalogs, so every role may use', name
    FROM (
        SELECT 'type ' || oid::regtype, tableoid, oid, typacl, 'USAGE' FROM pg_type
        UNION ALL SELECT 'language ' || lanname, tableoid, oid, lanacl, 'USAGE' FROM pg_language
        UNION ALL SELECT oid::regprocedure::text, tableoid, oid, proacl, 'EXECUTE' FROM pg_proc
                  WHERE pronamespace = 'pg_catalog'::regnamespace OR oid IN (TABLE of_extensions)
        UNION ALL SELECT oid::regclass::text, tableoid, oid, relacl, 'SELECT' FROM pg_class
                  WHERE relnamespace = 'pg_catalog'::regnamespace
    ) acls (name, class, oid, acl, privilege) LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (class, oid, 0)
    WHERE acl IS NOT NULL AND NOT EXISTS (SELECT FROM aclexplode(acl) WHERE grantee = 0 AND privilege_type = privilege)
      AND (initprivs IS NULL OR EXISTS (SELECT FROM aclexplode(initprivs) WHERE grantee = 0 AND privilege_type = privilege))
    UNION ALL
    SELECT 'comments are not copied for', pg_describe_object(classoid, objoid, 0)
    FROM (SELECT classoid, objoid FROM comments WHERE target IS NULL
          UNION ALL
          SELECT classoid, objoid FROM pg_shdescription
          WHERE objoid >= 16384 AND (classoid <> 'pg_database'::regclass OR objoid IN (SELECT oid FROM database))) d
    UNION ALL
    SELECT 'defaults of the columns of views are not copied', rel::text
    FROM relations JOIN pg_attrdef ON adrelid = rel WHERE relkind = 'v'
    UNION ALL
    SELECT 'these tables no longer depend on their composite types', rel::text
    FROM tables JOIN pg_class ON oid = rel WHERE reloftype <> 0
    UNION ALL
    SELECT 'ENABLE ALWAYS is not copied for the triggers', format('%I of %s', tgname, rel)
    FROM relations JOIN pg_trigger ON tgrelid = rel WHERE NOT tgisinternal AND tgenabled = 'A'
    UNION ALL
    SELECT 'the grants, defaults and NOT NULL of single partitions are not copied', p.rel::text
    FROM partitions p JOIN pg_class c ON c.oid = p.rel
    WHERE relacl IS NOT NULL OR EXISTS (
        SELECT FROM pg_attribute a LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, a.attnum)
        JOIN columns root ON root.rel = pg_partition_root(p.rel) AND root.attname = a.attname
        WHERE attrelid = p.rel AND (a.attnotnull <> root.attnotnull
                                    OR pg_get_expr(adbin, adrelid) <> coalesce(expression, '')))
    UNION ALL
    SELECT 'the options for parallel and moving aggregates are not copied', oid::regprocedure::text
    FROM routines JOIN pg_aggregate ON aggfnoid = oid WHERE is_copied AND (aggcombinefn <> 0 OR aggmtransfn <> 0)
    UNION ALL
    SELECT 'SORTOP is not copied for the aggregates', oid::regprocedure::text
    FROM routines JOIN pg_aggregate ON aggfnoid = oid WHERE is_copied AND aggsortop <> 0
    UNION ALL
    SELECT 'CACHE and UNLOGGED are not copied for the sequences', rel::text
    FROM sequences JOIN pg_sequence ON seqrelid = rel JOIN pg_class ON oid = rel WHERE seqcache > 1 OR relpersistence = 'u'
    UNION ALL
    SELECT 'custom partitioning functions are not copied', format('%s.%I', rel, column_name)
    FROM given, jsonb_to_recordset(input->'dimension_ids') d (
        hypertable_id integer, column_name text, partitioning_func_schema text)
    JOIN hypertable_ids h ON h.id = hypertable_id JOIN hypertables USING (rel)
    WHERE partitioning_func_schema !~ '^_timescaledb'
    UNION ALL
    SELECT 'compression merges no chunks, so compress_chunk_time_interval is not copied', rel::text
    FROM given, jsonb_to_recordset(input->'dimension_ids') d (hypertable_id integer, compress_interval_length bigint)
    JOIN hypertable_ids h ON h.id = hypertable_id JOIN hypertables USING (rel)
    WHERE compress_interval_length IS NOT NULL
    UNION ALL
    SELECT 'sparse indexes are not copied', rel::text
    FROM given, jsonb_to_recordset(input->'compressed') s (relid text, index jsonb)
    JOIN hypertables ON rel = to_regclass(relid) WHERE index @> '[{"source": "config"}]'
    UNION ALL
    SELECT 'a refresh computes all series of a stale bucket, so granular refresh is not copied', rel::text
    FROM given, jsonb_to_recordset(input->'granular') g (hypertable_id integer)
    JOIN hypertable_ids h ON h.id = hypertable_id JOIN hypertables USING (rel)
    UNION ALL
    -- TimescaleDB marks direct compression with this bit of a hypertable's status.
    SELECT 'new rows wait for the compression policy, so direct_compress is not copied', rel::text
    FROM given, jsonb_to_recordset(input->'hypertable_ids') s (id integer, status integer)
    JOIN hypertable_ids USING (id) JOIN hypertables USING (rel)
    WHERE status & 8 <> 0
    UNION ALL
    SELECT 'security labels are not copied', objname FROM pg_seclabels WHERE provider <> 'timescaledb'
    UNION ALL
    SELECT 'subscriptions are not copied', quote_ident(subname) FROM pg_subscription JOIN database ON subdbid = database.oid
    UNION ALL
    SELECT 'storage options, UNLOGGED, CLUSTER ON, REPLICA IDENTITY and statistics targets are not copied', rel::text
    FROM tables JOIN pg_class c ON c.oid = rel
    WHERE reloptions IS NOT NULL OR relpersistence = 'u' OR relreplident <> 'd'
       OR EXISTS (SELECT FROM pg_index WHERE indrelid = rel AND indisclustered)
       OR EXISTS (SELECT FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid
                  WHERE attrelid = rel AND attnum > 0
                    AND (attstorage <> typstorage OR attstattarget >= 0 OR attoptions::text ~ 'n_distinct'
                         OR to_jsonb(a)->>'attcompression' <> ''))
)
SELECT format('%s: %s%s', what, array_to_string((array_agg(DISTINCT name ORDER BY name))[:10], ', '),
              CASE WHEN count(DISTINCT name) > 10 THEN format(', and %s more', count(DISTINCT name) - 10) END)
FROM lists GROUP BY what
UNION ALL
SELECT format('%s is not copied', pg_describe_object(tableoid, oid, 0))
FROM others o
-- Lower OIDs are built in. An internal dependency makes an object a part of another one.
WHERE oid >= 16384 AND (namespace = 0 OR namespace IN (SELECT oid FROM schemas))
  AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (o.tableoid, o.oid) AND deptype IN ('e', 'i'))
UNION ALL
SELECT format('%s belongs to a single partition, and is not copied', pg_describe_object(class, oid, 0)) FROM partition_parts
UNION ALL
SELECT format('the connection limit %s of the database is not copied', datconnlimit) FROM database WHERE datconnlimit >= 0
ORDER BY 1
