package finding_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/text/finding"
)

func TestFoldCountsManyOfAKindAndPutsTheWorstFirst(t *testing.T) {
	all := []finding.Finding{{Kind: finding.Skipped, Level: finding.Warn, What: "not checked"}}
	for i := range 300 {
		all = append(all, finding.Finding{What: fmt.Sprintf("orders-%d has a lag of %d", i, 7*i)})
	}
	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g"} {
		all = append(all, finding.Finding{Kind: "part_failed", Level: finding.Bad, What: name + " has failed"})
	}
	all = append(all,
		finding.Finding{What: "orders-300 is stalled"},
		finding.Finding{Level: "of a newer node", What: "broker 1 is slow"},
		finding.Finding{Level: finding.Warn, What: "broker 2 is slow"},
		finding.Finding{Level: finding.Warn, What: "broker 3 is slow"},
	)
	var got []string
	for _, f := range finding.Fold(all) {
		got = append(got, f.What)
	}
	want := []string{
		"a has failed (and 6 more of this kind)",
		"broker 1 is slow",
		"broker 2 is slow",
		"broker 3 is slow",
		"orders-0 has a lag of 0 (and 299 more of this kind)",
		"orders-300 is stalled",
		"not checked",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestACommandKeepsEachValueInItsWord(t *testing.T) {
	c := finding.Ottla("group reset-offsets %s --topic %s:%d --to-earliest", "it's $mine", "orders", 3)
	want := finding.Command{"group", "reset-offsets", "it's $mine", "--topic", "orders:3", "--to-earliest"}
	if !slices.Equal(c, want) {
		t.Errorf("got %q, want %q", []string(c), []string(want))
	}
	const text = "`ottla group reset-offsets 'it'\\''s $mine' --topic orders:3 --to-earliest`"
	if c.String() != text {
		t.Errorf("got %s, want %s", c, text)
	}
}

func TestTheJSONHasTheFieldsThatNodesAndScriptsRead(t *testing.T) {
	for want, f := range map[string]finding.Finding{
		`{"kind":"disk_full","level":"bad","what":"w","fix":"f"}`: {
			Kind: "disk_full", Level: finding.Bad, What: "w", Fix: "f",
		},
		`{"level":"warn","what":"w"}`: {Level: finding.Warn, What: "w"},
		`{"what":"w"}`:                {What: "w"},
	} {
		if got, err := json.Marshal(f); err != nil || string(got) != want {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	}
}
