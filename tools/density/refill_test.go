package main

import (
	"slices"
	"strings"
	"testing"

	"mvdan.cc/gofumpt/format"
)

// formatted returns a function with the given body, in which | is a line break and N a name of 45 columns.
func formatted(t *testing.T, body string) *source {
	t.Helper()
	body = strings.NewReplacer("|", "\n", "N", strings.Repeat("n", 45)).Replace(body)
	text, err := format.Source(inFunction(t, body).text, format.Options{})
	if err != nil {
		t.Fatal(err)
	}
	s, err := parse("a.go", text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func expectFix(t *testing.T, fix fixer, code, want string) {
	t.Helper()
	before := formatted(t, code)
	after := before
	for run := range 2 { // the second run must change nothing
		var err error
		if after, err = fix(after); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(after.text, formatted(t, want).text) || len(check(after)) > 0 ||
			!slices.Equal(meaning(before.text), meaning(after.text)) {
			t.Fatalf("run %d: want %s, got:\n%s", run+1, want, after.text)
		}
	}
}

func TestStairsAreRefilled(t *testing.T) {
	widest := strings.Repeat("x", maxColumns-tabColumns-len("g(a, )"))
	for _, c := range []struct{ name, code, want string }{
		{"short", `g(|a,|b...,|)`, `g(a, b...)`},
		{"long", `g(|N,|N,|N,|N,|)`, `g(N, N,|N, N)`},
		{"at the limit", "g(|a,|" + widest + ",|)", "g(a, " + widest + ")"},
		{"over the limit", "g(|ab,|" + widest + ",|)", "g(ab,|" + widest + ")"},
		{"code after the call", `_ = g(|N, N,|).N`, `_ = g(N,|N).N`},
		{"values of a message", `g(|"N %s %s",|N(),|N(),|)`, `g("N %s %s",|N(), N())`},
		{"long literal", `g(|"N N N %s %s",|a,|b,|)`, `g(|"N N N %s %s",|a, b)`},
		{"sum", `g(|"N N"+|"N %s",|a,|)`, `g("N N"+|"N %s", a)`},
		{"nested", `v = append(|v,|g(|"N N %s",|N,|),|)`, `v = append(v, g("N N %s",|N))`},
		{"function", `g(|a,|func() {|h()|},|)`, `g(a, func() {|h()|})`},
		{"one pair of slog", `log.Warn(|NN,|"key",|N,|)`, `log.Warn(NN,|"key", N)`},
		{"attribute of slog", `log.InfoContext(|N,|"m",|N,|"a",|N,|b,|)`, `log.InfoContext(N, "m", N,|"a", N, b)`},
	} {
		t.Run(c.name, func(t *testing.T) { expectFix(t, refill, c.code, c.want) })
	}
}

func TestDeliberateLayoutsStay(t *testing.T) {
	for name, code := range map[string]string{
		"comment":    `g(|a, // why|b,|)`,
		"groups":     `g(|a,||b,|)`,
		"options":    `g(|kgo.A(1),|kgo.B(),|)`,
		"tree":       `g(|"title",|h(|a(),|b(),|),|)`,
		"component":  `ui.Card(|"title",|ui.Row(a),|)`,
		"statements": `g(|"SELECT a LIKE '%s'",|"SELECT 2",|)`,
		"pairs":      `g(|"a", 1,|"b", 2,|)`,
		"rows":       `g(|1, 0, 0,|0, 1, 0,|0, 0, 1,|)`,
		"long list":  `g(|a,|b,|c,|d,|e,|f,|)`,
		"raw string": "g(|a,|`b|c`,|)",
		"header":     `if N(|N, N,|) {|h()|}`,
	} {
		t.Run(name, func(t *testing.T) { expectFix(t, refill, code, code) })
	}
}

func TestWrappingBuildsNoStairs(t *testing.T) {
	expectFix(t, wrap, `g(N, N, N, N...)`, `g(N, N,|N, N...)`)
	expectFix(t, wrap, `g(N, N, N, N, N, N)`, `g(N, N,|N, N,|N, N)`)
	expectFix(t, wrap, `log.Info("m", "a", N, "b", N, "c", N)`, `log.Info("m", "a", N,|"b", N, "c", N)`)
}
