-- Sums of floats whose groups come in runs of rows, and groups by numerics that have one scale in all rows.
CREATE TABLE m (time int NOT NULL, x float8, amount numeric);
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => 100000);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = '');
INSERT INTO m SELECT n, CASE n WHEN 150 THEN 'NaN' WHEN 250 THEN 'Infinity' WHEN 350 THEN 'Infinity' WHEN 351 THEN '-Infinity'
  ELSE n % 37 * 0.25::float8 END, ('{-0.5,0.00,0.25,1.0,1.50,-1.000,NaN,Infinity,NULL,1e40}'::numeric[])[1 + n % 10]
FROM generate_series(0, 9999) n;
SELECT time / 100, sum(x * 2), avg(x * 2) FROM m WHERE time < 800 GROUP BY 1 ORDER BY 1;
SELECT sum(k * s), sum(k * a * 64) FROM (SELECT time / 64 AS k, sum(x * 2) AS s, avg(x * 2) AS a FROM m WHERE time >= 640 GROUP BY 1) g;
SELECT time / 100 % 3, sum(x * 2), sum(nullif(x, 1)) FROM m WHERE time >= 400 GROUP BY 1 ORDER BY 1;
SELECT time / 100, sum(x * 1e307) FROM m WHERE time >= 400 GROUP BY 1;
--> error 22003
SELECT ceil(amount) * 1.50, count(*) FROM m GROUP BY 1 ORDER BY 1;
SELECT floor(amount / 2) * 2 - time % 2, count(*) FROM m GROUP BY 1 HAVING count(*) > 0 ORDER BY 1;
SELECT count(*) FROM (SELECT floor(amount) * 0 + amount * 0 FROM m GROUP BY 1) g;
SELECT count(*) FROM (SELECT floor(amount) AS k FROM m GROUP BY 1) g JOIN (VALUES (1.00), (0.0)) v (k) USING (k);
DELETE FROM m WHERE time % 1000 = 500;
INSERT INTO m VALUES (700, 8, 1);
SELECT sum(k * s) FROM (SELECT time / 64 AS k, sum(x * 2) AS s FROM m WHERE time >= 640 GROUP BY 1) g;
