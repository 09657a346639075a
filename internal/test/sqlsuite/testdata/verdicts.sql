-- The harness's own test. Each query ends with the verdict that it must get.
CREATE TABLE t (a integer, b text);
COPY t FROM stdin;
1	x
1	y
2	\N
\.
CREATE TABLE shapes AS SELECT point(1, 2) AS p;
CREATE FUNCTION public.one() RETURNS integer LANGUAGE sql AS $f$ SELECT 1; $f$;
SELECT a, b, ';' /* ; */ FROM t ORDER BY a, 'equal'::text;
INSERT INTO t VALUES (3, 'z');
SELECT count(*), 'equal' FROM t;
SELECT 1 / 0, 'equal';
SELECT one(), 'refused';
SELECT p, 'refused' FROM shapes;
SELECT version(), 'different';
SELECT _offset, 'different' FROM t;
SELECT version() || b, 'undetermined' FROM t LIMIT 1;
SELECT count(*) FROM pg_class;
