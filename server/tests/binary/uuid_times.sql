CREATE TABLE e (id uuid PRIMARY KEY, n int)
    WITH (tsdb.hypertable, tsdb.partition_column = 'id', tsdb.chunk_interval = '1 day');
SELECT column_type, time_interval, integer_interval FROM timescaledb_information.dimensions;
--> uuid|1 day|-
-- Keys of one millisecond differ, in memory and in segments.
INSERT INTO e VALUES ('018cc251-f400-7000-8000-000000000002', 1);
INSERT INTO e VALUES ('018cc251-f400-7000-8000-000000000001', 2);
INSERT INTO e VALUES ('018cc251-f400-7000-8000-000000000002', 3);
--> error 23505
SELECT count(compress_chunk(c)) FROM show_chunks('e') c;
--> 1
INSERT INTO e VALUES ('018cc251-f400-7000-8000-000000000001', 3);
--> error 23505
INSERT INTO e VALUES ('018cc251-f400-7000-8000-000000000002', 10), ('018cc251-f400-7000-8000-000000000003', 20)
    ON CONFLICT (id) DO UPDATE SET n = e.n + excluded.n;
SELECT n FROM e ORDER BY id;
--> 2; 11; 20
-- A new uuid moves its row to another chunk.
UPDATE e SET id = to_uuidv7('2024-01-02 23:59:59.9999Z') WHERE n = 20;
INSERT INTO e VALUES (to_uuidv7('2024-01-03Z'), 30), (generate_uuidv7(), 40);
SELECT primary_dimension_type, range_start, range_end, range_start_integer FROM timescaledb_information.chunks
    ORDER BY range_start OFFSET 1 LIMIT 1;
--> uuid|2024-01-02 00:00:00+00|2024-01-03 00:00:00+00|-
SELECT count(*) FROM show_chunks('e', older_than => INTERVAL '30 days');
--> 3
SELECT count(*) FROM show_chunks('e', newer_than => '2024-01-02');
--> 3
SELECT show_chunks('e', older_than => 5);
--> error 22023
SELECT count(*) FROM drop_chunks('e', older_than => timestamptz '2024-01-02Z');
--> 1
SELECT n FROM e ORDER BY id;
--> 20; 30; 40
SELECT set_chunk_time_interval('e', INTERVAL '1 hour');
-- The table got job 1000, which compresses, with its options.
CALL run_job(1000);
SELECT is_compressed FROM timescaledb_information.chunks ORDER BY range_start;
--> t; t; f
SELECT add_retention_policy('e', 5);
--> error 22023
SELECT add_retention_policy('e', INTERVAL '30 days');
--> 1001
CALL run_job(1001);
SELECT n FROM e;
--> 40
