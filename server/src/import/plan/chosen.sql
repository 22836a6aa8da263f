-- The objects that an import covers. Every other query here begins with this text.
-- $1 is a JSON object with the user's choices and the rows of TimescaleDB's information views. A view or column that
-- the source lacks is thus empty, so one text serves PostgreSQL and all of TimescaleDB 2.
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
        range_start timestamptz, range_end timestamptz, range_start_integer bigint, range_end_integer bigint)
),
relations AS (
    SELECT c.oid::regclass AS rel, relkind, relrowsecurity
    FROM pg_class c JOIN schemas s ON s.oid = relnamespace
    WHERE NOT relispartition AND c.oid NOT IN (TABLE of_extensions)
      AND c.oid NOT IN (SELECT jsonb_array_elements_text(input->'excluded')::regclass::oid FROM given)
      AND (nspname::text, relname::text) NOT IN (SELECT chunk_schema, chunk_name FROM chunks)
),
tables AS (SELECT * FROM relations WHERE relkind IN ('r', 'p')),
hypertables AS (
    SELECT rel, h.*
    FROM given, jsonb_to_recordset(input->'hypertables') h (
        hypertable_schema text, hypertable_name text, compression_enabled boolean, replication_factor integer)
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
    SELECT rel, a.*,
           -- The toolkit's summaries have other bytes in Meridian.
           EXISTS (SELECT FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                   WHERE attrelid = rel AND typname ~ '^(uddsketch|hyperloglog|candlestick|timevector)|summary(1d)?$'
                     AND t.oid IN (TABLE of_extensions)) AS has_summaries,
           to_regclass(format('%I.%I', materialization_hypertable_schema, materialization_hypertable_name)) AS store
    FROM given, jsonb_to_recordset(input->'continuous_aggregates') a (
        view_schema text, view_name text, view_definition text, materialized_only boolean, compression_enabled boolean,
        materialization_hypertable_schema text, materialization_hypertable_name text)
    JOIN relations ON rel = to_regclass(format('%I.%I', view_schema, view_name))
),
-- Domains are followed down to their base types.
column_types AS (
    SELECT rel, attnum, atttypid AS type_id, atttypmod AS modifier
    FROM tables JOIN pg_attribute ON attrelid = rel WHERE attnum > 0 AND NOT attisdropped
    UNION ALL
    SELECT rel, attnum, typbasetype, typtypmod FROM column_types JOIN pg_type ON oid = type_id WHERE typtype = 'd'
),
columns AS (
    SELECT rel, c.attnum, attname, attnotnull, attidentity, attgenerated, type_id,
           pg_get_expr(adbin, adrelid) AS expression, format_type(atttypid, atttypmod) AS source_type,
           CASE WHEN t.typname = 'json' THEN 'jsonb'
                WHEN t.typname = 'numeric' AND (modifier - 4) >> 16 > 38 THEN 'numeric'
                WHEN t.typtype = 'e' OR ltrim(t.typname, '_') IN (
                    'bool', 'int2', 'int4', 'int8', 'float4', 'float8', 'numeric', 'text', 'varchar', 'bpchar',
                    'timestamptz', 'timestamp', 'date', 'time', 'interval', 'uuid', 'bytea', 'jsonb')
                THEN format_type(type_id, modifier)
                WHEN t.typcategory = 'A' AND t.typdelim = ',' THEN 'text[]'
                ELSE 'text' END AS target_type
    FROM column_types c
    JOIN pg_type t ON t.oid = type_id AND t.typtype <> 'd'
    JOIN pg_attribute a ON attrelid = rel AND a.attnum = c.attnum
    LEFT JOIN pg_attrdef ON adrelid = rel AND adnum = c.attnum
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
    SELECT oid, prokind FROM pg_proc
    WHERE pronamespace IN (SELECT oid FROM schemas) AND oid NOT IN (TABLE of_extensions)
)
