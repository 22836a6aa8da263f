-- Stored expressions keep their types under any search path.
CREATE SCHEMA rounder;
CREATE SCHEMA ledger;
SET search_path = ledger;
CREATE DOMAIN amount AS numeric(10,2);
CREATE DOMAIN rounder.amount AS numeric(10,0);
CREATE TYPE side AS ENUM ('left', 'right', 'none');
CREATE TABLE paid (a numeric, s side DEFAULT 'left'::side CHECK (s <> 'none'::side),
    g numeric GENERATED ALWAYS AS (a::amount) STORED);
CREATE UNIQUE INDEX ON paid (a) WHERE s = 'left'::side;
SELECT column_default FROM information_schema.columns WHERE table_name = 'paid' AND column_name = 's';
SET search_path = rounder;
INSERT INTO ledger.paid (a) VALUES (1.55) RETURNING *;
SELECT column_default FROM information_schema.columns WHERE table_name = 'paid' AND column_name = 's';
SET search_path = ledger;
INSERT INTO paid (a) VALUES (1.55) ON CONFLICT (a) WHERE s = 'left'::side DO NOTHING;

-- JSON has one form of dates.
SET datestyle = 'SQL, DMY';
SELECT to_jsonb(date '2024-03-04'), to_json(ARRAY[timestamp '2024-03-04 10:00']), jsonb_build_object('d', date '2024-03-04');
RESET datestyle;

-- Arrays are searched by the equality of their elements.
CREATE TYPE measured AS (n numeric);
SELECT a @> ARRAY[interval '24h'], a && ARRAY[interval '24h'], array_position(a, '24h', 2), array_positions(a, '24h'),
    array_remove(a, '24h'), array_replace(a, '24h', '1h'), array_remove(a, NULL)
    FROM (VALUES ('{1 day,NULL,1 day,2 days}'::interval[]), (NULL), ('{}'), ('{3h,24h}')) t (a);
SELECT '{0}'::float8[] @> '{-0}', ARRAY['1.0'::jsonb] <@ ARRAY['1'::jsonb], array_position(ARRAY['(1.0)'::measured], '(1)'::measured),
    array_remove(ARRAY['[1.0,2)'::numrange, '[3,4)'], '[1,2)'), ARRAY[NULL::measured] @> ARRAY[NULL::measured];

-- The source of a MERGE may be a join.
MERGE INTO paid USING (VALUES (1.55)) x (a) JOIN (VALUES (1.55)) y (a) ON x.a = y.a ON paid.a = x.a WHEN MATCHED THEN DELETE;
