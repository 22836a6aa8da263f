-- Short statements. Each `script` is one of pgbench, whose own tables exist already. An empty one is its built-in script.
--: peers postgresql
--: schema
CREATE TABLE points (time timestamptz NOT NULL, device int NOT NULL, value float8, PRIMARY KEY (device, time));

CREATE VIEW accounts AS SELECT aid, abalance FROM pgbench_accounts;

CREATE TYPE state AS ENUM ('on', 'off');

CREATE TABLE devices (id int PRIMARY KEY, name text, state state);

CREATE FUNCTION balance(a int) RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN (SELECT abalance FROM pgbench_accounts WHERE aid = a); END $$
--: schema hypertables @meridian
SELECT create_hypertable('points', 'time', 'device', 16)
--: schema rows
INSERT INTO points SELECT t, d, d FROM generate_series(timestamptz '2024-06-30', '2024-06-30 23:59', '1 minute') t, generate_series(1, 100) d;

INSERT INTO devices SELECT n, 'device ' || n, 'on' FROM generate_series(1, 100) n
--: loaded @meridian
CREATE MATERIALIZED VIEW hourly WITH (timescaledb.continuous) AS
SELECT time_bucket('1 hour', time) AS hour, device, avg(value) AS value FROM points GROUP BY hour, device;

ANALYZE
--: loaded @postgresql
CREATE TABLE hourly AS SELECT time_bucket('1 hour', time) AS hour, device, avg(value) AS value FROM points GROUP BY hour, device;

CREATE INDEX ON hourly (device, hour);

ANALYZE
--: script SELECT 1
SELECT 1
--: script look-up by key
\set a random(1, 200000)
SELECT abalance FROM pgbench_accounts WHERE aid = :a
--: script look-up through a view
\set a random(1, 200000)
SELECT abalance FROM accounts WHERE aid = :a
--: script look-up beside an enum column
\set d random(1, 100)
SELECT name FROM devices WHERE id = :d
--: script look-up through a function
\set a random(1, 200000)
SELECT balance(:a)
--: script look-up with a join
\set a random(1, 200000)
SELECT abalance, bbalance FROM pgbench_accounts JOIN pgbench_branches USING (bid) WHERE aid = :a
--: script a day of an aggregate
\set d random(1, 100)
SELECT hour, value FROM hourly WHERE device = :d AND hour >= '2024-06-30' ORDER BY hour
--: script last point of a device
\set d random(1, 100)
SELECT time, value FROM points WHERE device = :d ORDER BY time DESC LIMIT 1
--: script ten minutes of a device
\set d random(1, 100)
SELECT time, value FROM points WHERE device = :d AND time >= '2024-06-30 23:50' ORDER BY time
--: script INSERT with a key
\set d random(1000, 2000000000)
INSERT INTO points VALUES (now(), :d, 1.5)
--: script UPDATE by key
\set a random(1, 200000)
UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :a
--: script built-in script
