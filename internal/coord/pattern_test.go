package coord

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
)

// Some clients combine all their subscribed topics into one expression.
func TestAPatternMayNameHundredsOfTopics(t *testing.T) {
	var names []string
	for i := range 300 {
		names = append(names, fmt.Sprintf("^team-%d[.]orders[.]created[.]v%d$", i, i%7))
	}
	p, err := ParsePattern(strings.Join(names, "|"))
	if err != nil {
		t.Fatal(err)
	}
	if !p.MatchString("team-299.orders.created.v5") || p.MatchString("team-299.orders.created.v6") {
		t.Error("it matches other topics")
	}
}

func TestPatternsMatchWholeNames(t *testing.T) {
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"a|b", "b", true},
		{"a|b", "ab", false},
		{"(?i)A.", "ab", true},
		{`\Qa.b\E`, "a.b", true},
		{`\Qa.b`, "a.b", true}, // an unterminated \Q quotes the rest of the pattern
		{`\Qa.b`, "axb", false},
		{`x|\Qa.b`, "xa.b", false},
	} {
		p, err := ParsePattern(c.pattern)
		if err != nil {
			t.Error(err)
			continue
		}
		if got := p.MatchString(c.name); got != c.want {
			t.Errorf("%s matches %s: %v, want %v", c.pattern, c.name, got, c.want)
		}
	}
}

func TestPatternsAgreeWithPackageRegexp(t *testing.T) {
	parts := []string{
		"a", "b", ".", "(?s:.)", "[ab]", "[^a]", "(?i:A)", "é", `\b`, `\B`, "^", "$", "(?m:$)", "*", "+?", "?", "{2}",
		"{0,2}", "|", "(", ")", "(a|)",
	}
	letters := []string{"a", "b", "A", "-", "é", "\n"}
	r := rand.New(rand.NewPCG(1, 2))
	draw := func(from []string, most int) (s string) {
		for range r.IntN(most) {
			s += from[r.IntN(len(from))]
		}
		return s
	}
	for range 5000 {
		text := draw(parts, 8)
		p, err := ParsePattern(text)
		if err != nil {
			continue
		}
		want := regexp.MustCompile(`\A(?:` + text + `)\z`)
		for range 20 {
			if name := draw(letters, 5); p.MatchString(name) != want.MatchString(name) {
				t.Fatalf("%q against %q: package regexp returns %t", text, name, want.MatchString(name))
			}
		}
	}
}

func TestPatternsThatAreSlowToParseAreRejected(t *testing.T) {
	for _, text := range []string{
		"(?si)" + strings.Repeat(`[B-\x{1E942}]`, 1000),
		"(?i)" + strings.Repeat("[B-\U0001E942]", 1000),
		"[" + strings.Repeat(`\pL`, 5000) + "]",
	} {
		if _, err := ParsePattern(text); err == nil || !strings.Contains(err.Error(), "are allowed") {
			t.Errorf("%.30s: %v", text, err)
		}
	}
}
