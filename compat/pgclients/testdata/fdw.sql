-- A script of psql, which reads the server at the variables host and port through postgres_fdw.
BEGIN;
CREATE EXTENSION postgres_fdw;
CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host :'host', port :'port', dbname 'ottla');
CREATE USER MAPPING FOR CURRENT_USER SERVER remote OPTIONS (user :'USER', password :'password');
IMPORT FOREIGN SCHEMA public FROM SERVER remote INTO public;
\d customers
SET TIME ZONE 'Asia/Tokyo';
SELECT * FROM customers ORDER BY id;
SELECT * FROM spent ORDER BY item;
SELECT * FROM "web.clicks" WHERE url LIKE '/b%' AND url NOT ILIKE 'X%';
SELECT name FROM customers WHERE born = '1996-02-29' AND joined = '2026-01-02 12:04:05' AND idle > '1 day';
SELECT name FROM customers WHERE id IN (2, 5) AND country = 'DE' AND NOT active AND balance < -1.5 AND note IS NULL;
SELECT name FROM customers WHERE labels @> '{x}' AND profile ? 'a' AND photo = '\x00ff' AND length(name) = 3;
SELECT item, count(*), sum("Price"), avg(line) FROM "OrderLines" GROUP BY item HAVING count(*) > 0 ORDER BY 1;
SELECT c.name, l.item FROM customers c LEFT JOIN "OrderLines" l ON l.line = c.id AND l."order" = 11 ORDER BY 1, 2;
SELECT count(*) FROM customers;
SELECT id FROM customers ORDER BY score DESC NULLS LAST LIMIT 1 OFFSET 1;
SELECT n, (SELECT name FROM customers WHERE id = n) FROM generate_series(1, 3) AS n;
ROLLBACK;
