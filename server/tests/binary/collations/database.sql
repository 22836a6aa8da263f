-- Runs in a database whose locale is ICU's en-US.
CREATE TABLE m (time timestamptz NOT NULL, site text, code text COLLATE "C", label name);
--! SELECT create_hypertable('m', 'time', 'site', 2);
INSERT INTO m SELECT timestamptz '2024-01-01' + n * interval '3 days', word, word, word
FROM unnest('{Zoo,apple,Äpfel,b,B}'::text[]) WITH ORDINALITY AS words (word, n);
SELECT string_agg(site, ' ' ORDER BY site), string_agg(code, ' ' ORDER BY code), string_agg(label, ' ' ORDER BY label) FROM m;
--> Äpfel apple b B Zoo|B Zoo apple b Äpfel|B Zoo apple b Äpfel
SELECT count(*) FILTER (WHERE site < 'b'), count(*) FILTER (WHERE code < 'b'), count(*) FILTER (WHERE site < code) FROM m;
--> 2|3|0
SELECT max(site), max(code), max(code COLLATE "default"), max(site COLLATE "C"), max(label::text) FROM m;
--> Zoo|Äpfel|Zoo|Äpfel|Äpfel
SELECT 'a' < 'B', ARRAY['a'] < ARRAY['B'], ROW('a', 1) < ROW('B', 0), '{"k": "a"}'::jsonb ->> 'k' < 'B', '-1' < '_1';
--> t|t|t|t|f
SELECT upper('Straße'), upper('Straße' COLLATE "C"), '٣' ~ '\d';
--> STRASSE|STRAßE|t
SELECT DISTINCT ON (site) site FROM m ORDER BY site DESC, time DESC LIMIT 1;
--> Zoo
CREATE FUNCTION is_early(word text) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RETURN word < 'b'; END $$;
SELECT is_early(site), is_early(code) FROM m WHERE site = 'Zoo';
--> f|t
CREATE TABLE checked (word text CHECK (word < 'n'));
INSERT INTO checked VALUES ('Z');
--> error 23514
CREATE TYPE mood AS ENUM ('b', 'A');
SELECT 'b'::mood < 'A';
--> t
SELECT datlocprovider, daticulocale FROM pg_database WHERE datname = current_database();
--> i|en-US
SELECT attcollation FROM pg_attribute WHERE attrelid = 'm'::regclass AND attname = 'site';
--> 100
