-- Policies and jobs. They come last, since retention would drop rows that are still to be checked or aggregated.
, jobs AS (
    -- A policy of a continuous aggregate names the view or its store, depending on TimescaleDB's version.
    SELECT coalesce((SELECT rel FROM aggregates WHERE store = named), named) AS rel, j.*,
           proc_schema ~ '^_timescaledb' AS is_policy,
           concat_ws(', ', format('schedule_interval => INTERVAL %L', schedule_interval),
                     'initial_start => TIMESTAMPTZ ' || quote_literal(initial_start),
                     'timezone => ' || quote_literal(timezone)) AS schedule
    FROM given
    CROSS JOIN jsonb_to_recordset(input->'jobs') j (
        job_id integer, schedule_interval text, max_runtime text, max_retries integer, retry_period text,
        proc_schema text, proc_name text, scheduled boolean, fixed_schedule boolean, config jsonb,
        initial_start timestamptz, hypertable_schema text, hypertable_name text, check_schema text, check_name text)
    LEFT JOIN jsonb_to_recordset(input->'bgw_job') zones (id integer, timezone text) ON id = job_id,
    to_regclass(quote_ident(hypertable_schema) || '.' || quote_ident(hypertable_name)) named
),
additions AS (
    SELECT job_id,
           format('%s(%L, %s, if_not_exists => true)',
                  CASE proc_name WHEN 'policy_refresh_continuous_aggregate' THEN 'add_continuous_aggregate_policy'
                  ELSE quote_ident(format('add_%s_policy', replace(proc_name, 'policy_', ''))) END,
                  rel,
                  CASE proc_name WHEN 'policy_reorder' THEN quote_literal(config->>'index_name')
                  ELSE concat_ws(', ', bounds, schedule) END) AS addition
    FROM jobs JOIN relations USING (rel), LATERAL (
        SELECT string_agg(key || ' => ' || CASE jsonb_typeof(value) WHEN 'number' THEN value::text WHEN 'null' THEN 'NULL'
                                           ELSE format('INTERVAL %L', value #>> '{}') END, ', ' ORDER BY key DESC) AS bounds
        FROM jsonb_each(config)
        WHERE key IN ('drop_after', 'drop_created_before', 'compress_after', 'compress_created_before', 'start_offset',
                      'end_offset')) arguments
    WHERE is_policy
    UNION ALL
    SELECT job_id,
           format('add_job(%L, %s)', format('%I.%I', proc_schema, proc_name), concat_ws(', ', schedule,
                  'config => ' || quote_literal(config), 'fixed_schedule => ' || coalesce(fixed_schedule, false),
                  'scheduled => ' || scheduled,
                  'check_config => ' || quote_literal(quote_ident(check_schema) || '.' || quote_ident(check_name))))
    FROM jobs WHERE proc_schema IN (SELECT nspname FROM schemas)
)
SELECT format(E'SELECT %s;\n'
              'SELECT alter_job(job, max_runtime => INTERVAL %L, max_retries => %s, retry_period => INTERVAL %L) '
              'FROM (SELECT max(job_id) AS job FROM timescaledb_information.jobs WHERE proc_name = %L) added',
              addition, max_runtime, max_retries, retry_period, proc_name) AS statement,
       addition,
       is_policy AND NOT scheduled AS is_paused_policy
FROM jobs JOIN additions USING (job_id)
ORDER BY job_id
