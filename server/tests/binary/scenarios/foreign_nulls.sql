CREATE TABLE users (tenant int, id int, PRIMARY KEY (tenant, id));
CREATE TABLE posts (tenant int NOT NULL, "Author" int DEFAULT 0, editor int DEFAULT 0,
  FOREIGN KEY ("Author", tenant) REFERENCES users (id, tenant) ON DELETE SET NULL ("Author") ON UPDATE CASCADE,
  FOREIGN KEY (tenant, editor) REFERENCES users ON UPDATE CASCADE ON DELETE SET DEFAULT (editor));
INSERT INTO users VALUES (1, 0), (1, 1), (1, 2), (2, 1);
INSERT INTO posts VALUES (1, 1, 2), (1, 2, 1), (2, 1, 1);
DELETE FROM users WHERE (tenant, id) = (1, 1);
UPDATE users SET id = 5 WHERE id = 2;
SELECT * FROM posts ORDER BY 1, 2;
DELETE FROM users WHERE tenant = 2;
--> error 23503
ALTER TABLE posts RENAME "Author" TO writer;
ALTER TABLE posts ALTER writer TYPE bigint;
DELETE FROM users WHERE id = 5;
SELECT * FROM posts ORDER BY 1, 2, 3;
SELECT pg_get_constraintdef(oid), confdelsetcols FROM pg_constraint WHERE conrelid = 'posts'::regclass ORDER BY 1;
ALTER TABLE posts ADD FOREIGN KEY (tenant, editor) REFERENCES users ON DELETE SET NULL (writer);
--> error 42P10
ALTER TABLE posts ADD FOREIGN KEY (tenant, editor) REFERENCES users ON DELETE SET NULL (nobody);
--> error 42703

CREATE TABLE pairs (a int, b int, FOREIGN KEY (a, b) REFERENCES users MATCH FULL);
INSERT INTO pairs VALUES (NULL, NULL), (1, 0);
INSERT INTO pairs VALUES (1, NULL);
--> error 23503
UPDATE pairs SET b = NULL;
--> error 23503
SELECT pg_get_constraintdef(oid), confmatchtype FROM pg_constraint WHERE conrelid = 'pairs'::regclass;
ALTER TABLE posts ADD FOREIGN KEY (tenant, writer) REFERENCES users MATCH FULL;
--> error 23503
ALTER TABLE pairs ADD FOREIGN KEY (a, b) REFERENCES users MATCH PARTIAL;
--> error 0A000
