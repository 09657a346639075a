package warnlist

import (
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestLimitCountsWhatItOmits(t *testing.T) {
	for all, want := range map[string]string{
		"":        "",
		"a b":     "a|b",
		"a b c":   "a|b|c",
		"a b c d": "a|b|2 more warnings are not shown",
	} {
		warnings := strings.Fields(all)
		if got := strings.Join(Limit(warnings, 2, NotShown), "|"); got != want {
			t.Errorf("%q: got %q, want %q", all, got, want)
		}
		if strings.Join(warnings, " ") != all {
			t.Errorf("%q was changed to %q", all, warnings)
		}
	}
}

func TestRecentDropsTheOldestWarningAndCountsIt(t *testing.T) {
	var recent Recent
	var all []string
	for i := range maxRecent {
		all = append(all, strconv.Itoa(i))
		if !recent.Add(all[i]) || recent.Add(all[0]) {
			t.Fatalf("Add misjudged which warning is new after %q", all)
		}
	}
	before := recent.List()
	recent.Add("newest")
	if !slices.Equal(before, all) {
		t.Errorf("the full list is %q", before)
	}
	want := slices.Concat(all[1:], []string{"newest", "1 earlier warning is in the worker's log"})
	if got := recent.List(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
