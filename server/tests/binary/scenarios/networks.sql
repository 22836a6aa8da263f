-- inet and cidr.
CREATE TABLE m (time int NOT NULL, a inet, c cidr, list inet[], UNIQUE (time, a));
--! SELECT create_hypertable('m', 'time', 'a', 2, chunk_time_interval => 10);
--! ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'a');
INSERT INTO m VALUES (1, '192.168.1.226/24', '192.168.1', '{10.0.0.1,NULL,::1/64}'), (1, '192.168.1.226', '192.168.1.0/26', '{}'),
    (2, '10.1.2.3/8', '10', NULL), (3, '9.1.2.3/8', '10.1.2.3', NULL), (14, '10.0.0.0/16', '0.0.0.0/0', NULL),
    (15, '10:23::F1/64', '10:23::8000/113', NULL), (16, '::4.3.2.1/24', '::ffff:1.2.3.4', NULL), (17, NULL, NULL, NULL),
    (18, '10.1.2.3/8', '224', NULL), (19, '::2', '::/0', NULL);
INSERT INTO m VALUES (1, '192.168.1.226/32');
--> error 23505
INSERT INTO m VALUES (1, '192.168.1.226', '172.16') ON CONFLICT (time, a) DO UPDATE SET c = excluded.c RETURNING *;
SELECT * FROM m ORDER BY a, time;
SELECT c FROM m ORDER BY c DESC;
SELECT a, count(*), min(c), max(c) FROM m GROUP BY a;
SELECT min(a), max(a), count(DISTINCT a), array_agg(DISTINCT a), greatest(min(a), '10.0.0.0') FROM m;
SELECT DISTINCT ON (a) a, time FROM m ORDER BY a, time DESC;
SELECT time FROM m WHERE a = '10.1.2.3/8';
SELECT time FROM m WHERE a > '10.0.0.0/8' AND a <= '192.168.1.226/24';
SELECT time FROM m WHERE a IN ('::2', '9.1.2.3/8') OR '10.0.0.1' = ANY (list);
SELECT x.time, y.time FROM m x JOIN m y ON network(x.a) = y.c;
SELECT a::text, c::text, a::cidr, c::inet, a::varchar(8), host(a), family(a), masklen(c), a || '', to_json(a), pg_typeof(c) FROM m;
SELECT network(a), broadcast(a), netmask(a), hostmask(a), set_masklen(a, 12), set_masklen(c, 12), set_masklen(a, -1), ~a FROM m;
SELECT a << c, a <<= c, a >> c, a >>= c, a && c, a < c, a = c, a << '10/8', inet_same_family(a, '::1') FROM m;
SELECT a & c, a | c, inet_merge(a, c), a + 500, 1 + a, a - 1 FROM m;
SELECT inet '127.0.0.2' - '127.0.1.0', '::1'::inet - '::2', inet('1.2.3.4'), text(inet '1.2.3.4'), coalesce(NULL::cidr, '::1'::inet);
SELECT '255.255.255.255'::inet + 1;
--> error 22003
SELECT '1::'::inet - '::1';
--> error 22003
SELECT '::1'::inet & '1.1.1.1';
--> error 22023
SELECT set_masklen('1.1.1.1'::inet, 33);
--> error 22023
SELECT '192.168.1.2/24'::cidr;
--> error 22P02
SELECT '10.1'::inet;
--> error 22P02
SELECT '1.2.3.256'::inet;
--> error 22P02
SELECT '1.2.3.4/33'::inet;
--> error 22P02
SELECT length(a) FROM m;
--> error 42883
UPDATE m SET c = a, list = list || a WHERE a << '10.0.0.0/7';
DELETE FROM m WHERE a = '::2';
SELECT * FROM m;
PREPARE within(inet, cidr) AS SELECT $1, $1 << $2, count(*) FROM m WHERE a = $1;
EXECUTE within('10.1.2.3/8', '8/6');
PREPARE put(int, inet) AS INSERT INTO m VALUES ($1, $2);
EXECUTE put(40, '1.1.1.1');
CREATE FUNCTION next_host(a inet) RETURNS inet LANGUAGE plpgsql AS $$ BEGIN RETURN a + (SELECT count(*) FROM m WHERE c >>= '::1'); END $$;
CREATE VIEW v AS SELECT a, next_host('1.1.1.1') FROM m WHERE a <<= '1/8';
SELECT * FROM v;
ALTER TABLE m ALTER c TYPE text;
SELECT c FROM m;
