-- cf528f7c ran these statements with --shards 2, and joins.tar.zst is its directory. Later releases reject their joins,
-- which have no condition.
CREATE TABLE a (id int);
CREATE TABLE b (n int);
CREATE TABLE log (pairs bigint);
CREATE TABLE guarded (id int);
CREATE TABLE m (at timestamptz NOT NULL, v int);
SELECT create_hypertable('m', 'at');
INSERT INTO a VALUES (1), (2);
INSERT INTO b VALUES (1), (2), (3);
INSERT INTO guarded VALUES (5), (6), (7);
INSERT INTO m VALUES ('2024-01-01Z', 1);
CREATE VIEW pairs AS SELECT id, n FROM a LEFT JOIN b;
CREATE MATERIALIZED VIEW stored_pairs AS SELECT id, n FROM a JOIN b;
CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous, timescaledb.materialized_only = false) AS
SELECT time_bucket('1 day', at) AS day, sum(v) AS total FROM m JOIN b GROUP BY 1;
CREATE ROLE guest;
GRANT SELECT ON a, b, guarded TO guest;
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
CREATE POLICY counted ON guarded USING (id = (SELECT count(*) FROM a JOIN b));
CREATE FUNCTION in_sql() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM a JOIN b';
CREATE FUNCTION in_return() RETURNS bigint RETURN (SELECT count(*) FROM a JOIN b);
CREATE FUNCTION in_plpgsql(least_id int) RETURNS bigint LANGUAGE plpgsql
AS 'BEGIN RETURN (SELECT count(*) FROM a FULL JOIN b WHERE id >= least_id); END';
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
AS 'BEGIN INSERT INTO log SELECT count(*) FROM a JOIN b; RETURN NULL; END';
CREATE TRIGGER noted AFTER INSERT ON m FOR EACH ROW EXECUTE FUNCTION note();
CREATE PROCEDURE run(statement text) LANGUAGE plpgsql AS 'BEGIN EXECUTE statement; END';
