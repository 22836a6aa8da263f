-- Page views of 50 sites with 100 columns, and a shop's orders with their items and their events.
--: peers duckdb
--: schema
CREATE TABLE views (
    time timestamptz NOT NULL, site int NOT NULL, day date NOT NULL, visitor bigint NOT NULL, address int NOT NULL, width smallint NOT NULL,
    is_reload smallint NOT NULL, engine smallint NOT NULL, url text NOT NULL, phrase text NOT NULL,
    {for 50: flag# smallint}, {for 30: count# int}, {for 10: label# text}
);

CREATE TABLE orders (id int PRIMARY KEY, customer int NOT NULL, country text NOT NULL, created date NOT NULL);

CREATE TABLE items (order_id int NOT NULL, product int NOT NULL, price numeric(10, 2) NOT NULL, quantity int NOT NULL);

CREATE TABLE order_events (time timestamptz NOT NULL, order_id int NOT NULL, kind text NOT NULL, processor text NOT NULL, rating float8)
--: schema hypertables @meridian
SELECT create_hypertable('views', 'time'), create_hypertable('order_events', 'time');

ALTER TABLE views SET (timescaledb.compress, timescaledb.compress_segmentby = 'site');

ALTER TABLE order_events SET (timescaledb.compress, timescaledb.compress_orderby = 'time')
--: rows views
SELECT time, floor(50 * u(i, 1) ^ 3)::INT, time::DATE, hash(pick(i, 2, 60000)) // 2, (hash(pick(i, 3, 150000)) % 2000000000)::INT, 800 + 80 * pick(i, 4, 15),
       (u(i, 5) < 0.1)::INT, CASE WHEN u(i, 6) < 0.05 THEN 1 + pick(i, 7, 20) ELSE 0 END,
       'https://' || CASE WHEN u(i, 8) < 0.001 THEN 'search' ELSE 'shop' END || '.example.org/catalog/' || md5(pick(i, 9, 80000)::TEXT) || '?page=' || pick(i, 10, 3),
       CASE WHEN u(i, 11) < 0.15 THEN 'how to find ' || md5(pick(i, 12, 20000)::TEXT) ELSE 'none' END,
       {for 50: (u(i, 20 + #) < 0.1)::INT}, {for 30: pick(i, 100 + #, 10 + 30 * #)}, {for 10: 'L' || pick(i, 200 + #, 5 + #)}
FROM (SELECT i, ago(({300000} - i) * 8000) AS time FROM range({300000}) AS r (i))
--: rows orders
SELECT i, pick(i, 1, 5000), 'C' || pick(i, 2, 30), ago(({50000} - i) * 48000)::DATE FROM range({50000}) AS r (i)
--: rows items
SELECT i // 4, pick(i, 1, 3000), (1 + 99 * u(i, 2))::DECIMAL(10, 2), 1 + pick(i, 3, 5) FROM range({200000}) AS r (i)
--: rows order_events
SELECT ago(({50000} - i // 10) * 48000 + (10 - i % 10) * 3600000), i // 10, ['created', 'paid', 'packed', 'departed', 'delivered'][1 + i % 10 // 2],
       'P' || pick(i, 1, 20), round(5 * u(i, 2), 1)
FROM range({500000}) AS r (i)
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('views') c;

SELECT count(compress_chunk(c)) FROM show_chunks('order_events') c
--: query sums and averages of integers
SELECT sum(engine), count(*), avg(width) FROM views
--: query average of a bigint
SELECT avg(visitor) FROM views
--: query sums of 40 expressions
SELECT {for 40: sum(width + #)} FROM views
--: query sums of 30 columns
SELECT {for 30: sum(count#)} FROM views
--: query first and last date
SELECT min(day), max(day) FROM views
--: query distinct long texts
SELECT count(DISTINCT url) FROM views
--: query distinct phrases
SELECT count(DISTINCT phrase) FROM views
--: query oldest ten rows with a word
SELECT * FROM views WHERE url LIKE '%search%' ORDER BY time LIMIT 10
--: query oldest ten phrases
SELECT phrase FROM views WHERE phrase <> 'none' ORDER BY time LIMIT 10
--: query top ten of many pairs
SELECT visitor, address, count(*) AS n, sum(is_reload), avg(width) FROM views GROUP BY visitor, address ORDER BY n DESC, visitor, address LIMIT 10
--: query EXISTS over a join
SELECT EXISTS (SELECT 1 FROM orders o JOIN order_events e ON e.order_id = o.id WHERE o.country = 'C3' AND e.kind = 'delivered')::int
--: query EXISTS for one customer
SELECT EXISTS (SELECT 1 FROM orders o JOIN order_events e ON e.order_id = o.id WHERE o.customer = 124 AND e.kind = 'delivered')::int
--: query top ten customers by events
SELECT o.customer, count(*) AS n FROM orders o JOIN order_events e ON e.order_id = o.id WHERE e.kind = 'delivered' GROUP BY o.customer ORDER BY n DESC, o.customer LIMIT 10
--: query top ten products of a week
SELECT i.product, sum(i.price * i.quantity) AS revenue FROM items i JOIN order_events e ON e.order_id = i.order_id
WHERE e.kind = 'delivered' AND e.time >= '2024-06-24' GROUP BY i.product ORDER BY revenue DESC, i.product LIMIT 10
--: query top ten countries by revenue
SELECT o.country, sum(i.price * i.quantity) AS revenue FROM orders o JOIN items i ON i.order_id = o.id JOIN order_events e ON e.order_id = o.id
WHERE e.kind = 'departed' AND e.processor = 'P3' GROUP BY o.country ORDER BY revenue DESC, o.country LIMIT 10
