-- A fleet of 500 trucks, with the twelve questions of TSBS's IoT case in other words.
--: peers duckdb
--: schema
CREATE TABLE trucks (id int PRIMARY KEY, name text, fleet text, driver text, model text, capacity float8, nominal float8);
CREATE TABLE positions (time timestamptz NOT NULL, truck int NOT NULL, latitude float8, longitude float8, speed float8, consumption float8);
CREATE TABLE diagnostics (time timestamptz NOT NULL, truck int NOT NULL, fuel float8, cargo float8, status float8)
--: schema hypertables @meridian
SELECT create_hypertable('positions', 'time', chunk_time_interval => INTERVAL '12 hours'), create_hypertable('diagnostics', 'time', chunk_time_interval => INTERVAL '12 hours');

ALTER TABLE positions SET (timescaledb.compress, timescaledb.compress_segmentby = 'truck');

ALTER TABLE diagnostics SET (timescaledb.compress, timescaledb.compress_segmentby = 'truck')
--: rows trucks
SELECT i, 'truck_' || i, ['North', 'South', 'East', 'West'][1 + i % 4], 'driver_' || pick(i, 1, 40), 'model_' || i % 3, 1500 + 1750 * (i % 3), 12 + 3 * (i % 3) FROM range(500) AS r (i)
--: rows positions
SELECT ago(({1600} - t) * 60000), k, round(40 + k / 100 + sin(t / 200 + k), 5), round(9 + k / 90 + cos(t / 300 + k), 5),
       CASE WHEN u(t // 30 * 500 + k, 2) < 0.3 THEN 0 ELSE pick(i, 3, 100) END, round(10 + 15 * u(i, 4), 1)
FROM (SELECT i, i // 500 AS t, i % 500 AS k FROM range({800000}) AS r (i))
--: rows diagnostics
SELECT ago(({1600} - t) * 60000), k, round(1 - (t + k * 7) % 300 / 300, 2), pick(t // 200 * 500 + k, 5, 5000), CASE WHEN u(t // 20 * 500 + k, 6) < 0.1 THEN 0 ELSE 1 + pick(i, 7, 4) END
FROM (SELECT i, i // 500 AS t, i % 500 AS k FROM range({800000}) AS r (i))
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('positions') c;

SELECT count(compress_chunk(c)) FROM show_chunks('diagnostics') c
--: query last location
SELECT t.name, t.driver, p.latitude, p.longitude FROM trucks t
JOIN LATERAL (SELECT latitude, longitude FROM positions WHERE truck = t.id ORDER BY time DESC LIMIT 1) p ON true WHERE t.fleet = 'South'
--: query low fuel
SELECT t.name, d.fuel FROM trucks t JOIN LATERAL (SELECT fuel FROM diagnostics WHERE truck = t.id ORDER BY time DESC LIMIT 1) d ON true WHERE t.fleet = 'South' AND d.fuel < 0.1
--: query high load
SELECT t.name, d.cargo FROM trucks t JOIN LATERAL (SELECT cargo FROM diagnostics WHERE truck = t.id ORDER BY time DESC LIMIT 1) d ON true WHERE t.fleet = 'South' AND d.cargo / t.capacity > 0.9
--: query stationary trucks
SELECT t.name, t.driver FROM trucks t JOIN positions p ON p.truck = t.id
WHERE p.time >= '2024-06-30 23:30' AND p.time < '2024-06-30 23:40' AND t.fleet = 'West' GROUP BY 1, 2 HAVING avg(p.speed) < 1
--: query long sessions
SELECT t.name, t.driver FROM trucks t JOIN LATERAL (
    SELECT time_bucket('10 minutes', time) AS b, truck FROM positions WHERE time >= '2024-06-30 20:00' GROUP BY b, truck HAVING avg(speed) > 1 ORDER BY b, truck
) p ON p.truck = t.id WHERE t.fleet = 'West' GROUP BY 1, 2 HAVING count(p.b) > 12
--: query long days
SELECT t.name, t.driver FROM trucks t JOIN LATERAL (
    SELECT time_bucket('10 minutes', time) AS b, truck FROM positions WHERE time >= '2024-06-30' GROUP BY b, truck HAVING avg(speed) > 1 ORDER BY b, truck
) p ON p.truck = t.id WHERE t.fleet = 'West' GROUP BY 1, 2 HAVING count(p.b) > 10
--: query consumption against the nominal one
SELECT t.fleet, avg(p.consumption), avg(t.nominal) FROM trucks t JOIN LATERAL (SELECT consumption FROM positions WHERE truck = t.id AND speed > 1) p ON true GROUP BY t.fleet
--: query daily driving time
WITH moving AS (SELECT time_bucket('10 minutes', time) AS b, truck FROM positions GROUP BY b, truck HAVING avg(speed) > 1),
days AS (SELECT time_bucket('24 hours', b) AS day, truck, count(*) / 6.0 AS hours FROM moving GROUP BY day, truck)
SELECT t.fleet, t.name, t.driver, avg(d.hours) FROM days d JOIN trucks t ON t.id = d.truck GROUP BY 1, 2, 3
--: query length of sessions
WITH states AS (SELECT truck, time_bucket('10 minutes', time) AS b, avg(speed) > 5 AS drives FROM positions GROUP BY truck, b),
changes AS (SELECT truck, b, lead(b) OVER (PARTITION BY truck ORDER BY b) AS stop, drives
            FROM (SELECT *, lag(drives) OVER (PARTITION BY truck ORDER BY b) AS drove FROM states) s WHERE drives <> drove)
SELECT t.name, time_bucket('24 hours', c.b) AS day, avg(extract(epoch FROM c.stop - c.b)) FROM trucks t JOIN changes c ON c.truck = t.id WHERE c.drives GROUP BY t.name, day
--: query average load
SELECT t.fleet, t.model, t.capacity, avg(d.cargo / t.capacity) FROM trucks t JOIN (SELECT truck, avg(cargo) AS cargo FROM diagnostics GROUP BY truck) d ON d.truck = t.id GROUP BY 1, 2, 3
--: query daily activity
SELECT t.fleet, t.model, d.day, sum(d.n) / 144.0 FROM trucks t JOIN (
    SELECT time_bucket('24 hours', time) AS day, time_bucket('10 minutes', time) AS b, truck, count(*) AS n FROM diagnostics GROUP BY day, b, truck HAVING avg(status) < 1
) d ON d.truck = t.id GROUP BY 1, 2, 3
--: query breakdowns
WITH states AS (SELECT time_bucket('10 minutes', time) AS b, truck, count(*) FILTER (WHERE status = 0) * 2 >= count(*) AS is_down FROM diagnostics GROUP BY b, truck),
pairs AS (SELECT truck, is_down, lead(is_down) OVER (PARTITION BY truck ORDER BY b) AS goes_down FROM states)
SELECT t.model, count(*) FROM trucks t JOIN pairs p ON p.truck = t.id WHERE NOT p.is_down AND p.goes_down GROUP BY t.model
--: query both tables by truck and time
SELECT p.truck, avg(p.consumption / (d.cargo + 1)) FROM positions p JOIN diagnostics d ON d.truck = p.truck AND d.time = p.time GROUP BY p.truck
