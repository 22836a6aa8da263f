-- The catalog tells which columns a view reads, and which it shows unchanged.
CREATE TABLE sites (id int PRIMARY KEY, name text, region text);
CREATE TABLE devices (id int PRIMARY KEY, site int REFERENCES sites, label text, price int);
CREATE VIEW joined AS SELECT d.id, upper(d.label) AS label, s.name AS site FROM devices d JOIN sites s ON s.id = d.site;
CREATE VIEW nested AS WITH cheap AS (SELECT site, id FROM devices WHERE price < 5) SELECT x.b, x.a FROM (SELECT id, site FROM cheap) x (a, b);
CREATE VIEW above AS SELECT site FROM joined WHERE EXISTS (SELECT FROM sites WHERE region = joined.label);
CREATE VIEW counted AS SELECT count(*) FROM sites;
CREATE VIEW combined AS SELECT id FROM sites UNION SELECT price FROM devices;
CREATE VIEW locking AS SELECT name FROM sites FOR UPDATE;
CREATE MATERIALIZED VIEW stored AS SELECT site, count(*) FROM devices WHERE price > 0 GROUP BY site;

SELECT view_name, table_name, column_name FROM information_schema.view_column_usage WHERE view_schema = 's' ORDER BY 1, 2, 3;
SELECT r.ev_class::regclass::text, d.refobjid::regclass::text, d.refobjsubid
FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid AND d.classid = 'pg_rewrite'::regclass JOIN pg_class c ON c.oid = r.ev_class
WHERE c.relnamespace = 's'::regnamespace AND d.refobjid <> r.ev_class ORDER BY 1, 2, 3;
-- The entries of the outermost query come last in the tree.
SELECT c.relname, (SELECT array_agg(origin[1]::oid::regclass || '.' || origin[2] ORDER BY n DESC) FROM (
    SELECT * FROM regexp_matches(r.ev_action::text, ':resorigtbl (\d+) :resorigcol (\d+)', 'g') WITH ORDINALITY m (origin, n)
    ORDER BY n DESC LIMIT c.relnatts) entries)
FROM pg_rewrite r JOIN pg_class c ON c.oid = r.ev_class WHERE c.relnamespace = 's'::regnamespace AND c.relname <> 'above' ORDER BY 1;
