-- The names of indexes and constraints that a statement leaves unnamed.
CREATE TABLE t (a int, b text, c jsonb, d int);
CREATE INDEX ON t ((a::text));
CREATE INDEX ON t (((a + d)::bigint));
CREATE INDEX ON t (lower(b), lower(b || 'x'), a);
CREATE INDEX ON t ((a + 1), (d + 1));
CREATE INDEX ON t ((c ->> 'k'));
CREATE INDEX ON t ((c ->> 'l'));
CREATE INDEX ON t (a) INCLUDE (b, d);
CREATE INDEX ON t (b COLLATE "C");
CREATE INDEX ON t ((CASE WHEN a > 0 THEN 1 END), coalesce(d, 0));
CREATE UNIQUE INDEX ON t (d, upper(b));
SELECT indexname FROM pg_indexes WHERE schemaname = 's' AND tablename = 't' ORDER BY 1;
SELECT attname FROM pg_attribute WHERE attrelid = 't_lower_lower1_a_idx'::regclass ORDER BY attnum;
CREATE TABLE u (LIKE t INCLUDING INDEXES);
SELECT indexname FROM pg_indexes WHERE schemaname = 's' AND tablename = 'u' ORDER BY 1;

-- Of two long names, the longer one is cut first.
CREATE TABLE measurements_of_the_northern_and_the_southern_stations (id int PRIMARY KEY, x int UNIQUE,
    the_identifier_of_the_station_that_came_before int REFERENCES measurements_of_the_northern_and_the_southern_stations,
    größe_über_der_höhe_des_nächsten_meeres int CHECK (größe_über_der_höhe_des_nächsten_meeres > 0) UNIQUE);
SELECT conname FROM pg_constraint WHERE conrelid = 'measurements_of_the_northern_and_the_southern_stations'::regclass ORDER BY 1;

-- A unique index keeps its order, operator classes and included columns, which are no part of its key.
CREATE TABLE k (a int, b text, c int, d int);
CREATE UNIQUE INDEX ON k (a DESC, b text_pattern_ops NULLS FIRST) INCLUDE (c);
CREATE UNIQUE INDEX adopted ON k (a) INCLUDE (d);
ALTER TABLE k ADD UNIQUE USING INDEX adopted;
INSERT INTO k VALUES (1, 'x', 1, 1), (1, 'x', 2, 2);
--> error 23505
ALTER TABLE k RENAME c TO e;
SELECT pg_get_indexdef(indexrelid), indnatts, indnkeyatts, indkey, indoption FROM pg_index WHERE indrelid = 'k'::regclass ORDER BY 1;
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'k'::regclass;
ALTER TABLE k DROP e;
SELECT indexname FROM pg_indexes WHERE schemaname = 's' AND tablename = 'k';
