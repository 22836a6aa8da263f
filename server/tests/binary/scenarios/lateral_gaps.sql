--! CREATE TABLE sensors (id int, spare float8);
--! CREATE TABLE samples (t int NOT NULL, id int, kind text, v float8);
--! SELECT created FROM create_hypertable('samples', 't', 'id', 2, chunk_time_interval => 2);
--! INSERT INTO sensors VALUES (1, 0.5), (2, 1.5), (3, 2.5), (1, 3.5), (NULL, 4.5);
--! INSERT INTO samples VALUES (0, 1, 'a', 10), (2, 1, 'a', 30), (1, 2, 'b', 5), (-2, 2, 'b', 4), (-1, 3, 'a', 7), (-5, 1, 'a', 1), (-6, 1, 'a', 2);
--! SELECT s.id, string_agg(coalesce(l::text, '-'), ' ' ORDER BY b), string_agg(coalesce(i::text, '-'), ' ' ORDER BY b)
  FROM sensors s, LATERAL (SELECT time_bucket_gapfill(1, t, 0, 3) AS b, locf(avg(v)) AS l, interpolate(avg(v)) AS i
    FROM samples WHERE id = s.id AND t >= 0 GROUP BY 1) g GROUP BY s.id, s.spare ORDER BY s.spare;
--> 1|10 10 30|10 20 30; 2|- 5 5|- 5 -; 3|- - -|- - -; 1|10 10 30|10 20 30; -|- - -|- - -
--! SELECT s.id, kind, count(*) FROM sensors s, LATERAL (SELECT time_bucket_gapfill(1, t), kind
    FROM samples WHERE id = s.id AND t >= 0 AND t < 4 GROUP BY 1, 2) g GROUP BY 1, 2 ORDER BY 1;
--> 1|a|8; 2|b|4
--! SELECT (SELECT sum(l) FROM (SELECT time_bucket_gapfill(1, t, 0, 3), locf(avg(v), s.spare) AS l
    FROM samples WHERE id = s.id AND t >= 0 GROUP BY 1) g) FROM sensors s ORDER BY spare;
--> 50; 11.5; 7.5; 50; 13.5
--! SELECT s.id, sum(l) FROM sensors s, LATERAL (SELECT time_bucket_gapfill(1, t, 0, 3),
    locf(avg(v), (SELECT v FROM samples WHERE id = s.id AND t < 0)) AS l
    FROM samples WHERE id = s.id AND t >= 0 GROUP BY 1) g WHERE s.id < 4 GROUP BY 1 ORDER BY 1;
--> 1|100; 2|14; 3|21
--! SELECT id, sum(l) FROM (SELECT time_bucket_gapfill(1, t, 0, 3), id,
    locf(avg(v), (SELECT v FROM samples e WHERE e.id = o.id AND t < 0)) AS l FROM samples o WHERE t >= 0 GROUP BY 1, 2) g
  GROUP BY 1 ORDER BY 1;
--> 1|50; 2|14
--! SELECT time_bucket_gapfill(1, t, -1, 3), locf(avg(v), (SELECT v FROM samples WHERE id = 1 AND t < 0))
  FROM samples WHERE id = 1 AND t >= 0 GROUP BY 1;
--> error 21000
