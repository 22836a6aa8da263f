-- Sorts of enough rows to be sorted as plain integers: both directions, NULLs, the ends of types and special floats.
CREATE TABLE m (time int NOT NULL, small int2, big int8, x float8, r float4, day date, note text);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => 100000);
INSERT INTO m SELECT n, nullif(n % 7 - 3, 2), (ARRAY[-9223372036854775808, 9223372036854775807, NULL, 0, n % 100])[1 + n % 5],
  ('{NaN,-0,0,1.5,-1.5,-Infinity,NULL,Infinity,5e-324,-2,1e300}'::float8[])[1 + n % 11], ('{NaN,-0,0,-3,NULL,2}'::float4[])[1 + n % 6],
  ('{infinity,-infinity,1900-01-01,2024-02-29}'::date[])[1 + n / 3 % 4], 'n' || n FROM generate_series(1, 40000) n;
SELECT sum(place * time) FROM (SELECT time, row_number() OVER (ORDER BY big, small DESC, time) AS place FROM m) t;
SELECT sum(place * time) FROM (SELECT time, row_number() OVER (ORDER BY big DESC NULLS LAST, day, time DESC) AS place FROM m) t;
SELECT sum(place * time) FROM (SELECT time, rank() OVER (ORDER BY x NULLS FIRST, r DESC) AS place FROM m) t;
SELECT sum(place * time) FROM (SELECT time, dense_rank() OVER (ORDER BY x DESC) AS place FROM m) t;
SELECT sum(place * time) FROM (SELECT time, rank() OVER (PARTITION BY day ORDER BY r, small) AS place FROM m) t;
SELECT md5(string_agg(note, ',')) FROM (SELECT note FROM m ORDER BY small, x, time) t;
SELECT count(*) FROM (SELECT rank() OVER (ORDER BY small) AS place FROM m WHERE time < 0) t WHERE place > 0;
