package syntax_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql/syntax"
)

func TestScriptLimitsEachStatement(t *testing.T) {
	half := "SELECT '" + strings.Repeat("x", syntax.MaxLength/2) + "';\n"
	for source, want := range map[string]struct {
		statements int
		failure    string
	}{
		strings.Repeat(half, 3) + ";; -- the end":                        {3, ""},
		half + "SELECT '" + strings.Repeat("x", syntax.MaxLength) + "';": {1, "query too long"},
		"SELECT $a$;$$;$a$; SELECT $$it's$$":                             {2, ""},
		"SELECT 1;\nSELECT $a$ $$":                                       {1, "line 2"},
		"BEGIN; SELECT 1":                                                {0, "BEGIN is not supported"},
	} {
		statements := 0
		failure := ""
		for _, err := range syntax.Script(source) {
			if err != nil {
				failure = err.Error()
			} else {
				statements++
			}
		}
		if statements != want.statements || !strings.Contains(failure, want.failure) ||
			(failure == "") != (want.failure == "") {
			t.Errorf("%.40q: got %d statements and %.100q, want %v", source, statements, failure, want)
		}
	}
}
