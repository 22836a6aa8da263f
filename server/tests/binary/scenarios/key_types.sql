-- Foreign keys whose columns have other types than their keys.
CREATE TABLE p (id bigint PRIMARY KEY, n numeric(12, 3) UNIQUE, wide numeric UNIQUE, f float8 UNIQUE, r real UNIQUE, tenth numeric(4, 1) UNIQUE);
CREATE TABLE c (id int REFERENCES p ON UPDATE CASCADE, n numeric(4, 1) REFERENCES p (n) ON UPDATE CASCADE, wide numeric(4, 1) REFERENCES p (wide) ON UPDATE CASCADE, f real REFERENCES p (f) ON UPDATE CASCADE, r float8 REFERENCES p (r) ON UPDATE CASCADE, tenth numeric REFERENCES p (tenth) ON UPDATE CASCADE);
CREATE TABLE d (tenth numeric(6, 2) REFERENCES p (tenth) ON DELETE CASCADE);
INSERT INTO p VALUES (1, 1, 1, 1, 1, 1.5);
INSERT INTO c VALUES (1, 1, 1, 1, 1, 1.50);
UPDATE p SET id = 5000000000;
--> error
UPDATE p SET n = 1000;
--> error
UPDATE p SET n = 2.25;
--> error
UPDATE p SET wide = 1e30;
--> error
UPDATE p SET wide = 2.25;
--> error
UPDATE p SET f = 1e300;
--> error
UPDATE p SET f = 0.1;
--> error
INSERT INTO p (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET id = -5000000000;
--> error
SELECT * FROM c;
UPDATE p SET id = 2, n = 2.5, wide = 2.50, f = 0.5, r = 0.1, tenth = 2.5;
SELECT * FROM c;
INSERT INTO c (r) VALUES (0.1);
--> error
INSERT INTO c (tenth) VALUES (2.51);
--> error
INSERT INTO d VALUES (2.54);
--> error
INSERT INTO d VALUES (2.50);
INSERT INTO p VALUES (5000000000, 2.54, 2.54, 0.1, 7, 7);
DELETE FROM p WHERE id > 2;
DELETE FROM c;
DELETE FROM p;
SELECT * FROM d;
