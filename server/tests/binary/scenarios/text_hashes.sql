-- Every length around the hash's blocks of twelve bytes.
SELECT n, hashtext(s), hashtextextended(s, 0), hashtextextended(s, n * -987654321987)
    FROM generate_series(0, 37) n, left(repeat('näive sensor 7/', 3), n) s ORDER BY n;
SELECT hashtext(NULL), hashtextextended('a', NULL), hashtext('a'::varchar), pg_try_advisory_xact_lock(hashtext('a'));
