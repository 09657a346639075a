package catalog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
)

// LastReports is the number of records at the end of ReportTopic from which Failures are read.
const LastReports = 16

// Failures finds the queries that had failed when the last runners stopped, and the views that had not been filled. A
// view stays wrong while no runner runs, and while a new one restores its state. The zero value is ready for the first
// record.
type Failures struct {
	byKey  map[string]failure
	first  map[string]int64 // the offset of each runner's first report
	filled map[string]bool
	drops  map[string]sql.Drops
}

// failure is the last report of a query as failed.
type failure struct {
	cause  error
	runner string
	offset int64
	at     time.Time
}

// Apply adds the next record of ReportTopic.
func (f *Failures) Apply(r *kgo.Record) {
	if f.byKey == nil {
		f.byKey = map[string]failure{}
		f.first = map[string]int64{}
		f.filled = map[string]bool{}
		f.drops = map[string]sql.Drops{}
	}
	runner := string(r.Key)
	if _, known := f.first[runner]; !known {
		f.first[runner] = r.Offset
	}
	var report Report
	_ = json.Unmarshal(r.Value, &report) // a runner that has stopped has no value
	for key, p := range report.Queries {
		f.filled[key] = f.filled[key] || p.IsFilled()
		f.drops[key] = f.drops[key].With(p.Drops...)
		last := f.byKey[key]
		// A runner beside the one that has failed speaks only for its own tasks, until it has taken over the others.
		isSuccessor := f.first[runner] > last.offset || r.Timestamp.Sub(last.at) >= 2*ReportInterval
		switch {
		case p.State == Failed:
			cause := cmp.Or(p.Err(), errors.New("its runner reports no cause"))
			f.byKey[key] = failure{cause: cause, runner: runner, offset: r.Offset, at: r.Timestamp}
		case p.State == Running && (runner == last.runner || isSuccessor):
			delete(f.byKey, key)
		}
	}
}

// Of returns the error of the query with a key of the catalog, or nil if it had not failed.
func (f *Failures) Of(key string) error { return f.byKey[key].cause }

// WasFilled reports whether any runner has reported the view with a key of the catalog as filled.
func (f *Failures) WasFilled(key string) bool { return f.filled[key] }

// DropsOf returns what any runner has reported as Progress.Drops for a key of the catalog.
func (f *Failures) DropsOf(key string) sql.Drops { return f.drops[key] }

// ReadFailures reads the last reports, however old they are.
func ReadFailures(ctx context.Context, source sql.Source) (*Failures, error) {
	failures := new(Failures)
	err := readReports(ctx, source, sql.Request{Since: -1, Tail: LastReports}, failures.Apply)
	return failures, err
}
