-- covers function: generate_uuidv7, to_uuidv7, to_uuidv7_boundary, uuid_timestamp, uuid_timestamp_micros, uuid_version
-- The example of RFC 9562, appendix A.6.
SELECT uuid_timestamp(id), uuid_version(id) FROM (VALUES ('017F22E2-79B0-7CC3-98C4-DC0C0C07398F'::uuid)) v (id);
--> 2022-02-22 19:22:22+00|7
SELECT to_uuidv7_boundary('2022-02-22 19:22:22.0005+00');
--> 017f22e2-79b0-7800-8000-000000000000
SELECT bool_and(uuid_timestamp_micros(to_uuidv7(t)) = t), bool_and(to_uuidv7(t) >= to_uuidv7_boundary(t))
    FROM generate_series(timestamptz '2024-01-01', '2024-01-01 00:00:00.002', '1 microsecond') t;
--> t|t
SELECT count(DISTINCT to_uuidv7('2024-01-01')), count(DISTINCT generate_uuidv7()) FROM generate_series(1, 100);
--> 100|100
SELECT uuid_timestamp(gen_random_uuid()), uuid_version(gen_random_uuid()),
    uuid_version('00000000-0000-0000-0000-000000000000'), to_uuidv7(NULL), uuid_timestamp(NULL);
--> -|4|-|-|-
SELECT to_uuidv7_boundary('1969-12-31');
--> error 22008
CREATE TABLE events (id uuid DEFAULT generate_uuidv7(), n int);
INSERT INTO events (n) VALUES (1), (2);
SELECT count(DISTINCT id) FROM events WHERE id >= to_uuidv7_boundary(now() - INTERVAL '1 hour');
--> 2
UPDATE events SET id = to_uuidv7('2024-03-15 12:34:56+00');
SELECT time_bucket('1 hour', id), time_bucket('1 hour', id, INTERVAL '5 min'), time_bucket('1 day', id, 'Asia/Tokyo'),
    time_bucket('1 hour', id, origin => '2024-01-01 00:10'), count(*) FROM events GROUP BY 1, 2, 3, 4;
--> 2024-03-15 12:00:00+00|2024-03-15 12:05:00+00|2024-03-14 15:00:00+00|2024-03-15 12:10:00+00|2
SELECT time_bucket('1 hour', gen_random_uuid());
--> error 22023
SELECT time_bucket('1 hour', '2024-03-15 12:34');
--> 2024-03-15 12:00:00+00
