-- Case and the classes of characters follow the collation. "C.utf8" has the letters of Meridian's default.
CREATE TABLE t (n serial, libc text COLLATE "C.utf8", icu text COLLATE "en-x-icu", ascii text COLLATE "C");
INSERT INTO t (libc, icu, ascii) SELECT word, word, word FROM unnest(ARRAY['Müller', 'Straße', 'İstanbul ılık', 'ΟΔΟΣ οδός', 'ǆ ǅ',
  '٣ 3 ³', U&'a\00A0b\2003c\0085d', 'o''neil mc_don-ald 1st a.b', '€ + « §', U&'e\0301x', U&'\212A \017F', 'ﬁn', '', NULL]) word;
SELECT upper(libc), lower(libc), initcap(libc) FROM t ORDER BY n;
SELECT upper(icu), lower(icu), initcap(icu) FROM t ORDER BY n;
SELECT upper(ascii), lower(ascii), initcap(ascii), upper(libc::name COLLATE "C") FROM t ORDER BY n;
SELECT upper('istanbul' COLLATE "tr-x-icu"), lower('ISPARTA' COLLATE "tr-x-icu"), upper('ä'::name), 'I' ILIKE 'i' COLLATE "tr-x-icu";
SELECT lower(libc || icu) FROM t;
--> error 42P22

CREATE VIEW classes AS SELECT '[[:' || name || ':]]' AS class FROM unnest(ARRAY['alnum', 'alpha', 'ascii', 'blank', 'cntrl',
  'digit', 'graph', 'lower', 'print', 'punct', 'space', 'upper', 'word', 'xdigit']) name
  UNION ALL VALUES ('\d'), ('\D'), ('\s'), ('\S'), ('\w'), ('\W'), ('[^[:alpha:]\d]'), ('[\W_]'), ('\m'), ('\M'), ('\y');
SELECT class, string_agg(regexp_replace(libc, class, '#', 'g'), '/' ORDER BY n) FROM t, classes GROUP BY 1 ORDER BY 1;
SELECT class, string_agg(regexp_replace(icu, class, '#', 'g'), '/' ORDER BY n) FROM t, classes GROUP BY 1 ORDER BY 1;
SELECT class, string_agg(regexp_replace(ascii, class, '#', 'g'), '/' ORDER BY n) FROM t, classes GROUP BY 1 ORDER BY 1;
SELECT libc ~ '^\w+$', icu ~ '^\d', libc ~ '^\d', ascii ~ '^[[:alpha:]]+$', libc SIMILAR TO '[[:upper:]]%', ascii ~ '\mller' FROM t ORDER BY n;
SELECT substring(ascii FROM '\w+'), regexp_match(icu, '\d'), regexp_count(ascii, '\w'), regexp_instr(ascii, '\W'),
  regexp_substr(ascii, '\w+', 1, 2), regexp_split_to_array(ascii, '\W+'), regexp_like(ascii, 'Ü', 'i'),
  ARRAY(SELECT (regexp_matches(ascii, '\w+', 'g'))[1]), ARRAY(SELECT regexp_split_to_table(icu, '\s')) FROM t ORDER BY n;

SELECT libc ~* 'MÜL|[ο-σ]$', ascii ~* 'MÜL', libc ~* '[[:upper:]]{6}', libc ~* 'k|^s', libc !~* '[^a-z]', libc ~ '(?i)STRASSE' FROM t ORDER BY n;
SELECT libc ILIKE 'mÜ%', ascii ILIKE 'mÜ%', icu ILIKE 'i_stanbul%', libc ILIKE 'istanbul%', libc NOT ILIKE '%οσ %', icu ILIKE ANY ('{%οσ %,k%}') FROM t ORDER BY n;
SELECT 'Ää' COLLATE "C.utf8" ~* '^(.)\1$', 'Ää' COLLATE "C" ~* '^(.)\1$', regexp_like('Ä.' COLLATE "C.utf8", 'ä.', 'qi');

-- The default has the letters of "C.utf8".
--! SELECT regexp_replace('Müller', '[^[:alpha:]]', '', 'g'), upper('Straße'), length(lower('İ')), '٣' ~ '\d', U&'\00A0' ~ '\s';
--> Müller|STRAßE|1|f|f
