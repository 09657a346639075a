-- DBeaver reads whole rows of the catalogs.
SELECT d.oid, d.*, pg_database_size(d.oid) FROM pg_catalog.pg_database d WHERE d.datallowconn AND NOT d.datistemplate;
SELECT * FROM pg_catalog.pg_settings;
SELECT r.oid, r.*, note.description FROM pg_catalog.pg_roles r LEFT JOIN pg_shdescription note ON note.objoid = r.oid;
SELECT s.oid, s.*, note.description FROM pg_catalog.pg_namespace s
LEFT OUTER JOIN pg_description note ON note.objoid = s.oid AND note.classoid = 'pg_namespace'::regclass ORDER BY nspname;
SELECT y.oid, y.*, owner.relkind, format_type(nullif(y.typbasetype, 0), y.typtypmod) AS base
FROM pg_type y LEFT JOIN pg_type element ON element.oid = y.typelem LEFT JOIN pg_class owner ON owner.oid = y.typrelid
WHERE (owner.relkind IS NULL OR owner.relkind = 'c') AND (element.typcategory IS NULL OR element.typcategory <> 'C');
SELECT t.oid, t.*, pg_get_expr(t.relpartbound, t.oid), pg_get_partkeydef(t.oid), pg_total_relation_size(t.oid)
FROM "pg_catalog".pg_class t WHERE t.relnamespace = 2200 AND t.relkind NOT IN ('i', 'I', 'c');
SELECT t.relname, a.*, pg_get_expr(def.adbin, def.adrelid, true), uses.objid
FROM pg_attribute a JOIN pg_class t ON t.oid = a.attrelid
LEFT JOIN pg_attrdef def ON def.adrelid = a.attrelid AND def.adnum = a.attnum
LEFT JOIN pg_depend uses ON uses.refobjid = a.attrelid AND uses.deptype = 'i' AND uses.classid = uses.refclassid
WHERE t.relnamespace = 2200 AND NOT a.attisdropped ORDER BY a.attnum;
SELECT k.oid, k.* FROM pg_constraint k JOIN pg_class t ON t.oid = k.conrelid WHERE t.relnamespace = 2200;
SELECT x.*, x.indkey AS keys, pg_relation_size(x.indexrelid), pg_stat_get_numscans(x.indexrelid) FROM pg_index x;
SELECT f.oid, f.*, pg_get_expr(f.proargdefaults, 0) FROM pg_proc f WHERE f.pronamespace = 2200;
SELECT w.*, pg_get_ruledef(w.oid) FROM pg_rewrite w WHERE w.rulename <> '_RETURN'::name;
SELECT s.*, pg_tablespace_location(s.oid) FROM pg_tablespace s;
SELECT e.*, c.tables FROM pg_extension e
LEFT JOIN (SELECT u.id, array_agg(u.config::text) AS tables
           FROM (SELECT oid AS id, unnest(extconfig) AS config FROM pg_extension) u GROUP BY u.id) c ON c.id = e.oid;
SELECT contoencoding, pg_encoding_to_char(contoencoding) FROM pg_conversion GROUP BY contoencoding;
SELECT string_agg(word, ',') FROM pg_get_keywords();
