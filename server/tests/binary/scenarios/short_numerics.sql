-- Numerics without a precision, on both sides of the limits of 64 and 128 bits, and sums that overflow.
CREATE TABLE m (time int NOT NULL, g int, a numeric, b numeric, p numeric(12, 4), small int2, k int, big int8, x float8);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 400);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'g');
CREATE TABLE edges AS SELECT row_number() OVER () AS n, v::numeric AS v FROM unnest('{0,0.000,1,-1,1.0,-1.50,0.5,-2.5,9.995,10,100.00,9999,10000,0.0001,0.00009999,
  99999999999999.9,-999999999999999,1000000000000000,9007199254740993,9223372036854775807,-0.9223372036854775808,1.00000000000000000001,
  0.33333333333333333333,170141183460469231731687303715884105727,-170141183460469231731687303715884105728,99999999999999999999999999999999999.99,
  1e-59,1e-60,1e-61,1e37,5e45,NaN,Infinity,-Infinity,NULL}'::text[]) v;
INSERT INTO m SELECT l.n * 35 + r.n, l.n, l.v, r.v, (l.n * r.n * 7919 % 100000 - 500) / 100.0, l.n * r.n * 26, nullif(r.n, 3) * 61000000, l.n * 263000000000000000, r.n
  FROM edges l, edges r;
-- Operators and functions, with their scales.
SELECT g, md5(string_agg(concat_ws(' ', a + b, a - b, a * b, -a, abs(b), a * p, p - b, a + k), ',' ORDER BY time)) FROM m GROUP BY g ORDER BY g;
SELECT g, md5(string_agg(concat_ws(' ', a / b, a % b, div(a, b), p / b, k / b), ',' ORDER BY time)) FROM m WHERE b <> 0 GROUP BY g ORDER BY g;
SELECT n, round(v), round(v, 2), round(v, 40), round(v, -1), trunc(v), trunc(v, 1), ceil(v), floor(v), sign(v), v::float8 FROM edges ORDER BY n;
SELECT n, sqrt(v), ln(v), log(v) FROM edges WHERE v > 0 ORDER BY n;
SELECT n, v ^ 0, v ^ 2, v ^ 3 FROM edges WHERE abs(v) BETWEEN 0.00001 AND 1e15 ORDER BY n;
SELECT g, md5(string_agg(concat_ws(' ', sqrt(p / 7), ln(p / (p + 0.01)), ln(p), log(p), sqrt(p * 1e20)), ',' ORDER BY time)) FROM m WHERE p > 0 GROUP BY g ORDER BY g;
SELECT n, v::int8, v::numeric(22, 2) FROM edges WHERE abs(v) < 9.3e18 ORDER BY n;
SELECT sum(a::int) FROM m WHERE abs(a) < 1e9;
SELECT a::int FROM m WHERE g = 18;
--> error 22003
SELECT a / b FROM m WHERE g = 3;
--> error 22012
-- Comparisons and groups ignore the scale.
SELECT count(*) FILTER (WHERE a = b), count(*) FILTER (WHERE a < b), count(*) FILTER (WHERE a > 10), count(*) FILTER (WHERE a <= p), count(DISTINCT a) FROM m;
SELECT count(*), sum(time) FROM m WHERE a >= -1.5 AND b < 10000;
-- Sums that outgrow 128 bits, and come back.
SELECT g, sum(a), avg(a), sum(a * b) FILTER (WHERE abs(b) < 1e5), sum(a * p), stddev(a) FROM m GROUP BY g ORDER BY g;
SELECT sum(b), avg(b), var_pop(b) FROM m WHERE abs(b) < 1e40;
SELECT n, sum(v) OVER w, avg(v) OVER w FROM edges WINDOW w AS (ORDER BY n ROWS 2 PRECEDING) ORDER BY n;
-- Sums of integer expressions fail exactly where a row does.
SELECT sum(small + 1), sum(small + 2), avg(small * 3), sum(5 - small), sum(small * 0), sum(k + 1), sum(k - 7), avg(k + small), sum(big + 1), sum(big - k) FROM m;
SELECT g % 3, sum(small + 1), sum(small * small::int), sum(2 * time + 1), avg(p * 2 + 1), count(*) FROM m GROUP BY 1 ORDER BY 1;
SELECT sum(small + 1000::int2) FROM m;
--> error 22003
SELECT sum(k + 1), sum(k + 20000000) FROM m;
--> error 22003
SELECT sum(k * 2 - k) FROM m;
--> error 22003
SELECT sum(big * 2 - big) FROM m;
--> error 22003
SELECT sum(k * 2) FILTER (WHERE k < 1000000000), sum(big + big) FILTER (WHERE g < 10) FROM m;
-- A sum of finite floats must not become infinite.
SELECT sum(1e308::float8) FROM generate_series(1, 2);
--> error 22003
SELECT sum(3e38::float4) FROM generate_series(1, 2);
--> error 22003
UPDATE m SET x = CASE g WHEN 1 THEN 1e308 WHEN 2 THEN 'Infinity' WHEN 3 THEN 'NaN' ELSE 1e306 END;
SELECT sum(x) FROM m WHERE g = 1;
--> error 22003
SELECT avg(x) FROM m WHERE g = 1;
--> error 22003
SELECT g, sum(x) FROM m GROUP BY g;
--> error 22003
SELECT g, sum(x), avg(x) FROM m WHERE g IN (2, 3) GROUP BY g ORDER BY g;
SELECT sum(x) FROM m WHERE g > 3;
--> error 22003
SELECT time % 2, sum(x) FROM m WHERE g > 3 GROUP BY 1;
--> error 22003
SELECT sum(DISTINCT x * (1 + k / 1e10::float8)) FROM m WHERE g = 1;
--> error 22003
SELECT sum(DISTINCT x) FROM m WHERE g = 2;
SELECT sum(x) FILTER (WHERE g = 1) FROM m WHERE g < 3 GROUP BY time / 1000;
--> error 22003
SELECT sum(x) OVER (ORDER BY time) FROM m WHERE g = 1;
--> error 22003
SELECT sum(x) OVER (ORDER BY time ROWS 1 PRECEDING) FROM m WHERE g = 1;
--> error 22003
SELECT DISTINCT sum(x) OVER (ORDER BY time ROWS 1 PRECEDING) FROM m WHERE g = 2;
-- Large floats that cancel in the order of their rows do not overflow.
SELECT sum(x) FROM (VALUES (1e308::float8), (-1e308), (1e308), (-1e308)) v (x);
SELECT sum(x) FROM (VALUES (1e308::float8), (-1e308), (1e308), ('-Infinity')) v (x);
CREATE TABLE swings (time int NOT NULL, x float8);
--! SELECT FROM create_hypertable('swings', 'time', chunk_time_interval => 1000);
INSERT INTO swings SELECT n, 1e308 * (1 - n % 2 * 2) FROM generate_series(0, 63) n;
SELECT sum(x) FROM swings;
SELECT time / 32, sum(x) FROM swings GROUP BY 1 ORDER BY 1;
--! SELECT time_bucket(32, time), sum(x) FROM swings GROUP BY 1 ORDER BY 1;
--> 0|0; 32|0
SELECT max(total) FROM (SELECT sum(CASE n WHEN 100 THEN -1e308 WHEN 200 THEN 1e308 WHEN 210 THEN 1e308 ELSE 0 END::float8) OVER (ORDER BY n ROWS 300 PRECEDING) AS total FROM generate_series(1, 320) n) s;
-- Casts to integers round, and reject what is no number.
SELECT x::int2, x::int, x::int8 FROM (VALUES (2.5), (-32768.49), (NULL), (0.4999999999999999999999999999999999999999)) v (x);
SELECT x::int FROM (VALUES (1), ('NaN'::numeric)) v (x);
--> error 0A000
