-- The types that changed_types.sql changes, each with a table that has it.
CREATE TYPE pair AS (a int, b text, c int);
CREATE TABLE pairs (pair pair, pairs pair[]);
INSERT INTO pairs VALUES ('(1,x,3)', '{"(4,y,6)"}');
CREATE FUNCTION first_of(p pair) RETURNS text LANGUAGE sql AS 'SELECT p::text';
CREATE VIEW firsts AS SELECT first_of(pair) FROM pairs;

CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE state AS (moods mood[]);
CREATE TABLE nested AS SELECT '({sad})'::state;

CREATE TYPE level AS ENUM ('high', 'none', 'low');
CREATE TABLE levels (level level);
INSERT INTO levels VALUES ('high'), ('low');

CREATE DOMAIN amount AS int NOT NULL CHECK (VALUE > 0);
CREATE TABLE amounts AS SELECT 1::amount;

CREATE TYPE side AS ENUM ('left');
CREATE TABLE sides AS SELECT 'left'::side;

CREATE FUNCTION answer() RETURNS int RETURN 1;
CREATE VIEW answers AS SELECT answer();

CREATE TYPE color AS ENUM ('red');
CREATE TABLE growing AS SELECT 'red'::color;
