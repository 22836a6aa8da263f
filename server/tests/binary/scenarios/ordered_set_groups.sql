-- Percentiles and modes of many groups, whose rows come in runs or take turns.
CREATE TABLE m (time int NOT NULL, g int, v float8, s text, n numeric, d numeric(8, 2), span interval, ok bool);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 700);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'g');
INSERT INTO m SELECT i, i % 4, CASE i WHEN 9 THEN 'NaN' WHEN 10 THEN '-Infinity' ELSE nullif(i * 7919 % 101, 5)::float8 END, (ARRAY['idle', '', 'running', NULL, 'fault'])[1 + i / 40 % 5],
  i * 31 % 17 * 0.25, i % 23 / 4.0, i % 9 * interval '5 hours', i % 3 = 0 FROM generate_series(1, 2000) i;
INSERT INTO m (time, g) VALUES (1, 7), (900, 7);
SELECT g, percentile_cont(0.5) WITHIN GROUP (ORDER BY v), percentile_disc(0) WITHIN GROUP (ORDER BY v), percentile_disc(0.25) WITHIN GROUP (ORDER BY v DESC) FROM m GROUP BY g ORDER BY g;
SELECT time / 400, g, mode() WITHIN GROUP (ORDER BY s), mode() WITHIN GROUP (ORDER BY s DESC), percentile_disc(0.6) WITHIN GROUP (ORDER BY s) FROM m GROUP BY 1, 2 ORDER BY 1, 2;
SELECT g, mode() WITHIN GROUP (ORDER BY n), percentile_disc(0.3) WITHIN GROUP (ORDER BY d), percentile_cont(0.37) WITHIN GROUP (ORDER BY span) FROM m GROUP BY g ORDER BY g;
SELECT g, mode() WITHIN GROUP (ORDER BY ok), mode() WITHIN GROUP (ORDER BY to_jsonb(d)), mode() WITHIN GROUP (ORDER BY v) FROM m GROUP BY g ORDER BY g;
SELECT mode() WITHIN GROUP (ORDER BY s), mode() WITHIN GROUP (ORDER BY s) FILTER (WHERE g = 7) FROM m;
-- Fractions may be lists, NULL, or differ between groups.
SELECT g, percentile_cont(ARRAY[0.25, NULL, 0.75]) WITHIN GROUP (ORDER BY v), percentile_disc(g / 8.0) WITHIN GROUP (ORDER BY time),
  percentile_disc(nullif(g, 1) / 8.0) WITHIN GROUP (ORDER BY v) FROM m GROUP BY g ORDER BY g;
SELECT g, percentile_disc(g / 2.0) WITHIN GROUP (ORDER BY v) FROM m GROUP BY g;
--> error 22003
SELECT g, percentile_disc(0.5) WITHIN GROUP (ORDER BY 100 / nullif(v, 0)::int) FILTER (WHERE v BETWEEN 1 AND 50 AND g <> 2), mode() WITHIN GROUP (ORDER BY s) FILTER (WHERE ok) FROM m GROUP BY g ORDER BY g;
SELECT count(*), count(x), sum(x) FROM (SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY d) AS x FROM m GROUP BY time) s;
-- Late and deleted rows.
INSERT INTO m SELECT i, 7, i, 'late' FROM generate_series(1, 5) i;
DELETE FROM m WHERE s = 'idle' OR v < 20 AND g = 1;
SELECT g, percentile_cont(0.5) WITHIN GROUP (ORDER BY v), mode() WITHIN GROUP (ORDER BY s) FROM m GROUP BY g ORDER BY g;
