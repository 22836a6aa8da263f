-- The built-in ranges.
CREATE TABLE m (time int NOT NULL, i int4range, n numrange, t tstzrange, d daterange, list int8range[], UNIQUE (time, n));
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress);
INSERT INTO m VALUES (1, '[1,5]', '[1.50,2.0)', '[2024-01-01 10:00,2024-01-02)', '(2024-01-01,2024-01-31]', '{"[1,2]",empty,NULL}'),
    (2, ' (3,4) ', '[1.5,2)', '(,infinity]', '[-infinity,infinity]', NULL), (3, '(,)', '(1.5,2]', 'EMPTY', '[2024-01-01,)', NULL),
    (14, '[6,9)', '(,-3]', '["2024-01-02 00:00+00",)', 'empty', NULL), (15, '[-3,2)', '[2,2]', NULL, NULL, NULL),
    (16, '[1,)', '[2,1e30)', NULL, NULL, NULL), (17, NULL, 'empty', NULL, NULL, NULL), (18, '[2,3)', NULL, NULL, NULL, NULL);
INSERT INTO m (time, n) VALUES (1, '[1.500,2)');
--> error 23505
SELECT * FROM m ORDER BY i, time;
SELECT time FROM m ORDER BY n DESC, time;
SELECT time FROM m ORDER BY t, d, time;
SELECT min(time), count(*) FROM m GROUP BY n;
SELECT count(DISTINCT n), count(DISTINCT i) FROM m;
SELECT time FROM m WHERE n = '[1.5000,2)' OR i IN ('[6,8]', 'empty');
SELECT x.time, y.time FROM m x JOIN m y USING (n);
SELECT lower(i), upper(i), lower(n), upper(n), lower(t), upper(t), lower(d), upper(d), lower(list[1]) FROM m;
SELECT isempty(i), lower_inc(n), upper_inc(n), lower_inf(t), upper_inf(t), upper_inc(d), n::text, to_json(t) FROM m;
SELECT x.i, y.i, x.i @> y.i, x.i <@ y.i, x.i && y.i, x.i << y.i, x.i >> y.i, x.i &< y.i, x.i &> y.i, x.i -|- y.i, x.i < y.i FROM m x, m y;
SELECT x.n, y.n, x.n @> y.n, x.n && y.n, x.n << y.n, x.n -|- y.n, x.n <= y.n, x.n * y.n, range_merge(x.n, y.n) FROM m x, m y;
SELECT x.i + y.i, x.i * y.i FROM m x, m y WHERE x.i && y.i OR x.i -|- y.i;
SELECT x.n - y.n FROM m x, m y WHERE x.time > 1 AND y.time <> 15 AND y.time > 2;
SELECT i @> 5, 2 <@ i, n @> 2.0, n @> 1.5, t @> '2024-01-02'::timestamptz, d @> '2024-01-01'::date, i @> NULL::int FROM m;
SELECT int4range(time, 20), int8range(NULL, time, '(]'), numrange(1.10, time + 1, '[]'), int4range(time, time) FROM m;
SELECT tsrange('2024-01-01', NULL), daterange('2024-01-01', '2024-01-01', '[]'), tstzrange(NULL, NULL), int4range '[1,2]';
SELECT int4range(1, 10) - int4range(3, 4);
--> error 22000
SELECT int4range(1, 2) + int4range(3, 4);
--> error 22000
SELECT int4range(2, 1);
--> error 22000
SELECT int4range(1, 2, '[');
--> error 42601
SELECT int4range(1, 2147483647, '[]');
--> error 22003
SELECT '[1,2'::int4range;
--> error 22P02
SELECT '[1,2,3]'::int4range;
--> error 22P02
SELECT '[a,2]'::int4range;
--> error 22P02
SELECT '[1,2]'::int4range::int8range;
--> error 42846
SET timezone = 'Europe/Berlin';
SELECT t, '[2024-07-01,2024-12-01)'::tstzrange FROM m;
RESET timezone;
UPDATE m SET i = i * '[2,8)' WHERE n @> 1.75;
DELETE FROM m WHERE n = '[1.5,2.000)';
SELECT * FROM m;
SELECT rngtypid::regtype, rngsubtype::regtype FROM pg_range;
