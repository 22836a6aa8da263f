SELECT setseed(0.25);
SELECT random(), random();
SELECT n, random() FROM generate_series(1, 3) n;
BEGIN;
SELECT setseed(-1);
ROLLBACK;
SELECT random();
SELECT setseed(0), random();
SELECT setseed(1.5);
--> error 22023
SELECT setseed(NULL) IS NULL;
