-- Defaults, checks and indexes are shown in PostgreSQL's spelling, which migration tools compare with their models.
CREATE TYPE mood AS ENUM ('calm', 'wild');
CREATE DOMAIN word AS varchar(9) CHECK (value <> 'value' AND length(VALUE) > 1);
CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n * 2';
CREATE TABLE t (
    id serial, "Name" varchar(30) DEFAULT 'it''s', code char(3) DEFAULT 'ab', note text DEFAULT NULL,
    short varchar(5) DEFAULT NULL, n int DEFAULT '2', below int DEFAULT -1, big bigint DEFAULT '5', small int2 DEFAULT 1,
    price numeric(8, 2) DEFAULT '0', rate numeric DEFAULT -1.50, f float8 DEFAULT 1.5, is_on bool DEFAULT 'yes',
    mood mood DEFAULT 'calm', moods mood[] DEFAULT '{calm}', tags text[] DEFAULT '{}', ports int[] DEFAULT ARRAY[]::int[],
    about jsonb DEFAULT '{"a":1}', token uuid DEFAULT (gen_random_uuid()), day date DEFAULT current_date,
    added timestamptz DEFAULT NOW() + '1 day', pause interval DEFAULT 'PT1H', four int DEFAULT twice(2),
    total numeric GENERATED ALWAYS AS (price * 2 + n) STORED,
    CONSTRAINT a CHECK (price >= 0 AND (n > 1 OR big < 5) AND NOT is_on),
    CONSTRAINT b CHECK ("Name" IN ('a', 'b') OR n NOT IN (1, 2) OR note LIKE 'a%'),
    CONSTRAINT c CHECK ((n + 1) * 2 - (below - 1) BETWEEN 0 AND 9),
    CONSTRAINT d CHECK (coalesce(note, 'x') IS DISTINCT FROM about ->> 'a' AND mood <> 'wild' AND f IS NOT NULL),
    CONSTRAINT e CHECK (CASE WHEN is_on THEN n ELSE 0 END < tags[1]::int));
CREATE INDEX i1 ON t ("Name" varchar_pattern_ops DESC, n NULLS FIRST) INCLUDE (big) WHERE price > 1;
CREATE INDEX i2 ON t (LOWER("Name") DESC NULLS LAST, (n + 1), (about ->> 'a'), ((note::int)));
CREATE INDEX i3 ON t USING GIN (about jsonb_path_ops, tags);
CREATE INDEX i4 ON t USING brin (day);
CREATE UNIQUE INDEX i5 ON t (lower(note), mood) WHERE "Name" IN ('a', 'b') AND price > 0;
SELECT pg_get_expr(adbin, adrelid), pg_get_expr(adbin, adrelid, true) FROM pg_attrdef
WHERE adrelid = 't'::regclass AND adnum > 1 ORDER BY adnum;
SET intervalstyle = iso_8601;
SELECT column_default FROM information_schema.columns WHERE table_schema = 's' AND column_name = 'pause';
RESET intervalstyle;
SELECT column_default, generation_expression FROM information_schema.columns
WHERE table_name = 't' AND table_schema = 's' AND column_name <> 'id' ORDER BY ordinal_position;
SELECT pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) FROM pg_constraint
WHERE conrelid = 't'::regclass OR contypid = 'word'::regtype ORDER BY conname;
SELECT pg_get_indexdef(indexrelid), pg_get_indexdef(indexrelid, 0, true), pg_get_indexdef(indexrelid, 2, true),
       indkey::text, indoption::text, indcollation::text, indnatts, indnkeyatts, pg_get_expr(indexprs, indrelid),
       pg_get_expr(indpred, indrelid), amname, opcname
FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_am a ON a.oid = relam JOIN pg_opclass o ON o.oid = indclass[0]
WHERE indrelid = 't'::regclass ORDER BY relname;

-- ON CONFLICT finds a key that a dump has spelled with all its casts.
CREATE TABLE u (name varchar(9), price numeric, about jsonb);
CREATE UNIQUE INDEX spelled ON u (((about ->> 'a'::text)))
WHERE (((name)::text = ANY ((ARRAY['a'::character varying, 'b'::character varying])::text[])) AND (price > (0)::numeric));
INSERT INTO u VALUES ('a', 1, '{"a": 1}'), ('b', 2, '{"a": 1}')
ON CONFLICT ((about ->> 'a')) WHERE name IN ('a', 'b') AND price > 0 DO NOTHING;
TABLE u;

-- The vectors of the catalogs count from 0, and built-in functions are found by their arguments.
SELECT n, indkey[n], array_lower(indkey, 1), array_upper(indkey, 1)
FROM pg_index, generate_subscripts(indkey, 1) n WHERE indexrelid = 'i5'::regclass ORDER BY n;
SELECT attname, atttypid::regtype FROM pg_attribute WHERE attrelid = 'i5'::regclass ORDER BY attnum;
SELECT 'array_in(cstring,oid,integer)'::regprocedure::oid, 'pg_database_size(oid)'::regprocedure::oid;
SELECT 'array_in(oid)'::regprocedure;
--> error 42883
SELECT extname, extversion, extnamespace::regnamespace FROM pg_extension JOIN pg_available_extensions() ON name = extname
WHERE extname = 'plpgsql';
SELECT pg_wal_lsn_diff('1/A0', '0/FFFFFFFF');

-- Types may have quotes, and temporary tables are listed as such.
CREATE TEMPORARY TABLE quoted (a "int4", b "inet", c pg_catalog."varchar"(3), d "text"[]);
SELECT format_type(atttypid, atttypmod), 1::"int8" FROM pg_attribute
WHERE attrelid = 'quoted'::regclass AND attnum > 0 ORDER BY attnum;
SELECT table_type FROM information_schema.tables WHERE table_name = 'quoted';
DROP TABLE quoted;
SELECT 1::"integer";
--> error 42704

-- A column takes the indexes with it that name it anywhere.
ALTER TABLE t DROP COLUMN big, DROP COLUMN about;
SELECT indexname FROM pg_indexes WHERE schemaname = 's' ORDER BY 1;

-- DISTINCT ON gives its rows in the order of its keys, and pg_restore 17 sets a timeout to 0.
SELECT DISTINCT ON (n % 7) n % 7 FROM generate_series(90, 1, -1) n;
--> 0; 1; 2; 3; 4; 5; 6
--! SET transaction_timeout = 0;
--! SET transaction_timeout = 1;
--> error 0A000

-- Another dialect's keyword is a name.
SELECT top, top + 1 FROM (SELECT DISTINCT top FROM (VALUES (1)) v (top)) s;
-- Forms that are not built are named, and blame no user.
--! SELECT * FROM cast(1 AS text);
--> error 0A000
--! SELECT * FROM extract(year FROM date '2020-01-01');
--> error 0A000
--! SELECT ROW(1) *< ROW(2);
--> error 0A000
