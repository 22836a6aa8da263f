SELECT indkey, indclass, indoption, indcollation FROM pg_index WHERE indrelid = 'readings'::regclass ORDER BY indnatts
SELECT proargtypes, proargmodes, prosupport, prokind FROM pg_proc WHERE proname IN ('add', 'kept') ORDER BY proname
SELECT tgattr, tgenabled FROM pg_trigger WHERE tgname = 'kept'
SELECT attidentity, attgenerated, atttypid::regtype FROM pg_attribute WHERE attrelid = 'readings'::regclass AND attnum > 0 ORDER BY attnum
SELECT typinput, typsend, typsubscript FROM pg_type WHERE oid IN (23, 1007) ORDER BY oid
SELECT 'pg_class'::regclass, 'pg_catalog'::regnamespace, 0::regclass, 99::regtype, NULL::regrole, 1397::regproc
SELECT '{int4,text,NULL}'::regtype[], '{}'::regclass[], '{a,"b c"}'::name[], ARRAY['i'::"char"], '{1}'::oid[]
SELECT ROW(1, 'a'::text), ROW(NULL::int, ''::text, 'q"\,'::text), ROW(1.50, true, '2024-01-01Z'::timestamptz, '\x00'::bytea)
SELECT array_agg(ROW(id, name, tags, about)), array_agg(ROW(id)) FILTER (WHERE false) FROM sites
SELECT ROW(ROW(1::int8, 0.1::float8), ARRAY[ROW(2), NULL], 'int4'::regtype, 5::oid, 'n'::name, 'x'::char(3))
COPY (SELECT ROW(1, 2), 'pg_class'::regclass, '1 2'::int2vector, '{a}'::name[], ''::"char") TO STDOUT (FORMAT binary)
DECLARE k CURSOR WITH HOLD FOR SELECT ROW(1, 2), 'pg_class'::regclass, ''::oidvector
FETCH k
