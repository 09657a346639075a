package filter

import (
	"strings"
	"testing"
	"time"
)

func TestHowFiltersAreUnderstood(t *testing.T) {
	const both = `value.city = 'Oslo' AND value.n > 1`
	const either = `value.city = 'Oslo' OR value.n > 1`
	for _, c := range [][2]string{
		{`value.city=Oslo value.n>1`, both},
		{`value.city=Oslo AND value.n>1`, both},
		{`value.city == "Oslo" && value.n > 1`, both},
		{`value.city==='Oslo'&&value.n>1`, both},
		{`WHERE city = 'Oslo' and n > 1`, both},
		{`(value.city=Oslo) (value.n>1)`, both},
		{`value.city=Oslo or value.n>1`, either},
		{`value.city=Oslo||value.n>1`, either},
		{`a b OR c`, `(contains "a" AND contains "b") OR contains "c"`},
		{`a (b OR "c d")`, `contains "a" AND (contains "b" OR contains "c d")`},
		{`return value.a == .5`, `value.a = 0.5`},
		{`value.a<>1`, `NOT value.a = 1`},
		{`!(value.a=1 || key=null)`, `NOT (value.a = 1 OR key IS NULL)`},
		{`not value.a=1`, `NOT value.a = 1`},
		{`NOT "x"`, `NOT contains "x"`},
		{`file not found`, `contains "file" AND contains "not" AND contains "found"`},
		{`duplicate key value`, `contains "duplicate" AND contains "key" AND contains "value"`},
		{`logged in`, `contains "logged" AND contains "in"`},
		{`don't main(Main.java:12)`, `contains "don't" AND contains "main(Main.java:12)"`},
		{`"city":"Oslo"`, `contains "\"city\":\"Oslo\""`},
		{`"C:\data" https://a/b?c=d abc==`, `contains "C:\\data" AND contains "https://a/b?c=d" AND contains "abc=="`},
		{`level=error`, `value.level = 'error' OR contains "level=error"`},
		{`value.state=OR`, `value.state = 'OR'`},
		{`value.zip=01234`, `value.zip = '01234'`},
		{`value.id=1e999999`, `value.id = '1e999999'`},
		{`value.ok=True`, `value.ok IN ('true', 'True')`},
		{`value.name='O''Neil'`, `value.name = 'O''Neil'`},
		{`value.city~50%_`, `value.city ILIKE '%50\%\_%'`},
		{`value.city contains 'a.b'`, `value.city ILIKE '%a.b%'`},
		{`value.city ~ '^os'`, `value.city ~* '^os'`},
		{`value.city ~* '^os'`, `value.city ~* '^os'`},
		{`value.items.0.price<=9.5`, `value.items."0".price <= 9.5`},
		{`"value.first name"=Ann`, `value."first name" = 'Ann'`},
		{`headers["X-Id"] == "7"`, `header."X-Id" = '7'`},
		{`header.trace-id IS NOT NULL`, `header."trace-id" IS NOT NULL`},
		{`value.n BETWEEN 1 AND 5 AND x`, `value.n BETWEEN 1 AND 5 AND contains "x"`},
		{`(value.city IN ("Oslo", 'a) OR b'))`, `value.city IN ('Oslo', 'a) OR b')`},
		{`(value.a + 1) * 2 > value.b`, `(value.a + 1) * 2 > value.b`},
		{`value.a > 1 + 2`, `value.a > 1 + 2`},
		{`5 < value.n`, `5 < value.n`},
		{`lower(value.city) == "oslo"`, `lower(value.city) = 'oslo'`},
		{`_timestamp > now() - interval '1 hour'`, `_timestamp > now() - interval '1 hour'`},
		{`value.day >= date '2026-01-01'`, `value.day >= date '2026-01-01'`},
	} {
		f, err := Parse(c[0], time.Time{})
		if err != nil {
			t.Errorf("%s: %v", c[0], err)
		} else if f.String() != c[1] {
			t.Errorf("%s:\n got %s\nwant %s", c[0], f, c[1])
		}
	}
}

func TestWhatIsNotUnderstoodIsRejected(t *testing.T) {
	for _, c := range [][2]string{
		{`value.a=1 AND`, "missing at the end"},
		{`OR value.a=1`, "missing before"},
		{`value.a=`, "lacks a value"},
		{`value.a= AND value.b=1`, "lacks a value"},
		{`value.a=>1`, "unknown operator"},
		{`value.a=1, value.b=2`, `unexpected ","`},
		{`value.a=1&value.b=2`, "join conditions"},
		{`value.a=1 & value.b=2`, `unexpected "&"`},
		{`value.city=Os*`, "no wildcard"},
		{`value.city='Oslo`, "not closed"},
		{`value.city=“Oslo”`, "kind of quote"},
		{`value.city:Oslo`, "syntax error"},
		{`value.city is Oslo`, "syntax error"},
		{`value.city.includes("Os")`, "syntax error"},
		{`value.city IN (Oslo, Rome)`, "unknown name Oslo"},
		{`value.items[1].price > 1`, "value.items.0"},
		{`value.city ~ '('`, "invalid pattern"},
		{`lowr(value.city) = 'x'`, "did you mean lower"},
		{`count(value.a) > 1`, "aggregate"},
		{`value.a IN (SELECT 1)`, "subquery"},
		{`value.a IS NULL LIMIT 1`, "more than a condition"},
		{`value.a IS NULL; SELECT 1`, "more than a condition"},
		{`_timestamp>2026-11-01 14:30`, "in quotes"},
		{`.city=Oslo`, "write .city=Oslo as value.city=Oslo"},
		{`-value.a=1`, "NOT negates"},
		{`value.a=1 XOR value.b=1`, "not supported"},
		{`header=1`, "needs a name"},
		{`(value.a=1`, "not closed"},
		{`value.a=1)`, "not opened"},
		{`404 NOT FOUND`, "ambiguous"},
		{`""`, "empty"},
		{strings.Repeat("(", 100), "levels"},
		{strings.Repeat("a", MaxBytes+1), "too long"},
	} {
		if f, err := Parse(c[0], time.Time{}); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%s: got %v, %v; want an error with %q", c[0], f, err, c[1])
		}
	}
}

func TestAndKeepsThePrecedence(t *testing.T) {
	f, err := Parse("a OR b", time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	if got := f.And("key=1"); got != "(a OR b) AND key=1" {
		t.Errorf("got %s", got)
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		`value.a.0="x" || !(key~'b' not c)`, `lower(header["a"]) IN ('x') AND n BETWEEN 1 AND 2`,
	} {
		f.Add(seed)
	}
	const document = `{"a":["x"],"n":1}`
	record := &Record{Value: Part{Raw: []byte(document), Text: document, JSON: document}}
	f.Fuzz(func(t *testing.T, text string) {
		if parsed, _ := Parse(text, time.Time{}); parsed != nil {
			if matches, err := parsed.Match(record); matches && err != nil {
				t.Errorf("%s matches, with the error %v", parsed, err)
			}
		}
	})
}
