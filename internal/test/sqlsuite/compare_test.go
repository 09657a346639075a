package sqlsuite

import (
	"slices"
	"strings"
	"testing"
)

func TestVerdicts(t *testing.T) {
	recording := Record(t, Suite{Name: "verdicts", Dir: "testdata", Files: []string{"verdicts.sql"}})
	report := Compare(t, recording)
	if len(report.Outcomes) != 8 || report.Others != 6 {
		t.Fatal(report)
	}
	for _, o := range report.Outcomes {
		if !strings.Contains(o.Query.Text, "'"+string(o.Verdict)+"'") {
			t.Errorf("%s: %s", o.Verdict, o)
		}
	}
	if runs := recording.Queries[0].Runs; !slices.Equal(runs, []int{2, 1}) {
		t.Errorf("the runs of ties are %v", runs)
	}
}

func TestOrderCountsOnlyBetweenRuns(t *testing.T) {
	answer := func(cells string) (a Answer) {
		for cell := range strings.SplitSeq(cells, "") {
			a.Rows = append(a.Rows, []string{cell})
		}
		return a
	}
	q := Query{Answer: answer("abc"), Runs: []int{2, 1}}
	for cells, want := range map[string]Verdict{"bac": Equal, "acb": Different, "ab": Different, "abcc": Different} {
		if got, detail := judge(q, answer(cells), nil); got != want {
			t.Errorf("%s is %s, want %s: %s", cells, got, want, detail)
		}
	}
}
