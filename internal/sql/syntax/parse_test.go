package syntax_test

import (
	"strings"
	"testing"
	"unicode"

	"ottla.dev/ottla/internal/sql/syntax"
)

var faults = []struct{ text, word, message string }{
	{"SELEC 1", "SELEC", `syntax error at "SELEC"`},
	{"SELECT * FORM t", "FORM", `syntax error at "FORM"`},
	{"SELECT a FORM t", "t", `after "FORM"`},
	{"SELECT a FROM t WHERE", "", `after "WHERE"`},
	{"SELECT a,\n  FROM t", "FROM", "expected an expression"},
	{"SELECT order FROM t", "order", "needs double quotes"},
	{"SELECT 'abc", "'abc", "unterminated quotes"},
	{"SELECT 1 /* a /* b */", "/*", "unterminated comment"},
	{"SELECT `a`", "`", "names are quoted with"},
	{"SELECT 1abc", "1abc", "starts with a digit"},
	{"SELECT 1 < 2 < 3", "<", "AND or OR"},
	{"SELECT * FROM page-views.v1", "page-views.v1", `"page-views.v1"`},
	{`SELECT a COLLATE "de_DE" FROM t`, `"de_DE"`, "not supported"},
	{"SELECT a OPERATOR(pg_catalog.b) c", "b", "expected an operator"},
	{"SELECT * FROM t EMIT CHANGES", "EMIT", "--follow"},
	{"SELECT now() - INTERVAL 1 hour", "1", "single quotes"},
	{"SHOW TOPICS", "SHOW", "SHOW TOPICS is not supported"},
	{"INSERT INTO information_schema.tables SELECT 1", "information_schema", "only a query can read"},
	{"SELECT sum(a) OVER w FROM t", "w", "unknown window"},
	{"SELECT (SELECT rank() OVER w) FROM t WINDOW w AS ()", "w", "unknown window"},
	{"SELECT sum(a) OVER (w ORDER BY b) FROM t WINDOW w AS (ORDER BY a)", "w", "cannot override the ORDER BY"},
	{"SELECT sum(a) OVER (ROWS 1 FOLLOWING) FROM t", "ROWS 1 FOLLOWING", "ends before it starts"},
	{"SELECT sum(a) OVER (ROWS 1 PRECEDING EXCLUDE TIES) FROM t", "EXCLUDE", "not supported"},
	{"SELECT a FROM t FETCH FIRST 2 ROWS WITH TIES", "WITH", "needs ORDER BY"},
	{"SELECT a::numeric(1.5)", "1.5", "expected an integer"},
	{"SELECT * FROM a NATURAL b", "b", "expected JOIN"},
	{"VALUES (1), (2, 3)", "(2, 3)", "same number of values"},
	{`SELECT E'\u12'`, `E'\`, "invalid Unicode escape"},
	{`SELECT E'\xff'`, `E'\xff'`, "valid UTF-8"},
	{"CREATE TEMPORARY VIEW v AS SELECT 1", "CREATE", "CREATE TEMPORARY VIEW is not supported"},
	{"CREATE MATERIALIZED VIEW v WITH (a = ) AS SELECT 1", ")", "expected a string or a number"},
	{"CREATE TABLE t (a int PRIMARY KEY, PRIMARY KEY (a))", "PRIMARY", "only one PRIMARY KEY"},
	{"DROP VIEW v, w", ",", "DROP of several names is not supported"},
	{"CREATE SCHEMA IF NOT EXISTS s", "CREATE", "in the schema public"},
	{"CREATE UNIQUE INDEX ON v (a) WHERE a > 0", "WHERE", "a partial index is not supported"},
	{"COMMENT ON VIEW v IS ''", "COMMENT", "COMMENT ON VIEW is not supported"},
	{"CREATE TABLE t (a int NOT NULL DEFAULT 1)", "DEFAULT", "DEFAULT is not supported"},
	{"CREATE TABLE t (a int, CONSTRAINT c CHECK (a > 0))", "CHECK", "CHECK is not supported"},
	{"ALTER TABLE t ADD b int", "ADD", "ALTER TABLE is not supported"},
}

func TestErrorsMarkTheOffendingWord(t *testing.T) {
	for _, c := range faults {
		_, err := syntax.Parse(c.text)
		e, ok := err.(*syntax.Error)
		if !ok || c.text[e.Start:e.End] != c.word || !strings.Contains(e.Message, c.message) {
			t.Errorf("%s\ngot %v\nwant %q at %q", c.text, err, c.message, c.word)
		}
	}
	_, err := syntax.Parse("SELECT 'é',\n\t'ü' 12 FROM t")
	if want := "\nline 2:  'ü' 12 FROM t\n             ^^"; !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got\n%v\nwant%s", err, want)
	}
}

func TestNestingIsLimited(t *testing.T) {
	for start, repeated := range map[string]string{
		"": "(", "SELECT ": "(", "SELECT 1": "+1", "SELECT  ": "NOT ", "SELECT   ": "- ", "SELECT a": ".a",
		"SELECT 2": "::int", "SELECT b": " IS NULL",
		"SELECT 1 FROM ": "(", "SELECT 1 FROM a": ",a", "SELECT 2 FROM a": " JOIN a ON true",
		"SELECT 2 FROM ": "hop(", " ": "WITH a AS (",
		"SELECT 4": " INTERSECT SELECT 1", "SELECT 5": " EXCEPT SELECT 1", "SELECT ARRAY": "[",
		"SELECT 6, ": "(SELECT ",
		"SELECT 3":   " UNION SELECT 1 UNION ALL SELECT 1",
	} {
		_, err := syntax.Parse(start + strings.Repeat(repeated, 20000))
		if err == nil || !strings.Contains(err.Error(), "too deeply nested") {
			t.Errorf("%s%s…: got %.100v", start, repeated, err)
		}
	}
	_, err := syntax.Parse("SELECT a IN (1" + strings.Repeat(",1", 20000) + ")" + strings.Repeat(" OR a = 1", 20000))
	if err != nil {
		t.Errorf("long lists are not nesting: %.100v", err)
	}
}

func parseQuery(t *testing.T, text string) *syntax.Query {
	t.Helper()
	statements, err := syntax.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return statements[0].Query
}

func TestParenthesesAroundQueries(t *testing.T) {
	for text, want := range map[string]syntax.ExprKind{
		"((SELECT 1))":                  syntax.ScalarQuery,
		"((SELECT 1) UNION (SELECT 2))": syntax.ScalarQuery,
		"((SELECT 1) + 2)":              syntax.Operator,
		"(((SELECT 1)) + 2)":            syntax.Operator,
		"a IN ((SELECT 1), 2)":          syntax.Operator,
		"(a, b) IN (SELECT 1, 2)":       syntax.Quantified,
		"(values + 1)":                  syntax.Operator,
		"time AT TIME ZONE 'UTC'":       syntax.Call,
		"time with time zone '10:00'":   syntax.Literal,
	} {
		if got := parseQuery(t, "SELECT "+text).Select.Items[0].Expr.Kind; got != want {
			t.Errorf("%s has the kind %d, want %d", text, got, want)
		}
	}
	if from := parseQuery(t, "SELECT 1 FROM ((SELECT 1) a JOIN b USING (x))").Select.From; from.Kind != syntax.Join {
		t.Errorf("got the kind %d, want a join", from.Kind)
	}
}

func TestIntersectBindsMoreTightlyThanUnion(t *testing.T) {
	q := parseQuery(t, "SELECT 1 UNION SELECT 2 INTERSECT SELECT 3 EXCEPT ALL SELECT 4")
	union := q.Parts[0]
	if q.Operation != syntax.Except || q.Distinct || union.Operation != syntax.Union ||
		union.Parts[1].Operation != syntax.Intersect {
		t.Errorf("got %+v", q)
	}
}

func TestNamedWindows(t *testing.T) {
	q := parseQuery(t, `SELECT sum(a) OVER (v ROWS 2 PRECEDING) FROM t
		WINDOW w AS (PARTITION BY b), v AS (w ORDER BY c) ORDER BY rank() OVER v`)
	for _, over := range []*syntax.Over{q.Select.Items[0].Expr.Over, q.OrderBy[0].Expr.Over} {
		if len(over.PartitionBy) != 1 || len(over.OrderBy) != 1 {
			t.Errorf("got %+v", over)
		}
	}
}

func TestEscapeStrings(t *testing.T) {
	got := parseQuery(t, `SELECT E'a\n\\\'''\101\x42\u00e9\q'`).Select.Items[0].Expr.Text
	if want := "a\n\\''ABéq"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestComplete(t *testing.T) {
	for text, want := range map[string]bool{
		"": true, "SELECT 1": false, "SELECT 1; -- done": true, "SELECT ';": false, "SELECT 1 /* ;": false,
		"SELECT @": true, `SELECT E'\';`: false,
	} {
		if got := syntax.Complete(text); got != want {
			t.Errorf("Complete(%q) = %v", text, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, c := range faults {
		f.Add(c.text)
	}
	f.Add(`EXPLAIN WITH w(a) AS (SELECT DISTINCT t.*, x.y[1]->>'k'::text "q" FROM HOP(t, _timestamp, INTERVAL '1' SECOND, '2 s') t
		LEFT JOIN unnest(z) u(e) ON true) SELECT CASE WHEN a NOT BETWEEN 1 AND .5e3 THEN trim(BOTH 'x' FROM b) END, extract(day FROM c),
		count(*) FILTER (WHERE d ILIKE 'e' ESCAPE '!'), rank() OVER (PARTITION BY f ORDER BY g DESC NULLS LAST) FROM w GROUP BY 1 HAVING true LIMIT 1;`)
	f.Fuzz(func(t *testing.T, text string) {
		syntax.Complete(text)
		_, err := syntax.Parse(text)
		if err != nil &&
			strings.ContainsFunc(err.Error(), func(r rune) bool { return r != '\n' && unicode.IsControl(r) }) {
			t.Errorf("control character in %q", err)
		}
	})
}
