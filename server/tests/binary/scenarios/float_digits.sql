-- A float that lies halfway between two shortest texts is written with the even one.
SELECT (1048576 + n / 8.0)::real, (-562949953421312 - n / 8.0)::float8 FROM generate_series(1, 16) n ORDER BY n;
-- Below a power of two, the even text may belong to the neighbour.
SELECT n, power(0.5::float8, n), power(0.5::float8, n)::real FROM generate_series(8, 30) n ORDER BY n;
-- A text that lies a quarter step below its float is not halfway to the neighbour.
SELECT (97308672 + 8 * n)::real, (144115188075855872 + 32 * n)::float8 FROM generate_series(0, 19) n ORDER BY n;
