SELECT create_hypertable('orders', 'o_orderdate', chunk_time_interval => interval '365 days');
SELECT create_hypertable('lineitem', 'l_shipdate', chunk_time_interval => interval '365 days');
ALTER TABLE orders SET (timescaledb.compress);
ALTER TABLE lineitem SET (timescaledb.compress);
