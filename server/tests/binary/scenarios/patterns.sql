-- Regular expressions: back references, lookaround, and the choice of the longest or shortest match.
CREATE TABLE words (id int, word text, pattern text);
INSERT INTO words VALUES (1, 'murmur', '^(.+)\1$'), (2, 'murder', '^(.+)\1$'), (3, E'a\nb', 'a.b'),
  (4, 'sensor 12', '\m\d+\M'), (5, 'Bonbon', '(?i)^(bon)\1'), (6, NULL, 'x'), (7, 'x{y', 'x{y'), (8, 'ab', NULL);
SELECT id, word ~ pattern, word !~* pattern FROM words;
SELECT id FROM words WHERE word ~ '(..).*\1';
SELECT id FROM words WHERE word ~ 'a.b' OR word ~ '\m12';
SELECT id FROM words WHERE word ~* '^BON' OR word ~ '^(murder|ab)$' OR word !~ '(?c)[a-z]';
SELECT id FROM words WHERE word ~ '(?n)a.b' OR word ~ '(?n)a[^x]b';
SELECT regexp_replace('1234567', '(?<=\d)(?=(\d{3})+$)', ',', 'g');
SELECT regexp_matches('cpu=4 mem=16 disk=9', '\w+(?==1)|(?<!k)=\d', 'g');
SELECT regexp_replace('the the sensor is is hot', '\m(\w+) \1\M', '\1', 'g');
SELECT regexp_match('weekly', 'we|week|weekly'), regexp_match('xab', 'a?(ab)?$'), regexp_match('ab', 'a?(ab)?');
SELECT regexp_match('rack12345', '(.*?)(\d+)(.*)'), regexp_match('rack12345', '(?:(.*?)(\d+)(.*)){1,1}');
SELECT regexp_match('abcabd', '(ab.)*'), regexp_match('aaa', '(a*)+'), regexp_match('b', '(a*)*'), regexp_match('ab', '(?:(a)|(b))*');
SELECT regexp_matches(E'k\nv', '.?$', 'gn');
SELECT regexp_split_to_array('fooBarBaz', '(?=[A-Z])'), regexp_count('aaaa', '(a)\1'), regexp_instr('xyyz', '(.)\1');
SELECT 'a.b' ~ '***=a.b', 'ab' ~ '(?x) a  b # both', 'a b' ~ '[[:<:]]b', 'A' ~ '\101', '-' ~ '[a\-z]', '<' ~ '\<';
SELECT 'größer' ~ '(ö).\1?e', substring('naïve naïve' from '(ï).*\1');
SELECT 'a' ~ '(a)\2';
--> error 2201B
SELECT 'aa' ~ '(a)(?=\1)';
--> error 2201B
SELECT substring('node-17.eu' SIMILAR '%-!"[0-9]+!".%' ESCAPE '!'), substring('aXbXc' SIMILAR '%X!"%' ESCAPE '!');
