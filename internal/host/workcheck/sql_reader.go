package workcheck

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
)

// silentAfter is how long a runner counts as running after a report has arrived. It is shorter than
// catalog.ReportLife, because restartGrace follows it.
const silentAfter = 3 * catalog.ReportInterval

// A sqlReader observes the catalog of persistent queries, and the reports of the runners.
type sqlReader struct {
	entries, reports tail
	catalog          catalog.Catalog
	recent           []arrival
	jobs             *storedJobs // nil before the first observation
}

// An arrival is a report with the time at which it was read. The runner's own clock may be wrong.
type arrival struct {
	record *kgo.Record
	at     time.Time
}

func newSQLReader() *sqlReader {
	return &sqlReader{
		entries: tail{name: catalog.Topic},
		reports: tail{name: catalog.ReportTopic, skipsHistory: true},
	}
}

func (r *sqlReader) expectsWork() bool { return true }

func (r *sqlReader) observe(ctx context.Context, at cluster) (found []assessment, _ error) {
	err := r.entries.readFirst(ctx, at, func(record *kgo.Record) error {
		_ = r.catalog.Apply(record) // the runners log an invalid record
		return nil
	})
	r.jobs = &storedJobs{err: err}
	if err != nil {
		return nil, err
	}
	queries := slices.DeleteFunc(r.catalog.Entries(), func(e catalog.Entry) bool { return !e.IsQuery() })
	r.jobs.queries = queries
	if len(queries) == 0 {
		r.reports.restart()
		return nil, nil
	}
	if pause := at.pauseOf(catalog.Topic); pause.Err() != nil {
		for _, q := range queries {
			found = append(found, paused(condition.View, q.Name, pause))
		}
		return found, nil
	}
	reports, err := r.readReports(ctx, at)
	if err != nil {
		r.reports.restart()
		return nil, err
	}
	all := session.SummarizeAll(queries, reports)
	session.NoteLapses(all, at.lapses(ctx))
	for _, q := range all {
		found = append(found, judgeQuery(q))
	}
	return found, nil
}

// readReports returns the last report of each runner that is running.
func (r *sqlReader) readReports(ctx context.Context, at cluster) ([]catalog.Report, error) {
	err := r.reports.read(ctx, at, func(record *kgo.Record) error {
		r.recent = append(r.recent, arrival{record, time.Now()})
		return nil
	})
	r.recent = slices.DeleteFunc(r.recent, func(a arrival) bool { return time.Since(a.at) > silentAfter })
	var reports catalog.Reports
	for _, a := range r.recent {
		reports.Apply(a.record)
	}
	return reports.Latest(), err
}
