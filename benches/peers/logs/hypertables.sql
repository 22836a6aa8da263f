SELECT create_hypertable('logs', 'time');
ALTER TABLE logs SET (timescaledb.compress);
