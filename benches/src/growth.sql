-- Statements that grow, each after its name. A part in braces is repeated, with `#` counting from 1 and `@` from 0.
-- `$` is the number of copies, and `?` the sign of a parameter.
-- The first statement creates their table. Queries nest 1,024 levels deep, and are refused beyond that.
table: SET meridian.enable_plan_cache = off; CREATE TEMPORARY TABLE g AS SELECT 1 AS n, 1.5::float8 AS f, 1.5::numeric(10, 2) AS d, 1.5::numeric AS u, 'a'::text AS s, true AS b, timestamptz '2024-01-01' AS t, interval '1 hour' AS i, '[1]'::jsonb AS j, ARRAY[1] AS a

integer sum: SELECT n{ + #} FROM g
constant sum: SELECT 0{ + #}
float sum: SELECT f{ + f * #} FROM g
decimal sum: SELECT d{ + d} FROM g
numeric sum: SELECT u{ + #} FROM g
quotients: SELECT n{ / n} FROM g
bit operators: SELECT n{ | #} FROM g
time sum: SELECT t{ + i} FROM g
concatenation: SELECT s{ || n} FROM g
array concatenation: SELECT a{ || #} FROM g
json steps: SELECT j{ -> 0} FROM g
sum in WHERE: SELECT n FROM g WHERE n{ + #} > 0
sum in GROUP BY: SELECT n{ + #} FROM g GROUP BY 1
sum in ORDER BY: SELECT n FROM g ORDER BY n{ + #}
sum in an aggregate: SELECT sum(n{ + #}) FROM g
sum in UPDATE: UPDATE g SET n = n{ + 0 * #} RETURNING n
casts: SELECT n{::text::int} FROM g
casts of quotients: SELECT {(}n{ / 1::bigint)::int} FROM g
time zones: SELECT t{ AT TIME ZONE 'Asia/Tokyo'} FROM g
parentheses: SELECT {(}n{)} FROM g
negations: SELECT {- }n FROM g
NOT: SELECT {NOT }b FROM g
IS TRUE: SELECT b{ IS TRUE} FROM g
nested calls: SELECT {abs(}n{)} FROM g
nested replace: SELECT {replace(}s{, '#', 'x')} FROM g
nested round: SELECT {round(}d{, 2)} FROM g
nested date_trunc: SELECT {date_trunc('day', }t{)} FROM g
nested overlay: SELECT {overlay(}s{ PLACING 'x' FROM 1)} FROM g
nested CAST: SELECT {CAST(}n{ + 1 AS bigint)} FROM g
nested objects: SELECT {jsonb_build_object('k', }n{)} FROM g
nested json: SELECT {json_build_array(}n{)} FROM g
nested array_remove: SELECT {array_remove(}ARRAY[f]{, #)} FROM g
nested subscripts: SELECT {a[}1{]} FROM g
nested rows: SELECT {ROW(}n{)} IS NULL FROM g
nested fields: SELECT {(ROW(}n{)).f1} FROM g
nested comparisons: SELECT {(}b{ = b)} FROM g
nested BETWEEN: SELECT {(}b{ BETWEEN false AND b)} FROM g
nested SYMMETRIC: SELECT {(}b{ BETWEEN SYMMETRIC false AND b)} FROM g
nested IN: SELECT {(}b{ IN (b, n > #))} FROM g
nested ANY: SELECT {(}b{ = ANY (ARRAY[b]))} FROM g
nested IS DISTINCT: SELECT {(}b{ IS DISTINCT FROM b)} FROM g
nested row comparisons: SELECT {(}b{, n) < (b, #)} FROM g
nested IN of constants: SELECT {(}n{ IN (1, #))::int} FROM g
nested ALL: SELECT {(}b{ >= ALL (array_fill(b, a)))} FROM g
nested bounds: SELECT {(b NOT BETWEEN SYMMETRIC true AND }b{)} FROM g
nested LIKE: SELECT {(}s{ LIKE 't%')::text} FROM g
nested patterns: SELECT {(}s{ ~ 't')::text} FROM g
nested IS NULL: SELECT {(}n{ IS NULL)} FROM g
nested ISNULL: SELECT {(}n{ ISNULL)} FROM g
nested BETWEEN of rows: SELECT {((}b{, n) BETWEEN (false, 0) AND (b, #))} FROM g
nested TRY_CAST: SELECT {TRY_CAST(}n{ + 1 AS int)} FROM g
nested slices: SELECT {(}a{)[1:#]} FROM g
nested ARRAY: SELECT {(ARRAY[}n{])[1]} FROM g
nested extract: SELECT {to_timestamp(extract(epoch FROM }t{))} FROM g
nested sets: SELECT {generate_series(1, }n{)} FROM g
nested NULLIF: SELECT {nullif(}n{, -#)} FROM g
nested COALESCE: SELECT {coalesce(}n{, n + #)} FROM g
nested GREATEST: SELECT {greatest(}i{, i * #)} FROM g
CASE in WHEN: SELECT {CASE WHEN }n{ > 0 THEN # END} FROM g
CASE in THEN: SELECT {CASE WHEN n <= # THEN }n{ END} FROM g
CASE in ELSE: SELECT {CASE WHEN n > # THEN # ELSE }n{ END} FROM g
CASE in operand: SELECT {CASE }n{ WHEN 1 THEN 1 WHEN 2.5 THEN # END} FROM g
AND within OR: SELECT n FROM g WHERE {(n > # OR f < # + 1 AND }b{)}
guarded AND within OR: SELECT n FROM g WHERE {(}b{ AND # / n > 0 OR # / f < 0)}

AND: SELECT n FROM g WHERE b{ AND n <> -#}
AND of bounds: SELECT n FROM g WHERE b{ AND f > -#}
AND of quotients: SELECT n FROM g WHERE b{ AND # / n > 0}
OR: SELECT n FROM g WHERE n = 0{ OR n = #}
OR of pairs: SELECT n FROM g WHERE b{ OR n = # AND s = '#'}
OR of ranges: SELECT n FROM g WHERE b{ OR n BETWEEN #0 AND #5}
OR of patterns: SELECT n FROM g WHERE b{ OR s LIKE '%#'}
OR of quotients: SELECT n FROM g WHERE b{ OR # / n > 0}
OR in a join: SELECT g.n FROM g JOIN g h ON g.b{ OR g.n = # AND h.f = #}
IN: SELECT n FROM g WHERE n IN (0{, #})
IN of expressions: SELECT n FROM g WHERE n IN (n{, n + #})
IN of rows: SELECT n FROM g WHERE (n, s) IN ((1, 'a'){, (#, '#')})
CASE: SELECT CASE{ WHEN n = # THEN f + #} END FROM g
simple CASE: SELECT CASE n{ WHEN # THEN '#'} END FROM g
boolean CASE: SELECT n FROM g WHERE CASE{ WHEN n = # THEN f > #} END
CASE of flags: SELECT n FROM g WHERE CASE{ WHEN n = -# THEN 'x'} ELSE 'y' END = 'y'
COALESCE: SELECT coalesce(n{, n + #}) FROM g
volatile COALESCE: SELECT coalesce(f{, random()}) FROM g
GREATEST: SELECT greatest(n{, n + #}) FROM g
GREATEST of intervals: SELECT greatest(i{, i * #}) FROM g
concat: SELECT concat(s{, n + #}) FROM g
ARRAY: SELECT ARRAY[n{, n + #}] FROM g
ROW: SELECT ROW(n{, n + #}) FROM g
row as json: SELECT to_json(ROW(n{, n + #})) FROM g
row comparison: SELECT (n{, n}) < (n{, #}) FROM g
row and subquery: SELECT (n{, n}) < ALL (SELECT 1{, #}) FROM g
side effects: SELECT 0{, set_config('g.v', '#', true) || current_setting('g.v')} FROM g

select list: SELECT n{, n + #} FROM g
aggregates: SELECT 0{, sum(n + #)} FROM g
filtered aggregates: SELECT 0{, count(*) FILTER (WHERE n = #)} FROM g
window functions: SELECT 0{, lag(n, #) OVER (ORDER BY t)} FROM g
windows: SELECT 0{, sum(n) OVER (ORDER BY t ROWS # PRECEDING)} FROM g
sets: SELECT 0{, generate_series(#, n * #)} FROM g
GROUPING: SELECT 0{ + GROUPING(n) * #} FROM g GROUP BY ROLLUP (n) HAVING n = 1
whole rows: SELECT 0{, g IS NULL OR n = #} FROM g
parameters: DEALLOCATE ALL; PREPARE p (int{, int}) AS SELECT n{ + ?#} FROM g; EXECUTE p (0{, #})
GROUP BY: SELECT count(*) FROM g GROUP BY n{, n + #}
ORDER BY: SELECT n FROM g ORDER BY f{, n + #}
VALUES: SELECT count(*) FROM (VALUES (0){, (abs(#))}) v
UNION ALL: SELECT count(*) FROM (SELECT 0{ UNION ALL SELECT n + # FROM g}) u
chained CTEs: WITH c0 AS (SELECT n FROM g){, c# AS (SELECT n + 1 AS n FROM c@)} SELECT n FROM c$
nested FROM: {SELECT n + n - 1 AS n FROM (}SELECT n FROM g{) x}
nested subqueries: SELECT {(SELECT }n{)} FROM g
nested quotient subqueries: SELECT {(SELECT max(1 / n) + }1{ FROM g)}
nested IN subqueries: {SELECT n FROM g WHERE n IN (}1{)}
nested EXISTS: SELECT n FROM g g0 WHERE {EXISTS (SELECT FROM g g# WHERE g#.n = g@.n AND }true{)}
subqueries: SELECT 0{, (SELECT max(n + #) FROM g h WHERE h.n = g.n)} FROM g
subqueries in CASE: SELECT CASE{ WHEN n = # THEN (SELECT max(# / n) FROM g h WHERE h.n = g.n)} END FROM g
nested ARRAY subqueries: SELECT {cardinality(ARRAY(SELECT }n{ FROM g))}
nested subqueries in COALESCE: SELECT {coalesce((SELECT }n{ FROM g), #)}
uncorrelated subqueries: SELECT 0{, (SELECT max(n + #) FROM g)}
sum of subqueries: SELECT 0{ + (SELECT count(*) FROM g h WHERE h.n = g.n + #)} FROM g
AND of EXISTS: SELECT n FROM g WHERE b{ AND EXISTS (SELECT FROM g h WHERE h.n = g.n AND h.f > -#)}
OR of IN subqueries: SELECT n FROM g WHERE b{ OR n IN (SELECT n + # FROM g)}
nested row subqueries: SELECT n FROM g WHERE {(n, s) = (SELECT n, s FROM g WHERE }b{)}
