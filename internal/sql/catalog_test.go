package sql_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// shop is a catalog with a keyed table, a topic, and a topic that cannot be read. It notes what it has described.
type shop struct {
	mu        sync.Mutex
	described []string
}

var errOffline = errors.New("the partition is offline")

func (*shop) Sample(context.Context, string) ([]pgcatalog.Column, error) { return nil, nil }

func (s *shop) Relations(context.Context) ([]pgcatalog.Table, error) {
	table := func(name string, d pgcatalog.Description, err error) pgcatalog.Table {
		describe := func() (pgcatalog.Description, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.described = append(s.described, name)
			return d, err
		}
		return pgcatalog.Table{Name: name, Readable: true, Keyed: len(d.Key) > 0, Describe: sync.OnceValues(describe)}
	}
	orders := pgcatalog.Description{
		Columns: []pgcatalog.Column{
			{Name: "id", Type: value.TypeBigint(), NotNull: true},
			{Name: "total", Type: value.NumericType(10, 2)},
			{Name: "Shop", Type: value.TypeText(), NotNull: true},
		},
		Key: []string{"Shop", "id"},
	}
	clicks := pgcatalog.Description{Columns: []pgcatalog.Column{{Name: "url", Type: value.TypeText()}}}
	return []pgcatalog.Table{
		table("offline", pgcatalog.Description{}, errOffline),
		table("orders", orders, nil),
		table("web.clicks", clicks, nil),
	}, nil
}

func (s *shop) query(t *testing.T, text string) (string, error) {
	t.Helper()
	statements, err := syntax.Parse(text)
	if err != nil {
		return "", err
	}
	q, err := sql.Prepare(t.Context(), statements[0], sql.Options{
		Source: &memorySource{topics: topics{
			"t":        jsonTopic(`{"name":"orders","user":"bob","tags":["a","b"],"public":{"a":{"b":7}}}`),
			"pg_locks": jsonTopic(`{"mine":1}`),
		}},
		Catalog: s,
		Session: sql.Session{User: "alice"},
		Strict:  true,
		Memory:  1 << 26,
		Warn:    func(warning string) { t.Errorf("%s\nwarned: %s", text, warning) },
	})
	if err != nil {
		return "", err
	}
	defer q.Close()
	rows := new(result)
	err = q.Run(t.Context(), rows)
	return rows.String(), err
}

func TestCatalogQueries(t *testing.T) {
	for _, c := range []struct{ query, want string }{
		{
			`SELECT table_name FROM information_schema.tables WHERE table_schema = 'public' ORDER BY 1`,
			`"offline"; "orders"; "web.clicks"`,
		},
		{
			`SELECT column_name, data_type, numeric_scale, is_nullable FROM ottla.information_schema.columns
			 WHERE table_name = 'orders' ORDER BY ordinal_position`,
			`"id" "bigint" 0 "NO"; "total" "numeric" 2 "YES"; "Shop" "text" null "NO"`,
		},
		{
			`SELECT pg_catalog.pg_class.relname FROM pg_catalog.pg_class
			 WHERE relname OPERATOR(pg_catalog.~) '^ord' COLLATE pg_catalog.default AND relkind = 'i'::"char"`,
			`"orders_pkey"`,
		},
		{
			`SELECT indrelid::regclass, indkey, indkey[0], array_upper(indkey, 1), pg_get_indexdef(indexrelid, 1, true)
			 FROM pg_index`,
			`"orders" "3 1" 3 1 "\"Shop\""`,
		},
		{`SELECT pg_get_constraintdef(oid), conkey FROM pg_constraint`, `"PRIMARY KEY (\"Shop\", id)" [3,1]`},
		{
			`SELECT ARRAY(SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = c.oid
			              ORDER BY attnum DESC) FROM pg_class c WHERE c.oid = 'public.ORDERS'::regclass`,
			`["text","numeric(10,2)","bigint"]`,
		},
		{
			`SELECT c.relname FROM pg_class c JOIN pg_namespace n ON n.nspname = 'public' AND EXISTS (
			   SELECT 1 FROM pg_am WHERE false UNION SELECT 1 FROM pg_index WHERE indrelid = c.oid)`,
			`"orders"`,
		},
		{
			`SELECT (WITH w AS (SELECT n.oid AS o) SELECT (SELECT o FROM w)) FROM pg_namespace n ORDER BY n.oid`,
			`11; 2200; 13000`,
		},
		{`SELECT 11 NOT IN (SELECT nullif(oid, 11) FROM pg_namespace), 1 > ALL (SELECT oid FROM pg_enum)`, `null true`},
		{
			`SELECT (information_schema._pg_expandarray(indkey)).n, (_pg_expandarray(indkey)).x,
			        generate_subscripts(indkey, 1) FROM pg_index`,
			`1 3 0; 2 1 1`,
		},
		{`SELECT unnest(ARRAY['a']), generate_series(5, 1, -4)`, `"a" 5; null 1`},
		{`SELECT unnest(tags) FROM t`, `"a"; "b"`},
		{`SELECT s[i.i] FROM generate_series(1, 2) i, string_to_array('a,b', ',') s`, `"a"; "b"`},
		{
			`SELECT d::date FROM generate_series(DATE '2026-01-31', DATE '2026-03-29', '1 month') d`,
			`"2026-01-31"; "2026-02-28"; "2026-03-28"`,
		},
		{`SELECT count(*) FROM generate_series(9223372036854775805, 9223372036854775807)`, `3`},
		{
			`SELECT user, current_schema, pg_catalog.current_database(), to_regclass('no')`,
			`"alice" "public" "ottla" null`,
		},
		{`SELECT 'int4[]'::regtype, pg_typeof(1.5), 'pg_class'::regclass::oid`, `"integer[]" "numeric" 1259`},
		{`SELECT '"web.clicks"'::regclass::text, parse_ident('A."b.C"')`, `"\"web.clicks\"" ["a","b.C"]`},
		{`SELECT has_table_privilege('orders', 'select'), has_table_privilege(user, 'orders', 'INSERT')`, `true false`},
		{`SELECT count(*) > 100 FROM pg_catalog.pg_get_keywords()`, `true`},
		{`SELECT public.t.name, c.relkind FROM public.t JOIN pg_class c ON c.relname = t.name`, `"orders" "r"`},
		{`SELECT format('%I.%I.%I', 'a', 'B', 'user'), l.tableoid FROM pg_language l`, `"a.\"B\".\"user\"" 2612`},
		{`WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 4) SELECT sum(n) FROM r`, `10`},
		{`WITH RECURSIVE r(n) AS (SELECT 0 UNION SELECT (n + 1) % 3 FROM r) SELECT * FROM r`, `0; 1; 2`},
		{
			`SELECT (WITH RECURSIVE chain(oid) AS (
			           SELECT y.oid UNION ALL SELECT e.typelem FROM pg_type e JOIN chain USING (oid) WHERE e.typelem > 0)
			         SELECT string_agg(oid::regtype::text, ' ' ORDER BY oid) FROM chain)
			 FROM pg_type y WHERE typname IN ('_name', 'int8')`,
			`"bigint"; "\"char\" name name[]"`,
		},
		{`SELECT ARRAY['orders'::regclass, NULL], ARRAY[23::regtype]::text[]`, `["orders",null] ["integer"]`},
		{
			`SELECT n IN (SELECT oid FROM pg_am), n IN (SELECT oid FROM pg_enum) FROM unnest(ARRAY[2, 3, NULL]) n`,
			`true false; false false; null false`,
		},
		// Fields and topics keep the names that the catalog also has.
		{`SELECT user, public.a.b FROM t`, `"bob" 7`},
		{`SELECT mine, (SELECT count(*) FROM pg_catalog.pg_locks) FROM pg_locks`, `1 0`},
	} {
		if got, err := new(shop).query(t, c.query); got != c.want || err != nil {
			t.Errorf("%s\ngot  %s, %v\nwant %s", c.query, got, err, c.want)
		}
	}
}

func TestCatalogErrors(t *testing.T) {
	for _, c := range []struct {
		query, message string
		code           sqlstate.Code
	}{
		{`SELECT * FROM pg_catalog.pg_clas`, "did you mean pg_class", sqlstate.UndefinedTable},
		{`SELECT 'missing'::regclass`, "does not exist", sqlstate.UndefinedTable},
		{`SELECT nspname::regclass FROM pg_namespace`, "does not exist", sqlstate.UndefinedTable},
		{`SELECT '"open'::regclass`, "invalid name", sqlstate.InvalidName},
		{`SELECT (SELECT oid FROM pg_namespace)`, "more than one row", sqlstate.CardinalityViolation},
		{`SELECT current_setting('nothing')`, "unrecognized", sqlstate.UndefinedObject},
		{`SELECT format_type(1)`, "takes (oid, int)", sqlstate.UndefinedFunction},
		{`SELECT * FROM slide(1)`, "unknown function", sqlstate.UndefinedFunction},
		{`SELECT generate_series(1, 2, 0)`, "cannot be 0", sqlstate.InvalidParameterValue},
		{`SELECT ARRAY(SELECT name, 1 FROM t)`, "wrong number of columns", sqlstate.SyntaxError},
		{
			`WITH RECURSIVE r(s) AS (SELECT name FROM t UNION SELECT s FROM r) SELECT * FROM r`,
			"reads topics", sqlstate.FeatureNotSupported,
		},
		{
			`WITH RECURSIVE r(s) AS (SELECT repeat('x', 900000) UNION ALL SELECT s FROM r) SELECT count(*) FROM r`,
			"memory limit", sqlstate.OutOfMemory,
		},
		{
			`WITH RECURSIVE r(n) AS (SELECT 1 UNION SELECT (SELECT n FROM r)) SELECT * FROM r`,
			"inside a subquery", sqlstate.SyntaxError,
		},
		{`CREATE MATERIALIZED VIEW v AS SELECT relname FROM pg_class`, "persistent", sqlstate.FeatureNotSupported},
		{`CREATE MATERIALIZED VIEW v AS SELECT version() FROM t`, "persistent", sqlstate.FeatureNotSupported},
		{`SELECT count(*) FROM pg_attribute`, "columns of offline: " + errOffline.Error(), ""},
	} {
		_, err := new(shop).query(t, c.query)
		if err == nil || !strings.Contains(err.Error(), c.message) || sqlstate.Of(err) != c.code {
			t.Errorf("%s\ngot %q %v, want %q %s", c.query, sqlstate.Of(err), err, c.code, c.message)
		}
	}
}

func TestCatalogDescribesOnlyTheTablesThatAQueryAsksAbout(t *testing.T) {
	for query, want := range map[string]string{
		`SELECT * FROM pg_class`: "",
		`SELECT * FROM pg_index`: "orders",
		`SELECT * FROM information_schema.columns WHERE quote_ident(table_name) = '"web.clicks"'`:      "web.clicks",
		`SELECT * FROM pg_attribute JOIN pg_class c ON attrelid = c.oid WHERE relname LIKE 'web%'`:     "web.clicks",
		`SELECT * FROM pg_class c LEFT JOIN pg_attribute ON attrelid = c.oid WHERE relname = 'orders'`: "orders",
		`SELECT * FROM pg_attribute, pg_index WHERE attrelid = indrelid`:                               "orders",
		`SELECT * FROM pg_attribute, pg_constraint WHERE contype = 'f'`:                                "",
		`SELECT (SELECT count(*) FROM pg_attribute WHERE attrelid = relid) FROM pg_stat_user_tables
		 WHERE relname > 'offline'`: "orders web.clicks",
	} {
		s := new(shop)
		_, err := s.query(t, query)
		slices.Sort(s.described)
		if got := strings.Join(s.described, " "); got != want || err != nil {
			t.Errorf("%s\ndescribed %q, %v; want %q", query, got, err, want)
		}
	}
}

func TestEveryCatalogRelationCanBeRead(t *testing.T) {
	catalog := pgcatalog.New(sql.Session{}, nil)
	for _, schema := range []string{syntax.CatalogSchema, syntax.InformationSchema} {
		for _, name := range catalog.RelationNames(schema) {
			_, err := new(shop).query(t, "SELECT * FROM "+schema+"."+name)
			if err != nil && !errors.Is(err, errOffline) {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}
