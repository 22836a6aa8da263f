-- The relations that hold the rows of each table. A chunk has its data nodes, and the ranks of its first time and of its
-- end among the times of its table.
, bounded AS (
    SELECT rel, format('%I.%I', chunk_schema, chunk_name) AS name, data_nodes,
           coalesce(range_start_integer, extract(epoch FROM range_start)::numeric) AS first_time,
           coalesce(range_end_integer, extract(epoch FROM range_end)::numeric) AS end_time
    FROM chunks WHERE rel IN (SELECT rel FROM tables UNION ALL SELECT store FROM aggregates)
),
ranks AS (
    SELECT rel, time, rank() OVER (PARTITION BY rel ORDER BY time)
    FROM (SELECT rel, first_time FROM bounded UNION SELECT rel, end_time FROM bounded) times (rel, time)
),
-- A new column in the place of a dropped one, or a renamed label, changes rows without a write.
readings AS (
    SELECT rel, md5(string_agg(concat_ws(' ', attnum, fact), ' ' ORDER BY attnum, fact)) AS columns_hash
    FROM attributes LEFT JOIN type_facts ON whole = own_type GROUP BY rel
)
SELECT b.rel::text AS origin, name, ARRAY(SELECT unnest(data_nodes) ORDER BY 1) AS data_nodes,
       f.rank AS start, e.rank AS "end", columns_hash
FROM bounded b
JOIN readings USING (rel)
LEFT JOIN ranks f ON (f.rel, f.time) = (b.rel, first_time)
LEFT JOIN ranks e ON (e.rel, e.time) = (b.rel, end_time)
UNION ALL
SELECT rel::text, format('%s.%I', relnamespace::regnamespace, relname), '{}', NULL, NULL, columns_hash
FROM (SELECT rel FROM tables UNION ALL SELECT store FROM aggregates) t
JOIN readings USING (rel)
JOIN LATERAL (SELECT rel AS part UNION SELECT relid FROM pg_partition_tree(rel)) parts ON true
JOIN pg_class ON oid = part AND relkind <> 'p'
ORDER BY origin, name
