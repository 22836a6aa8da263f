CREATE TABLE m (time int NOT NULL, state text, region text, code smallint, price numeric(12, 2));
--! SELECT created FROM create_hypertable('m', 'time', chunk_time_interval => 100000);
INSERT INTO m SELECT n, (ARRAY['', 'ok', 'failed', 'unknown'])[n % 5],
  CASE WHEN n < 20000 THEN 'the long name of region ' || n % 3 || ' in the west' ELSE 'r' || n % 300 END,
  nullif(n % 4, 3), n % 1000 * 0.01 FROM generate_series(1, 30000) n;
SELECT state, code, count(*), sum(price * (1 - price)), avg(price), min(region) FROM m GROUP BY 1, 2 ORDER BY 1, 2;
SELECT region, count(state), sum(100 / code) FILTER (WHERE code > 0) FROM m GROUP BY 1 ORDER BY 1;
SELECT state, time / 10000, count(*) FROM m WHERE price > 100 GROUP BY 1, 2;
