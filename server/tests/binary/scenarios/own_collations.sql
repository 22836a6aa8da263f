-- Collations that users create, and the definitions that depend on them.
-- covers statement: CREATE COLLATION, ALTER COLLATION, DROP COLLATION
CREATE COLLATION natural_order (provider = icu, locale = 'en@colNumeric=yes');
CREATE COLLATION phonebook (provider = icu, locale = 'de-u-co-phonebk');
CREATE COLLATION capitals (provider = icu, locale = 'und-u-kf-upper', deterministic = true);
CREATE COLLATION shifted (provider = icu, locale = 'und-u-ka-shifted-ks-level1');
CREATE COLLATION swedish FROM "sv-x-icu";
CREATE COLLATION bytes (lc_collate = 'C', lc_ctype = 'C.utf8');
CREATE COLLATION IF NOT EXISTS swedish FROM "C";
CREATE COLLATION swedish FROM "C";
--> error 42710
CREATE COLLATION broken (provider = icu);
--> error 42P17
CREATE COLLATION broken (locale = 'no such');
--> error 22023
CREATE COLLATION broken (locale = 'C', lc_ctype = 'C');
--> error 42601
CREATE COLLATION broken FROM missing;
--> error 42704
--! CREATE COLLATION broken (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
--> error 0A000
--! CREATE COLLATION broken (provider = icu, locale = 'und-u-kr-grek-latn');
--> error 0A000
COMMENT ON COLLATION natural_order IS 'numbers by value';
SELECT collname, collprovider, collcollate, collctype, colliculocale, obj_description(oid, 'pg_collation') FROM pg_collation
WHERE collnamespace = 's'::regnamespace ORDER BY 1;

CREATE TABLE t (word text, host text COLLATE natural_order, CHECK (word COLLATE capitals <> '?'));
INSERT INTO t SELECT word, word FROM unnest('{node10,node9,Node9,Müller,Mueller,Muffe,a-c,ab,Ab,ä,z}'::text[]) word;
CREATE INDEX by_word ON t (word COLLATE phonebook);
SELECT array_agg(host ORDER BY host), array_agg(word ORDER BY word COLLATE phonebook),
  array_agg(word ORDER BY word COLLATE capitals), array_agg(word ORDER BY word COLLATE s.shifted),
  max(word COLLATE swedish), min(upper(word COLLATE bytes)) FROM t;
CREATE VIEW listed AS SELECT word COLLATE phonebook AS word, host FROM t;
CREATE DOMAIN host_name AS text COLLATE natural_order;
CREATE TYPE named AS (host text COLLATE natural_order, n int);

-- Definitions follow a new name, and a new schema.
CREATE SCHEMA elsewhere;
ALTER COLLATION natural_order RENAME TO numbered;
ALTER COLLATION phonebook SET SCHEMA elsewhere;
ALTER SCHEMA elsewhere RENAME TO moved;
ALTER COLLATION capitals RENAME TO swedish;
--> error 42710
SELECT max(word), max(host), 'n9'::host_name < 'n10', COLLATION FOR (max(word)) FROM listed WHERE host < 'o';
SELECT attrelid::regclass::text, attname, attcollation::regcollation FROM pg_attribute
WHERE attrelid::regclass::text IN ('t', 'listed', 'named') AND attnum > 0 ORDER BY 1, attnum;
SELECT pg_get_indexdef('by_word'::regclass);

-- A cached plan notices another collation of the same name.
SELECT max(word COLLATE swedish) FROM t;
SELECT max(word COLLATE swedish) FROM t;
SELECT max(word COLLATE swedish) FROM t;
DROP COLLATION swedish;
CREATE COLLATION swedish FROM "en-x-icu";
SELECT max(word COLLATE swedish) FROM t;

DROP COLLATION numbered;
--> error 2BP01
DROP COLLATION capitals;
--> error 2BP01
DROP COLLATION missing;
--> error 42704
DROP COLLATION IF EXISTS missing;
DROP SCHEMA moved CASCADE;
DROP COLLATION numbered, capitals CASCADE;
SELECT * FROM t ORDER BY word LIMIT 1;
SELECT to_regclass('listed'), to_regclass('by_word'), to_regtype('host_name'), ROW(1)::named;
