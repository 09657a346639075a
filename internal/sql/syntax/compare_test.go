package syntax_test

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/sql/syntax"
)

func parseView(t *testing.T, query string) syntax.Statement {
	t.Helper()
	statements, err := syntax.Parse("CREATE MATERIALIZED VIEW v AS " + query)
	if err != nil {
		t.Fatal(err)
	}
	return statements[0]
}

func TestDefinitionIgnoresOnlyLayout(t *testing.T) {
	base := parseView(t, "SELECT a AS total FROM t WHERE b = 'x y'").Definition()
	for query, equal := range map[string]bool{
		"select a as total -- why\nfrom t /* and */ where b='x y';": true,
		"SELECT a AS Total FROM t WHERE b = 'x y'":                  false,
		"SELECT a AS total FROM t WHERE b = 'x  y'":                 false,
		`SELECT a AS total FROM t WHERE b = "x y"`:                  false,
	} {
		if got := parseView(t, query).Definition(); (got == base) != equal {
			t.Errorf("%s: got %s, and the base is %s", query, got, base)
		}
	}
}

func TestTablesAtAnyDepth(t *testing.T) {
	for query, want := range map[string][]string{
		`WITH w AS (SELECT * FROM a) SELECT (SELECT max(x) FROM "b.c") FROM w JOIN d USING (k) UNION SELECT 1 FROM e`: {
			"a", "b.c", "d", "e", "w",
		},
		"WITH a AS (SELECT * FROM a) SELECT * FROM a":             {"a"},
		"SELECT count(*) FROM TUMBLE(a, at, INTERVAL '1' MINUTE)": {"a"},
	} {
		if got := parseView(t, query).Tables(); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", query, got, want)
		}
	}
}
