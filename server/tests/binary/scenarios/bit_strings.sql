-- bit and bit varying.
CREATE TABLE m (time int NOT NULL, b bit(4), v bit varying(12), list bit(2)[], UNIQUE (time, b));
--! SELECT create_hypertable('m', 'time', 'b', 2, chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'b');
INSERT INTO m VALUES (1, B'1010', B'1', '{01,NULL}'), (1, X'3', B'', '{}'), (2, '1010', 'x1F', ARRAY[B'11']),
    (3, 'b0000', '10', NULL), (14, '1111', '100000000', NULL), (15, NULL, NULL, NULL), (16, '0011', '0', NULL),
    (17, '1010', '10000000', NULL);
INSERT INTO m VALUES (1, X'a');
--> error 23505
INSERT INTO m VALUES (1, '1010', '11') ON CONFLICT (time, b) DO UPDATE SET v = m.v || excluded.v RETURNING *;
SELECT * FROM m ORDER BY v, time;
SELECT b, count(*), count(DISTINCT v) FROM m GROUP BY b ORDER BY b DESC;
SELECT time FROM m WHERE b = '1010' ORDER BY 1;
SELECT time FROM m WHERE b = '0011' ORDER BY 1;
SELECT time FROM m WHERE b = '101' ORDER BY 1;
SELECT time FROM m WHERE b > B'0011' AND v <= B'10000000' ORDER BY 1;
SELECT time FROM m WHERE v IN ('', '10') OR B'11' = ANY (list) ORDER BY 1;
SELECT x.time, y.time FROM m x JOIN m y ON substring(x.b FOR 2) = y.v ORDER BY 1, 2;

-- Literals and casts.
SELECT B'', b'01', X'', x'1fA', bit '101', bit(2) '101', varbit '10', pg_typeof(B'1'), pg_typeof(B'1' || '0'), B'10'
    '01';
SELECT B'12';
--> error 22P02
SELECT X'1G';
--> error 22P02
SELECT ' 1'::varbit;
--> error 22P02
SELECT '101'::bit, '101'::"bit", '101'::pg_catalog.bit, '101'::bit(5), '101'::"bit"(2), '101'::varbit(2), '101'::bit varying(5);
SELECT 44::bit(10), 44::bit(3), (-44)::bit(12), 5::bit, (-2)::bit(70), (1::int8 << 40)::bit(44), '{5,6}'::int[]::bit(3)[];
SELECT X'FFFFFFFF'::int, X'FFFFFFFF'::int8, X'8000000000000000'::int8, B''::int, ('x' || 'ff')::bit(8)::int;
SELECT X'1FFFFFFFF'::int;
--> error 22003
SELECT 1::int2::bit(2);
--> error 42846
SELECT '1'::varbit::int;
--> error 42846
SELECT B'1'::bit(2)[];
--> error 42846
SELECT '1'::bit(0);
--> error 22023
SELECT '1'::varbit(83886081);
--> error 22023
SELECT b::int, b::text, b::bit(2), v::bit(3), v::varbit(2), v::text::bit(2), list::bit(3)[], list::text, time::bit(5), to_json(v),
    coalesce(b, v), greatest(b, v), ROW(b, v) FROM m ORDER BY time, m.b;

-- Operators and functions.
SELECT b & '0110', b | B'0100', b # X'F', ~v, b << 1, b >> 1, v << -2, v >> 99, b || v, b = v, b < v FROM m ORDER BY time, b;
SELECT length(v), bit_length(v), octet_length(v), bit_count(v), position(B'1' IN v), position(B'' IN v), position(v IN b),
    substring(v FROM 2 FOR 3), substring(v FROM -1 FOR 3), substring(v FROM 3), overlay(b PLACING v FROM 2),
    overlay(b PLACING '0' FROM 3 FOR 0), get_bit(b, 0), set_bit(b, 3, 1) FROM m ORDER BY time, b;
SELECT B'101' << -2147483648, substring(B'101' FROM 2 FOR 2147483647), overlay(B'101' PLACING B'0' FROM 9);
SELECT b & v FROM m;
--> error 22026
SELECT substring(B'101' FROM 1 FOR -1);
--> error 22011
SELECT overlay(B'101' PLACING B'0' FROM 0);
--> error 22011
SELECT get_bit(B'101', 3);
--> error 2202E
SELECT set_bit(B'101', 0, 2);
--> error 22023
SELECT b + 1 FROM m;
--> error 42883
SELECT max(b) FROM m;
--> error 42883
--! SELECT get_bit('\x01', 0), set_bit('\x00', 1, 1);
--> 1|\x02

-- Aggregates.
SELECT bit_and(b), bit_or(b), bit_xor(b), bit_xor(DISTINCT b), bit_and(b) FILTER (WHERE time = 1), array_agg(DISTINCT b) FROM m;
SELECT time / 10, bit_or(b), bit_xor(b) FROM m GROUP BY 1 ORDER BY 1;
SELECT bit_or(b) FROM m WHERE time = 15;
SELECT bit_xor(b) OVER (ORDER BY time, b), bit_or(b) OVER (ORDER BY time, b ROWS 1 PRECEDING) FROM m ORDER BY time, b;
SELECT bit_or(v) FROM m;
--> error 22026

-- An assignment rejects the lengths that a cast would change.
INSERT INTO m (time, b) VALUES (4, '101');
--> error 22026
INSERT INTO m (time, b) VALUES (4, B'10101');
--> error 22026
INSERT INTO m (time, v) VALUES (4, X'FFFF');
--> error 22001
INSERT INTO m (time, list) VALUES (4, ARRAY[B'1']);
--> error 22026
INSERT INTO m (time, b) SELECT time + 20, v FROM m;
--> error 22026
INSERT INTO m (time, b) VALUES (4, 5);
--> error 42804
UPDATE m SET v = v || v;
--> error 22001
UPDATE m SET list[1] = B'1' WHERE time = 2;
--> error 22026
COPY m (time, b) FROM STDIN <- SELECT 4, '1';
--> error 22026
UPDATE m SET v = b || B'1', list = ARRAY[b::bit(2)] WHERE time = 3 RETURNING *;
CREATE TABLE flags (id int, one bit DEFAULT '1', any_length "bit", few varbit(3) DEFAULT B'01');
INSERT INTO flags (id, one) VALUES (1, '01'::bit), (2, '10'::bit);
INSERT INTO flags (id, any_length) VALUES (3, '10101');
ALTER TABLE flags ALTER few TYPE bit(3);
--> error 22026
ALTER TABLE flags ALTER few TYPE bit(3) USING few::bit(3), ALTER few SET DEFAULT X'F'::bit(3), ALTER one TYPE varbit;
ALTER TABLE flags ADD wide bit(8) DEFAULT X'A5';
SELECT * FROM flags ORDER BY id;
CREATE TABLE masks (mask bit(2) PRIMARY KEY);
CREATE TABLE uses (mask varbit(3) REFERENCES masks ON UPDATE CASCADE);
INSERT INTO masks VALUES ('01'), ('10');
INSERT INTO uses VALUES ('01');
INSERT INTO uses VALUES ('010');
--> error 23503
UPDATE masks SET mask = '11' WHERE mask = '01';
SELECT * FROM uses;

-- Views, routines, domains and composite types.
CREATE VIEW masked AS SELECT time, b & B'0110' AS middle, v::bit(2) AS head, bit '11' AS fixed FROM m;
SELECT * FROM masked ORDER BY time, head;
CREATE FUNCTION flip(given bit) RETURNS bit LANGUAGE sql AS 'SELECT ~ given';
CREATE FUNCTION keep(given varbit) RETURNS text LANGUAGE plpgsql AS $$
DECLARE kept bit(3) := given; BEGIN RETURN kept | B'001'; END $$;
SELECT flip('1010'), flip(B'0'), keep('100');
SELECT keep('1000');
--> error 22026
DROP FUNCTION flip(bit(7));
PREPARE find(bit) AS SELECT count(*) FROM m WHERE b = $1;
EXECUTE find('1010');
EXECUTE find(B'1111');
DEALLOCATE find;
CREATE DOMAIN nibble AS bit(4) CHECK (VALUE <> '0000');
CREATE TYPE pair AS (high bit(2), low varbit);
CREATE TABLE kinds (n nibble, p pair);
INSERT INTO kinds VALUES ('0001', '(10,1)'), (B'1000', ROW(B'01', B''));
INSERT INTO kinds (n) VALUES (B'1');
--> error 22026
INSERT INTO kinds (n) VALUES ('0000');
--> error 23514
INSERT INTO kinds (p) VALUES (ROW(B'1', B'1'));
--> error 22026
SELECT n, p, (p).high || (p).low, '1'::nibble FROM kinds ORDER BY n;

-- The catalog.
SELECT attname, atttypid, atttypmod, format_type(atttypid, atttypmod), format_type(atttypid, NULL) FROM pg_attribute
WHERE attrelid IN ('m'::regclass, 'flags'::regclass, 'masked'::regclass) AND attnum > 0 AND NOT attisdropped ORDER BY 1, 2, 3;
SELECT column_name, data_type, udt_name, character_maximum_length, character_octet_length FROM information_schema.columns
WHERE table_schema = 's' AND table_name = 'flags' ORDER BY 1;
SELECT 'bit'::regtype, 'bit varying(3)'::regtype, '_varbit'::regtype, typcategory, typispreferred FROM pg_type WHERE oid = 1562;
