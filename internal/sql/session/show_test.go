package session

import (
	"testing"

	"ottla.dev/ottla/internal/sql/catalog"
)

func TestATaskInTwoReportsCountsOnce(t *testing.T) {
	e := catalog.Entry{Name: "v"}
	crashed := catalog.Progress{Late: 2, Bad: 1, Counts: map[string]catalog.Counts{"0_0": {Late: 2, Bad: 1}}}
	successor := catalog.Progress{
		Late:   3,
		Bad:    5,
		Counts: map[string]catalog.Counts{"0_0": {Late: 3, Bad: 1}, "0_1": {Bad: 4}},
	}
	q := summarize(e, []catalog.Report{
		{Queries: map[string]catalog.Progress{e.Key(): crashed}},
		{Queries: map[string]catalog.Progress{e.Key(): successor}},
	})
	if q.Late != 3 || q.Bad != 5 {
		t.Errorf("got %d late and %d bad records, want 3 and 5", q.Late, q.Bad)
	}
}
