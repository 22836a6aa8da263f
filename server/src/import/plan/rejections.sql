-- States of the source in which a query would not return all rows, or in which their meaning is not known.
SELECT format('%s has the part %s, which is no chunk that the import knows', inhparent::regclass, inhrelid::regclass)
FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid JOIN pg_namespace n ON n.oid = relnamespace
WHERE inhparent IN (SELECT rel FROM tables WHERE relkind = 'r' UNION ALL SELECT store FROM aggregates)
  AND (nspname::text, relname::text) NOT IN (SELECT chunk_schema, chunk_name FROM chunks)
  AND CASE WHEN inhparent IN (SELECT rel FROM dimensions)
           -- Tiered rows are a foreign table that no view lists.
           THEN relkind <> 'f' OR NOT EXISTS (SELECT FROM pg_settings WHERE name = 'timescaledb.enable_tiered_reads')
           ELSE nspname ~ '^_timescaledb' OR c.oid IN (TABLE of_extensions) END
UNION ALL
SELECT format('it is a data node, and has only a part of %s; name the access node', rel)
FROM hypertables WHERE replication_factor < 0
UNION ALL
SELECT 'timescaledb.license is apache, which cannot read compressed chunks'
FROM chunks WHERE is_compressed AND current_setting('timescaledb.license', true) = 'apache'
UNION ALL
SELECT format('%s has no stored watermark; update TimescaleDB to 2.11 or later, or --exclude it', rel)
FROM aggregates WHERE watermark IS NULL
UNION ALL
SELECT format('%s stores partial states; convert it with cagg_migrate, or --exclude it', rel)
FROM aggregates WHERE NOT finalized
UNION ALL
SELECT format('the store of %s has no time dimension, or not all of its columns', rel)
FROM aggregates
WHERE store NOT IN (SELECT rel FROM dimensions)
   OR EXISTS (SELECT attname FROM pg_attribute WHERE attrelid = rel AND attnum > 0
              EXCEPT SELECT attname FROM pg_attribute WHERE attrelid = store)
UNION ALL
SELECT format('%s is no continuous aggregate', input->>'aggregate')
FROM given WHERE input->>'aggregate' IS NOT NULL AND NOT EXISTS (TABLE aggregates)
