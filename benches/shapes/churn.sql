-- Containers that are named by a UUID and live for 20 samples each. 2,000 are alive at a time.
--: peers duckdb
--: schema +postgresql
CREATE TABLE usage (time timestamptz NOT NULL, container uuid NOT NULL, pod text NOT NULL, cpu float8, memory bigint);
CREATE TABLE containers (id uuid PRIMARY KEY, team text, image text)
--: schema @clickhouse
CREATE TABLE usage (time DateTime64(3), container UUID, pod String, cpu Float64, memory Int64) ORDER BY (container, time);

CREATE TABLE containers (id UUID, team String, image String) ORDER BY id
--: schema hypertables @meridian
SELECT create_hypertable('usage', 'time', 'container', 4, chunk_time_interval => INTERVAL '1 day');

ALTER TABLE usage SET (timescaledb.compress, timescaledb.compress_segmentby = 'container')
--: rows usage
SELECT ago(({400} - t) * 900000), md5(c::text)::UUID, 'web-' || left(md5('p' || c), 14), round(u(i, 1) * 4, 3), 1000000 * (100 + pick(c, 2, 900) + t % 7)
FROM (SELECT i, i // 2000 AS t, ({400} - i // 2000 + i % 20) // 20 * 2000 + i % 2000 AS c FROM range({800000}) AS r (i))
--: rows containers
SELECT md5(c::text)::UUID, 'team-' || pick(c, 3, 30), 'image-' || pick(c, 4, 300) FROM range({40000} + 2000) AS r (c)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('usage') c
--: loaded @clickhouse
OPTIMIZE TABLE usage FINAL;

OPTIMIZE TABLE containers FINAL
--: loaded @postgresql
CREATE INDEX ON usage (container, time); CREATE INDEX ON usage (time);

VACUUM ANALYZE
--: query one container +postgresql +clickhouse
SELECT time, cpu FROM usage WHERE container = 'c4ca4238-a0b9-2382-0dcc-509a6f75849b' ORDER BY time
--: query the last half hour +postgresql +clickhouse
SELECT time, sum(cpu) FROM usage WHERE time >= '2024-06-30 23:30:00' GROUP BY time
--: query living containers by hour +clickhouse
SELECT time_bucket('1 hour', time) AS b, count(DISTINCT container) FROM usage GROUP BY b
--: query ten busiest containers +clickhouse
SELECT sum(cpu) AS s FROM usage GROUP BY container ORDER BY s DESC LIMIT 10
--: query ten busiest pods +clickhouse
SELECT sum(cpu) AS s FROM usage GROUP BY pod ORDER BY s DESC LIMIT 10
--: query lifetimes
SELECT avg(extract(epoch FROM gone - born)) FROM (SELECT min(time) AS born, max(time) AS gone FROM usage GROUP BY container) AS t
--: query usage by team and hour +clickhouse
SELECT time_bucket('1 hour', u.time) AS b, c.team, sum(u.cpu) FROM usage u JOIN containers c ON c.id = u.container GROUP BY b, c.team
--: query one image +postgresql +clickhouse
SELECT count(*), avg(u.cpu) FROM usage u JOIN containers c ON c.id = u.container WHERE c.image = 'image-7'
--: query last sample of each container
SELECT count(*), sum(cpu) FROM (SELECT DISTINCT ON (container) cpu FROM usage ORDER BY container, time DESC) AS t
--: query containers that have ended
SELECT count(*) FROM containers c WHERE NOT EXISTS (SELECT 1 FROM usage u WHERE u.container = c.id AND u.time >= '2024-06-30 23:30:00')
--: query changes of memory
SELECT sum(abs(d)) FROM (SELECT memory - lag(memory) OVER (PARTITION BY container ORDER BY time) AS d FROM usage) AS t
