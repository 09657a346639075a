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
	{"SELECT * FROM slide(t, a)", "slide", "unknown table function"},
	{"SELECT * FROM t EMIT CHANGES", "EMIT", "--follow"},
	{"SELECT * FROM a JOIN b USING (id)", "USING", "not supported"},
	{"SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY a)", "percentile_cont", "not supported"},
	{"SELECT position('a' IN 'ba')", "position", "not supported"},
	{"SELECT now() AT TIME ZONE 'UTC'", "AT", "not supported"},
	{"SELECT a @> b", "@", "not supported"},
	{"SELECT now() - INTERVAL 1 hour", "1", "single quotes"},
	{"SHOW TOPICS", "SHOW", "SHOW TOPICS is not supported"},
	{"SHOW TABLES", "SHOW", "ottla topic list"},
	{"SELECT * FROM information_schema.tables", "information_schema", "ottla topic list"},
	{"SELECT DISTINCT ON (_key) * FROM t", "ON", "row_number()"},
	{"SELECT 1 EXCEPT SELECT 2", "EXCEPT", "not supported"},
	{"SELECT 1 WHERE a IN (SELECT 1)", "SELECT", "subquery in an expression is not supported"},
	{"SELECT 1 WHERE EXISTS (SELECT 1)", "SELECT", "subquery in an expression is not supported"},
	{"WITH RECURSIVE a AS (SELECT 1) SELECT 1", "RECURSIVE", "not supported"},
	{"CREATE OR REPLACE VIEW v AS SELECT 1", "CREATE", "CREATE OR REPLACE VIEW is not supported"},
	{"CREATE MATERIALIZED VIEW v WITH (a = ) AS SELECT 1", ")", "expected a string or a number"},
	{"CREATE TABLE t (a int PRIMARY KEY, PRIMARY KEY (a))", "PRIMARY", "only one PRIMARY KEY"},
	{"DROP MATERIALIZED VIEW v CASCADE", "CASCADE", "not supported"},
	{"SELECT 1; INSERT INTO t (a) VALUES (1)", "VALUES", "INSERT with VALUES is not supported"},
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
		"SELECT 3": " UNION SELECT 1 UNION ALL SELECT 1",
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

func TestComplete(t *testing.T) {
	for text, want := range map[string]bool{
		"": true, "SELECT 1": false, "SELECT 1; -- done": true, "SELECT ';": false, "SELECT 1 /* ;": false,
		"SELECT ?": true,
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
