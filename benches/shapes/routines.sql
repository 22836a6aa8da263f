-- PL/pgSQL, functions in queries, and row triggers.
--: peers postgresql
--: schema
CREATE TABLE source (time timestamptz NOT NULL, device int NOT NULL, value float8);
CREATE TABLE devices (id int PRIMARY KEY, factor float8);
CREATE TABLE latest (device int PRIMARY KEY, time timestamptz, value float8);
CREATE TABLE audit (time timestamptz, device int);
CREATE TABLE clamped (LIKE source); CREATE TABLE scaled (LIKE source); CREATE TABLE tracked (LIKE source); CREATE TABLE audited (LIKE source);
CREATE TABLE looped (LIKE source); CREATE TABLE deduplicated (LIKE source); CREATE INDEX ON deduplicated (device, time)
--: schema hypertables @meridian
SELECT create_hypertable('source', 'time'), create_hypertable('clamped', 'time'), create_hypertable('scaled', 'time'), create_hypertable('tracked', 'time'),
       create_hypertable('audited', 'time'), create_hypertable('looped', 'time'), create_hypertable('deduplicated', 'time')
--: schema routines
CREATE FUNCTION fahrenheit(c float8) RETURNS float8 LANGUAGE sql IMMUTABLE AS 'SELECT c * 1.8 + 32';
CREATE FUNCTION grade(c float8) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN IF c > 30 THEN RETURN 'hot'; ELSIF c < 10 THEN RETURN 'cold'; END IF; RETURN 'mild'; END $$;
CREATE FUNCTION factor_of(d int) RETURNS float8 LANGUAGE sql STABLE AS 'SELECT factor FROM devices WHERE id = d';
CREATE FUNCTION readings_of(d int) RETURNS SETOF source LANGUAGE sql STABLE AS 'SELECT * FROM source WHERE device = d';
CREATE FUNCTION series(n int) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE s bigint := 0; BEGIN FOR i IN 1..n LOOP s := s + i % 7; END LOOP; RETURN s; END $$;
CREATE FUNCTION smoothed() RETURNS float8 LANGUAGE plpgsql AS $$
DECLARE r record; s float8 := 0; BEGIN FOR r IN SELECT value FROM source WHERE device < 25 ORDER BY time, device LOOP s := 0.9 * s + 0.1 * r.value; END LOOP; RETURN s; END $$;
CREATE FUNCTION gathered(n int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE a int[] := '{}'; BEGIN FOR i IN 1..n LOOP a[i] := i; END LOOP; RETURN cardinality(a); END $$;
CREATE FUNCTION looked_up(n int) RETURNS float8 LANGUAGE plpgsql AS $$
DECLARE f float8; s float8 := 0; d int; BEGIN FOR i IN 1..n LOOP d := i % 100; SELECT factor INTO f FROM devices WHERE id = d; s := s + f; END LOOP; RETURN s; END $$;
CREATE FUNCTION looked_up_computed(n int) RETURNS float8 LANGUAGE plpgsql AS $$
DECLARE f float8; s float8 := 0; BEGIN FOR i IN 1..n LOOP SELECT factor INTO f FROM devices WHERE id = i % 100; s := s + f; END LOOP; RETURN s; END $$;
CREATE FUNCTION clamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.value > 35 THEN NEW.value := 35; END IF; RETURN NEW; END $$;
CREATE FUNCTION scale_it() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.value := NEW.value * (SELECT factor FROM devices WHERE id = NEW.device); RETURN NEW; END $$;
CREATE FUNCTION track() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
INSERT INTO latest VALUES (NEW.device, NEW.time, NEW.value) ON CONFLICT (device) DO UPDATE SET time = excluded.time, value = excluded.value WHERE latest.time < excluded.time; RETURN NULL; END $$;
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO audit VALUES (NEW.time, NEW.device); RETURN NULL; END $$;
CREATE FUNCTION skip_known() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
IF EXISTS (SELECT 1 FROM deduplicated WHERE device = NEW.device AND time = NEW.time) THEN RETURN NULL; END IF; RETURN NEW; END $$;
CREATE TRIGGER t BEFORE INSERT ON clamped FOR EACH ROW EXECUTE FUNCTION clamp();
CREATE TRIGGER t BEFORE INSERT ON scaled FOR EACH ROW EXECUTE FUNCTION scale_it();
CREATE TRIGGER t AFTER INSERT ON tracked FOR EACH ROW EXECUTE FUNCTION track();
CREATE TRIGGER t AFTER INSERT ON audited FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER t BEFORE INSERT ON deduplicated FOR EACH ROW EXECUTE FUNCTION skip_known()
--: rows source
SELECT ago(({2000} - i // 100) * 60000), i % 100, round(40 * u(i, 1), 2) FROM range({200000}) AS r (i)
--: rows devices
SELECT i, 1 + i / 100 FROM range(100) AS r (i)
--: loaded @postgresql
CREATE INDEX ON source (device, time); CREATE INDEX ON source (time);

VACUUM ANALYZE
--: query an expression, written out
SELECT device, avg(value * 1.8 + 32) FROM source GROUP BY device
--: query the same as an SQL function
SELECT device, avg(fahrenheit(value)) FROM source GROUP BY device
--: query a PL/pgSQL function for each row
SELECT grade(value) AS g, count(*) FROM source WHERE device < 25 GROUP BY g
--: query a function that looks up
SELECT avg(value * factor_of(device)) FROM source WHERE time >= timestamptz '2024-07-01' - {10} * INTERVAL '1 minute'
--: query a function that returns rows
SELECT avg(value) FROM readings_of(7) WHERE time >= '2024-06-30 23:00'
--: query a loop of arithmetic
SELECT series({100000})
--: query a loop over rows
SELECT smoothed()
--: query a loop that fills an array
SELECT gathered({10000})
--: query a loop of look-ups
SELECT looked_up({500})
--: query the same by a computed key
SELECT looked_up_computed({500})
--: write a loop of INSERTs
DO $$ BEGIN FOR i IN 1..{2000} LOOP INSERT INTO looped VALUES (timestamptz '2024-06-30' + i * INTERVAL '1 s', i % 100, i); END LOOP; END $$
-- check
SELECT count(*), sum(value) FROM looped
--: write a loop of UPDATEs
DO $$ BEGIN FOR i IN 1..{300} LOOP UPDATE devices SET factor = factor + 1 WHERE id = i % 100; END LOOP; END $$
-- check
SELECT sum(factor) FROM devices
--: write trigger that changes the row
INSERT INTO clamped SELECT * FROM source WHERE device < 25
-- check
SELECT count(*), sum(value) FROM clamped
--: write trigger that looks up
INSERT INTO scaled SELECT * FROM source WHERE time >= timestamptz '2024-07-01' - {10} * INTERVAL '1 minute'
-- check
SELECT count(*), sum(value) FROM scaled
--: write trigger that writes a log
INSERT INTO audited SELECT * FROM source WHERE time >= timestamptz '2024-07-01' - {10} * INTERVAL '1 minute'
-- check
SELECT count(*) FROM audit
--: write trigger that keeps the last value
INSERT INTO tracked SELECT * FROM source WHERE time >= timestamptz '2024-07-01' - {10} * INTERVAL '1 minute' ORDER BY time
-- check
SELECT count(*), sum(value) FROM latest
--: write trigger that skips known rows
INSERT INTO deduplicated SELECT * FROM source WHERE time >= timestamptz '2024-07-01' - {10} * INTERVAL '1 minute'
-- check
SELECT count(*), sum(value) FROM deduplicated
