-- The facts about each table that a follower needs, as the JSON of a TableShape.
, parts AS (
    SELECT rel, rel::oid AS part FROM tables
    UNION ALL
    SELECT rel, inhrelid FROM parts JOIN pg_inherits ON inhparent = part JOIN pg_class c ON c.oid = inhrelid
    WHERE relispartition OR rel IN (SELECT rel FROM hypertables) AND relkind = 'r'
),
-- The columns by which the stream names a changed row. FULL names them all, and so also those of the primary key.
identities AS (
    SELECT rel, part, relreplident, (
        SELECT array_agg(attname::text ORDER BY attname) FROM pg_index
        JOIN pg_attribute ON attrelid = part AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
        WHERE indrelid = part AND indisvalid AND indimmediate
          AND CASE relreplident WHEN 'i' THEN indisreplident WHEN 'n' THEN false ELSE indisprimary END) AS key
    FROM parts JOIN pg_class ON oid = part
),
keys AS (
    SELECT rel, key FROM identities i
    WHERE part = rel AND NOT EXISTS (
        SELECT FROM identities p WHERE p.rel = i.rel AND p.relreplident <> 'f' AND p.key IS DISTINCT FROM i.key)
      AND NOT EXISTS (SELECT FROM columns c WHERE c.rel = i.rel AND attgenerated <> '' AND attname = ANY (key))
),
-- What can change rows without a word in the stream, and whether it is harmless when it is new.
traces AS (
    SELECT rel, format('file %s %s', part, relfilenode) AS trace,
           -- A partition that was created as one has had no rows before.
           coalesce(i.xmin = t.xmin AND relfilenode IN (0, part), false) AS is_harmless
    FROM parts JOIN pg_class c ON c.oid = part JOIN pg_type t ON t.oid = reltype
    LEFT JOIN pg_inherits i ON inhrelid = part AND relispartition
    WHERE part = rel OR relispartition
    UNION ALL
    -- A table that has got its name back has had changes under another one, which may be a different table's by now.
    SELECT rel, format('name %s %s', part, t.xmin), true
    FROM parts JOIN pg_class c ON c.oid = part JOIN pg_type t ON t.oid = reltype
    WHERE part = rel OR relispartition
)
SELECT jsonb_build_object(
    'name', t.rel::text,
    'oid', t.rel::oid::bigint,
    'has_parts', t.relkind = 'p' OR d.column_name IS NOT NULL,
    'key', coalesce(key, '{}'),
    'time_column', coalesce(d.column_name, n.column_name),
    'hypertable_id', h.id,
    'time_dimension_id', (
        SELECT min(id) FROM given, jsonb_to_recordset(input->'dimension_ids') i (
            id integer, hypertable_id integer, column_name text)
        WHERE hypertable_id = h.id AND i.column_name = d.column_name),
    'is_streamed', NOT EXISTS (SELECT FROM parts p JOIN pg_class c ON c.oid = part
                               WHERE p.rel = t.rel AND (relpersistence <> 'p' OR c.relkind = 'f')),
    'traces', (SELECT jsonb_object_agg(trace, is_harmless) FROM traces r WHERE r.rel = t.rel),
    'columns', (
        SELECT jsonb_agg(jsonb_build_object(
            'number', attnum, 'name', attname, 'quoted', quote_ident(attname), 'target_type', target_type,
            'collate_clause', coalesce(collate_clause, ''), 'base_type', checked_type,
            'own_type', 'TYPE ' || own_type::regtype,
            'is_required', attnotnull, 'is_generated', attgenerated <> '',
            'older_value', (SELECT (attmissingval::text::text[])[1] FROM parts p JOIN pg_attribute a ON attrelid = part
                            WHERE p.rel = t.rel AND a.attname = c.attname AND atthasmissing LIMIT 1)) ORDER BY attnum)
        FROM columns c WHERE c.rel = t.rel))::text
FROM tables t
LEFT JOIN keys USING (rel)
LEFT JOIN (SELECT * FROM dimensions WHERE dimension_number = 1) d USING (rel)
LEFT JOIN new_hypertables n USING (rel)
LEFT JOIN hypertable_ids h USING (rel)
WHERE t.rel IN (SELECT rel FROM columns WHERE attgenerated = '')
ORDER BY 1
