-- The settings that sessions of the database begin with. Those of a role hold only in the target's database.
, stored AS (
    SELECT setrole AS role, (setdatabase <> 0)::int AS rank, split_part(pair, '=', 1) AS name,
           substr(pair, strpos(pair, '=') + 1) AS value
    FROM pg_db_role_setting, unnest(setconfig) pair
    WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
),
settings AS (
    SELECT DISTINCT ON (role, lower(name)) role, name, value FROM (
        TABLE stored
        UNION ALL
        -- The server's configuration changes answers too. A setting of the reading role hides it.
        SELECT 0, -1, name, reset_val FROM pg_settings
        JOIN (VALUES ('TimeZone', '{UTC,Etc/UTC,GMT}'::text[]), ('DateStyle', ARRAY['ISO, MDY']),
                     ('IntervalStyle', '{postgres}'), ('search_path', ARRAY['"$user", public'])) d (name, usual) USING (name)
        WHERE reset_val <> ALL (usual)
          AND name NOT IN (SELECT name FROM stored WHERE role = (SELECT oid FROM pg_roles WHERE rolname = session_user))
    ) ranked ORDER BY role, lower(name), rank DESC
)
SELECT format('%s RESET %I', head, name) AS undo,
       format('%s SET %I TO %s', head, name,
              CASE WHEN name <> 'search_path' THEN quote_literal(value)
              ELSE (SELECT coalesce(string_agg(quote_literal(coalesce(replace(part[1], '""', '"'), lower(part[2]))),
                                               ', ' ORDER BY place), '''''')
                    FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^\s,"][^\s,]*)', 'g')
                         WITH ORDINALITY parts (part, place)) END) AS statement,
       CASE WHEN name IN ('role', 'session_authorization') THEN 'a session of Meridian begins as its login'
            WHEN name = 'default_transaction_read_only' AND role = 0 THEN 'it may only serve to stop the source''s writers'
       END AS why_left_out
FROM settings, given,
     format('ALTER %s %I', CASE role WHEN 0 THEN 'DATABASE' ELSE format('ROLE %s IN DATABASE', role::regrole) END,
            input->>'target_database') head
ORDER BY role <> 0, statement
