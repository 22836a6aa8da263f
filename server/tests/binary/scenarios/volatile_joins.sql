-- A volatile condition on a join's key is decided once for each row, and not again on the other side.
CREATE TABLE a AS SELECT generate_series(1, 20) AS id;
CREATE TABLE b AS SELECT generate_series(1, 20) AS id;
CREATE SEQUENCE calls;
SELECT count(*) FROM a JOIN b ON a.id = b.id WHERE nextval('calls') + a.id > 0;
SELECT currval('calls');
SELECT count(*) FROM a JOIN b ON a.id = b.id AND nextval('calls') + b.id > 0;
SELECT currval('calls');
SELECT count(b.id) FROM a LEFT JOIN b ON a.id = b.id WHERE nextval('calls') + a.id > 0;
SELECT currval('calls');
DELETE FROM a USING b WHERE a.id = b.id AND nextval('calls') + a.id > 0;
SELECT currval('calls');
