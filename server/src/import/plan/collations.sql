-- The strings whose order or equality changes, since the target compares their bytes.
, locales AS (
    -- The columns for other providers than libc differ between versions. OID 100 is the database's collation.
    SELECT 100::oid AS oid, coalesce(facts->>'datlocale', facts->>'daticulocale', datcollate::text) AS locale,
           coalesce(facts->>'datlocprovider', 'c') AS provider, true AS is_deterministic
    FROM pg_database d, to_jsonb(d) facts WHERE datname = current_database()
    UNION ALL
    SELECT oid, coalesce(collcollate::text, collname::text), collprovider::text, collisdeterministic
    FROM pg_collation WHERE oid <> 100
),
changed AS (SELECT * FROM locales WHERE provider = 'i' OR provider = 'c' AND locale !~* '^(C|POSIX|C\.utf-?8)$')
SELECT format('the database sorts strings by the locale %s, and Meridian by their bytes, so ORDER BY, <, min and max '
              'of strings can give other answers', locale)
FROM changed WHERE oid = 100
UNION ALL
SELECT format('the database sorts strings by their bytes in %s, and Meridian in UTF-8, which can give another order',
              current_setting('server_encoding'))
WHERE current_setting('server_encoding') NOT IN ('UTF8', 'SQL_ASCII', 'LATIN1') AND 100 NOT IN (SELECT oid FROM changed)
UNION ALL
SELECT format('column %s.%I loses its collation %I, so %s can give other answers', rel, a.attname, collname,
              CASE WHEN is_deterministic THEN 'ORDER BY, <, min and max' ELSE 'ORDER BY, =, GROUP BY and unique keys' END)
FROM attributes JOIN pg_attribute a ON (attrelid, a.attnum) = (rel, attributes.attnum)
JOIN changed ON changed.oid = attcollation JOIN pg_collation c ON c.oid = attcollation
WHERE attcollation <> 100 AND rel NOT IN (SELECT store FROM aggregates)
ORDER BY 1
