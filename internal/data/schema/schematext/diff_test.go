package schematext

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestAnEditScriptHasBothTextsAndIsShort(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		lines := rapid.SliceOf(rapid.SampledFrom([]string{"a", "b", "c"}))
		a := lines.Draw(t, "a")
		b := lines.Draw(t, "b")
		var before, after []string
		for _, e := range compare(a, b) {
			if e.Op != Added {
				before = append(before, e.Line)
			}
			if e.Op != Removed {
				after = append(after, e.Line)
			}
		}
		if !slices.Equal(before, a) || !slices.Equal(after, b) {
			t.Fatalf("the script leads from %v to %v", before, after)
		}
	})
	if script := compare(strings.Split("abcabba", ""), strings.Split("cbabac", "")); len(script) != 9 { // four lines in common
		t.Errorf("the script is not the shortest: %v", script)
	}
}

func TestDeepSchemasAreNotIndented(t *testing.T) {
	deep := strings.Repeat(`["\"]",`, 2000) + "1" + strings.Repeat("]", 2000)
	if size := indentedSize(deep); size < 12_000_000 || Pretty(deep) != deep || Pretty("[1]") != "[\n  1\n]" {
		t.Errorf("estimated %d bytes", size)
	}
}
