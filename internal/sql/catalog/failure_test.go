package catalog_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/catalog"
)

func TestFailuresOutlastTheirRunners(t *testing.T) {
	// Each report is a runner and its state, a second after the last.
	for reports, want := range map[string]bool{
		"a:failed a:stopped":                                         true,
		"a:failed a:running a:stopped":                               false,
		"a:failed a:stopped b:starting b:stopped":                    true,
		"a:failed a:stopped b:running":                               false,
		"b:running a:failed b:running a:stopped b:stopped":           true,
		"b:running a:failed a:stopped b:running b:running b:running": false,
	} {
		var failures catalog.Failures
		for i, report := range strings.Fields(reports) {
			runner, state, _ := strings.Cut(report, ":")
			r := &kgo.Record{Key: []byte(runner), Offset: int64(i), Timestamp: time.Unix(int64(i), 0)}
			if state != "stopped" {
				r.Value = fmt.Appendf(nil, `{"queries":{"v":{"state":%q}}}`, state)
			}
			failures.Apply(r)
		}
		if got := failures.Of("v") != nil; got != want {
			t.Errorf("%s: got %t", reports, got)
		}
	}
}
