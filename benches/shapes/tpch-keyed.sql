-- Follows tpch.sql, and gives its hypertables a space key with one to seven rows for each value.
--: schema hypertables @meridian
SELECT create_hypertable('orders', 'o_orderdate', 'o_orderkey', 4, chunk_time_interval => interval '365 days');

SELECT create_hypertable('lineitem', 'l_shipdate', 'l_orderkey', 4, chunk_time_interval => interval '365 days');

ALTER TABLE orders SET (timescaledb.compress, timescaledb.compress_segmentby = '');

ALTER TABLE lineitem SET (timescaledb.compress, timescaledb.compress_segmentby = '')
