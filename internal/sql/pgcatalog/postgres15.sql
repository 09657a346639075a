-- Prints postgres15.tsv: the layout of PostgreSQL's catalogs, and the rows that are the same in every database.
-- Run it on a new PostgreSQL 15 with `psql -XAtq -f postgres15.sql`.
SELECT concat_ws(E'\t', 'relation', c.relname, c.relnamespace::regnamespace, c.oid, c.relkind,
                 string_agg(a.attname || ':' || coalesce(b.typname, t.typname) || CASE WHEN a.attnotnull THEN '!' ELSE '' END,
                            ' ' ORDER BY a.attnum))
FROM pg_class c
JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
JOIN pg_type t ON t.oid = a.atttypid
LEFT JOIN pg_type b ON b.oid = t.typbasetype
WHERE c.relkind IN ('r', 'v') AND c.relname NOT LIKE '\_%'
  AND c.relnamespace IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
GROUP BY c.oid ORDER BY c.relname;

CREATE TEMPORARY VIEW types AS
SELECT t.* FROM pg_type t LEFT JOIN pg_type e ON e.oid = t.typelem
WHERE t.oid < 10000 AND t.typrelid = 0 AND coalesce(e.typrelid, 0) = 0;

SELECT concat_ws(E'\t', 'pg_type', oid, typname, typlen, typbyval, typtype, typcategory, typispreferred, typdelim,
                 typelem, typarray, typinput::oid, typreceive::oid, typalign, typstorage, typcollation,
                 format_type(oid, NULL))
FROM types ORDER BY oid;

SELECT concat_ws(E'\t', 'pg_proc', oid, proname, prorettype)
FROM pg_proc WHERE oid IN (SELECT typinput FROM types UNION SELECT typreceive FROM types) ORDER BY oid;

SELECT concat_ws(E'\t', 'keywords', string_agg(word, ' ' ORDER BY word)) FROM pg_get_keywords() WHERE catcode <> 'U';
