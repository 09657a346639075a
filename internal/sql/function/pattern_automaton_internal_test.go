package function

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func TestAutomatonAgreesWithRegexp(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	some := func(most int, parts ...string) string {
		var text strings.Builder
		for range r.IntN(most + 1) {
			text.WriteString(parts[r.IntN(len(parts))])
		}
		return text.String()
	}
	automata := 0
	for range 3000 {
		pattern := some(1, "(?i)", "(?m-s)") +
			some(7, "a", "b", "k", ".", "*", "+?", "{2}", "|", "(a|bk)", "(b*)", "[^a]", `\d`, "^", "$", `\y`, "é")
		re, err := compileRegexp(pattern)
		if err != nil {
			continue
		}
		var m matcher
		for range 100 {
			s := some(6, "a", "a", "b", "b", "k", "A", "1", " ", "\n", "\u212a")
			if m.matches(re, s) != re.MatchString(s) {
				t.Fatalf("%q on %q: want %t", pattern, s, re.MatchString(s))
			}
		}
		if m.automaton != nil {
			automata++
		}
	}
	if automata < 1000 {
		t.Errorf("only %d patterns got an automaton", automata)
	}

	var m matcher
	re, _ := compileRegexp("a[ab]{12}$") // it has thousands of states
	for range 2000 {
		if s := some(30, "a", "b"); m.matches(re, s) != re.MatchString(s) {
			t.Fatalf("%q: want %t", s, re.MatchString(s))
		}
	}
	if len(m.automaton.states) != maxStates {
		t.Errorf("the automaton has %d states", len(m.automaton.states))
	}
}
