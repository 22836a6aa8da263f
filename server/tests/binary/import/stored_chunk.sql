-- Follows live_chunks.sql. It moves the last stored bucket of the aggregate daily into a chunk.
SET search_path = _timescaledb_internal;
CREATE TABLE _hyper_3_9_chunk () INHERITS (_materialized_hypertable_3);
WITH moved AS (DELETE FROM _materialized_hypertable_3 WHERE day = '2024-01-01Z' RETURNING *)
INSERT INTO _hyper_3_9_chunk TABLE moved;
RESET search_path;

INSERT INTO _timescaledb_catalog.chunk VALUES (9, 3, '_timescaledb_internal', '_hyper_3_9_chunk', NULL);
INSERT INTO _timescaledb_catalog.dimension_slice VALUES (9, 3, 1704067200000000, 1704931200000000);
INSERT INTO _timescaledb_catalog.chunk_constraint VALUES (9, 9);
INSERT INTO timescaledb_information.chunks VALUES ('_timescaledb_internal', '_materialized_hypertable_3',
    '_timescaledb_internal', '_hyper_3_9_chunk', '2024-01-01Z', '2024-01-11Z');
