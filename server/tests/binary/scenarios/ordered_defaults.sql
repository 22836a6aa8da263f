-- Defaults and values that observe one another are evaluated row by row.
CREATE TABLE t (id serial, same int DEFAULT currval('t_id_seq'), x int);
INSERT INTO t (x) VALUES (1), (2);
INSERT INTO t (x) VALUES (3);
INSERT INTO t (x) VALUES (currval('t_id_seq'));
INSERT INTO t (x) VALUES (currval('t_id_seq')), (currval('t_id_seq'));
INSERT INTO t (x) SELECT currval('t_id_seq') FROM generate_series(1, 2);
INSERT INTO t (id) SELECT nextval('t_id_seq') FROM generate_series(1, 2);
INSERT INTO t (id) VALUES (DEFAULT), (DEFAULT);
INSERT INTO t (x, id) VALUES (nextval('t_id_seq'), nextval('t_id_seq'));
MERGE INTO t USING generate_series(1, 2) ON false WHEN NOT MATCHED THEN INSERT (x) VALUES (lastval());
TABLE t;
UPDATE t SET same = DEFAULT, id = DEFAULT;
SELECT DISTINCT same - id FROM t;
UPDATE t SET x = currval('t_id_seq'), id = DEFAULT;
SELECT DISTINCT x - id FROM t;
