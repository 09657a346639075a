CREATE TABLE customers (
  id bigint PRIMARY KEY, name varchar(40), country char(2), note text, age smallint, visits integer,
  balance numeric(10,2), score double precision, weight real, active boolean, born date, wakes time,
  joined timestamptz, updated timestamp(3), idle interval, token uuid, photo bytea, profile jsonb, labels text[]
);
INSERT INTO customers VALUES
  (1, 'Ann', 'US', 'it''s', 30, 7, 12.50, 0.25, 1.5, true, '1996-02-29', '06:30', '2026-01-02 03:04:05+00',
   '2026-01-02 03:04:05.678', '1 day 02:00', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '\x00ff', '{"a": [1, 2]}',
   '{x,"y z"}'),
  (2, 'Zoë', 'DE', NULL, NULL, 0, -3.00, 1e-7, NULL, false, NULL, NULL, '2026-07-01 00:00:00+02',
   NULL, NULL, NULL, NULL, NULL, '{}');
CREATE TABLE "OrderLines" (line integer, "order" bigint, item text, "Price" numeric, PRIMARY KEY ("order", line));
INSERT INTO "OrderLines" VALUES (1, 10, 'tea', 2.5), (2, 10, 'cup', 7), (1, 11, 'tea', 2.75);
