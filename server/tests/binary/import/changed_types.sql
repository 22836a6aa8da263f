-- Follows types.sql.
ALTER TYPE pair RENAME ATTRIBUTE a TO first;
ALTER TYPE pair DROP ATTRIBUTE b;

ALTER TYPE mood RENAME VALUE 'sad' TO 'blue';

-- Migration tools remove or reorder labels in this way.
ALTER TYPE level RENAME TO old_level;
CREATE TYPE level AS ENUM ('low', 'high');
ALTER TABLE levels ALTER level TYPE level USING level::text::level;
DROP TYPE old_level;

ALTER DOMAIN amount DROP NOT NULL;
INSERT INTO amounts VALUES (NULL);

ALTER TYPE side RENAME TO hand;

DROP FUNCTION answer CASCADE;
CREATE FUNCTION answer() RETURNS text RETURN 'one';
CREATE VIEW answers AS SELECT answer();

ALTER TYPE color ADD VALUE 'green';
