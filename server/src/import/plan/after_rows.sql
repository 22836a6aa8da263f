-- The statements that come after the rows. Earlier, constraints would slow the copy, and triggers would fire.
-- A follower runs all but the late ones before its first copy, and undoes those that the source no longer has.
SELECT statement, stage IN (13, 15) AS is_required, object, NULL AS amendment,
       ARRAY(SELECT confrelid::regclass::text WHERE confrelid <> 0
             UNION
             SELECT refobjid::regclass::text FROM aggregate_levels l JOIN pg_rewrite r ON ev_class = direct_view
             JOIN pg_depend ON (classid, objid, refclassid) = (r.tableoid, r.oid, 'pg_class'::regclass)
             WHERE stage = 8 AND l.rel = place) AS referenced,
       CASE WHEN stage IN (4, 5, 7, 13, 14) AND convalidated IS NOT FALSE THEN 'key'
            WHEN stage = 6 AND convalidated THEN 'foreign_key'
            WHEN stage = 8 THEN 'aggregate' WHEN stage = 9 THEN 'view' WHEN stage = 12 THEN 'compression'
            ELSE 'late' END AS kind,
       CASE WHEN stage IN (7, 8, 13, 14) THEN place ELSE coalesce(conrelid, indrelid) END::regclass::text AS relation,
       CASE WHEN stage IN (4, 6) THEN format('ALTER TABLE %s DROP CONSTRAINT IF EXISTS %I', conrelid::regclass, conname)
            WHEN stage = 5 THEN 'DROP INDEX IF EXISTS ' || place::regclass
            WHEN stage IN (8, 9) THEN format('DROP %s IF EXISTS %s', a.kind, a.name)
            WHEN stage = 13 THEN format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY', place::regclass)
            WHEN stage = 14 THEN (SELECT string_agg(format('DROP POLICY IF EXISTS %I ON %s', polname, place::regclass), '; ')
                                  FROM pg_policy WHERE polrelid = place) END AS undo
FROM (
    SELECT 1, rel::oid,
           CASE WHEN is_identity
           THEN format('ALTER TABLE %s ALTER COLUMN %I ADD GENERATED %s AS IDENTITY (SEQUENCE NAME %s %s)', owner, attname,
                       CASE attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, rel, options)
           ELSE format('CREATE SEQUENCE %s AS %s %s', rel, seqtypid::regtype, options) END
    FROM sequences
    UNION ALL
    SELECT 2, rel, format('ALTER SEQUENCE %s OWNED BY %s.%I', rel, owner, attname)
    FROM sequences WHERE owner IS NOT NULL AND NOT is_identity
    UNION ALL
    SELECT 3, rel, format('ALTER TABLE %s ALTER COLUMN %I SET DEFAULT %s', rel, attname, expression)
    FROM columns WHERE expression IS NOT NULL AND attgenerated = ''
    UNION ALL
    SELECT 3, oid, format('ALTER DOMAIN %s SET DEFAULT %s', oid::regtype, expression)
    FROM domains WHERE expression IS NOT NULL
    UNION ALL
    SELECT CASE contype WHEN 'f' THEN 6 ELSE 4 END, oid,
           format('ALTER TABLE %s ADD CONSTRAINT %I %s', rel, conname, pg_get_constraintdef(oid))
    FROM tables JOIN pg_constraint ON conrelid = rel WHERE contype IN ('p', 'u', 'c', 'f', 'x') AND conparentid = 0
    UNION ALL
    -- A new hypertable's default index may have the name already.
    SELECT 5, indexrelid, regexp_replace(regexp_replace(pg_get_indexdef(indexrelid), ' ON ONLY ', ' ON '),
                                         '^CREATE INDEX', 'CREATE INDEX IF NOT EXISTS')
    FROM tables JOIN pg_index ON indrelid = rel
    WHERE indisvalid AND indexrelid NOT IN (SELECT conindid FROM pg_constraint WHERE contype IN ('p', 'u', 'x'))
    UNION ALL
    -- The information view names the function without its schema.
    SELECT 7, rel, format('SELECT set_integer_now_func(%L, %L, replace_if_exists => true)', rel,
                          (SELECT oid::regproc FROM pg_proc WHERE proname = integer_now_func AND pronargs = 0
                           ORDER BY pronamespace = quote_ident(d.hypertable_schema)::regnamespace DESC LIMIT 1))
    FROM dimensions d JOIN hypertables USING (rel) WHERE integer_now_func IS NOT NULL
    UNION ALL
    SELECT DISTINCT 7, rel, format('SELECT enable_chunk_skipping(%L, %L, if_not_exists => true)', rel, column_name)
    FROM given, jsonb_to_recordset(input->'skipping') s (hypertable_id integer, column_name text)
    JOIN hypertable_ids h ON h.id = hypertable_id JOIN hypertables USING (rel)
    UNION ALL
    SELECT 8, rel,
           format('CREATE MATERIALIZED VIEW IF NOT EXISTS %s WITH (timescaledb.continuous, '
                  'timescaledb.materialized_only = %s, timescaledb.chunk_interval = %L) AS%s WITH NO DATA',
                  rel, materialized_only::text,
                  (SELECT coalesce(time_interval, integer_interval::text) FROM dimensions d
                   WHERE d.rel = store AND dimension_number = 1),
                  rtrim(view_definition, ';'))
    FROM aggregates
    UNION ALL
    SELECT 9, rel, format('CREATE %s %s%s AS%s%s', CASE r.relkind WHEN 'v' THEN 'VIEW' ELSE 'MATERIALIZED VIEW' END, rel,
                          ' WITH (' || array_to_string(reloptions, ', ') || ')', rtrim(pg_get_viewdef(rel), ';'),
                          CASE r.relkind WHEN 'm' THEN ' WITH NO DATA' END)
    FROM relations r JOIN pg_class ON oid = rel WHERE r.relkind IN ('v', 'm') AND rel NOT IN (SELECT rel FROM aggregates)
    UNION ALL
    SELECT 10, indexrelid, pg_get_indexdef(indexrelid)
    FROM relations JOIN pg_index ON indrelid = rel WHERE relkind = 'm' AND indisvalid
    UNION ALL
    -- TimescaleDB gives an aggregate's index to its store, after which it names those that it makes by itself.
    SELECT 10, indexrelid, format('CREATE INDEX %I ON %s USING %s', relname, rel,
                                  split_part(pg_get_indexdef(indexrelid), format(' ON %s USING ', store), 2))
    FROM aggregates JOIN pg_index ON indrelid = store JOIN pg_class c ON c.oid = indexrelid
    WHERE relname !~ '^_materialized_hypertable_'
    UNION ALL
    SELECT 10, t.oid, pg_get_triggerdef(t.oid)
    FROM relations JOIN pg_trigger t ON tgrelid = rel JOIN pg_proc p ON p.oid = tgfoid
    WHERE NOT tgisinternal AND tgenabled IN ('O', 'A') AND pronamespace::regnamespace::text !~ '^_timescaledb'
    UNION ALL
    SELECT 11, objoid, format('COMMENT ON %s IS %L', target, description)
    FROM comments WHERE target IS NOT NULL
    UNION ALL
    SELECT 12, rel,
           format('SELECT compress_chunk(chunk, if_not_compressed => true) FROM show_chunks(%L, older_than => %s) chunk',
                  rel, coalesce(max(range_end_integer)::text,
                                format('%L::%s', max(range_end), replace(column_type, 'uuid', 'timestamptz'))))
    FROM chunks JOIN hypertables USING (rel) JOIN dimensions USING (rel)
    WHERE is_compressed AND dimension_number = 1 GROUP BY rel, column_type
    UNION ALL
    -- Without it, the table's grants would show all rows.
    SELECT 13, rel, format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', rel) FROM tables WHERE relrowsecurity
    UNION ALL
    SELECT 15, rel, format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', rel) FROM tables WHERE relforcerowsecurity
    UNION ALL
    -- A table's policies are one step, since the permissive ones alone would show too much.
    SELECT 14, rel, string_agg(
        format('CREATE POLICY %I ON %s AS %s FOR %s TO %s%s%s', polname, rel,
               CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
               CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE'
                           ELSE 'ALL' END,
               CASE polroles WHEN '{0}' THEN 'PUBLIC' ELSE array_to_string(polroles::regrole[], ', ') END,
               ' USING (' || pg_get_expr(polqual, rel) || ')', ' WITH CHECK (' || pg_get_expr(polwithcheck, rel) || ')'),
        E';\n' ORDER BY polname)
    FROM tables JOIN pg_policy ON polrelid = rel GROUP BY rel
) steps (stage, place, statement)
LEFT JOIN accesses a ON a.oid = place AND stage IN (1, 8, 9) AND class = 'pg_class'::regclass
LEFT JOIN pg_constraint c ON c.oid = place AND stage IN (4, 6)
LEFT JOIN pg_index ON indexrelid = place AND stage = 5
ORDER BY stage, place, statement
