-- Strings with each kind of collation. Meridian has none like the last two.
CREATE ROLE app;
CREATE COLLATION numbered (provider = icu, locale = 'en-u-kn');
ALTER COLLATION numbered OWNER TO app;
COMMENT ON COLLATION numbered IS 'about a collation';
CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE COLLATION greek_first (provider = icu, locale = 'en-u-kr-grek');

CREATE DOMAIN host AS text COLLATE numbered;
CREATE TYPE label AS (word text COLLATE "sv-x-icu");
CREATE TABLE names (
    plain text, bytes text COLLATE "C", swedish varchar(9) COLLATE "sv-x-icu", counted text COLLATE numbered,
    host host, raw_host host COLLATE "C", label label, mail text COLLATE any_case, greek text COLLATE greek_first);
INSERT INTO names SELECT word, word, word, word, word, word, ROW(word)::label
FROM unnest('{Zoo,apple,äpple,n9,n10}'::text[]) word;
CREATE VIEW last_host AS SELECT max(bytes COLLATE numbered) FROM names WHERE bytes LIKE 'n%';
