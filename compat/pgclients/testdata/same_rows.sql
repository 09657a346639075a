-- Grafana: the version, and the tables and columns of the schemas on the search path.
SELECT current_setting('server_version_num')::int / 100 >= 1500, (SELECT count(*) FROM pg_extension WHERE extname = 'x');
SELECT CASE WHEN quote_ident(t.table_schema) IN (
         SELECT CASE WHEN trim(path[k]) = '"$user"' THEN user ELSE trim(path[k]) END
         FROM generate_series(array_lower(string_to_array(current_setting('search_path'), ','), 1),
                              array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS k,
              string_to_array(current_setting('search_path'), ',') path)
       THEN quote_ident(t.table_name) END AS "table"
FROM information_schema.tables t
WHERE t.table_schema NOT IN ('pg_catalog', 'information_schema') ORDER BY 1;
SELECT quote_ident(column_name) AS "column", data_type FROM information_schema.columns
WHERE CASE WHEN array_length(parse_ident('public.customers'), 1) > 1
           THEN quote_ident(table_name) = (parse_ident('public.customers'))[2] ELSE false END
ORDER BY ordinal_position;
-- Metabase: tables with comments and statistics, privileges, fields with their keys, and foreign keys.
SELECT "t"."relname", CASE "t"."relkind" WHEN 'r' THEN 'table' ELSE NULL END, "note"."description",
       nullif("counts"."n_live_tup", 0) > 1000000 IS NOT TRUE
FROM "pg_catalog"."pg_class" AS "t"
INNER JOIN "pg_catalog"."pg_namespace" AS "s" ON "s"."oid" = "t"."relnamespace"
LEFT JOIN "pg_catalog"."pg_description" AS "note" ON "note"."objoid" = "t"."oid" AND "note"."classoid" = 'pg_class'::regclass
LEFT JOIN "pg_stat_user_tables" AS "counts" ON "counts"."relname" = "t"."relname" AND "counts"."schemaname" = "s"."nspname"
WHERE "s"."nspname" !~ '^(pg_|information)' AND t.relkind IN ('r', 'v', 'm') ORDER BY 1;
WITH granted AS (
  SELECT NULL AS role, x.name,
         pg_catalog.has_any_column_privilege(current_user, '"' || x.schemaname || '"."' || x.name || '"', 'select') AS select,
         pg_catalog.has_table_privilege(current_user, quote_ident(x.name), 'insert') AS insert
  FROM (SELECT schemaname, tablename AS name FROM pg_catalog.pg_tables
        UNION SELECT schemaname, viewname FROM pg_catalog.pg_views
        UNION SELECT schemaname, matviewname FROM pg_catalog.pg_matviews) x
  WHERE x.schemaname = 'public' AND pg_catalog.has_schema_privilege(current_user, x.schemaname, 'usage'))
SELECT g.* FROM granted g ORDER BY name;
SELECT f.table_name, f.ordinal_position - 1 AS position, format('%s', f.udt_name), k.column_name IS NOT NULL,
       col_description(CAST(CAST(format('%I.%I', CAST(f.table_schema AS text), CAST(f.table_name AS text)) AS regclass) AS oid),
                       f.ordinal_position),
       f.is_nullable = 'NO' AND f.column_default IS NULL AND NOT f.is_identity <> 'NO', f.is_generated = 'ALWAYS'
FROM information_schema.columns f
LEFT JOIN (SELECT u.table_name, u.column_name
           FROM information_schema.key_column_usage u
           JOIN information_schema.table_constraints USING (constraint_name, table_schema)
           WHERE constraint_type = 'PRIMARY KEY') k ON k.table_name = f.table_name AND k.column_name = f.column_name
WHERE f.table_schema = 'public'
UNION ALL
SELECT v.relname, a.attnum - 1, format('%s', a.attname), FALSE, col_description(v.oid, a.attnum), FALSE, FALSE
FROM pg_catalog.pg_class v JOIN pg_catalog.pg_attribute a ON a.attrelid = v.oid WHERE v.relkind = 'm'
ORDER BY table_name, position;
SELECT k.conname, a.attname FROM pg_constraint k JOIN pg_attribute a ON a.attrelid = k.conrelid
WHERE k.contype = 'p'::char AND a.attnum = ANY (k.conkey) AND k.connamespace = 'public'::regnamespace ORDER BY 1, 2;
SELECT count(*) FROM pg_type WHERE oid IN (SELECT DISTINCT enumtypid FROM pg_enum);
SELECT "public"."customers"."name" AS "name" FROM "public"."customers" ORDER BY "public"."customers"."id" LIMIT 10;
SELECT TRUE AS "_", (SELECT count(*) FROM "public"."web.clicks" WHERE 1 <> 1);
-- DBeaver: the session, and the definitions of keys.
SELECT current_database(), current_schema(), session_user;
SELECT "substring"(pg_get_constraintdef(oid), 9), pg_get_indexdef(conindid), pg_get_indexdef(conindid, 1, true)
FROM pg_constraint WHERE connamespace = 2200 ORDER BY conname;
-- Whole rows that have no OIDs of tables.
SELECT * FROM information_schema.columns WHERE table_schema = 'public' ORDER BY table_name, ordinal_position;
SELECT * FROM information_schema.tables WHERE table_schema = 'public' ORDER BY table_name;
SELECT * FROM information_schema.key_column_usage WHERE table_schema = 'public' ORDER BY table_name, ordinal_position;
SELECT * FROM pg_indexes WHERE schemaname = 'public' ORDER BY indexname;
SELECT * FROM pg_tables WHERE schemaname = 'public' ORDER BY tablename;
SELECT oid, typname, typinput::text, format_type(oid, NULL), format_type(oid, -1) FROM pg_type
WHERE oid < 10000 AND typrelid = 0 AND typname !~ '^_pg_' ORDER BY oid;
SELECT pg_size_pretty(n), quote_literal(n || '\') FROM unnest(ARRAY[10239, 10240, 10485247, 10485248, -123456789012]) n;
