-- The statements by which queues take their jobs. Each runs three times, so the last run has cached plans.
-- RETURNING has no order. With `order by` in lower case, its rows are sorted before they are compared.
CREATE ROLE queue_a; CREATE ROLE queue_b; GRANT ALL ON SCHEMA s TO PUBLIC;
CREATE TABLE jobs (id int PRIMARY KEY, tenant text, state text DEFAULT 'new', run_at timestamptz DEFAULT '2020-01-01Z', tries int DEFAULT 0 CHECK (tries < 100));
CREATE TABLE m (at int, id int, state text, PRIMARY KEY (id, at));
--! SELECT create_hypertable('m', 'at', chunk_time_interval => 2);
CREATE TABLE named (name varchar(8) PRIMARY KEY, n int, twice int GENERATED ALWAYS AS (n * 2) STORED);
CREATE TABLE loose (id int, n int);
CREATE TABLE steps (job int REFERENCES jobs ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE archive (id int, state text);
INSERT INTO jobs (id, tenant) SELECT n, CASE WHEN n % 2 = 0 THEN 'queue_a' ELSE 'queue_b' END FROM generate_series(1, 60) n;
UPDATE jobs SET run_at = '2200-01-01Z' WHERE id = 2;
INSERT INTO m SELECT n, n % 2, 'new' FROM generate_series(1, 8) n;
INSERT INTO named VALUES ('a', 1), ('b', 2), ('c', 3);
INSERT INTO loose VALUES (1, 1), (1, 1), (1, 2), (2, 3);
INSERT INTO steps VALUES (1), (3), (4), (5);
GRANT ALL ON jobs, m, named, loose, steps, archive TO queue_a, queue_b;
CREATE FUNCTION take(wanted text, count int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE taken int; BEGIN WITH done AS (UPDATE jobs SET state = 'taken' WHERE id IN (SELECT id FROM jobs WHERE state = wanted ORDER BY id LIMIT count FOR UPDATE SKIP LOCKED) RETURNING id) SELECT sum(id) INTO taken FROM done; RETURN taken; END $$;
CREATE FUNCTION first_of(wanted text) RETURNS int LANGUAGE plpgsql AS $$ DECLARE found_id int; BEGIN SELECT id INTO found_id FROM jobs WHERE state = wanted ORDER BY id FOR UPDATE; RETURN found_id; END $$;
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO archive VALUES (old.n, tg_op); RETURN old; END $$;

SET ROLE queue_a;
SELECT id FROM jobs ORDER BY id LIMIT -1 FOR UPDATE SKIP LOCKED;
--> error 2201W
SELECT id FROM jobs ORDER BY id LIMIT 1 OFFSET -1 FOR UPDATE SKIP LOCKED;
--> error 2201X
DELETE FROM jobs WHERE id = (SELECT id FROM jobs order by id LIMIT 2 FOR UPDATE SKIP LOCKED);
--> error 21000
UPDATE jobs SET tries = tries + 100 WHERE id = (SELECT id FROM jobs order by id LIMIT 1 FOR UPDATE SKIP LOCKED);
--> error 23514
UPDATE jobs SET id = id + 1 WHERE id = (SELECT id FROM jobs WHERE id < 60 order by id DESC LIMIT 1 FOR UPDATE);
--> error 23505

-- Locking queries, with other constants in the same shape.
BEGIN;
SELECT id FROM jobs WHERE state = 'new' AND run_at <= now() ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs WHERE state = 'old' AND run_at <= now() ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs WHERE state = 'new' AND run_at <= now() ORDER BY id LIMIT 3 FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs ORDER BY id DESC LIMIT 2 OFFSET 40 FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs ORDER BY id LIMIT 0 FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs WHERE id > 57 ORDER BY id LIMIT 9223372036854775807 FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs WHERE id > 57 ORDER BY id LIMIT NULL FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs ORDER BY id LIMIT (SELECT count(*) FROM named) FOR UPDATE SKIP LOCKED;
SELECT id FROM jobs WHERE run_at <= clock_timestamp() ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED;
SELECT id, state FROM jobs WHERE id = 7 FOR UPDATE;
SELECT id, state FROM jobs WHERE id = 8 FOR UPDATE;
SELECT id FROM jobs JOIN steps ON job = id ORDER BY id LIMIT 2 FOR UPDATE OF jobs SKIP LOCKED;
SELECT * FROM (SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED) locked WHERE id > 10 LIMIT 1;

-- Changes of the locked rows.
DELETE FROM jobs WHERE id = (SELECT id FROM jobs order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id, state;
DELETE FROM jobs WHERE id = (SELECT id FROM jobs WHERE state = 'none' order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
UPDATE jobs SET state = 'running', tries = tries + 1 WHERE id IN (SELECT id FROM jobs WHERE state = 'new' AND run_at <= now() order by id LIMIT 3 FOR UPDATE SKIP LOCKED) RETURNING id, state, tries;
UPDATE jobs SET state = 'failed', tries = tries + 7 WHERE id IN (SELECT id FROM jobs WHERE state = 'running' AND run_at <= now() order by id LIMIT 3 FOR UPDATE SKIP LOCKED) RETURNING id, state, tries;
UPDATE jobs SET id = -id WHERE id = (SELECT id FROM jobs WHERE state = 'failed' order by id LIMIT 1 FOR NO KEY UPDATE) RETURNING id;
WITH next AS (SELECT tries + 10 AS more, id FROM jobs WHERE state = 'new' order by id LIMIT 2 FOR UPDATE SKIP LOCKED) UPDATE jobs SET state = 'running', tries = more FROM next WHERE jobs.id = next.id RETURNING jobs.id, tries, next.more * 2, next;
WITH next (job) AS MATERIALIZED (SELECT id FROM jobs WHERE state = 'new' order by id LIMIT 1 FOR UPDATE SKIP LOCKED) UPDATE jobs SET state = DEFAULT, tries = 1 WHERE id IN (TABLE next) RETURNING id, upper(state);
DELETE FROM jobs USING (SELECT id FROM jobs WHERE state = 'failed' order by id DESC LIMIT 1 FOR UPDATE SKIP LOCKED) taken WHERE taken.id = jobs.id RETURNING jobs.id;
UPDATE m SET state = 'running' WHERE (id, at) IN (SELECT id, at FROM m order by at LIMIT 3 FOR UPDATE SKIP LOCKED) RETURNING *;
UPDATE m SET at = at + 100 WHERE (at, id) IN (SELECT at, id FROM m order by at LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
UPDATE named SET n = n + 10 WHERE name = (SELECT name FROM named order by n LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
TABLE steps;

-- The locked rows are not the changed ones, or not all of them.
UPDATE m SET state = 'all' WHERE id = (SELECT id FROM m order by at LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
UPDATE m SET state = 'crossed' WHERE (at, id) IN (SELECT id, at FROM m order by at LIMIT 3 FOR UPDATE SKIP LOCKED) RETURNING *;
UPDATE jobs SET tries = 2 WHERE id = (SELECT id + 1 FROM jobs WHERE id > 20 order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
UPDATE jobs SET tries = 3 WHERE id = (SELECT tries FROM jobs WHERE id > 21 order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
UPDATE jobs SET tries = 4 WHERE id IN (SELECT id FROM jobs WHERE id > 20 order by id LIMIT 4 FOR UPDATE SKIP LOCKED) AND tenant = 'queue_a' RETURNING id;
UPDATE jobs SET tries = 5 WHERE id > ALL (SELECT id FROM jobs WHERE id > 57 order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
UPDATE jobs SET tries = 6 WHERE id = ANY (ARRAY(SELECT id FROM jobs WHERE id > 30 order by id LIMIT 2 FOR UPDATE SKIP LOCKED)) RETURNING id;
WITH next AS (SELECT id FROM jobs WHERE id > 40 order by id LIMIT 3 FOR UPDATE SKIP LOCKED) UPDATE jobs SET tries = 7 WHERE id IN (SELECT id FROM next order by id DESC LIMIT 1) RETURNING id;
WITH next AS (SELECT id FROM jobs WHERE id > 40 order by id LIMIT 3 FOR UPDATE SKIP LOCKED) UPDATE jobs SET tries = (SELECT count(*) FROM next) FROM next WHERE jobs.id = next.id RETURNING jobs.id, tries;
UPDATE jobs SET tries = 8 WHERE id = (SELECT id FROM loose order by id DESC LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
UPDATE loose SET n = n + 1 WHERE id = (SELECT id FROM loose order by n LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
WITH gone AS (DELETE FROM jobs WHERE id = (SELECT id FROM jobs WHERE id > 50 order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id, state || '!') INSERT INTO archive TABLE gone RETURNING *;
WITH gone AS (DELETE FROM jobs WHERE id = (SELECT id FROM jobs WHERE id > 99 order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id, state || '!') INSERT INTO archive TABLE gone RETURNING *;

-- Parameters and variables.
PREPARE take_some (text, int) AS UPDATE jobs SET state = $1 || '+' WHERE id IN (SELECT id FROM jobs WHERE state = $1 order by id LIMIT $2 FOR UPDATE SKIP LOCKED) RETURNING id, state;
EXECUTE take_some('new', 1);
EXECUTE take_some('new', 2);
EXECUTE take_some('new+', 2);
EXECUTE take_some(NULL, 2);
SELECT take('new', 2), take('new', 1), take('taken', 2), take('none', 2);
SELECT first_of('new'), first_of('taken'), first_of('none');
COMMIT;

-- Each role gets the policies of the whole statement, although the other has just run it.
RESET ROLE;
ALTER TABLE jobs ENABLE ROW LEVEL SECURITY;
CREATE POLICY s ON jobs FOR SELECT USING (tenant = current_user);
CREATE POLICY u ON jobs FOR UPDATE USING (id > 20) WITH CHECK (state <> 'forbidden');
CREATE POLICY d ON jobs FOR DELETE TO queue_a USING (id > 22);
SET ROLE queue_a;
SELECT id FROM jobs ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED;
DELETE FROM jobs WHERE id IN (SELECT id FROM jobs order by id LIMIT 2 FOR UPDATE) RETURNING id;
UPDATE jobs SET state = 'mine' WHERE id = (SELECT id FROM jobs order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
UPDATE jobs SET state = 'forbidden' WHERE id = (SELECT id FROM jobs order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
--> error 42501
SET ROLE queue_b;
SELECT id FROM jobs ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED;
DELETE FROM jobs WHERE id IN (SELECT id FROM jobs order by id LIMIT 2 FOR UPDATE) RETURNING id;
UPDATE jobs SET state = 'mine' WHERE id = (SELECT id FROM jobs order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;
RESET ROLE;
ALTER POLICY u ON jobs USING (id > 30);
SET ROLE queue_b;
SELECT id FROM jobs ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED;
UPDATE jobs SET state = 'mine' WHERE id = (SELECT id FROM jobs order by id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id;

-- Cached plans follow DDL and REVOKE.
SELECT * FROM named ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED;
UPDATE named SET n = n + 10 WHERE name = (SELECT name FROM named order by n LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
RESET ROLE;
ALTER TABLE named DROP COLUMN twice;
ALTER TABLE named ADD COLUMN note text DEFAULT 'added';
CREATE TRIGGER noting BEFORE DELETE ON named FOR EACH ROW EXECUTE FUNCTION note();
SET ROLE queue_b;
SELECT * FROM named ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED;
UPDATE named SET n = n + 10 WHERE name = (SELECT name FROM named order by n LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
DELETE FROM named WHERE name = (SELECT name FROM named order by n LIMIT 1 FOR UPDATE) RETURNING *;
TABLE archive;
RESET ROLE;
REVOKE DELETE ON named FROM queue_b;
SET ROLE queue_b;
DELETE FROM named WHERE name = (SELECT name FROM named order by n LIMIT 1 FOR UPDATE) RETURNING *;
--> error 42501
RESET ROLE;
REVOKE UPDATE ON named FROM queue_b; REVOKE SELECT ON named FROM queue_a;
SET ROLE queue_b;
SELECT * FROM named ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED;
--> error 42501
UPDATE named SET n = n + 10 WHERE name = (SELECT name FROM named order by n LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
--> error 42501
SET ROLE queue_a;
SELECT * FROM named ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED;
--> error 42501
UPDATE named SET n = n + 10 WHERE name = (SELECT name FROM named order by n LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *;
--> error 42501
RESET ROLE;
SELECT id, state, tries FROM jobs WHERE state <> 'new' OR tries > 0;
DROP OWNED BY queue_a, queue_b; DROP ROLE queue_a, queue_b;
