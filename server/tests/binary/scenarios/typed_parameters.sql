-- A parameter of VALUES whose type is not its column's gets the cast of an assignment.
SET timezone = 'America/New_York';
CREATE TABLE t (id int, tz timestamptz, ts timestamp, d date, tm time, i int, s smallint, r real, n numeric(5,2), x text, a int[]);
PREPARE times(int, timestamp, timestamptz) AS INSERT INTO t (id, tz, ts, d, tm) VALUES ($1, $2, $3, $3, $3);
EXECUTE times(1, '2024-07-01 12:00', '2024-07-01 01:30Z');
EXECUTE times(2, NULL, NULL);
PREPARE mixed(date, timestamp, timestamptz) AS INSERT INTO t (id, tz) VALUES (3, $1), (4, $2), (5, $3), (6, '2024-01-01'), (7, now() - now() + $2), (8, $1);
EXECUTE mixed('2024-07-01', '2024-03-10 02:30', '2024-07-01 01:30Z');
PREPARE numbers(int, float8, numeric) AS INSERT INTO t (id, i, r, n, s) VALUES ($1, $2, $2, $3, $3);
EXECUTE numbers(9, 2.9, 2.5);
EXECUTE numbers(10, -3.5, -2.005);
EXECUTE numbers(11, 1e300, 1);
--> error 22003
EXECUTE numbers(12, 1e-300, 1);
--> error 22003
EXECUTE numbers(13, 1, 999.995);
--> error 22003
PREPARE narrow(bigint) AS INSERT INTO t (id, s) VALUES (14, $1);
EXECUTE narrow(40000);
--> error 22003
EXECUTE narrow(-5);
PREPARE written(float8, timestamp) AS INSERT INTO t (id, i, tz) VALUES (15, $1::int, $2::timestamptz);
EXECUTE written(2.9, '2024-07-01 12:00');
PREPARE texts(timestamp, interval, bytea, float8, uuid, bool) AS INSERT INTO t (id, x) VALUES (16, $1), (17, $2), (18, $3), (19, $4), (20, $5), (21, $6);
EXECUTE texts('2024-03-10 02:30', '2 days 01:00:00.6', 'ab', 1e15, 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', true);
PREPARE arrays(float8[]) AS INSERT INTO t (id, a) VALUES (22, $1);
EXECUTE arrays('{1.6,NULL,-2.7}');
SELECT * FROM t ORDER BY id;
CREATE TABLE docs (doc jsonb);
PREPARE doc(text) AS INSERT INTO docs VALUES ($1::jsonb);
EXECUTE doc('{"b":1,  "a":2, "b":3}');
EXECUTE doc('no JSON');
--> error 22P02
SELECT doc, doc = '{"a": 2, "b": 3}' FROM docs;
