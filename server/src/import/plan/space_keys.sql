-- Space keys for the hypertables that have a large chunk and none yet, each with its note.
-- A candidate is a segmentby column, or else a column of an index with the time. Statistics do not rank the candidates,
-- since a resumed import must find the same one. The last one wins, as such lists usually go from few values to many.
, keyed_indexes AS (
    SELECT indrelid::regclass AS rel, indisunique, (indkey::int2[])[0:indnkeyatts - 1] AS key FROM pg_index
),
-- Partitions divide all history. They must leave a million rows in the mean chunk, and at most 10,000 chunks.
-- Chunks that are compressed or not analyzed may lack an estimate.
sizes AS (
    SELECT rel, max(reltuples) AS rows_max,
           least(avg(reltuples) FILTER (WHERE reltuples > 0) / 1e6, 10000 / count(*)) AS partitions_max
    FROM chunks JOIN pg_class ON oid = to_regclass(format('%I.%I', chunk_schema, chunk_name))
    GROUP BY rel
)
SELECT DISTINCT ON (c.rel) c.rel::text AS relation,
       format('SELECT add_dimension(%L, %L, %s, if_not_exists => true)', c.rel, c.attname, partitions) AS statement,
       format('%s has large chunks and gets the space key %I, which later unique keys must contain', c.rel, c.attname)
           AS note
FROM given CROSS JOIN hypertables h
JOIN sizes ON sizes.rel = h.rel AND rows_max > (input->>'chunk_rows_max')::bigint
JOIN unnest(ARRAY[2, 4, 8, 16, 32, 64]) partitions ON partitions <= partitions_max
JOIN dimensions d ON d.rel = h.rel AND dimension_number = 1
JOIN columns t ON t.rel = h.rel AND t.attname = d.column_name
JOIN columns c ON c.rel = h.rel AND c.attgenerated = ''
              AND c.type_id = ANY ('{int2,int4,int8,text,varchar,uuid}'::regtype[])
LEFT JOIN jsonb_to_recordset(input->'compression_settings') s (
    hypertable_schema text, hypertable_name text, attname text, segmentby_column_index integer)
    ON (s.hypertable_schema, s.hypertable_name, s.attname) = (h.hypertable_schema, h.hypertable_name, c.attname)
LEFT JOIN keyed_indexes i ON i.rel = h.rel AND i.key @> ARRAY[c.attnum, t.attnum]
WHERE (segmentby_column_index IS NOT NULL OR i.rel IS NOT NULL)
  AND NOT EXISTS (SELECT FROM dimensions WHERE rel = h.rel AND (num_partitions IS NOT NULL OR column_name = c.attname))
  AND NOT EXISTS (SELECT FROM keyed_indexes WHERE rel = h.rel AND indisunique AND c.attnum <> ALL (key))
ORDER BY c.rel, partitions DESC, segmentby_column_index DESC NULLS LAST,
         array_position(i.key, c.attnum) > array_position(i.key, t.attnum), array_position(i.key, c.attnum) DESC, c.attnum
