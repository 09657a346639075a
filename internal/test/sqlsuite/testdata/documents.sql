-- What applications do with json and jsonb. Every query must be equal.
CREATE TABLE orders (id int, at timestamptz, total numeric(8,2), doc jsonb, raw json);
INSERT INTO orders VALUES
  (1, '2026-03-01 10:00:00.25Z', 10.50, '{"k": null, "price": 1.50, "items": [{"sku": "a", "n": 2}, {"sku": "b", "n": 1}]}', '{"b": 1,  "a": [1, 2]}'),
  (2, '2026-07-01 10:00Z', 3, '{"k": "x", "price": 2.5, "items": [], "o": {"zz": 1, "b": "é\n\b"}}', '{"a": 1, "a": 2}'),
  (3, NULL, NULL, '{"k": 7}', '[]'),
  (4, NULL, 0, 'null', NULL),
  (5, NULL, 1, NULL, '"s"');
CREATE TABLE notes (id int, body text);
INSERT INTO notes VALUES (1, 'n');

SELECT id, doc->'k', doc->>'k', doc->'k' IS NULL, jsonb_typeof(doc->'k'), doc->>'price', doc->>'o' FROM orders;
SELECT id, doc->'k' = 'null', doc->'k' <> '"x"', doc->'k' IN ('7', 'null'), doc->'k' IS DISTINCT FROM '7' FROM orders;
SELECT id, doc->'k' FROM orders ORDER BY 2, 1;
SELECT j FROM (VALUES ('[]'::jsonb), ('[1, 2]'), ('[3]'), ('{}'), ('true'), ('1.0'), ('"a"'), ('null'), ('{"b": 1}')) v(j) ORDER BY j;
SELECT doc->'k', count(*) FROM orders GROUP BY 1;
SELECT a.id, b.id FROM orders a JOIN orders b ON a.doc->'k' = b.doc->'k';
SELECT id FROM orders WHERE doc->'k' IN (SELECT doc->'k' FROM orders WHERE id < 3);
SELECT id, coalesce(doc->'o', '{}'), nullif(doc->'k', 'null'), CASE WHEN id = 1 THEN doc->'price' ELSE '[]' END FROM orders;
SELECT (doc->'price')::int, (doc->'price')::numeric, (doc->>'price')::float8, (doc->'k')::text, doc::text, raw::text FROM orders;
SELECT (doc->'items'->0->>'n')::int * 2, doc['items'][1]['sku'], doc #>> '{items,-1,sku}' FROM orders;
SELECT raw, raw->'a', raw->>'a', raw::jsonb, doc::json FROM orders;
SELECT id FROM orders WHERE doc @> '{"items": [{"sku": "b"}]}' OR doc @> '{"k": 7.0}' OR doc ? 'o';
SELECT doc || '{"k": 1}', doc - 'items', doc - ARRAY['k', 'o'], doc #- '{items,0}' FROM orders WHERE id < 4;
SELECT jsonb_set(doc, '{o,new}', to_jsonb(total)), jsonb_strip_nulls(doc), jsonb_pretty(doc) FROM orders WHERE id < 4;
SELECT 'k=' || (doc->>'k'), id::text || (doc->'k'), concat(doc->'k', ARRAY[id]), format('%s', doc->'o') FROM orders;
SELECT id, e->>'sku', e.value->'n', value FROM orders, jsonb_array_elements(doc->'items') e;
SELECT id, value, ordinality FROM orders LEFT JOIN LATERAL jsonb_array_elements_text(doc->'items') WITH ORDINALITY ON true;
SELECT id, e.key, e.value FROM orders o LEFT JOIN LATERAL jsonb_each(o.doc->'o') e ON e.key = 'b';
SELECT id, k, v FROM orders CROSS JOIN LATERAL jsonb_each_text(doc->'o') AS e(k, v);
SELECT id, jsonb_object_keys(doc) FROM orders WHERE id < 4;
SELECT id, jsonb_array_elements(doc->'items')->>'sku' FROM orders;
SELECT id FROM orders WHERE EXISTS (SELECT 1 FROM jsonb_array_elements(doc->'items') i WHERE i->>'sku' = 'b');
SELECT id, (SELECT sum((i->>'n')::int) FROM jsonb_array_elements(doc->'items') i) FROM orders;
SELECT id, i.* FROM orders, jsonb_to_recordset(doc->'items') AS i(sku text, n int, other jsonb);
SELECT * FROM json_each('{"b": [1,  2], "a": null, "b": 1.0}');
SELECT to_jsonb(o), row_to_json(o) FROM orders o;
SELECT json_agg(n), jsonb_agg(n) FROM (SELECT id, total FROM orders WHERE id < 3 ORDER BY id) n;
SELECT o.id, to_json(n) FROM orders o LEFT JOIN notes n ON n.id = o.id;
SELECT json_build_object('id', id, 'doc', doc->'o', 'raw', raw, 'at', at, 'f', 2::float8, 'l', ARRAY[at]) FROM orders;
SELECT jsonb_build_object('total', total, 'k', doc->'k', 'c', 1.50, 'day', at::date, 'local', at::timestamp) FROM orders;
SELECT jsonb_agg(doc->'k' ORDER BY id), json_object_agg(id, total ORDER BY id), array_agg(doc->'k' ORDER BY id) FROM orders;
SELECT ARRAY['{"a":1}', 'null', NULL]::jsonb[], (ARRAY['[1]']::jsonb[])[1], unnest(ARRAY['1.50', 'null']::jsonb[]);
SELECT extract(epoch FROM at::date), extract(epoch FROM at) FROM orders;
SELECT jsonb_typeof('nope');
SELECT jsonb_array_elements('{}');
SET TimeZone = 'Asia/Kolkata';
SELECT to_jsonb(at), to_json(ARRAY[at]), ARRAY[at]::text FROM orders;

-- json keeps the spelling of its scalars.
CREATE TABLE spelled (id int, j json);
INSERT INTO spelled VALUES (1, '{"s": "\u00e9\/", "n": 0.00001, "z": -0, "a": ["\u0041", 1E2, null]}'), (2, '"\u0041"'), (3, '1e3');
SELECT id, j::text, (j->'s')::text, (j->'n')::text, (j->'a'->0)::text, (j#>'{a,1}')::text, json_extract_path(j, 'z')::text FROM spelled;
SELECT id, j->>'s', j->>'n', j->>'z', j#>>'{a,0}', json_extract_path_text(j, 'n'), json_typeof(j->'s'), (j->'s')::jsonb::text FROM spelled;
SELECT key, value::text FROM spelled, json_each(j) WHERE id = 1;
SELECT key, value FROM spelled, json_each_text(j) WHERE id = 1;
SELECT e::text FROM spelled, json_array_elements(j->'a') e;
SELECT json_build_object('k', j->'s')::text, jsonb_build_array(j->'s')::text, json_strip_nulls(j)::text FROM spelled WHERE id = 1;
SELECT (j#>'{}')::text, j#>>'{}' FROM spelled;
SELECT ARRAY[' {"a": 1} '::json, ' [1]', '2 ', '{}']::text, ('{" {} "," [ ] ",NULL}'::json[])::text, to_json(ARRAY[' {} '::json])::text;
SELECT array_agg((' ' || raw::text)::json ORDER BY id)::text, (array_agg((raw::text || ' ')::json ORDER BY id))[2]::text FROM orders;
SELECT (a || ' [2] '::json)::text, (a || a)::text, (a || '{" {} ",3}')::text, a[1:1]::text, (a[1]->'a')::text, a::jsonb[]::text FROM (SELECT ARRAY[' {"a": [1] } '::json] AS a) q;
CREATE TABLE texts (id int, t text);
INSERT INTO texts VALUES (1, '{"b":1,  "a":2,"a":3}'), (2, ' "\u0041" '), (3, ' 1e2 '), (4, ' null '), (5, ' true'), (6, '1.50 '), (7, ' [ 1,2 ] '), (8, NULL);
SELECT array_position(a, '"A"'), array_position(a, 'null'), a @> ARRAY['true'::jsonb], '100'::jsonb = ANY(a[3:3]), a::text FROM (SELECT array_agg(t ORDER BY id)::jsonb[] AS a FROM texts) q;
SELECT array_position(a, '"A"'), array_position(a, 'null'), a @> ARRAY['true'::jsonb], a::text FROM (SELECT array_agg(t::json ORDER BY id)::jsonb[] AS a FROM texts) q;
SELECT a::json[]::text, a::text[], array_to_string(a, '|', '-'), a[9:]::text[] FROM (SELECT array_agg(t::jsonb ORDER BY id) AS a FROM texts) q;
SELECT a::text[], array_to_string(a, '|') FROM (SELECT array_agg(t::json ORDER BY id) AS a FROM texts) q;
SELECT e::text, json_typeof(e), (json_build_array(e)->0)::text FROM unnest(array_fill(' [] '::json, ARRAY[2])) e;
SELECT ARRAY['1'::jsonb] && '{" 1"}', ARRAY['[1]'::jsonb] && '{" [ 1 ]"}', (ARRAY['1'::jsonb] || '{" {} "}')::text;
SELECT array_dims(a), array_ndims(a), array_length(a, 1), array_length(a, 2), array_upper(a, 2), array_dims(a[3:]), array_ndims(a[3:]) FROM (SELECT ARRAY['[1]'::json, '[2, 3]'] AS a) q;
