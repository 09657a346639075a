package java

import (
	"fmt"
	"strings"
	"testing"
)

// Numbers, dates, replacements and hash order are compared with Java's in connect/internal/oracle.

func TestPatternMatchesWholeInput(t *testing.T) {
	for _, c := range [][3]string{
		{`a|ab`, "ab", "abc"},
		{`\p{Alpha}+\P{Digit}`, "ab-", "ab1"},
		{`[\p{Upper}_]\h`, "_ ", "a "},
		{`\Qa.b`, "a.b", "axb"},
		{`[]+]+`, "]+", "a"},
		{`\++`, "++", ""},
		{`\p{L}+`, "ü", "1"},
		{`\x{fc}+`, "üü", "u"},
		{`a`, "a", "a\n"},
	} {
		re, err := Pattern(c[0])
		if err != nil || !re.MatchString(c[1]) || re.MatchString(c[2]) {
			t.Errorf("%s (%v, %v) must match %q and not %q", c[0], re, err, c[1], c[2])
		}
	}
}

func TestPatternNamesWhatItRejects(t *testing.T) {
	for expr, want := range map[string]string{
		`(?!a).*`: "lookahead", `(a)\1`: "backreferences", `a*+`: "possessive", `[a-z&&[^b]]`: "intersections",
		`(?x)a b`: "flags", `a)(b`: "invalid", `a\`: "invalid",
	} {
		if _, err := Pattern(expr); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got the error %v, want %q", expr, err, want)
		}
	}
}
