-- The statements that come before the rows, and whether the rows need them.
, function_names AS (
    SELECT oid, CASE WHEN pronamespace = 'pg_catalog'::regnamespace THEN quote_ident(proname)
                     ELSE format('%s.%I', pronamespace::regnamespace, proname) END AS name
    FROM pg_proc WHERE oid IN (SELECT unnest(ARRAY[aggtransfn, aggfinalfn])::oid FROM pg_aggregate)
),
-- These statements give an enum of an earlier run the labels that it has got since.
new_labels AS (
    SELECT enumtypid, string_agg(statement, '; ' ORDER BY enumsortorder DESC) AS amendment
    FROM (SELECT enumtypid, enumsortorder,
                 format('ALTER TYPE %s ADD VALUE IF NOT EXISTS %L%s', enumtypid::regtype, enumlabel, ' BEFORE '
                        || quote_literal(lead(enumlabel) OVER (PARTITION BY enumtypid ORDER BY enumsortorder)))
          FROM pg_enum) labels (enumtypid, enumsortorder, statement)
    GROUP BY enumtypid
    UNION ALL
    SELECT oid, '' FROM pg_type WHERE typtype = 'e' AND oid NOT IN (SELECT enumtypid FROM pg_enum)
),
-- The place of an attribute's statement has its type's OID before 16 bits for its number.
type_attributes AS (
    SELECT (oid::bigint << 16) + attnum AS place, oid, attname, target_type, collate_clause
    FROM own_types JOIN attributes ON rel = typrelid
),
-- The statements that must run again when a follower has dropped a type.
type_uses (stage, place, used) AS (
    SELECT 3, place, oid FROM type_attributes
    UNION ALL
    SELECT 4, r.oid::bigint, coalesce(nullif(typelem, 0), t.oid)
    FROM routines r JOIN pg_depend ON (classid, objid, refclassid) = ('pg_proc'::regclass, r.oid, 'pg_type'::regclass)
    JOIN pg_type t ON t.oid = refobjid
    UNION ALL
    SELECT 5, oid::bigint, contypid FROM pg_constraint WHERE contypid <> 0
)
SELECT statement, is_required,
       ARRAY(SELECT 'TYPE ' || used::regtype FROM type_uses u WHERE (u.stage, u.place) = (steps.stage, steps.place))
           AS referenced,
       (SELECT format('ALTER DOMAIN %s DROP CONSTRAINT IF EXISTS %I', contypid::regtype, conname)
        FROM pg_constraint WHERE stage = 5 AND oid::bigint = place) AS undo,
       CASE WHEN stage = 4 THEN 'routine' WHEN stage = 6 THEN 'table' WHEN amendment IS NOT NULL THEN 'enum'
            WHEN stage = 1 THEN 'collation' ELSE 'definition' END AS kind,
       CASE stage WHEN 1 THEN (SELECT 'COLLATION ' || name FROM collations WHERE oid = place::oid)
                  WHEN 2 THEN 'TYPE ' || place::oid::regtype ELSE object END AS object,
       CASE WHEN stage >= 6 THEN place::oid::regclass::text END AS relation, amendment
FROM (
    SELECT 0, oid::bigint, format('CREATE SCHEMA IF NOT EXISTS %I', nspname), true FROM schemas WHERE nspname <> 'public'
    UNION ALL
    SELECT 0, oid::bigint, 'CREATE EXTENSION IF NOT EXISTS citext', false FROM kept_citext
    UNION ALL
    SELECT 1, oid::bigint, format('CREATE COLLATION %s (%s)', name, options), true FROM collations WHERE is_created
    UNION ALL
    SELECT 2, t.oid::bigint,
           format('CREATE TYPE %s AS ENUM (%s)', t.oid::regtype,
                  string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder)), true
    FROM pg_type t LEFT JOIN pg_enum ON enumtypid = t.oid
    WHERE typtype = 'e' AND (typnamespace IN (SELECT oid FROM schemas) OR t.oid IN (SELECT typbasetype FROM domains)
                             OR t.oid IN (SELECT unnest(ARRAY[type_id, element_id]) FROM attributes))
    GROUP BY t.oid
    UNION ALL
    SELECT 2, oid::bigint, format('CREATE DOMAIN %s AS %s%s%s', oid::regtype, format_type(typbasetype, typtypmod),
                                  collate_clause, CASE WHEN typnotnull THEN ' NOT NULL' END), true
    FROM domains
    UNION ALL
    -- An attribute may be of a younger type, so all attributes come after all types.
    SELECT 2, oid::bigint, format('CREATE TYPE %s AS ()', oid::regtype), true FROM own_types WHERE typtype = 'c'
    UNION ALL
    SELECT 3, place, format('ALTER TYPE %s ADD ATTRIBUTE %I %s%s', oid::regtype, attname, target_type, collate_clause), true
    FROM type_attributes
    UNION ALL
    -- A generated column may call a function.
    SELECT 4, oid::bigint, rtrim(overlay(pg_get_functiondef(oid) PLACING 'CREATE' FROM 1 FOR 17), E'\n'), false
    FROM routines WHERE prokind IN ('f', 'p')
    UNION ALL
    SELECT 4, oid::bigint,
           format('CREATE AGGREGATE %s.%I(%s) (%s)', pronamespace::regnamespace, proname,
                  coalesce(nullif(pg_get_function_identity_arguments(oid), ''), '*'),
                  concat_ws(', ', 'SFUNC = ' || (SELECT name FROM function_names WHERE oid = aggtransfn),
                            'STYPE = ' || aggtranstype::regtype, 'INITCOND = ' || quote_literal(agginitval),
                            'FINALFUNC = ' || (SELECT name FROM function_names WHERE oid = aggfinalfn),
                            CASE WHEN aggfinalextra THEN 'FINALFUNC_EXTRA' END)), false
    FROM routines JOIN pg_proc USING (oid) JOIN pg_aggregate ON aggfnoid = oid WHERE is_copied
    UNION ALL
    -- A domain takes no new constraint once an array or a composite column has it.
    SELECT 5, c.oid::bigint,
           format('ALTER DOMAIN %s ADD CONSTRAINT %I %s', d.oid::regtype, conname, pg_get_constraintdef(c.oid)), false
    FROM domains d JOIN pg_constraint c ON contypid = d.oid WHERE contype = 'c' AND convalidated
    UNION ALL
    SELECT 6, rel::oid::bigint,
           format('CREATE TABLE %s (%s)', rel, string_agg(concat_ws(' ', quote_ident(attname),
               concat(target_type, collate_clause),
               CASE WHEN attgenerated <> '' THEN format('GENERATED ALWAYS AS (%s) STORED', expression) END,
               CASE WHEN attnotnull THEN 'NOT NULL' END), ', ' ORDER BY attnum)), true
    FROM columns GROUP BY rel
    UNION ALL
    SELECT 7, rel::oid::bigint, format('SELECT create_hypertable(%L, %L, if_not_exists => true)', rel, column_name), true
    FROM new_hypertables
    UNION ALL
    SELECT CASE dimension_number WHEN 1 THEN 7 ELSE 7 + dimension_number END, rel::oid::bigint,
           format(CASE dimension_number
                  WHEN 1 THEN 'SELECT create_hypertable(%L, %L, %s, create_default_indexes => false, if_not_exists => true)'
                  ELSE 'SELECT add_dimension(%L, %L, %s, if_not_exists => true)' END,
                  rel, column_name,
                  coalesce('number_partitions => ' || num_partitions, 'chunk_time_interval => ' || integer_interval,
                           format('chunk_time_interval => INTERVAL %L', time_interval))),
           dimension_number = 1
    FROM dimensions JOIN hypertables USING (rel)
    UNION ALL
    -- The statements above leave a follower's existing dimensions as they are.
    SELECT 99, rel::oid::bigint,
           CASE WHEN num_partitions IS NOT NULL
           THEN format('SELECT set_number_partitions(%L, %s, %L)', rel, num_partitions, column_name)
           ELSE format('SELECT set_chunk_time_interval(%L, %s)', rel,
                       coalesce(integer_interval::text, format('INTERVAL %L', time_interval))) END, false
    FROM given, dimensions JOIN hypertables USING (rel)
    WHERE input->'follows' = 'true' AND (dimension_number = 1 OR num_partitions IS NOT NULL)
    UNION ALL
    SELECT 100, rel::oid::bigint, format('SELECT set_replication_factor(%L, %s)', rel, replication_factor), false
    FROM hypertables WHERE replication_factor > 1
    UNION ALL
    SELECT 101, rel::oid::bigint, format('ALTER TABLE %s SET (%s)', rel, concat_ws(', ', 'timescaledb.compress',
                        'timescaledb.compress_segmentby = ' || quote_literal(segment_by),
                        'timescaledb.compress_orderby = ' || quote_literal(order_by))), false
    FROM hypertables h, LATERAL (
        SELECT string_agg(quote_ident(attname), ', ' ORDER BY segmentby_column_index)
                   FILTER (WHERE segmentby_column_index IS NOT NULL) AS segment_by,
               string_agg(format('%I %s NULLS %s', attname, CASE WHEN orderby_asc THEN 'ASC' ELSE 'DESC' END,
                                 CASE WHEN orderby_nullsfirst THEN 'FIRST' ELSE 'LAST' END),
                          ', ' ORDER BY orderby_column_index) FILTER (WHERE orderby_column_index IS NOT NULL) AS order_by
        FROM given, jsonb_to_recordset(input->'compression_settings') s (
            hypertable_schema text, hypertable_name text, attname text, segmentby_column_index integer,
            orderby_column_index integer, orderby_asc boolean, orderby_nullsfirst boolean)
        WHERE (s.hypertable_schema, s.hypertable_name) = (h.hypertable_schema, h.hypertable_name)) settings
    WHERE compression_enabled
    UNION ALL
    -- The source may turn compression off while it is followed.
    SELECT 101, rel::oid::bigint,
           format('SELECT decompress_chunk(chunk, if_compressed => true) FROM show_chunks(%L) chunk; '
                  'ALTER TABLE %1$s SET (timescaledb.compress = false)', rel), false
    FROM given, hypertables WHERE input->'follows' = 'true' AND compression_enabled IS NOT TRUE
) steps (stage, place, statement, is_required)
LEFT JOIN accesses a ON a.oid::bigint = place AND (stage, class) IN ((4, 'pg_proc'::regclass), (6, 'pg_class'::regclass))
LEFT JOIN new_labels ON stage = 2 AND enumtypid::bigint = place
ORDER BY stage, place, statement
