-- Trades and quotes of 200 symbols, a few of which have most rows. `amount` is a numeric without a precision.
--: peers duckdb
--: schema +postgresql
CREATE TABLE trades (time timestamptz NOT NULL, symbol text NOT NULL, price numeric(12, 4), size int, venue text, amount numeric);
CREATE TABLE quotes (time timestamptz NOT NULL, symbol text NOT NULL, bid float8, ask float8)
--: schema @duckdb
CREATE TABLE trades (time timestamptz NOT NULL, symbol text NOT NULL, price numeric(12, 4), size int, venue text, amount numeric(18, 6));
CREATE TABLE quotes (time timestamptz NOT NULL, symbol text NOT NULL, bid float8, ask float8)
--: schema @clickhouse
CREATE TABLE trades (time DateTime64(3), symbol LowCardinality(String), price Decimal(12, 4), size Int32, venue LowCardinality(String), amount Decimal(18, 6)) ORDER BY (symbol, time);

CREATE TABLE quotes (time DateTime64(3), symbol LowCardinality(String), bid Float64, ask Float64) ORDER BY (symbol, time)
--: schema hypertables @meridian
SELECT create_hypertable('trades', 'time'), create_hypertable('quotes', 'time');

ALTER TABLE trades SET (timescaledb.compress, timescaledb.compress_segmentby = 'symbol');

ALTER TABLE quotes SET (timescaledb.compress, timescaledb.compress_segmentby = 'symbol')
--: rows trades
SELECT ago(({600000} - i) * 100), 'S' || s, (20 + s + 5 * sin(i / 50000 + s) + u(i, 2))::DECIMAL(12, 2), 1 + pick(i, 3, 50) * 10,
       'V' || pick(i, 4, 6), (u(i, 5) * 30)::DECIMAL(18, 6)
FROM (SELECT i, floor(200 * u(i, 1) ^ 3)::INT AS s FROM range({600000}) AS r (i))
--: rows quotes
SELECT ago(({1200000} - i) * 50 + 7), 'S' || s, round(b, 2), round(b + 0.01 + u(i, 8) / 10, 2)
FROM (SELECT i, s, 20 + s + 5 * sin(i / 100000 + s) + u(i, 7) AS b FROM (SELECT i, floor(200 * u(i, 6) ^ 3)::INT AS s FROM range({1200000}) AS r (i)))
--: loaded @meridian
SELECT count(compress_chunk(c)) FROM show_chunks('trades') c;

SELECT count(compress_chunk(c)) FROM show_chunks('quotes') c
--: loaded @clickhouse
OPTIMIZE TABLE trades FINAL;

OPTIMIZE TABLE quotes FINAL
--: loaded @postgresql
CREATE INDEX ON quotes (symbol, time); CREATE INDEX ON trades (symbol, time);

VACUUM ANALYZE
--: query candles of all symbols +clickhouse
SELECT time_bucket('15 minutes', time) AS b, symbol, first(price, time), max(price), min(price), last(price, time), sum(size) FROM trades GROUP BY b, symbol
--: query candles of one symbol +clickhouse
SELECT time_bucket('1 minute', time) AS b, first(price, time), max(price), min(price), last(price, time), sum(size) FROM trades WHERE symbol = 'S0' GROUP BY b ORDER BY b
--: query candlestick_agg
SELECT b, symbol, open(c), high(c), low(c), close(c), vwap(c)
FROM (SELECT time_bucket('1 hour', time) AS b, symbol, candlestick_agg(time, price, size) AS c FROM trades GROUP BY b, symbol) AS t
--: query candlestick_agg @duckdb
SELECT time_bucket('1 hour', time) AS b, symbol, first(price, time), max(price), min(price), last(price, time), sum(price * size) / sum(size) FROM trades GROUP BY b, symbol
--: query weighted price by venue
SELECT symbol, venue, sum(price * size) / sum(size) FROM trades GROUP BY symbol, venue
--: query plain numeric: sum and average +postgresql +clickhouse
SELECT symbol, sum(amount), avg(amount), max(amount) FROM trades GROUP BY symbol
--: query plain numeric: product and filter +postgresql
SELECT venue, sum(amount * price) FROM trades WHERE amount > 10 GROUP BY venue
--: query numeric: deviation +postgresql
SELECT symbol, stddev(price) FROM trades GROUP BY symbol
--: query numeric: returns of one symbol +postgresql
SELECT stddev(r), avg(abs(r)) FROM (SELECT price / lag(price) OVER (ORDER BY time) - 1 AS r FROM trades WHERE symbol = 'S0') AS t
--: query numeric: log returns of a symbol +postgresql
SELECT stddev(r) FROM (SELECT ln(price / lag(price) OVER (ORDER BY time)) AS r FROM trades WHERE symbol = 'S3') AS t
--: query as-of join of all trades
SELECT t.venue, avg(q.ask - q.bid), count(*) FROM trades t
JOIN LATERAL (SELECT bid, ask FROM quotes q WHERE q.symbol = t.symbol AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true GROUP BY t.venue
--: query as-of join of all trades @duckdb @clickhouse
SELECT t.venue, avg(q.ask - q.bid), count(*) FROM trades t ASOF JOIN quotes q ON q.symbol = t.symbol AND q.time <= t.time GROUP BY t.venue
--: query as-of join of the last minute +postgresql
SELECT t.time, t.symbol, q.bid FROM trades t
JOIN LATERAL (SELECT bid FROM quotes q WHERE q.symbol = t.symbol AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.time > '2024-06-30 23:59'
--: query as-of join of the last minute @duckdb
SELECT t.time, t.symbol, q.bid FROM trades t ASOF JOIN quotes q ON q.symbol = t.symbol AND q.time <= t.time WHERE t.time > '2024-06-30 23:59'
--: query as-of join across symbols +postgresql -duckdb
SELECT count(*), avg(q.bid) FROM trades t
JOIN LATERAL (SELECT bid FROM quotes q WHERE q.symbol = 'S0' AND q.time <= t.time ORDER BY q.time DESC LIMIT 1) q ON true WHERE t.symbol = 'S5'
--: query last ten trades of each symbol +postgresql
SELECT t.time, s.symbol, t.price FROM (SELECT 'S' || n AS symbol FROM generate_series(0, 199) AS g (n)) s,
LATERAL (SELECT time, price FROM trades WHERE symbol = s.symbol ORDER BY time DESC LIMIT 10) t
--: query moving average of 20 trades +postgresql
SELECT symbol, max(m) FROM (SELECT symbol, avg(price) OVER (PARTITION BY symbol ORDER BY time ROWS 19 PRECEDING) AS m FROM trades) AS t GROUP BY symbol
--: query volume of the last five minutes
SELECT symbol, max(m) FROM (SELECT symbol, sum(size) OVER (PARTITION BY symbol ORDER BY time RANGE INTERVAL '5 minutes' PRECEDING) AS m FROM trades) AS t GROUP BY symbol
--: query Bollinger bands of one symbol
SELECT count(*) FROM (SELECT bid, avg(bid) OVER w AS m, stddev(bid) OVER w AS s FROM quotes WHERE symbol = 'S0' WINDOW w AS (ORDER BY time ROWS 199 PRECEDING)) AS t WHERE bid > m + 1.5 * s
--: query greatest drawdown
SELECT symbol, min(bid / peak) FROM (SELECT symbol, bid, max(bid) OVER (PARTITION BY symbol ORDER BY time) AS peak FROM quotes) AS t GROUP BY symbol
--: query three largest trades of each symbol
SELECT symbol, size FROM (SELECT symbol, size, row_number() OVER (PARTITION BY symbol ORDER BY size DESC, time) AS n FROM trades) AS t WHERE n <= 3
--: query median price
SELECT symbol, percentile_cont(0.5) WITHIN GROUP (ORDER BY price::float8) FROM trades GROUP BY symbol
