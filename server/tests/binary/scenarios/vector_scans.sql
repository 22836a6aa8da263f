-- Filters and aggregates on compact columns, over more rows than one vector has.
CREATE TABLE m (time int NOT NULL, k int, big int8, price numeric(15,2), rate numeric(5,3), wide numeric(30,2), x float8, y float8, tag text, note text, doc jsonb);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 9000);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = '');
INSERT INTO m SELECT i, nullif(i * 7 % 1000 - 500, 3), CASE WHEN i < 9000 THEN i % 50 ELSE 9223372036854775807 - i % 3 END,
  CASE WHEN i = 8500 THEN 9999999999999.99 ELSE (i * 37 % 10000 - 3000) / 100.0 END, nullif(i % 11, 5) / 100.0,
  CASE WHEN i = 9100 THEN -1e25 ELSE i END, ('{NaN,-0,0,1.5,-Infinity,NULL,Infinity}'::float8[])[1 + i % 7], ('{0,NaN,1.5,NULL}'::float8[])[1 + i % 4],
  ('{1,22,oops,NULL,""}'::text[])[1 + i % 5], CASE WHEN i % 13 > 0 THEN 'é' || i * i END,
  ('{"a long key": "with \\ and \" in it, too", "n": ' || i % 3 || ', "q\"": [1, {"n": 7}], "the longest key": 1}')::jsonb
  FROM generate_series(0, 9499) i;
DELETE FROM m WHERE time % 997 = 1;
-- Sums in 64 bits, beside vectors that need more.
SELECT tag, count(*), sum(price), avg(price), sum(price * (1 - rate) * (1 + rate)), avg(rate), sum(wide), avg(wide), sum(big), avg(k), sum(k) FROM m GROUP BY 1 ORDER BY 1;
SELECT sum(price * price), sum(price - rate), avg(price * price * price), sum(wide + k), avg(big), sum(2.5 * price + 0.001), max(price * rate) FROM m WHERE k <> 0;
SELECT time % 3, sum(time), sum(price), sum(price + 1), sum(price * 2), sum(price * time), sum(big) FROM m GROUP BY 1 ORDER BY 1;
SELECT time % 11, sum(rate), avg(rate), sum(rate * wide), count(*) FILTER (WHERE tag = '1'), sum(10 / k) FILTER (WHERE k <> 0) FROM m GROUP BY 1 ORDER BY 1;
SELECT count(*), sum(price), avg(k), sum(10 / k) FILTER (WHERE k <> 0) FROM m WHERE k % 1000 = 777;
-- Integer keys in an array: NULL, a range that grows, and one that outgrows any array.
SELECT count(*), count(k), sum(k * n) FROM (SELECT k, count(*) n FROM m GROUP BY 1) s;
SELECT count(*), sum(t * n) FROM (SELECT -time / 2 t, count(*) n FROM m GROUP BY 1) s;
SELECT big, count(*) FROM m GROUP BY 1 ORDER BY 1 DESC LIMIT 5;
SELECT count(DISTINCT CASE WHEN time < 8400 THEN k ELSE time * 100000 END) FROM m;
-- Comparisons.
SELECT count(*), sum(time) FROM m WHERE x < y;
SELECT count(*), sum(time) FROM m WHERE x >= y;
SELECT count(*), sum(time) FROM m WHERE x <= y;
SELECT count(*), sum(time) FROM m WHERE x > 0;
SELECT count(*), sum(time) FROM m WHERE x <= 0;
SELECT count(*), sum(time) FROM m WHERE x = 0;
SELECT count(*), sum(time) FROM m WHERE x >= 'Infinity';
SELECT count(*), sum(time) FROM m WHERE x < 'NaN';
SELECT count(*), sum(time) FROM m WHERE k > time;
SELECT count(*), sum(time) FROM m WHERE k <= 3000000000 AND rate >= 0;
SELECT count(*), sum(time) FROM m WHERE wide < 100;
SELECT count(*), sum(time) FROM m WHERE big > 9223372036854775806;
SELECT count(*), sum(time) FROM m WHERE price BETWEEN -0.01 AND 0.5 AND rate < 0.07 AND k > -400;
SELECT count(*), sum(time) FROM m WHERE note LIKE '%44' AND k < 0;
SELECT count(*), sum(time) FROM m WHERE doc @> '{"n": 1.0}' AND doc ? 'q"' AND NOT doc ? 'q' ;
SELECT count(*), sum(time) FROM m WHERE doc ->> 'the longest key' = '1' AND doc ->> 'n' = '2';
SELECT count(*) FILTER (WHERE note LIKE '%4é%'), count(*) FILTER (WHERE note NOT LIKE '%11%1%%9%'), count(*) FILTER (WHERE note LIKE '%é9%') FROM m;
-- Entries of a dictionary that no remaining row has raise no error.
SELECT sum(tag::int) FROM m WHERE time % 5 < 2;
SELECT sum(tag::int) FROM m;
--> error 22P02
SELECT coalesce(left(tag, 1), '1'), tag > '2', length(tag), count(*) FROM m GROUP BY 1, 2, 3 ORDER BY 1, 2, 3;
SELECT time, price, wide, tag, note, doc ->> 'a long key' FROM m WHERE k = 200 ORDER BY 1;
SELECT time, tag, note FROM m WHERE tag <> '22' ORDER BY price DESC, time LIMIT 3;
SELECT time, note FROM m ORDER BY k NULLS FIRST, time DESC LIMIT 3;
-- Long entries make short vectors. One vector of these results would exceed the budget of strings.
TRUNCATE m;
INSERT INTO m (time, k, note) SELECT i, i, repeat(chr(97 + i % 3), 1000) FROM generate_series(1, 4000) i;
SELECT time FROM m WHERE octet_length(repeat(note, 40 + k % 2)) = 40000 + time - 2;
-- A page's second scan reads its narrow form. Sparse keys of a large side are joined by their ranks.
TRUNCATE m;
INSERT INTO m (time, k, price, x, tag) SELECT i, nullif(i * 7919 % 9001 * 20, 40), i % 300 - 0.5, i * 31 % 977 / 4.0, nullif(chr(97 + i * i % 23), 'a') FROM generate_series(0, 8999) i;
SELECT tag, count(k), sum(price), sum(x) FROM m WHERE k > 1000 AND price <= 255.5 GROUP BY 1 ORDER BY 1;
SELECT tag, count(k), sum(price), sum(x) FROM m WHERE k > 1000 AND price <= 255.5 GROUP BY 1 ORDER BY 1;
DELETE FROM m WHERE time % 50 = 1;
SELECT tag, count(k), sum(price), sum(x) FROM m WHERE k > 1000 AND price <= 255.5 GROUP BY 1 ORDER BY 1;
SELECT count(a.time), count(b.time), sum(a.time - b.time) FROM (SELECT * FROM m WHERE time < 5000) a FULL JOIN (SELECT * FROM m WHERE time > 2000) b USING (k);
SELECT count(*), sum(time) FROM m a WHERE time < 5000 AND NOT EXISTS (SELECT FROM m b WHERE b.k = a.k AND b.x > a.price);
SELECT sum(CASE WHEN k > 9000 THEN price * 0.10 WHEN k = 20 THEN 1e30 ELSE 0 END) FROM m;
