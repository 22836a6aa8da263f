-- IntervalStyle, the fields of an interval column, and the order that a window takes from a sorted subquery.
CREATE TABLE spans (id int, span interval, lap interval minute to second);
INSERT INTO spans VALUES (1, '0', '1:30'), (2, '-14 mons', '2'), (3, '-3 days -01:00:01.5', NULL), (4, '1 mon -1 day 1 s', NULL);
SET intervalstyle = postgres_verbose;
SELECT id, span, span::text, ARRAY[lap], interval '-1 2:00' FROM spans;
SET intervalstyle = sql_standard;
SELECT id, span, span::text, ARRAY[lap], interval '-1 2:00' FROM spans;
SET intervalstyle = iso_8601;
SELECT id, span, span::text, ARRAY[lap], interval '-1 2:00' FROM spans;
SET intervalstyle = postgres;
SELECT id, span, span::text, ARRAY[lap], interval '-1 2:00' FROM spans;
SELECT id, last_value(id) OVER (PARTITION BY id % 2) FROM (SELECT id FROM spans ORDER BY id % 2, id DESC) s ORDER BY 1;

-- A stored expression keeps the meaning that it had at CREATE.
SET intervalstyle = sql_standard;
CREATE TABLE signed (a interval DEFAULT '-1 2:00', b interval[] DEFAULT '{-1 2:00}', c interval CHECK (c > interval '-1 2:00'));
SET intervalstyle = postgres;
ALTER TABLE signed ADD d interval DEFAULT '-1 2:00', ADD e interval DEFAULT interval '-90' minute;
INSERT INTO signed (c) VALUES ('-1 day -01:00');
SET intervalstyle = sql_standard;
INSERT INTO signed DEFAULT VALUES;
RESET intervalstyle;
SELECT * FROM signed;
