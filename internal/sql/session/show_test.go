package session

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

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
	q := Summarize(e, []catalog.Report{
		{Queries: map[string]catalog.Progress{e.Key(): crashed}},
		{Queries: map[string]catalog.Progress{e.Key(): successor}},
	})
	if q.Late != 3 || q.Bad != 5 {
		t.Errorf("got %d late and %d bad records, want 3 and 5", q.Late, q.Bad)
	}
}

func TestACrashedRunnerDoesNotHideTheStateOfItsSuccessor(t *testing.T) {
	e := catalog.Entry{Name: "v"}
	running := catalog.Progress{State: catalog.Running, Tasks: 1}
	starting := catalog.Progress{State: catalog.Starting}
	restoring := catalog.Progress{State: catalog.Restoring, Tasks: 1, Lag: 9}
	for _, c := range []struct {
		first, second catalog.Progress
		reports       int // of the second runner, since the last of the first
		want          catalog.Progress
	}{
		{starting, running, 1, running},
		{running, starting, 1, starting},
		{restoring, running, 2, restoring},
		{restoring, running, 3, running},
	} {
		var reports catalog.Reports
		add := func(runner string, p catalog.Progress, at time.Time) {
			data, err := json.Marshal(catalog.Report{Queries: map[string]catalog.Progress{e.Key(): p}})
			if err != nil {
				t.Fatal(err)
			}
			reports.Apply(&kgo.Record{Key: []byte(runner), Value: data, Timestamp: at})
		}
		add("first", c.first, time.Unix(0, 0))
		for i := range c.reports { // its clock is an hour ahead
			add("second", c.second, time.Unix(3600, 0).Add(time.Duration(i)*catalog.ReportInterval))
		}
		if q := Summarize(e, reports.Latest()); q.State != c.want.State || q.Lag != c.want.Lag {
			t.Errorf("%+v: got %s with a lag of %d", c, q.State, q.Lag)
		}
	}
}

func TestAViewIsIncompleteUntilARunnerHasFilledIt(t *testing.T) {
	e := catalog.Entry{Name: "v", AwaitsFill: true}
	filling := catalog.Progress{State: catalog.Running, Filled: new(false)}
	filled := catalog.Progress{State: catalog.Restoring, Filled: new(true)}
	for name, c := range map[string]struct {
		runners    []catalog.Progress
		incomplete bool
	}{
		"no runner":          {nil, true},
		"filling":            {[]catalog.Progress{filling}, true},
		"filling and filled": {[]catalog.Progress{filling, filled}, false},
	} {
		var reports []catalog.Report
		for _, p := range c.runners {
			reports = append(reports, catalog.Report{Queries: map[string]catalog.Progress{e.Key(): p}})
		}
		if got := Summarize(e, reports).incomplete; got != c.incomplete {
			t.Errorf("%s: incomplete is %t", name, got)
		}
	}
}
