CREATE EXTENSION hstore; CREATE EXTENSION citext; CREATE EXTENSION ltree; CREATE EXTENSION isn;
CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy');
CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN price AS numeric(8,3);
CREATE DOMAIN label AS varchar(9);
CREATE TABLE scalars (id int PRIMARY KEY, b bool, i2 int2, i8 int8, o oid, f4 real, f8 float8, n numeric(12,2), n0 numeric(30), nv numeric,
  m money, t text, vc varchar(20), c char(4), ci citext, ip inet, net cidr, mac macaddr, r int4range, tr tsrange, u uuid, j json, jb jsonb,
  x xml, lt ltree, tv tsvector, e mood, by bytea, b1 bit(1), b10 bit(10), vb varbit(20), vbu varbit, h hstore, p point, dp price, dl label,
  nm name, ch "char", pr pair, lsn pg_lsn);
INSERT INTO scalars VALUES
 (1, true, 32767, 9223372036854775807, 4294967295, 1.1, 1e21, 12345.67, 123456789012345678901234567890, 1.2500, 1234.56, 'ü😀"\', 'v', 'c', 'Ci',
  '10.0.0.1', '10.0.0.0/8', '08:00:2b:01:02:03', '[1,5)', '[2024-01-01,2024-01-02)', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a":  1}',
  '{"a":  1}', '<a/>', 'a.b', 'a fat cat', 'ok', '\x00ff', '1', '1000000011', '00101', '100000000', 'a=>1,zz=>NULL,"q\"x"=>"😀",b=>2', '(1.5,-2)',
  1.5, 'l', 'name', 'x', '(1,a)', '0/10'),
 (2, false, -1, -1, 0, 'NaN', '-Infinity', 'NaN', -128, 0.000, -0.05, '', '', '', '', '::1', '::/0', NULL, 'empty', NULL, NULL, 'null', '[]',
  NULL, '', '', 'sad', '', '0', '0000000000', '', '0', '', '(0,0)', -0.001, '', NULL, NULL, NULL, NULL);
INSERT INTO scalars (id, nv, f8, m) VALUES (3, NULL, NULL, NULL), (4, 100, 1e-7, -1234567.89), (5, 'NaN', '-0', 0), (6, 0.00000001, 0.1, 1), (7, 'Infinity', 1, 1);
CREATE TABLE times (id int PRIMARY KEY, d date, t0 time(0), t3 time(3), t6 time, tz timetz, s0 timestamp(0), s3 timestamp(3), s6 timestamp,
  z timestamptz, z0 timestamptz(0), z3 timestamptz(3), i interval);
INSERT INTO times VALUES
 (1, '2024-02-29', '12:14:15', '12:14:15.12', '12:14:15.123456', '12:14:15.5+01', '2024-02-29 12:14:15', '2024-02-29 12:14:15.12',
  '2024-02-29 12:14:15.123456', '2024-02-29 12:14:15.12+01', '2024-02-29 12:14:15+01', '2024-02-29 12:14:15.12+01', '1 year 2 mons 3 days 04:05:06.789'),
 (2, 'infinity', '00:00', '23:59:59.999', '24:00', '01:00+01:30', 'infinity', '-infinity', 'infinity', 'infinity', '-infinity', NULL, '-1 mon -2 days -00:00:01.5'),
 (3, '-infinity', NULL, NULL, '00:00:00.000001', '12:00:00.123456-08', '1900-01-01', '1969-12-31 23:59:59.999', '1969-12-31 23:59:59.999999',
  '1969-12-31 23:59:59Z', NULL, '2024-01-01Z', '0'),
 (4, '0044-03-15 BC', NULL, NULL, NULL, NULL, '20000-01-01', NULL, '0044-03-15 12:00 BC', '0044-03-15 12:00Z BC', '20000-01-01Z', NULL, '100:00:00.000001');
CREATE TABLE arrays (id int PRIMARY KEY, b bool[], i2 int2[], i4 int[], i8 int8[], f4 real[], f8 float8[], n numeric(5,2)[], nv numeric[], t text[],
  vc varchar(5)[], u uuid[], j jsonb[], d date[], tm time[], s timestamp[], s3 timestamp(3)[], z timestamptz[], e mood[], by bytea[], ip inet[], iv interval[]);
INSERT INTO arrays VALUES (1, '{t,f}', '{1}', '{1,NULL,-3}', '{}', '{1.5}', '{2.5}', '{1.5,NULL}', '{1.50}', '{a,"b c","q\"\\","NULL",NULL,""}', '{x}',
  '{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}', '{"{\"a\": 1}"}', '{2024-02-29}', '{12:00:01.5}', '{"2024-02-29 12:14:15.123456"}', '{"2024-02-29 12:14:15.12"}',
  '{"2024-02-29 12:14:15.12+01"}', '{ok,sad}', '{"\\x01"}', '{10.0.0.1}', '{1 day}');
INSERT INTO arrays (id, i4) VALUES (2, '[0:1]={7,8}');
CREATE TABLE others (id int PRIMARY KEY, m8 macaddr8, r8 int8range, rn numrange, rz tstzrange, rd daterange, book isbn, mr int4multirange, tq tsquery,
  o oid[], c char(2)[], j json[], net cidr[], mac macaddr[], m8a macaddr8[], r int4range[], r8a int8range[], rna numrange[], rs tsrange[], rza tstzrange[], rda daterange[],
  tz timetz[], ci citext[], lt ltree[], h hstore[], m money[], x xml[], p point[], vb varbit[]);
INSERT INTO others VALUES (1, '08:00:2b:01:02:03:04:05', '[1,5]', '(1.5,)', '[2024-01-01 12:00+01,2024-01-02Z)', '[2024-01-01,2024-01-02]', '0-393-04002-X', '{[1,2)}', 'a & b',
  '{1}', '{a}', '{"[1]"}', '{10.0.0.0/8}', '{08:00:2b:01:02:03}', '{08:00:2b:01:02:03:04:05}', '{"[1,5)"}', '{"[1,5)"}', '{"[1.5,5)"}', '{"[2024-01-01,2024-01-02)"}',
  '{"[2024-01-01Z,2024-01-02Z)"}', '{"[2024-01-01,2024-01-03)"}', '{12:14:15.5+01}', '{Ci}', '{a.b}', '{a=>1}', '{1.5}', '{<a/>}', '{"(1,2)"}', '{101}');
CREATE TABLE shapes (id int PRIMARY KEY, b box, s lseg, pa path, po polygon, c circle, l line);
INSERT INTO shapes VALUES (1, '(0,0),(1,2)', '(0,0),(1,2)', '[(0,0),(1,2),(3,3)]', '((0,0),(1,2),(3,0))', '<(1,2),3>', '{1,2,3}');
CREATE TABLE defaults (id serial PRIMARY KEY, b bool DEFAULT true, i int DEFAULT -5, l int8 NOT NULL DEFAULT 7, f float8 DEFAULT 1.5, n numeric(6,2) DEFAULT 1.5,
  nv numeric DEFAULT 2.5, t text DEFAULT 'it''s', vc varchar(5) DEFAULT NULL, u uuid DEFAULT gen_random_uuid(), j jsonb DEFAULT '{"a": 1}', e mood DEFAULT 'ok',
  d date DEFAULT '2020-01-02', tm time DEFAULT '01:02:03', s timestamp DEFAULT now(), z timestamptz NOT NULL DEFAULT CURRENT_TIMESTAMP,
  z2 timestamptz DEFAULT '2020-01-02 03:04:05Z', iv interval DEFAULT '1 hour', a int[] DEFAULT '{}', by bytea DEFAULT '\x01', x int DEFAULT 1 + 2,
  bt bit(3) DEFAULT '101', idn int GENERATED BY DEFAULT AS IDENTITY);
INSERT INTO defaults (i, t) VALUES (NULL, NULL);
CREATE TABLE required (id int PRIMARY KEY, b bool NOT NULL, f real NOT NULL, n numeric(6,2) NOT NULL, nv numeric NOT NULL, m money NOT NULL, t text NOT NULL, u uuid NOT NULL,
  j jsonb NOT NULL, e mood NOT NULL, d date NOT NULL, tm time NOT NULL, tz timetz NOT NULL, s timestamp NOT NULL, z timestamptz NOT NULL, iv interval NOT NULL,
  a int[] NOT NULL, by bytea NOT NULL, bt bit(3) NOT NULL, h hstore NOT NULL, p point NOT NULL);
INSERT INTO required VALUES (1, true, 1, 1, 1, 1, 't', gen_random_uuid(), '1', 'ok', now(), now(), now(), now(), now(), '1s', '{1}', 'a', '111', 'a=>b', '(1,1)');
CREATE SCHEMA "my app";
CREATE TABLE "my app"."1 order-ü" (a int, "b c" text, "9v" text, PRIMARY KEY ("b c", a));
INSERT INTO "my app"."1 order-ü" VALUES (1, 'x', 'v');
CREATE TABLE keyless (a int, t text); ALTER TABLE keyless REPLICA IDENTITY FULL;
INSERT INTO keyless VALUES (1, 'a'), (2, 'b');
CREATE TABLE indexed (a int NOT NULL, t text); CREATE UNIQUE INDEX indexed_a ON indexed (a); ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_a;
INSERT INTO indexed VALUES (1, 'a');
CREATE TABLE toasted (id int PRIMARY KEY, n int, t text, by bytea, j jsonb, ta text[], ia int[], ua uuid[], h hstore);
ALTER TABLE toasted ALTER t SET STORAGE EXTERNAL, ALTER by SET STORAGE EXTERNAL, ALTER j SET STORAGE EXTERNAL, ALTER ta SET STORAGE EXTERNAL,
  ALTER ia SET STORAGE EXTERNAL, ALTER ua SET STORAGE EXTERNAL, ALTER h SET STORAGE EXTERNAL;
INSERT INTO toasted VALUES (1, 0, repeat('t', 2100), repeat('b', 2100)::bytea, to_jsonb(repeat('j', 2100)), ARRAY[repeat('a', 2100)], array_fill(1, '{600}'),
  array_fill('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid, '{140}'), hstore('k', repeat('h', 2100)));
CREATE TABLE people (id int PRIMARY KEY, name varchar(40), secret text, note text, email varchar(30), gone int);
INSERT INTO people VALUES (1, 'Ann', 's', 'a long note', 'a@example.com', 1), (2, NULL, NULL, NULL, NULL, NULL);
CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE parts_low PARTITION OF parts FOR VALUES FROM (0) TO (100);
CREATE TABLE zdone (id int PRIMARY KEY);
INSERT INTO zdone VALUES (0);
