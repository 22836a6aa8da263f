-- Defaults, generated columns, checks and domains over many rows. The second suite runs this file with 100,000 numbers.
CREATE VIEW numbers AS SELECT n FROM generate_series(1, 2500) n;
CREATE SEQUENCE ids;
CREATE FUNCTION is_code(code text) RETURNS bool LANGUAGE sql IMMUTABLE AS $$ SELECT code || '.' LIKE 'C%.' $$;
CREATE FUNCTION tagged(n int) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$ SELECT ARRAY['t' || n::text, lpad(n::text, 8, '0')] $$;
CREATE DOMAIN code AS text CHECK (length(VALUE || '.') BETWEEN 3 AND 12);
CREATE DOMAIN amount AS numeric(12, 2) DEFAULT 1.5 CHECK (VALUE > 0);
CREATE TABLE t (
    n int PRIMARY KEY,
    id bigint DEFAULT nextval('ids'),
    code code DEFAULT 'C' || currval('ids'),
    doc jsonb DEFAULT jsonb_build_object('id', currval('ids')),
    price amount,
    tags text[] GENERATED ALWAYS AS (tagged(n)) STORED,
    total numeric GENERATED ALWAYS AS (price * n) STORED,
    CHECK (concat(code, doc) <> ''));
CREATE VIEW digest AS SELECT count(*) AS n, sum(hashtext(concat_ws('/', n, id, code, doc, price, tags, total))) AS hash FROM t;
INSERT INTO t (n) SELECT n FROM numbers;
SELECT * FROM digest;
INSERT INTO t (n, id, code, doc) SELECT 2 * n, n, 'Cu' || n, '[]' FROM numbers ON CONFLICT (n) DO UPDATE SET code = excluded.code, price = t.price + 1;
SELECT * FROM digest;
DELETE FROM t WHERE code LIKE 'Cu%';
UPDATE t SET price = DEFAULT, code = code || 'x';
SELECT * FROM digest;
TRUNCATE t;
ALTER TABLE t ADD CHECK (is_code(code));
COPY t (n, price) FROM STDIN <- SELECT n, n % 9 + 1 FROM numbers ORDER BY n;
SELECT * FROM digest;
-- Only the last row is wrong.
UPDATE t SET price = (SELECT max(n) FROM numbers) - n;
--> error 23514
SELECT * FROM digest;
