-- Events with a payload of about 250 bytes of jsonb, which differs in each row.
--: peers duckdb postgresql
--: schema
CREATE TABLE events (time timestamptz NOT NULL, device int NOT NULL, payload jsonb)
--: schema hypertables @meridian
SELECT create_hypertable('events', 'time');

ALTER TABLE events SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')
--: rows events
SELECT ago(({200000} - i) * 300), i % 200, json_object('kind', 'kind_' || pick(i, 1, 12), 'temperature', round(15 + 20 * u(i, 2), 2), 'humidity', pick(i, 3, 100),
    'battery', round(u(i, 4), 2), 'firmware', '2.' || i % 200 % 7, 'session', md5((i // 900)::text), 'ok', u(i, 5) < 0.97, 'tags', ['t' || pick(i, 6, 9), 't' || pick(i, 7, 9)],
    'radio', json_object('rssi', -pick(i, 8, 90), 'gateway', 'gw-' || pick(i, 9, 40)), 'position', json_object('lat', round(48 + u(i, 10), 5), 'lon', round(11 + u(i, 11), 5)))
FROM range({200000}) AS r (i)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('events') c
--: loaded @postgresql
VACUUM ANALYZE
--: query one member by hour
SELECT time_bucket('1 hour', time) AS b, avg((payload ->> 'temperature')::float8) FROM events GROUP BY b
--: query five members
SELECT payload ->> 'kind' AS kind, avg((payload ->> 'temperature')::float8), max((payload ->> 'humidity')::int), min((payload ->> 'battery')::float8),
       avg((payload -> 'radio' ->> 'rssi')::int) FROM events GROUP BY kind
--: query a member as numeric
SELECT device, avg((payload ->> 'temperature')::numeric) FROM events GROUP BY device
--: query containment -duckdb
SELECT count(*) FROM events WHERE payload @> '{"kind": "kind_3", "radio": {"gateway": "gw-7"}}'
--: query existence of a key -duckdb
SELECT count(*) FROM events WHERE payload ? 'error'
--: query a path query -duckdb
SELECT count(*) FROM events WHERE payload @? '$.radio.rssi ? (@ < -80)'
--: query elements of an array -duckdb
SELECT tag, count(*) FROM events, jsonb_array_elements_text(payload -> 'tags') AS tag GROUP BY tag
--: query all keys -duckdb
SELECT key, count(*) FROM events, jsonb_each(payload) WHERE device < 50 GROUP BY key
--: query into a record -duckdb
SELECT r.kind, avg(r.temperature) FROM events, jsonb_to_record(payload) AS r (kind text, temperature float8) GROUP BY r.kind
--: query an answer as one document -duckdb
SELECT jsonb_array_length(jsonb_agg(jsonb_build_object('t', time, 'v', payload -> 'temperature') ORDER BY time)) FROM events WHERE device < 40
--: write set a member -duckdb
UPDATE events SET payload = jsonb_set(payload, '{firmware}', '"3.0"') WHERE device < 40
-- check
SELECT count(*) FROM events WHERE payload ->> 'firmware' = '3.0'
