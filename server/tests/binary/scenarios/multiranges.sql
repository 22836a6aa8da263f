-- Multiranges, and the aggregates of ranges.
CREATE TABLE sets (id int, s int4multirange);
INSERT INTO sets VALUES (1, '{}'), (2, '{[1,3),[5,9)}'), (3, '{[3,5)}'), (4, '{(,2),[8,)}'), (5, '{[2,6]}'), (6, '{(,)}'), (7, NULL), (8, '{[9,10)}');
SELECT a.id, b.id, a.s + b.s, a.s * b.s, a.s - b.s, a.s @> b.s, a.s <@ b.s, a.s && b.s, a.s << b.s, a.s >> b.s, a.s &< b.s, a.s &> b.s,
    a.s -|- b.s, a.s = b.s, a.s < b.s FROM sets a, sets b ORDER BY 1, 2;
SELECT id, lower(s), upper(s), isempty(s), lower_inc(s), upper_inc(s), lower_inf(s), upper_inf(s), range_merge(s), s @> 5, 8 <@ s,
    s @> int4range(5, 7), int4range(0, 10) @> s, s && int4range(3, 5), int4range(0, 1) << s, s @> '{[5,6)}' FROM sets ORDER BY id;
SELECT id, unnest(s) FROM sets ORDER BY s, 2;
SELECT range_agg(s), range_intersect_agg(s), pg_typeof(range_agg(s)) FROM sets WHERE id IN (2, 5, 7);
SELECT range_agg(s), range_intersect_agg(s) FROM sets WHERE id = 7;
SELECT int4multirange(), nummultirange(numrange(1.0, 2.50), numrange(2.5, 3, '(]')), multirange(int8range(1, 2)), int4range(1, 4)::int4multirange;
SELECT '{[1.0,2)}'::nummultirange - '{(1.2,1.5]}', '{[1.0,2)}'::nummultirange = '{[1,2.0)}', '{[2024-01-01,2024-01-05)}'::datemultirange @> date '2024-01-02';

CREATE TABLE outages (device int, during tstzrange);
INSERT INTO outages VALUES (1, '[2024-01-01,2024-01-03)'), (1, '[2024-01-02,2024-01-04)'), (1, '[2024-01-06,2024-01-07)'), (2, 'empty'), (3, NULL);
SELECT device, range_agg(during), range_intersect_agg(during) FILTER (WHERE lower(during) < '2024-01-05') FROM outages GROUP BY 1 ORDER BY 1;
SELECT upper(gap) - lower(gap) FROM unnest((SELECT tstzmultirange(tstzrange('2024-01-01', '2024-01-10')) - range_agg(during) FROM outages)) gap;
SELECT range_agg(during) OVER (ORDER BY during) FROM outages WHERE device = 1 ORDER BY during;
SELECT format_type(atttypid, NULL), typtype FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = 'sets'::regclass AND attname = 's';
