-- A source with a table of each kind that a follower tells apart.
CREATE ROLE app LOGIN;
CREATE TYPE mood AS ENUM ('sad');
CREATE TABLE accounts (id serial PRIMARY KEY, balance int NOT NULL, essay text, mood mood,
                       doubled int GENERATED ALWAYS AS (balance * 2) STORED);
ALTER TABLE accounts ALTER essay SET STORAGE EXTERNAL;
INSERT INTO accounts (balance, essay) SELECT 100, repeat(n::text, 5000) FROM generate_series(1, 20) n;
CREATE TABLE "Odd ""log" ("a b" text, doc json, account int REFERENCES accounts);
CREATE TABLE twins (n int, doc json, tags text[]);
ALTER TABLE twins REPLICA IDENTITY FULL;
INSERT INTO twins VALUES (1, '{}', NULL), (1, '{}', NULL), (2, '[1,  2]', '{a}'), (3, NULL, NULL);
CREATE UNLOGGED TABLE scratch (n int);

CREATE TABLE readings (time timestamptz, device int, value float8, PRIMARY KEY (device, time)) PARTITION BY RANGE (time);
CREATE TABLE readings_early PARTITION OF readings FOR VALUES FROM (MINVALUE) TO ('2024-02-10');
CREATE TABLE readings_late PARTITION OF readings FOR VALUES FROM ('2024-02-10') TO ('2024-06-01');
INSERT INTO readings SELECT time, device, 0
FROM generate_series('2024-01-01'::timestamptz, '2024-03-31', '1 day') time, generate_series(1, 2) device;

CREATE FUNCTION raised() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.balance := NEW.balance + 1; RETURN NEW; END';
CREATE TRIGGER raised BEFORE INSERT ON accounts FOR EACH ROW EXECUTE FUNCTION raised();
CREATE VIEW total AS SELECT sum(balance) FROM accounts;
ALTER TABLE accounts OWNER TO app;
