-- The tables whose rows are copied, with the borders of their chunks.
SELECT rel::text AS name,
       relkind = 'p' OR d.column_name IS NOT NULL AS has_parts,
       quote_ident(coalesce(d.column_name, n.column_name)) AS time_column,
       ARRAY(SELECT CASE column_type
                        -- A uuid begins with 12 digits of milliseconds. TimescaleDB takes only version 7 as a bound.
                        WHEN 'uuid' THEN format('%L::uuid', lpad(to_hex(least(greatest(
                            extract(epoch FROM range_start) * 1000, 0), 2 ^ 48 - 1)::bigint), 12, '0')
                            || '70008000000000000000')
                        ELSE coalesce(range_start_integer::text, format('%L::%s', range_start, column_type)) END
             FROM chunks c WHERE c.rel = t.rel
             GROUP BY range_start, range_start_integer ORDER BY range_start, range_start_integer OFFSET 1) AS borders,
       n.column_name IS NOT NULL AS becomes_hypertable,
       names, types
FROM tables t
JOIN (SELECT rel, array_agg(quote_ident(attname) ORDER BY attnum) AS names,
             array_agg(checked_type ORDER BY attnum) AS types
      FROM columns WHERE attgenerated = '' GROUP BY rel) copied USING (rel)
LEFT JOIN (SELECT * FROM dimensions WHERE dimension_number = 1) d USING (rel)
LEFT JOIN new_hypertables n USING (rel)
ORDER BY name
