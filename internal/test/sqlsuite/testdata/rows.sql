-- Rows, periods, ties and the range of integers. Every query must be equal.
CREATE TABLE stays (id int, small smallint, guest text, price numeric, span interval, begins date, ends date, extra jsonb);
INSERT INTO stays VALUES
  (1, 30000, 'ann', 1.0, '1 day', '2026-01-01', '2026-01-05', '{"a": 1}'),
  (2, 30000, 'ann', 1.00, '24 hours', '2026-01-05', '2026-01-03', '[1]'),
  (3, -32768, 'bob', 2, '2 days', '2026-01-05', '2026-01-05', '"x"'),
  (4, NULL, NULL, NULL, NULL, NULL, '2026-01-02', 'true'),
  (5, NULL, NULL, NULL, NULL, '2026-01-05', NULL, '7'),
  (6, 1, 'cy', 2, '-3 days', NULL, NULL, 'null'),
  (7, 1, 'cy', 3, '0', '2026-01-09', '2026-01-10', NULL),
  (2147483647, 2, 'di', 3, '0', '2025-01-01', '2027-01-01', '{"b": 0, "aa": 1}');

SELECT id FROM stays WHERE id + 1 > 0;
SELECT (id * 2) / 2 FROM stays;
SELECT count(*) FROM stays WHERE small + small > 0;
SELECT small + 30000, id::bigint * id, small * 2 FROM stays;
SELECT count(-small) FROM stays;
SELECT count(abs(small)) FROM stays;
SELECT count(small / (-1)::smallint) FROM stays;
SELECT 65536 * 65536 > 0;
SELECT id, CASE WHEN id < 9 THEN id + 1 END FROM stays;
SELECT id, count(*) OVER (ORDER BY id RANGE BETWEEN CURRENT ROW AND 5 FOLLOWING) FROM stays;

SELECT jsonb_agg(DISTINCT extra) FROM stays;
SELECT array_agg(DISTINCT extra) FROM stays;
SELECT jsonb_agg(DISTINCT extra ORDER BY extra DESC) FROM stays;
SELECT jsonb_agg(DISTINCT s) FROM (SELECT guest AS long_name, small AS n FROM stays) s;
SELECT jsonb_agg(DISTINCT guest), jsonb_agg(DISTINCT begins), jsonb_agg(DISTINCT ends::timestamp) FROM stays;

SELECT to_jsonb(s.*), row_to_json(s.*) FROM (SELECT id, guest FROM stays) s;
SELECT a.id, to_jsonb(b.*) FROM stays a LEFT JOIN (SELECT id, guest AS b FROM stays) b ON b.id = a.small;
SELECT jsonb_agg(s.* ORDER BY id) FROM (SELECT id, price FROM stays) s;

SELECT count(DISTINCT (guest, price)), count(DISTINCT (guest, span)), count((guest, small)) FROM stays;
SELECT guest, count(DISTINCT (small, extra)), count(DISTINCT ROW(begins, ends)) FROM stays GROUP BY guest;
SELECT count(DISTINCT (small, CASE WHEN id = 6 THEN extra END)) FROM stays;

SELECT a.id, b.id, (a.begins, a.ends) OVERLAPS (b.begins, b.ends) FROM stays a, stays b;
SELECT a.id, b.id, (a.begins, a.span) OVERLAPS (b.begins, b.ends) FROM stays a, stays b;
SELECT id FROM stays WHERE NOT (begins, ends) OVERLAPS (DATE '2026-01-04', '2026-01-06');
SELECT (TIME '10:00', INTERVAL '2 hours') OVERLAPS (TIME '11:00', TIME '11:30');
SELECT (id, id) OVERLAPS (1, 2) FROM stays;

-- The rows that tie have no order.
SELECT * FROM (SELECT id FROM stays ORDER BY price FETCH FIRST 3 ROWS WITH TIES) s;
SELECT guest FROM stays ORDER BY guest DESC FETCH FIRST ROW WITH TIES;
SELECT price::int FROM stays ORDER BY 1 OFFSET 1 FETCH FIRST 2 ROWS WITH TIES;
SELECT id FROM stays ORDER BY price FETCH FIRST 0 ROWS WITH TIES;
SELECT * FROM (SELECT guest, count(*) FROM stays GROUP BY 1 ORDER BY 2 DESC FETCH FIRST 1 ROW WITH TIES) s;
SELECT small FROM stays UNION ALL SELECT 1::smallint ORDER BY 1 FETCH FIRST 2 ROWS WITH TIES;
SELECT * FROM (SELECT id FROM stays ORDER BY price FETCH FIRST 1 ROW WITH TIES) s WHERE id > 1;
SELECT a.id, b.id FROM stays a, LATERAL (SELECT id FROM stays WHERE guest = a.guest ORDER BY price FETCH FIRST 1 ROW WITH TIES) b;

-- ANY and ALL use the order of jsonb, in which a longer array is greater and 1 equals 1.0.
SELECT '[9.5]'::jsonb > ANY (SELECT x FROM (VALUES ('[9]'::jsonb), ('[1,2]'::jsonb), ('[10]'::jsonb)) t(x));
SELECT '[9.5]'::jsonb <= ALL (SELECT x FROM (VALUES ('[9]'::jsonb), ('[1,2]'::jsonb), ('[10]'::jsonb)) t(x));
SELECT '[1]'::jsonb <> ANY (SELECT x FROM (VALUES ('[1]'::jsonb), ('[1.0]'::jsonb)) t(x));
