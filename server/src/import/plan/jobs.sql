-- Policies and jobs. They come last, since retention would drop rows that are still to be checked or aggregated.
-- A policy is added as a job that names its table, so that it keeps its whole configuration, and can begin paused.
SELECT format('SELECT alter_job(add_job(%L, %s), max_runtime => INTERVAL %L, max_retries => %s, '
              'retry_period => INTERVAL %L) /* job %s */',
              CASE WHEN is_policy THEN proc_name ELSE format('%I.%I', proc_schema, proc_name) END,
              concat_ws(', ', format('INTERVAL %L', schedule_interval),
                        'config => ' || quote_literal(CASE WHEN is_policy THEN config || jsonb_build_object(
                            CASE WHEN config ? 'mat_hypertable_id' THEN 'mat_hypertable_id' ELSE 'hypertable_id' END,
                            rel::text) ELSE config END),
                        'initial_start => TIMESTAMPTZ ' || quote_literal(initial_start),
                        'timezone => ' || quote_literal(timezone),
                        'fixed_schedule => ' || coalesce(fixed_schedule, false),
                        'scheduled => ' || is_running,
                        CASE WHEN NOT is_policy
                        THEN 'job_name => ' || quote_literal(regexp_replace(application_name, ' \[\d+\]$', '')) END,
                        CASE WHEN NOT is_policy
                        THEN 'check_config => '
                             || quote_literal(quote_ident(check_schema) || '.' || quote_ident(check_name)) END),
              max_runtime, max_retries, retry_period, job_id) AS statement,
       -- A follower starts these two kinds of policies, but no job that could delete or add rows.
       CASE WHEN is_policy AND proc_name IN ('policy_compression', 'policy_refresh_continuous_aggregate')
            THEN format('SELECT remove_%s_policy(%L, true) WHERE to_regclass(%2$L) IS NOT NULL',
                        regexp_replace(proc_name, '^policy_(refresh_)?', ''), rel) END AS undo,
       rel::text AS relation,
       CASE WHEN NOT is_running THEN concat_ws(' of ', proc_name, rel) END AS paused,
       (SELECT quote_ident(rolname) FROM user_jobs u JOIN owners ON oid = owner_id WHERE u.job_id = jobs.job_id) AS role
FROM jobs
WHERE CASE WHEN is_policy THEN rel IN (SELECT rel FROM relations) ELSE job_id IN (SELECT job_id FROM user_jobs) END
ORDER BY job_id
