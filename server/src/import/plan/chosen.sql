-- The objects that an import covers. Every other query here begins with this text.
-- $1 is a JSON object with the user's choices and the rows of TimescaleDB's information views. A view or column that
-- the source's version lacks is thus empty, so one text serves PostgreSQL and all of TimescaleDB 2.
WITH RECURSIVE given AS MATERIALIZED (SELECT $1::text::jsonb AS input),
schemas AS (
    SELECT oid, nspname FROM pg_namespace, given
    WHERE nspname !~ '^(pg_|_timescaledb|timescaledb_|toolkit_experimental$|information_schema$)'
      AND (input->'schemas' = '[]'
           OR oid = ANY (ARRAY(SELECT jsonb_array_elements_text(input->'schemas')::regnamespace::oid)))
),
of_extensions AS (SELECT objid FROM pg_depend WHERE deptype = 'e'),
chunks AS (
    SELECT to_regclass(format('%I.%I', hypertable_schema, hypertable_name)) AS rel, c.*
    FROM given, jsonb_to_recordset(input->'chunks') c (
        hypertable_schema text, hypertable_name text, chunk_schema text, chunk_name text, is_compressed boolean,
        range_start timestamptz, range_end timestamptz, range_start_integer bigint, range_end_integer bigint,
        data_nodes text[])
),
-- A follower goes on when the source drops an excluded table. Any other run rejects a name that it cannot find.
excluded AS (
    SELECT CASE WHEN input->'follows' = 'true' THEN to_regclass(name) ELSE name::regclass END::oid AS oid
    FROM given, jsonb_array_elements_text(input->'excluded') name
),
relations AS (
    SELECT c.oid::regclass AS rel, relkind, relrowsecurity, relforcerowsecurity
    FROM pg_class c JOIN schemas s ON s.oid = relnamespace
    WHERE NOT relispartition AND c.oid NOT IN (TABLE of_extensions)
      AND c.oid NOT IN (SELECT oid FROM excluded WHERE oid IS NOT NULL)
      AND (nspname::text, relname::text) NOT IN (SELECT chunk_schema, chunk_name FROM chunks)
      -- From TimescaleDB 2.29 on, compressed rows lie in the schema of their chunk.
      AND c.oid NOT IN (SELECT to_regclass(compress_relid)::oid
                        FROM given, jsonb_to_recordset(input->'compressed') s (compress_relid text)
                        WHERE to_regclass(compress_relid) IS NOT NULL)
      AND c.oid = coalesce((SELECT (input->>'aggregate')::regclass::oid FROM given), c.oid)
),
tables AS (SELECT * FROM relations WHERE relkind IN ('r', 'p')),
hypertables AS (
    SELECT rel, h.*
    FROM given, jsonb_to_recordset(input->'hypertables') h (
        hypertable_schema text, hypertable_name text, compression_enabled boolean, replication_factor integer,
        is_distributed boolean)
    JOIN tables ON rel = to_regclass(format('%I.%I', hypertable_schema, hypertable_name))
),
new_hypertables AS (
    SELECT (pair->>0)::regclass AS rel, pair->>1 AS column_name
    FROM given, jsonb_array_elements(input->'new_hypertables') pair
),
dimensions AS (
    SELECT to_regclass(format('%I.%I', hypertable_schema, hypertable_name)) AS rel, d.*
    FROM given, jsonb_to_recordset(input->'dimensions') d (
        hypertable_schema text, hypertable_name text, dimension_number integer, column_name text, column_type text,
        time_interval text, integer_interval bigint, integer_now_func text, num_partitions integer)
),
aggregates AS (
    SELECT rel, a.*, mat_hypertable_id AS id, raw_hypertable_id AS raw_id, watermark,
           -- The toolkit's summaries have other bytes in Meridian.
           EXISTS (SELECT FROM pg_attribute JOIN pg_depend ON objid = atttypid AND deptype = 'e'
                   JOIN pg_extension e ON e.oid = refobjid
                   WHERE attrelid = rel AND extname = 'timescaledb_toolkit') AS has_summaries,
           to_regclass(format('%I.%I', materialization_hypertable_schema, materialization_hypertable_name)) AS store,
           to_regclass(quote_ident(direct_view_schema) || '.' || quote_ident(direct_view_name)) AS direct_view
    FROM given
    CROSS JOIN jsonb_to_recordset(input->'continuous_aggregates') a (
        view_schema text, view_name text, view_definition text, materialized_only boolean, compression_enabled boolean,
        materialization_hypertable_schema text, materialization_hypertable_name text, finalized boolean,
        hypertable_schema text, hypertable_name text)
    JOIN relations ON rel = to_regclass(format('%I.%I', view_schema, view_name))
    LEFT JOIN jsonb_to_recordset(input->'continuous_agg') ids (
        user_view_schema text, user_view_name text, mat_hypertable_id integer, raw_hypertable_id integer,
        direct_view_schema text, direct_view_name text)
        ON (user_view_schema, user_view_name) = (view_schema, view_name)
    LEFT JOIN jsonb_to_recordset(input->'watermarks') w (mat_hypertable_id integer, watermark bigint)
        USING (mat_hypertable_id)
),
-- Each aggregate with its own query and input, and with those of the aggregates below it.
aggregate_levels AS (
    SELECT rel, direct_view, raw_id FROM aggregates
    UNION ALL
    SELECT l.rel, a.direct_view, a.raw_id FROM aggregate_levels l JOIN aggregates a ON a.id = l.raw_id
),
hypertable_ids AS (
    SELECT to_regclass(format('%I.%I', schema_name, table_name)) AS rel, id
    FROM given, jsonb_to_recordset(input->'hypertable_ids') h (id integer, schema_name text, table_name text)
),
jobs AS (
    -- A policy of a continuous aggregate names the view or its store, depending on TimescaleDB's version.
    SELECT coalesce((SELECT rel FROM aggregates WHERE store = named), named) AS rel, j.*, timezone,
           proc_schema ~ '^_timescaledb' AS is_policy,
           scheduled AND next_start IS DISTINCT FROM 'infinity' AS is_running
    FROM given
    CROSS JOIN jsonb_to_recordset(input->'jobs') j (
        job_id integer, application_name text, schedule_interval text, max_runtime text, max_retries integer,
        retry_period text, proc_schema text, proc_name text, scheduled boolean, fixed_schedule boolean, config jsonb,
        initial_start timestamptz, next_start timestamptz, hypertable_schema text, hypertable_name text,
        check_schema text, check_name text, owner text)
    LEFT JOIN jsonb_to_recordset(input->'bgw_job') zones (id integer, timezone text) ON id = job_id,
    to_regclass(quote_ident(hypertable_schema) || '.' || quote_ident(hypertable_name)) named
),
-- The collations that the target has or gets. There, a collation cannot have the name of a type or a relation.
collations AS (
    SELECT oid, options, is_approximate, built_in IS NULL AS is_created,
           coalesce(quote_ident(built_in), format('%s.%I', collnamespace::regnamespace, collname)) AS name
    FROM given
    CROSS JOIN jsonb_to_recordset(input->'collations') k (oid oid, built_in text, options text, is_approximate boolean)
    JOIN pg_collation USING (oid)
    WHERE built_in IS NOT NULL
       OR collnamespace IN (SELECT oid FROM schemas)
          AND NOT EXISTS (SELECT FROM pg_type WHERE (typname, typnamespace) = (collname, collnamespace))
          AND NOT EXISTS (SELECT FROM pg_class WHERE (relname, relnamespace) = (collname, collnamespace))
),
own_types AS (
    SELECT t.oid, typtype, typrelid FROM pg_type t LEFT JOIN pg_class c ON c.oid = typrelid
    WHERE typnamespace IN (SELECT oid FROM schemas) AND t.oid NOT IN (TABLE of_extensions)
      AND (typtype = 'd' OR relkind = 'c')
),
-- The target can have citext only in public, and the source's expressions name it with its own schema.
kept_citext AS (
    SELECT oid FROM pg_type, given
    WHERE typname = 'citext' AND typtype = 'b' AND typnamespace = to_regnamespace('public')
      AND input->'takes_citext' = 'true'
),
-- The types that the target has or gets. The elements of its arrays keep all digits.
kept_types AS (
    SELECT oid, true AS has_arrays FROM pg_type
    WHERE typtype = 'e' OR oid IN (SELECT oid FROM own_types WHERE typtype = 'c') OR oid IN (TABLE kept_citext)
       OR typnamespace = 'pg_catalog'::regnamespace AND typname IN (
           'bool', 'int2', 'int4', 'int8', 'float4', 'float8', 'numeric', 'text', 'varchar', 'bpchar', 'name',
           'timestamptz', 'timestamp', 'date', 'time', 'timetz', 'interval', 'uuid', 'bytea', 'json', 'jsonb', 'inet',
           'cidr', 'int4range', 'int8range', 'numrange', 'tsrange', 'tstzrange', 'daterange', 'int4multirange',
           'int8multirange', 'nummultirange', 'tsmultirange', 'tstzmultirange', 'datemultirange', 'bit', 'varbit')
    UNION ALL
    SELECT t.oid, t.typtype = 'd' AND has_arrays AND (t.typtypmod < 0 OR base.typname IN ('varchar', 'bpchar', 'bit', 'varbit')
                                                      OR base.typname = 'numeric' AND (t.typtypmod - 4) >> 16 <= 38)
    FROM kept_types k JOIN pg_type base USING (oid)
    JOIN pg_type t ON t.oid = base.typarray AND has_arrays
                   OR t.typbasetype = k.oid AND t.oid IN (SELECT oid FROM own_types)
),
-- The array keeps the planner's estimate small, by which it sizes the hash tables of the queries below.
defined_types AS (
    SELECT oid FROM pg_type WHERE typtype IN ('e', 'd', 'c') AND oid = ANY (ARRAY(SELECT oid FROM kept_types))
),
-- Each such type, with itself and all types within its values.
type_parts AS (
    SELECT oid AS whole, oid AS part FROM defined_types
    UNION ALL
    SELECT whole, inner_type FROM type_parts JOIN pg_type ON oid = part, unnest(
        ARRAY[typelem, typbasetype] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)) inner_type
    WHERE inner_type <> 0
),
-- A value keeps its text and its order as long as the facts of its type hold. A new label only adds a fact.
type_facts AS (
    SELECT whole, concat_ws(' ', part, part::regtype, typnotnull, (
               SELECT string_agg(concat_ws(' ', attname, atttypid, atttypmod, attcollation), ', ' ORDER BY attnum)
               FROM pg_attribute WHERE attrelid = typrelid)) AS fact
    FROM type_parts JOIN pg_type ON oid = part
    UNION ALL
    SELECT whole, concat_ws(' ', oid, enumlabel) FROM type_parts JOIN pg_enum ON enumtypid = part
),
-- Domains are followed down to their base types.
attribute_types AS (
    SELECT attrelid::regclass AS rel, attnum, atttypid AS type_id, atttypmod AS modifier FROM pg_attribute
    WHERE attnum > 0 AND NOT attisdropped
      AND attrelid IN (SELECT rel::oid FROM tables UNION ALL SELECT typrelid FROM own_types
                       UNION ALL SELECT store FROM aggregates)
    UNION ALL
    SELECT rel, attnum, typbasetype, typtypmod FROM attribute_types JOIN pg_type ON oid = type_id WHERE typtype = 'd'
),
mapped_attributes AS (
    SELECT rel, c.attnum, attname, attidentity, attgenerated, type_id, t.typelem AS element_id,
           -- From PostgreSQL 18 on, NOT NULL can be NOT VALID, and then admits older rows without a value.
           attnotnull AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = rel AND contype = 'n'
                                      AND conkey = ARRAY[c.attnum] AND NOT convalidated) AS attnotnull,
           pg_get_expr(adbin, adrelid) AS expression, format_type(atttypid, atttypmod) AS source_type,
           CASE WHEN atttypmod >= 0 AND (t.typname IN ('_timestamptz', '_timestamp', '_time', '_timetz', '_interval')
                                         OR t.typname = '_numeric' AND (atttypmod - 4) >> 16 > 38)
                THEN format_type(type_id, NULL)
                -- A citext of the target has no collation but the database's.
                WHEN type_id IN (TABLE kept_citext) AND attcollation <> 100 THEN 'text'
                WHEN atttypid IN (SELECT oid FROM kept_types) THEN format_type(atttypid, atttypmod)
                WHEN type_id IN (SELECT oid FROM kept_types) THEN format_type(type_id, modifier)
                WHEN t.typcategory = 'A' AND t.typdelim = ',' THEN 'text[]'
                ELSE 'text' END AS target_type,
           attcollation,
           (SELECT d.oid FROM defined_types d WHERE d.oid IN (atttypid, type_id, t.typelem)
            ORDER BY d.oid = atttypid DESC LIMIT 1) AS own_type,
           -- OID 100 is the collation of text, which is the database's.
           (SELECT ' COLLATE ' || name FROM collations
            WHERE oid = attcollation
              AND oid <> coalesce((SELECT typcollation FROM kept_types JOIN pg_type USING (oid) WHERE oid = atttypid), 100))
               AS collate_clause
    FROM attribute_types c
    JOIN pg_type t ON t.oid = type_id AND t.typtype <> 'd'
    JOIN pg_attribute a ON attrelid = rel AND a.attnum = c.attnum
    LEFT JOIN pg_attrdef ON adrelid = rel AND adnum = c.attnum
),
attributes AS (
    SELECT *, CASE WHEN target_type = 'text' AND type_id <> 'text'::regtype THEN 'other'
                   ELSE type_id::regtype::text END AS checked_type
    FROM mapped_attributes
),
columns AS (SELECT * FROM attributes WHERE rel IN (SELECT rel FROM tables)),
domains AS (
    SELECT oid, typbasetype, typtypmod, typnotnull, pg_get_expr(typdefaultbin, 0) AS expression,
           (SELECT ' COLLATE ' || name FROM collations c JOIN pg_type base ON base.oid = t.typbasetype
            WHERE c.oid = t.typcollation AND c.oid <> base.typcollation) AS collate_clause
    FROM pg_type t WHERE typtype = 'd' AND oid IN (SELECT oid FROM kept_types)
),
sequences AS (
    SELECT r.rel, c.rel AS owner, attname, attidentity, deptype IS NOT DISTINCT FROM 'i' AS is_identity, seqtypid,
           format('INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s %s', seqincrement, seqmin, seqmax, seqstart,
                  CASE WHEN seqcycle THEN 'CYCLE' ELSE 'NO CYCLE' END) AS options
    FROM relations r JOIN pg_sequence ON seqrelid = r.rel
    LEFT JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = r.rel AND deptype IN ('a', 'i')
    LEFT JOIN columns c ON c.rel = refobjid AND attnum = refobjsubid
    WHERE refobjid IS NULL OR c.rel IS NOT NULL
),
routines AS (
    SELECT oid, prokind, prokind IN ('f', 'p') OR aggkind IS NOT DISTINCT FROM 'n' AS is_copied
    FROM pg_proc LEFT JOIN pg_aggregate ON aggfnoid = oid
    WHERE pronamespace IN (SELECT oid FROM schemas) AND oid NOT IN (TABLE of_extensions)
      -- The constructors of a range are parts of its type.
      AND oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'i')
)
