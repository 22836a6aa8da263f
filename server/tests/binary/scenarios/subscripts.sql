-- Subscripts of arrays and of jsonb, also in assignments.
CREATE TABLE shelves (id int PRIMARY KEY, counts int[], names varchar(3)[], prices numeric[], facts jsonb);
INSERT INTO shelves VALUES (1, '{1,2,3}', '{a}', '{1.5}', '{"size": {"w": 1}, "tags": ["x"]}'), (2, NULL, '{}', NULL, NULL);
UPDATE shelves SET counts[1] = 7.6, names[1] = 'new', prices[1] = 2.25, facts['size']['h'] = '2';
SELECT * FROM shelves;
UPDATE shelves s SET counts[id + 4] = id, counts[2] = counts[1], facts['tags'][3] = '"y"', facts['a'][1]['b'] = NULL RETURNING *;
UPDATE shelves SET counts[2:3] = '{20,30,40}', names[2:] = names || '{b,c}' WHERE false;
UPDATE shelves SET counts[2:3] = '{20,30,40}', names[:2] = '{b,c}', facts['tags'][-1] = '0' RETURNING *;
UPDATE shelves SET counts[2:] = array_fill(0, ARRAY[9]), prices[1:2] = NULL RETURNING *;
INSERT INTO shelves (id, counts) VALUES (1, '{99}') ON CONFLICT (id) DO UPDATE SET counts[2] = excluded.counts[1] RETURNING counts;
MERGE INTO shelves USING (VALUES (2, 5)) AS given (id, counts) ON shelves.id = given.id
  WHEN MATCHED THEN UPDATE SET counts[1] = given.counts;
SELECT counts FROM shelves;
UPDATE shelves SET facts = NULL;
UPDATE shelves SET facts[1] = 'true' RETURNING facts;
UPDATE shelves SET counts[1:3] = '{1}';
--> error 2202E
UPDATE shelves SET counts[NULL] = 1;
--> error 22004
UPDATE shelves SET counts[2000000000] = 1;
--> error 54000
UPDATE shelves SET names[1] = 'long';
--> error 22001
UPDATE shelves SET counts[1] = true;
--> error 42804
UPDATE shelves SET id[1] = 1;
--> error 42804
UPDATE shelves SET counts[1] = 1, counts = '{}';
--> error 42601
UPDATE shelves SET facts[1]['deeper'] = '1';
--> error 22023
UPDATE shelves SET facts[-5] = '1';
--> error 22023

SELECT ('7'::jsonb)[0], ('[5, 6]'::jsonb)['1'], ('{"0": 4}'::jsonb)[0], ('[5, 6]'::jsonb)[-1], '[]'::jsonb #- '{k}';
SELECT array_length(a, 2), array_upper(a, 1), array_lower(a, 2), array_length(a, 3), cardinality(a), array_dims(a)
  FROM (SELECT ARRAY[[1, 2, 3], [4, 5, 6]] AS a) t;
SELECT generate_subscripts(ARRAY[[1, 2, 3], [4, 5, 6]], 2);
SELECT array_fill(id * 1.5, ARRAY[id]), array_fill('x'::text, ARRAY[0]), array_fill(NULL::date, '{2}', '{1}') FROM shelves;
SELECT array_fill(1, ARRAY[NULL]::int[]);
--> error 22004
SELECT percentile_disc(ARRAY[[0.5]]) WITHIN GROUP (ORDER BY id) FROM shelves;
SELECT jsonb_set_lax('{"k": 1}', '{k}', NULL), jsonb_set_lax('{"k": 1}', '{k}', NULL, true, 'delete_key'),
  jsonb_set_lax('{"k": 1}', '{k}', NULL, true, 'return_target');
SELECT array_fill(1, ARRAY[[1], [2]]);
--> error 2202E
SELECT jsonb_set_lax('{"k": 1}', '{n}', '2'), jsonb_contained('[1]', '[1, 2]');
SELECT jsonb_set_lax('{"k": 1}', '{k}', NULL, null_value_treatment => 'raise_exception');
--> error 22004
