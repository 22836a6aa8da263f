-- The columns and domains whose order or equality changes with their collation.
, collated (name, collation_id) AS (
    SELECT format('column %s.%I', rel, attname), attcollation
    FROM attributes WHERE rel NOT IN (SELECT store FROM aggregates)
    UNION ALL
    SELECT 'domain ' || oid::regtype, typcollation FROM domains JOIN pg_type USING (oid)
)
SELECT format('%s loses its collation %I, so %s can give other answers', name, collname,
              CASE WHEN collisdeterministic THEN 'ORDER BY, <, min and max' ELSE 'ORDER BY, =, GROUP BY and unique keys' END)
FROM collated JOIN pg_collation c ON c.oid = collation_id WHERE c.oid NOT IN (SELECT oid FROM collations)
UNION ALL
SELECT format('collation %s gets the order of ICU, which differs for spaces and punctuation', name)
FROM collations WHERE is_approximate AND (is_created OR oid IN (SELECT collation_id FROM collated))
ORDER BY 1
