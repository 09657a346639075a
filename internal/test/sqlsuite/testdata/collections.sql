-- What applications do with arrays, patterns and numbers. Every query must be equal.
CREATE TABLE posts (id int, small smallint, title text, tags text[], grid int[], price numeric);
INSERT INTO posts VALUES
  (1, 2, 'Go 1.26, and SQL', '{go,"a b",NULL}', '{{1,2},{3,4}}', -1234.5),
  (2, 3, 'état 42', '{}', '{5}', 0.07),
  (3, NULL, NULL, NULL, NULL, NULL);

SELECT tags::text, grid::text, tags[1], tags[2:], tags[:1], grid[2][1], grid[1], grid[1:2][2:2], tags[5:9] FROM posts;
SELECT cardinality(grid), array_ndims(grid), array_dims(grid), 3 = ANY (grid), grid @> '{4}', tags @> '{NULL}' FROM posts;
SELECT id, unnest(grid) FROM posts;
SELECT id, u.* FROM posts, unnest(tags, grid) WITH ORDINALITY AS u(tag, n, place);
SELECT array_positions(tags, NULL), array_replace(tags, 'go', 'Go'), tags || 'x'::text, array_to_string(grid, '-') FROM posts;
SELECT array_fill(id, ARRAY[2, 1]), trim_array(ARRAY[id, 2], 1), ARRAY[]::int[], string_to_array(title, ' ', 'and') FROM posts;
SELECT array_agg(tags) FROM posts;
SELECT title LIKE ANY (ARRAY['Go%', 'x']), title NOT ILIKE ALL ('{go%,x}'), title ~ ALL (ARRAY['\d', 't']) FROM posts;
SELECT title SIMILAR TO '%[0-9]{2}(,|)%', title NOT SIMILAR TO 'Go 1.2_%', title ~ '\yand\y', 'a.c' SIMILAR TO 'a#.c' ESCAPE '#' FROM posts;
SELECT id, regexp_matches(title, '(\d)(\d)?', 'g') FROM posts;
SELECT id, m[1] FROM posts, regexp_matches(title, '[a-z]+', 'gi') AS m;
SELECT id, word FROM posts, regexp_split_to_table(title, '[ ,]+') word;
SELECT string_to_table(title, ' '), regexp_matches(title, '\d', 'g') FROM posts;
SELECT regexp_instr(title, '\d+', 1, 1, 1), regexp_substr(title, '\d+', 2, 2), regexp_count(title, 'A', 1, 'i') FROM posts;
SELECT regexp_replace(title, '\d', '#', 1, 2), regexp_replace(E'a\nb', '^b', 'c', 'n'), $$it's$$, $q$ $$ $q$ FROM posts;
SELECT id + 1, id * small, small + small, id / 2, id & 1, id + 1::bigint, pg_typeof(id - 1), gcd(id, 6), lcm(price, 3) FROM posts;
SELECT 2147483647 + id FROM posts;
SELECT to_char(price, f) FROM posts, unnest(ARRAY['S9999.99', 'FMS9,990.00', 'MI9999.9', '9999.99MI', 'FM9999.9MI', '9999PR',
  'FM9999PR', '9990.0S', 'SG9999', '$9,999.00', 'FM$9,990.00', 'FM990.0%', 'S0999', 'S9']) f;
SELECT to_hex(id * 255), quote_nullable(title), num_nulls(title, tags), factorial(id), min_scale(price), sha512(title::bytea) FROM posts;
SELECT exp(-300.0), ln(1e400), log(1e400), 0.5 ^ 2000.5;
