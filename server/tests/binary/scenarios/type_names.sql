-- The names of all built-in types, with quotes and with their schema.
SELECT pg_typeof(NULL::"bool"), pg_typeof(NULL::"bytea"), pg_typeof(NULL::"name"), pg_typeof(NULL::"int2"),
  pg_typeof(NULL::"int4"), pg_typeof(NULL::"int8"), pg_typeof(NULL::"text"), pg_typeof(NULL::"json"),
  pg_typeof(NULL::"jsonb"), pg_typeof(NULL::"float4"), pg_typeof(NULL::"float8"), pg_typeof(NULL::"inet"),
  pg_typeof(NULL::"cidr"), pg_typeof(NULL::"varchar"), pg_typeof(NULL::"date"), pg_typeof(NULL::"time"),
  pg_typeof(NULL::"timestamp"), pg_typeof(NULL::"timestamptz"), pg_typeof(NULL::"interval"), pg_typeof(NULL::"timetz"),
  pg_typeof(NULL::"numeric"), pg_typeof(NULL::"uuid"), pg_typeof(NULL::"int4range"), pg_typeof(NULL::"int8range"),
  pg_typeof(NULL::"numrange"), pg_typeof(NULL::"tsrange"), pg_typeof(NULL::"tstzrange"), pg_typeof(NULL::"daterange"),
  pg_typeof(NULL::"char"), pg_typeof(NULL::"bpchar"), pg_typeof(NULL::"oid"), pg_typeof(NULL::"xid"),
  pg_typeof(NULL::"cid"), pg_typeof(NULL::"regproc"), pg_typeof(NULL::"regprocedure"), pg_typeof(NULL::"regoper"),
  pg_typeof(NULL::"regoperator"), pg_typeof(NULL::"regclass"), pg_typeof(NULL::"regcollation"),
  pg_typeof(NULL::"regtype"), pg_typeof(NULL::"regrole"), pg_typeof(NULL::"regnamespace"),
  pg_typeof(NULL::"int2vector"), pg_typeof(NULL::"oidvector"), pg_typeof(NULL::"_int4"), pg_typeof(NULL::"_text"),
  pg_typeof(NULL::"_name"), pg_typeof(NULL::"_oid"), pg_typeof(NULL::"_regclass");
SELECT pg_typeof(NULL::pg_catalog.bool), pg_typeof(NULL::pg_catalog.bytea), pg_typeof(NULL::pg_catalog.name),
  pg_typeof(NULL::pg_catalog.int2), pg_typeof(NULL::pg_catalog.int4), pg_typeof(NULL::pg_catalog.int8),
  pg_typeof(NULL::pg_catalog.text), pg_typeof(NULL::pg_catalog.json), pg_typeof(NULL::pg_catalog.jsonb),
  pg_typeof(NULL::pg_catalog.float4), pg_typeof(NULL::pg_catalog.float8), pg_typeof(NULL::pg_catalog.inet),
  pg_typeof(NULL::pg_catalog.cidr), pg_typeof(NULL::pg_catalog.varchar), pg_typeof(NULL::pg_catalog.date),
  pg_typeof(NULL::pg_catalog.time), pg_typeof(NULL::pg_catalog.timestamp), pg_typeof(NULL::pg_catalog.timestamptz),
  pg_typeof(NULL::pg_catalog.interval), pg_typeof(NULL::pg_catalog.timetz), pg_typeof(NULL::pg_catalog.numeric),
  pg_typeof(NULL::pg_catalog.uuid), pg_typeof(NULL::pg_catalog.int4range), pg_typeof(NULL::pg_catalog.int8range),
  pg_typeof(NULL::pg_catalog.numrange), pg_typeof(NULL::pg_catalog.tsrange), pg_typeof(NULL::pg_catalog.tstzrange),
  pg_typeof(NULL::pg_catalog.daterange), pg_typeof(NULL::pg_catalog.char), pg_typeof(NULL::pg_catalog.bpchar),
  pg_typeof(NULL::pg_catalog.oid), pg_typeof(NULL::pg_catalog.xid), pg_typeof(NULL::pg_catalog.cid),
  pg_typeof(NULL::pg_catalog.regproc), pg_typeof(NULL::pg_catalog.regprocedure), pg_typeof(NULL::pg_catalog.regoper),
  pg_typeof(NULL::pg_catalog.regoperator), pg_typeof(NULL::pg_catalog.regclass),
  pg_typeof(NULL::pg_catalog.regcollation), pg_typeof(NULL::pg_catalog.regtype), pg_typeof(NULL::pg_catalog.regrole),
  pg_typeof(NULL::pg_catalog.regnamespace), pg_typeof(NULL::pg_catalog.int2vector),
  pg_typeof(NULL::pg_catalog.oidvector), pg_typeof(NULL::pg_catalog._int4), pg_typeof(NULL::pg_catalog._text),
  pg_typeof(NULL::pg_catalog._name), pg_typeof(NULL::pg_catalog._oid), pg_typeof(NULL::pg_catalog._regclass);
SELECT name::regtype, ('"pg_catalog".' || name)::regtype FROM unnest(ARRAY['"bool"', '"bytea"', '"name"', '"int2"',
  '"int4"', '"int8"', '"text"', '"json"', '"jsonb"', '"float4"', '"float8"', '"inet"', '"cidr"', '"varchar"', '"date"',
  '"time"', '"timestamp"', '"timestamptz"', '"interval"', '"timetz"', '"numeric"', '"uuid"', '"int4range"',
  '"int8range"', '"numrange"', '"tsrange"', '"tstzrange"', '"daterange"', '"char"', '"bpchar"', '"oid"', '"xid"',
  '"cid"', '"regproc"', '"regprocedure"', '"regoper"', '"regoperator"', '"regclass"', '"regcollation"', '"regtype"',
  '"regrole"', '"regnamespace"', '"int2vector"', '"oidvector"', '"_int4"', '"_text"', '"_name"', '"_oid"',
  '"_regclass"']) name;
CREATE TABLE t (c0 "bool", c1 "bytea", c2 "name", c3 "int2", c4 "int4", c5 "int8", c6 "text", c7 "json", c8 "jsonb",
  c9 "float4", c10 "float8", c11 "inet", c12 "cidr", c13 "varchar", c14 "date", c15 "time", c16 "timestamp",
  c17 "timestamptz", c18 "interval", c19 "timetz", c20 "numeric", c21 "uuid", c22 "int4range", c23 "int8range",
  c24 "numrange", c25 "tsrange", c26 "tstzrange", c27 "daterange", c28 "time"(1), c29 "timetz"(2), c30 "timestamp"(3),
  c31 pg_catalog.timestamptz(0), c32 "numeric"(5, 2), c33 "numeric"(60), c34 "varchar"(3), c35 "bpchar"(3),
  c36 "_varchar"(3), c37 "int4" ARRAY, c38 "text" ARRAY[2], c39 "date"[], c40 "serial", c41 "bigserial");
SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum;
SELECT '2024-01-01 00:00:00.56'::"timestamp"(1), "int4" '1', pg_catalog."date" '2024-01-01';
SELECT NULL::"integer";
--> error 42704
SELECT NULL::"INT4";
--> error 42704
