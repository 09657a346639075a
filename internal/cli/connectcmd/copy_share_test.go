package connectcmd

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker"
)

func TestProgressIsOfTheRowsThatAreBeingCopied(t *testing.T) {
	running := func(details connectstatus.Details) worker.Status {
		task := worker.State{State: "RUNNING", Details: details}
		return worker.Status{Connector: worker.State{State: "RUNNING"}, Tasks: []worker.TaskStatus{{State: task}}}
	}
	snapshot := func(done, total int64) connectstatus.Details {
		return connectstatus.Details{Activity: "snapshot of big", Done: done, Total: total, Unit: "rows"}
	}
	streaming := func(tables ...connectstatus.Table) connectstatus.Details {
		return connectstatus.Details{Streaming: true, Tables: tables}
	}
	repair := func(state string, done, total int64) connectstatus.Details {
		return streaming(connectstatus.Table{Table: "big", State: state, Rows: done, Total: total})
	}
	// The table big has 1,000 rows, of which the sink has written 50. The table old was copied long ago.
	for name, c := range map[string]struct {
		source                    connectstatus.Details
		estimate, records, copied int64
		want                      string
	}{
		"an added table":        {snapshot(110, 1000), 1000, 110, 50, "about 5% written"},
		"no estimate":           {snapshot(110, 0), 0, 110, 50, "a lag of 60 records"},
		"a low estimate":        {snapshot(110, 110), 10, 110, 50, "a lag of 60 records"},
		"after the snapshot":    {streaming(), 1000, 1000, 50, "big is about 5% written"},
		"a repair":              {repair("reading", 110, 1000), 1000, 5110, 5050, "big is about 5% written"},
		"a repair of more rows": {repair("reading", 110, 10), 10, 5110, 5050, "a lag of 60 records"},
		"a repair that waits":   {repair("waiting", 0, 0), 1000, 5000, 5000, ""},
		"after a repair":        {streaming(), 1000, 6000, 5050, "big is about 5% written"},
	} {
		state := copyState{
			tables: []worker.CapturedTable{
				{Name: "big", Topic: "big", Rows: c.estimate}, {Name: "old", Topic: "old", Rows: 800},
			},
			source: new(running(c.source)),
			ends:   map[string]int64{"big": c.records, "old": 800},
			sinks: []sinkState{{
				status:    running(connectstatus.Details{}),
				reads:     func(string) bool { return true },
				committed: map[string]int64{"big": c.copied, "old": 800},
			}},
		}
		if _, got, _ := strings.Cut(summarize(state.rows()), "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
