-- The expressions that PL/pgSQL evaluates on single values, at the limits of their types. `for_pairs` gives the result or the
-- SQLSTATE of an expression for each pair of values.
CREATE FUNCTION for_pairs(a_type text, b_type text, expression text, a_values text, b_values text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE results text; BEGIN EXECUTE format(
    'CREATE FUNCTION one(a %s, b %s) RETURNS text LANGUAGE plpgsql AS %L', a_type, b_type, 'BEGIN RETURN ' || expression || '; EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE; END'); EXECUTE format(
    'SELECT string_agg(coalesce(one(a, b), ''-''), '' '' ORDER BY i, j) FROM unnest(%L::%s[]) WITH ORDINALITY l (a, i), unnest(%L::%s[]) WITH ORDINALITY r (b, j)',
    a_values, a_type, b_values, b_type) INTO results; DROP FUNCTION one; RETURN results; END $$;
CREATE TABLE samples (type text, sample text);
INSERT INTO samples VALUES ('int2', '{NULL,0,-1,7,32767,-32768}'), ('int4', '{NULL,0,-1,3,2147483647,-2147483648}'), ('int8', '{NULL,0,-1,-5,9223372036854775807,-9223372036854775808}'),
    ('float4', '{NULL,0,-0,0.1,2.5,3e38,1e-38,NaN,Infinity}'), ('float8', '{NULL,0,-0,-3.5,0.1,1e308,1e-308,NaN,-Infinity}');
CREATE FUNCTION for_samples(a text, b text, expression text) RETURNS text LANGUAGE sql AS $$ SELECT for_pairs(a, b, expression, (SELECT sample FROM samples WHERE type = a), (SELECT sample FROM samples WHERE type = b)) $$;

SELECT e, for_samples('int2', 'int2', e) FROM unnest('{a + b,a - b,a * b,a / b,a % b}'::text[]) e;
SELECT e, for_samples('int4', 'int2', e) FROM unnest('{a + b,a * b,a / b,a % b,a < b,-a + abs(b),a::int2}'::text[]) e;
SELECT e, for_samples('int8', 'int4', e) FROM unnest('{a - b,a * b,a / b,a % b,a >= b,abs(a),a::float4,a::float8 + b}'::text[]) e;
SELECT e, for_samples('float8', 'float8', e) FROM unnest('{a + b,a - b,a * b,a / b,a = b,a < b,a IS DISTINCT FROM b}'::text[]) e;
SELECT e, for_samples('float4', 'float4', e) FROM unnest('{a + b,a * b,a / b,a <> b}'::text[]) e;
SELECT e, for_samples('float8', 'float4', e) FROM unnest('{a * b,a <= b,a::float4,a::int4 + b::int2,b::int8,floor(a) + ceil(b),sqrt(a),-a}'::text[]) e;
SELECT e, for_samples('int4', 'int2', e) FROM unnest(ARRAY['greatest(a, b, 2)', 'least(a, b)', 'coalesce(a, 1 / b)', 'a IN (b, 3)', 'a NOT IN (b, 3)', 'a BETWEEN b AND 3',
    'CASE a WHEN b THEN 1 WHEN 3 THEN 6 / b END', 'CASE WHEN b <> 0 THEN a / b ELSE 0 END', 'a > 0 AND b > 0', 'a > 0 OR NOT b > 0', '(a > b) IS NOT FALSE']) e;
SELECT e, for_pairs('text', 'varchar', e, '{NULL,"",é,"a "}', '{NULL,a,é}') FROM unnest('{a || b,a = b,length(a),a || length(b)}'::text[]) e;
SELECT for_pairs('timestamptz', 'date', 'a < b OR a = ''infinity''', '{NULL,2024-01-01,infinity,-infinity}', '{NULL,2024-01-02}');

-- Assignments convert, and an array changes in place without changing its copies.
CREATE FUNCTION assigned(f float8) RETURNS text LANGUAGE plpgsql AS $$ DECLARE s int2; r float4; t text; BEGIN s := f; r := f; t := s; RETURN t || ' ' || r; END $$;
SELECT assigned(f) FROM unnest('{0.5,1.5,-2.5,0.1}'::float8[]) f;
SELECT assigned(40000);
--> error 22003
CREATE FUNCTION elements() RETURNS text LANGUAGE plpgsql AS $$ DECLARE a int[]; b int[]; t text[] := '{x}'; s int := 0; BEGIN s := coalesce(cardinality(a), -1); FOR i IN 1..5 LOOP
    a[i] := i * 1.5::float8; IF i = 3 THEN b := a; END IF; a[1] := a[i] + array_length(a, 1); t[i + 1] := repeat('y', 100 * i); END LOOP; a[8] := 1; FOR i IN 0..9 LOOP s := s + coalesce(a[i], 100); END LOOP; RETURN
    concat_ws(' ', a, b, s, length(t::text), pg_typeof(a)); END $$;
SELECT elements();

-- Later iterations assign in place. They still convert, fail and end as the first one does.
CREATE FUNCTION repeated(n int, last int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE s int2 := 0; r float4; t text; k int NOT NULL := 0; w int := 0; BEGIN
    FOR i IN REVERSE n..1 BY 2 LOOP s := s + i; r := s / 3.0::float8; t := i; i := 0; END LOOP; WHILE w < n LOOP w := w + 7; k := nullif(w, last); END LOOP; RETURN
    concat_ws(' ', s, r, t, k, found); END $$;
SELECT repeated(n, 0) FROM unnest('{0,1,300}'::int[]) n;
SELECT repeated(1000, 0);
--> error 22003
SELECT repeated(300, 70);
--> error 22004
