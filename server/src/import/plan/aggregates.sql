-- The continuous aggregates, each after the one that it reads.
SELECT a.rel::text AS name, view_schema, view_name, store::text, has_summaries, id, raw_id, watermark,
       format('%I.%I', view_schema, left(view_name, 56) || '_stored')::text AS spare,
       coalesce(compression_enabled, false) AS is_compressed,
       quote_ident(column_name) AS bucket, column_type AS bucket_type, time_interval IS NULL AS is_integer,
       ARRAY(SELECT coalesce(range_start_integer::text, format('%L::%s', range_start, column_type))
             FROM chunks c WHERE c.rel = store ORDER BY range_start, range_start_integer OFFSET 1) AS borders,
       names, types, spare_columns,
       (SELECT coalesce(min(range_start_integer),
                        (extract(epoch FROM min(range_start) FILTER (WHERE isfinite(range_start))) * 1e6)::bigint,
                        watermark)
        FROM aggregate_levels l JOIN hypertable_ids h ON h.id = l.raw_id JOIN chunks c ON c.rel = h.rel
        WHERE l.rel = a.rel AND h.rel NOT IN (SELECT store FROM aggregates)) AS raw_start,
       -- Data nodes and replication slots keep stale times where the import cannot read them.
       input->>'aggregate' IS NULL AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE plugin ~ '^timescaledb-inval')
       AND NOT EXISTS (SELECT FROM jsonb_to_recordset(input->'hypertables') h (
                           hypertable_schema text, hypertable_name text, is_distributed boolean)
                       WHERE (h.hypertable_schema, h.hypertable_name) = (a.hypertable_schema, a.hypertable_name)
                         AND is_distributed) AS is_tracked,
       CASE WHEN NOT EXISTS (SELECT FROM chunks c WHERE c.rel = store) THEN NULL
            WHEN time_interval IS NULL THEN watermark::text
            ELSE format('%L::%s', to_timestamp(watermark / 1e6), column_type) END AS refreshed_before
FROM given, aggregates a JOIN dimensions d ON d.rel = store AND dimension_number = 1, LATERAL (
    -- The store also has the keys of GROUP BY that the view does not show. The target needs only the bucket.
    SELECT array_agg(quote_ident(attname) ORDER BY attnum) AS names, array_agg(checked_type ORDER BY attnum) AS types,
           string_agg(format('%I %s', attname, target_type), ', ' ORDER BY attnum) AS spare_columns
    FROM attributes s
    WHERE s.rel = store
      AND (attname = column_name OR attname IN (SELECT attname FROM pg_attribute WHERE attrelid = a.rel))) copied
ORDER BY id
