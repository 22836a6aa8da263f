-- ADD PRIMARY KEY and UNIQUE with USING INDEX.
CREATE TABLE t (id int, code text, note text);
CREATE TABLE other (id int);
INSERT INTO t VALUES (1, 'a', NULL), (NULL, 'b', NULL);
CREATE UNIQUE INDEX by_id ON t (id);
CREATE UNIQUE INDEX by_code ON t (code);
CREATE UNIQUE INDEX by_both ON t (code, id);
CREATE UNIQUE INDEX by_lower ON t (lower(code));
CREATE UNIQUE INDEX by_some ON t (code) WHERE id > 0;
CREATE INDEX by_note ON t (note);
CREATE UNIQUE INDEX of_other ON other (id);
ALTER TABLE t ADD PRIMARY KEY USING INDEX by_id;
--> error 23502
DELETE FROM t WHERE id IS NULL;
ALTER TABLE t ADD PRIMARY KEY USING INDEX by_lower;
--> error 42809
ALTER TABLE t ADD UNIQUE USING INDEX by_some;
--> error 42809
ALTER TABLE t ADD UNIQUE USING INDEX by_note;
--> error 42809
ALTER TABLE t ADD UNIQUE USING INDEX of_other;
--> error 55000
ALTER TABLE t ADD UNIQUE USING INDEX nowhere;
--> error 42704
ALTER TABLE t ADD CONSTRAINT other UNIQUE USING INDEX by_code;
--> error 42P07
ALTER TABLE t ADD CONSTRAINT by_note UNIQUE USING INDEX by_code;
--> error 42P07
ALTER TABLE t ADD CONSTRAINT t_pkey PRIMARY KEY USING INDEX by_id, ADD UNIQUE USING INDEX by_code;
ALTER TABLE t ADD UNIQUE USING INDEX by_code;
--> error 55000
ALTER TABLE t ADD PRIMARY KEY USING INDEX by_both;
--> error 42P16
SELECT conname, contype, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 't'::regclass ORDER BY 1;
SELECT indexname FROM pg_indexes WHERE tablename = 't' ORDER BY 1;
INSERT INTO t VALUES (NULL, 'c');
--> error 23502
INSERT INTO t VALUES (1, 'c');
--> error 23505
INSERT INTO t VALUES (1, 'c') ON CONFLICT ON CONSTRAINT t_pkey DO UPDATE SET note = 'seen' RETURNING *;

-- The usual way to replace a primary key.
ALTER TABLE t DROP CONSTRAINT t_pkey, ADD CONSTRAINT t_pkey PRIMARY KEY USING INDEX by_both;
SELECT conname, contype, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 't'::regclass ORDER BY 1;
INSERT INTO t VALUES (1, 'c');
INSERT INTO t VALUES (2, NULL);
--> error 23502

CREATE TABLE m (time int NOT NULL, dev int);
--! SELECT create_hypertable('m', 'time', chunk_time_interval => 10);
INSERT INTO m VALUES (1, 1), (20, 1);
CREATE UNIQUE INDEX m_key ON m (dev, time);
ALTER TABLE m ADD PRIMARY KEY USING INDEX m_key;
INSERT INTO m VALUES (20, 1);
--> error 23505
