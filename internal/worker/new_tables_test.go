package worker

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
)

func TestANewTableWaitsForItsRows(t *testing.T) {
	for name, c := range map[string]struct {
		empty  bool
		end    int64
		repair connectstatus.Table
		want   bool
	}{
		"no record yet":        {want: true},
		"waiting for its turn": {end: 1, repair: connectstatus.Table{Table: "s.t", State: "waiting"}, want: true},
		"half read":            {end: 9, repair: connectstatus.Table{Table: "s.t", State: "reading"}, want: true},
		"another is read":      {end: 9, repair: connectstatus.Table{Table: "s.u", State: "reading"}},
		"empty":                {empty: true, repair: connectstatus.Table{Table: "s.t", State: "waiting"}},
	} {
		table := connect.CapturedTable{Name: "s.t", Empty: c.empty}
		if got := lacksRows(table, c.end, []connectstatus.Table{c.repair}); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
