-- An assignment rounds a value to the digits of its variable or field. Parameters and results have no digits.
SET TimeZone = 'UTC';
CREATE TABLE events (at timestamptz(0), local timestamp(2), lasts interval minute, amount numeric(50, 1), note text);
CREATE TYPE span AS (starts time(1), lasts interval(0));

CREATE FUNCTION assigned(given timestamptz) RETURNS text LANGUAGE plpgsql AS $$
DECLARE whole timestamptz(0) := given; short timestamp(1); like_column events.at%TYPE; like_variable whole%TYPE; lasts interval day; BEGIN
    FOR i IN 1..3 LOOP short := given; like_column := given; END LOOP; SELECT given INTO like_variable; lasts := '1 day 5 hours'::interval; RETURN concat_ws(' | ', whole, short, like_column, like_variable, lasts); END $$;
SELECT assigned('2024-03-01 10:00:00.567+00'), assigned(NULL), assigned('infinity');

CREATE FUNCTION in_rows(given timestamptz) RETURNS text LANGUAGE plpgsql AS $$
DECLARE one events%ROWTYPE; other events; own span; BEGIN
    one.at := given; one.amount := 1.26; SELECT given, given, '90 s'::interval, 2.25 INTO other; own.starts := given::time; own.lasts := '1.6 s'::interval; RETURN concat_ws(' | ', one.at, one.amount, other.at, other.local, other.lasts, other.amount, own); END $$;
SELECT in_rows('2024-03-01 10:00:00.567+00');

CREATE FUNCTION passed(given timestamptz(0), like_column events.at%TYPE) RETURNS timestamptz(0) LANGUAGE plpgsql AS $$
BEGIN given := given + '0.1 s'; like_column := given; RETURN like_column; END $$;
SELECT passed('2024-03-01 10:00:00.567+00', NULL);

CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN NEW.at := NEW.at + '0.6 s'; NEW.amount := NEW.amount / 3; NEW.note := NEW.at || ' ' || NEW.amount; RETURN NEW; END $$;
CREATE TRIGGER shift BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION shift();
INSERT INTO events (at, amount) SELECT '2024-03-01 10:00:00+00'::timestamptz + n * '1 s'::interval, n FROM generate_series(1, 4) n;
SELECT at, amount, note FROM events ORDER BY at;

-- Nor does the keyword before a literal mean a length of 1.
SELECT char 'abc', character 'de', 'fg'::char;
