CREATE TABLE logs (
  time timestamptz NOT NULL, service text NOT NULL, host text NOT NULL, region text NOT NULL, level text NOT NULL,
  method text NOT NULL, path text NOT NULL, status int NOT NULL, bytes int NOT NULL, duration float8 NOT NULL,
  user_id bigint, client text NOT NULL, agent text NOT NULL, referrer text, trace text NOT NULL, line text NOT NULL,
  message text NOT NULL, attributes jsonb NOT NULL);
