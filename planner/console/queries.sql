-- The queries of the console's page, each below its name. They run as the role that has logged in.
-- The catalogs are open to all roles, so the lists leave out the tables and jobs that the role cannot use.

-- view: whoami
SELECT current_user AS role, current_database() AS database,
       current_setting('is_superuser')::bool AS is_superuser, pg_has_role('pg_monitor', 'usage') AS sees_statements,
       (SELECT json_agg(datname ORDER BY datname) FROM pg_database WHERE datallowconn AND NOT datistemplate) AS databases

-- view: safety
SELECT *, now() AS now
FROM meridian_information.safety,
     (SELECT count(*) FILTER (WHERE role = 'data') AS data_nodes,
             count(*) FILTER (WHERE role = 'data' AND state IN ('down', 'unavailable')) AS data_down,
             max(node_name) FILTER (WHERE state = 'slow') AS slow_node,
             count(*) FILTER (WHERE role = 'access') AS access_nodes,
             count(*) FILTER (WHERE role = 'access' AND state IN ('down', 'unavailable')) AS access_down
      FROM meridian_information.nodes) n,
     (SELECT count(*) AS jobs, count(*) FILTER (WHERE s.last_run_status = 'Failed') AS failing_jobs
      FROM timescaledb_information.jobs j LEFT JOIN timescaledb_information.job_stats s USING (job_id)
      WHERE pg_has_role(j.owner, 'member')) j

-- view: nodes
SELECT n.node_id, n.node_name, n.role, n.state, n.zone, n.chunks, n.last_copies, l.version, l.started,
       CASE WHEN pg_has_role('pg_monitor', 'usage') THEN n.address END AS address,
       CASE WHEN pg_has_role('pg_monitor', 'usage') THEN l.disk_free_bytes END AS disk_free_bytes,
       l.cores, l.cpu_seconds, l.memory_bytes, l.disk_bytes, l.statements, l.rows_written,
       l.rows_read, l.certificate_expires, extract(epoch FROM now()) AS now
FROM meridian_information.nodes n LEFT JOIN meridian_information.node_load l USING (node_id)
ORDER BY n.role, n.node_name

-- view: history
SELECT time, rows_inserted_per_second, statements_per_second, p50_ms, p99_ms
FROM meridian_information.load_history ORDER BY time

-- view: moves
SELECT table_schema, table_name, chunk_id, reason, state, array_to_string(from_nodes, ', ') AS from_nodes,
       array_to_string(to_nodes, ', ') AS to_nodes, bytes_done, bytes_total, count(*) OVER () AS count
FROM meridian_information.moves
WHERE (table_schema, table_name) IN (
    SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE has_schema_privilege(n.oid, 'usage') AND has_table_privilege(c.oid, 'select, insert, update, delete'))
ORDER BY state <> 'running', chunk_id LIMIT 8

-- view: hypertables
SELECT h.hypertable_schema AS schema, h.hypertable_name AS name, h.num_chunks, h.replication_factor,
       h.compression_enabled, l.rows_written, l.rows_read
FROM timescaledb_information.hypertables h
LEFT JOIN (SELECT table_schema, table_name, sum(rows_written) AS rows_written, sum(rows_read) AS rows_read
           FROM meridian_information.table_load GROUP BY 1, 2) l
       ON l.table_schema = h.hypertable_schema AND l.table_name = h.hypertable_name
WHERE (h.hypertable_schema, h.hypertable_name) IN (
    SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE has_schema_privilege(n.oid, 'usage') AND has_table_privilege(c.oid, 'select, insert, update, delete'))
ORDER BY 1, 2

-- view: size
SELECT hypertable_size(format('%I.%I', $1, $2)) AS bytes, approximate_row_count(format('%I.%I', $1, $2)) AS rows,
       sum(number_compressed_chunks) AS compressed
FROM hypertable_compression_stats(format('%I.%I', $1, $2))

-- view: plain_row
-- The mean size of the newest rows in PostgreSQL, where each has a header of 24 bytes and a pointer of 4.
SELECT format('SELECT 28 + avg(%s) AS bytes FROM (SELECT * FROM %I.%I ORDER BY %I DESC LIMIT 1000) newest',
              string_agg(CASE WHEN attlen > 0 THEN format('%s * (%I IS NOT NULL)::int', attlen, attname)
                              WHEN atttypid = 'bytea'::regtype THEN format('coalesce(length(%I) + 1, 0)', attname)
                              ELSE format('coalesce(octet_length(%I::text) + 1, 0)', attname) END, ' + '),
              $1, $2, column_name)
FROM timescaledb_information.dimensions, pg_attribute
WHERE hypertable_schema = $1 AND hypertable_name = $2 AND dimension_number = 1
  AND attrelid = format('%I.%I', $1, $2)::regclass AND attnum > 0 AND NOT attisdropped
  AND NOT row_security_active(format('%I.%I', $1, $2))
GROUP BY column_name
\gexec

-- view: chunks
SELECT c.chunk_name, c.range_start, c.range_end, c.range_start_integer, c.range_end_integer, p.primary_node,
       to_json(p.in_sync) AS in_sync, to_json(p.followers) AS followers, p.live_copies, p.replication_factor
FROM timescaledb_information.chunks c JOIN meridian_information.placement p ON p.chunk_name = c.chunk_name
WHERE c.hypertable_schema = $1 AND c.hypertable_name = $2
ORDER BY c.range_start DESC, c.range_start_integer DESC, p.slot LIMIT 2000

-- view: compressed
SELECT chunk_name FROM chunk_compression_stats(format('%I.%I', $1, $2)) WHERE compression_status = 'Compressed'

-- view: tiered
SELECT table_schema AS schema, table_name AS name, count(*) AS chunks, sum(tiered_bytes) AS bytes
FROM meridian_information.tiered_chunks GROUP BY 1, 2

-- view: tiered_chunks
SELECT chunk_name FROM meridian_information.tiered_chunks WHERE table_schema = $1 AND table_name = $2

-- view: aggregates
SELECT a.view_schema AS schema, a.view_name AS name, a.hypertable_schema AS source_schema,
       a.hypertable_name AS source_name, coalesce(below.view_name, a.hypertable_name) AS source, a.materialized_only,
       w.watermark, w.watermark_integer, p.schedule_interval, p.last_refresh, p.has_failed, now() AS now
FROM timescaledb_information.continuous_aggregates a
JOIN meridian_information.watermarks w ON w.view_schema = a.view_schema AND w.view_name = a.view_name
LEFT JOIN timescaledb_information.continuous_aggregates below
       ON below.materialization_hypertable_schema = a.hypertable_schema
      AND below.materialization_hypertable_name = a.hypertable_name
LEFT JOIN (SELECT j.hypertable_schema, j.hypertable_name, min(j.schedule_interval) AS schedule_interval,
                  max(s.last_successful_finish) AS last_refresh, bool_or(s.last_run_status = 'Failed') AS has_failed
           FROM timescaledb_information.jobs j LEFT JOIN timescaledb_information.job_stats s USING (job_id)
           WHERE j.proc_name = 'policy_refresh_continuous_aggregate' GROUP BY 1, 2) p
       ON p.hypertable_schema = a.materialization_hypertable_schema
      AND p.hypertable_name = a.materialization_hypertable_name
WHERE (a.view_schema, a.view_name) IN (
    SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE has_schema_privilege(n.oid, 'usage') AND has_table_privilege(c.oid, 'select, insert, update, delete'))
ORDER BY 1, 2

-- view: newest
SELECT format('SELECT max(%I) AS newest FROM %I.%I', column_name, $1, $2)
FROM timescaledb_information.dimensions
WHERE hypertable_schema = $1 AND hypertable_name = $2 AND dimension_number = 1
  -- A policy is its owner's code, which a look at a page must not run.
  AND NOT row_security_active(format('%I.%I', $1, $2))
\gexec

-- view: data_nodes
SELECT node_name, state FROM meridian_information.nodes WHERE role = 'data' ORDER BY 1

-- view: running
SELECT pid, usename, datname, application_name, client_addr, state, query,
       extract(epoch FROM clock_timestamp() - query_start) * 1000 AS ms
FROM pg_stat_activity WHERE state <> 'idle' AND pid <> pg_backend_pid() ORDER BY query_start LIMIT 100

-- view: cancel
SELECT pg_cancel_backend($1::int) AS is_sent

-- view: costly
SELECT *, total_ms / sum(total_ms) OVER () AS share
FROM meridian_information.statements WHERE queryid IS NOT NULL ORDER BY total_ms DESC LIMIT 50

-- view: jobs
SELECT j.job_id, j.application_name, j.proc_name, j.schedule_interval,
       coalesce(a.view_name, j.hypertable_name) AS hypertable_name, s.job_status,
       s.last_run_status, s.last_run_started_at, s.next_start, s.total_runs, s.total_failures, now() AS now
FROM timescaledb_information.jobs j LEFT JOIN timescaledb_information.job_stats s USING (job_id)
LEFT JOIN timescaledb_information.continuous_aggregates a
       ON a.materialization_hypertable_schema = j.hypertable_schema
      AND a.materialization_hypertable_name = j.hypertable_name
WHERE pg_has_role(j.owner, 'member')
ORDER BY 1

-- view: job_errors
SELECT job_id, proc_name, finish_time, sqlerrcode, err_message, now() AS now
FROM timescaledb_information.job_errors ORDER BY finish_time DESC LIMIT 50

-- view: schema
SELECT n.nspname AS schema, c.relname AS name, format('%I.%I', n.nspname, c.relname) AS quoted,
       quote_ident(c.relname) AS quoted_name, pg_table_is_visible(c.oid) AS is_visible,
       json_agg(json_build_array(a.attname, quote_ident(a.attname), format_type(a.atttypid, a.atttypmod))
                ORDER BY a.attnum) AS columns
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
WHERE c.relkind IN ('r', 'v', 'm', 'p') AND a.attnum > 0 AND NOT a.attisdropped
  AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'timescaledb_experimental')
  AND n.nspname NOT IN ('_timescaledb_internal', '_timescaledb_catalog')
  AND c.relname NOT LIKE '\_loaded\_by\_%'
  AND (n.nspname LIKE '%\_information' OR has_schema_privilege(n.oid, 'usage')
       AND has_table_privilege(c.oid, 'select, insert, update, delete'))
GROUP BY 1, 2, 3, 4, 5 ORDER BY n.nspname <> current_schema(), n.nspname LIKE '%\_information', 1, 2

-- view: may_load_demo
SELECT coalesce(has_schema_privilege(current_schema(), 'create'), false) AND NOT pg_is_in_recovery() AND NOT EXISTS (
    SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p') AND c.relname NOT LIKE '\_loaded\_by\_%'
      AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND n.nspname NOT LIKE '\_timescaledb\_%') AS may_load
