-- A table with every type: usual values, extreme ones, and NULLs. `back` has the same columns and no rows.
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (at timestamptz, note text, n int);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TABLE every (
    id int, yes boolean, i2 smallint, i8 bigint, f4 real, f8 float8,
    price numeric(10, 2), wide numeric(38, 10), huge numeric(50, 5), hundreds numeric(5, -2), free numeric,
    note text, short varchar(5), padded char(4),
    at timestamptz, wall timestamp, whole timestamp(0), day date, clock time, zoned timetz, span interval,
    key uuid, raw bytea, doc json, tree jsonb, host inet, net cidr, numbers int4range, period tstzrange,
    mood mood, pair pair, count positive,
    ints int[], notes text[], ats timestamptz[], days date[], spans interval[], keys uuid[], trees jsonb[],
    prices numeric(4, 1)[], frees numeric[], hosts inet[], moods mood[], pairs pair[]
);
CREATE TABLE back (LIKE every);
INSERT INTO every VALUES (
    1, true, 1, 2, 0.1, 0.1,
    12.50, 1.5, 1.5, 1200, 1.500,
    'Zürich', 'ab', 'ab',
    '2024-01-05 10:00:00.123456Z', '2024-01-05 10:00', '2024-01-05 10:00', '2024-01-05', '10:00:00.5', '10:00+02',
    '1 month 2 days 03:00:00.000001',
    'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '\x00ff', '{"b":  1, "a": 2}', '{"a": [1.0]}', '10.0.0.1', '10.0.0.0/8',
    '[1,5)', '[2024-01-01 00:00Z,)',
    'glad', '("2024-01-05 10:00Z","a, b",)', 7,
    '{1,NULL}', '{"a,b","NULL",NULL}', '{"2024-01-05 10:00Z"}', '{2024-01-05}', '{"1 day"}',
    '{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}', '{"null","{}"}', '{1.5}', '{1.50,NaN}', '{::1}', '{sad}', '{"(,x,1)"}'
), (
    2, false, -32768, -9223372036854775808, 'NaN', '-Infinity',
    -99999999.99, -9999999999999999999999999999.9999999999, 1e44, -9999900, 'NaN',
    '', '', '',
    '-infinity', 'infinity', '4713-01-01 BC', '-infinity', '24:00', '24:00-15:59', '-178000000 years -1 second',
    '00000000-0000-0000-0000-000000000000', '', 'null', 'null', '::1/64', '::/0', 'empty', '(,)',
    'sad', '(,,)', 1,
    '{}', '{""}', '{-infinity,infinity}', '{-infinity,NULL}', '{}', '{NULL}', '{}', '{}', '{}', '{}', '{}', '{}'
);
INSERT INTO every (id) VALUES (3);
