-- Rarer spellings of values, and the functions that read and write them.
SET timezone = 'UTC';
SELECT '2012-06-01 12:00 MSK'::timestamptz, '2010-07-01 12:00 MSK'::timestamptz, '2020-01-01 msk'::timestamptz, '2010-01-01 VET'::timestamptz;
SELECT t AT TIME ZONE 'MSK', t::timestamptz AT TIME ZONE 'MSK', t AT TIME ZONE 'NOVT'
  FROM unnest('{2009-08-01,2013-01-01,2016-01-01,infinity,NULL}'::timestamp[]) t;
SELECT interval '4:05' minute to second, interval '-1 -4:05' minute to second, interval '4:05' hour to second, interval '3 7' day to hour;
SELECT to_timestamp('2021-03-04 05:06:07.891', 'YYYY-MM-DD HH24:MI:SS.FF2'), to_timestamp('1990 7.25', 'YYYY SS.FF1');
SELECT to_number('42.5-', 'FM99.9999MI'), to_number('42.5-', '99.9MI'), to_number('42.5-', '99.9999');
SELECT date_part('timezone_h', timestamptz 'infinity'), date_part('timezone_m', now()), tand(180), cotd(270), cotd(180), cotd(-180), cotd(-360);
SELECT gcd(4.5, 0.30), lcm(4.5, 0.30), lcm(0, 2.0);
SELECT extract(timezone FROM date '2024-01-01');
--> error 0A000
SELECT 'one, '
  -- A line break joins two texts.
  'two' = 'one, two';
SELECT 0b11;
--> error 42601
SELECT unistr('gr\00F6\u00DFer \+01F600 \D83D\DE00 \\');
SELECT unistr('\D83D alone');
--> error 42601
SELECT unistr('\+110000');
--> error 22023
SELECT btrim(b, '\x00ff'), ltrim(b, '\x00'), trim(TRAILING '\xff'::bytea FROM b), overlay(b PLACING '\xaaaa' FROM 2),
  overlay(b PLACING '\xaa' FROM 1 FOR 3), get_bit(b, 9), set_bit(b, 0, 1) FROM (SELECT '\x000200ff'::bytea AS b) t;
SELECT get_bit('\x00'::bytea, 8);
--> error 2202E
SELECT '5%'::bytea LIKE '5!%'::bytea ESCAPE '!'::bytea, int2send(-2::int2), int4send(258), int8send(1), float4send(1.5), float8send(-2);
CREATE TYPE level AS ENUM ('low', 'mid', 'high');
CREATE VIEW levels AS SELECT enum_first(NULL::level), enum_last(NULL::level), enum_range(NULL::level);
ALTER TYPE level ADD VALUE 'top';
SELECT * FROM levels;
SELECT enum_range(l, NULL), enum_range(NULL, l), enum_range('high', l) FROM unnest(enum_range(NULL::level)) l;

-- Forms that are not built are named.
--! CREATE OR REPLACE RULE quiet AS ON DELETE TO levels DO INSTEAD NOTHING;
--> error 0A000
