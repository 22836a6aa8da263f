-- A database whose objects belong to weaker roles, and are closed to everybody else.
CREATE ROLE app;
CREATE ROLE "the analyst";
CREATE ROLE guest LOGIN;
CREATE ROLE limited ROLE "the analyst";
REVOKE TEMPORARY ON DATABASE postgres FROM PUBLIC;
CREATE SCHEMA sales AUTHORIZATION app;
GRANT USAGE ON SCHEMA sales TO "the analyst";
GRANT CREATE ON SCHEMA public TO app, "the analyst";

CREATE TABLE secret AS SELECT 42 AS n;
CREATE FUNCTION purge() RETURNS bigint LANGUAGE sql SECURITY DEFINER
AS 'WITH d AS (DELETE FROM public.secret RETURNING 1) SELECT count(*) FROM d';
CREATE PROCEDURE wipe(n int, OUT done boolean) LANGUAGE sql SECURITY DEFINER AS 'DELETE FROM public.secret RETURNING true';
CREATE FUNCTION twice(n int DEFAULT 1) RETURNS int LANGUAGE sql AS 'SELECT n * 2';
CREATE FUNCTION twice(n text) RETURNS text LANGUAGE sql AS 'SELECT n || n';
CREATE FUNCTION later() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT n FROM public.secret';
CREATE FUNCTION changed() RETURNS text LANGUAGE sql SECURITY DEFINER AS 'SELECT current_user::text';
REVOKE EXECUTE ON ROUTINE purge, wipe, twice(text) FROM PUBLIC;

SET ROLE app;
CREATE TABLE sales.pay (id serial PRIMARY KEY, tenant name, writer name);
CREATE TABLE sales.fenced AS SELECT 1 AS n;
CREATE SEQUENCE sales.tickets;
INSERT INTO sales.pay (tenant) VALUES ('the analyst'), ('other');
ALTER TABLE sales.pay ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON sales.pay TO "the analyst" USING (tenant = 'the analyst');
ALTER TABLE sales.fenced ENABLE ROW LEVEL SECURITY;
CREATE POLICY every ON sales.fenced USING (true);
CREATE POLICY none ON sales.fenced AS RESTRICTIVE TO limited USING (false);
GRANT SELECT ON sales.pay, sales.fenced TO "the analyst";
CREATE FUNCTION whom() RETURNS text LANGUAGE sql SECURITY DEFINER AS 'SELECT current_user::text';
CREATE FUNCTION peek() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'SELECT n FROM public.secret';
CREATE FUNCTION sign() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
AS 'BEGIN NEW.writer := current_user; RETURN NEW; END';
CREATE TRIGGER sign BEFORE INSERT ON sales.pay FOR EACH ROW EXECUTE FUNCTION public.sign();
CREATE VIEW leak AS SELECT n FROM secret;

SET ROLE "the analyst";
CREATE VIEW mine AS SELECT tenant FROM sales.pay;
CREATE MATERIALIZED VIEW kept AS SELECT tenant, current_user::text AS who FROM sales.pay;
RESET ROLE;
