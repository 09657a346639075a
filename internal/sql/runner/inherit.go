package runner

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sql/catalog"
)

// lastFailures returns the queries that had failed before this runner started. Without reports, there are none.
func (r *Runner) lastFailures(ctx context.Context) *catalog.Failures {
	ctx, cancel := context.WithTimeout(ctx, catalog.ReportInterval)
	defer cancel()
	admin := kadm.NewClient(r.client)
	starts, _ := admin.ListStartOffsets(ctx, catalog.ReportTopic)
	ends, _ := admin.ListEndOffsets(ctx, catalog.ReportTopic)
	start, _ := starts.Lookup(catalog.ReportTopic, 0)
	end, _ := ends.Lookup(catalog.ReportTopic, 0)
	tail := fetch.Range{From: fetch.At(max(0, start.Offset, end.Offset-catalog.LastReports)), To: end.Offset}

	failures := new(catalog.Failures)
	topic := fetch.NewTopic(fetch.Via(r.client), catalog.ReportTopic)
	_ = fetch.ReadRange(ctx, topic, 0, tail, fetch.Config{Timeout: requestTimeout}, func(record *kgo.Record) error {
		failures.Apply(record)
		return nil
	})
	return failures
}

// inheritDrops adds the drops of other runners to a report, for the queries that have begun to rebalance since the last
// report. A runner that has stopped no longer reports its drops, and its tasks show them only once they are restored.
func (r *Runner) inheritDrops(ctx context.Context, queries []*query, last, report catalog.Report) {
	failures := sync.OnceValue(func() *catalog.Failures { return r.lastFailures(ctx) })
	for _, q := range queries {
		p := report.Queries[q.Key()]
		if last.Queries[q.Key()].State == catalog.Running && p.State != catalog.Running && q.isTimed() {
			q.drops.add(failures().DropsOf(q.Key()))
			p.Drops = q.drops.get()
			report.Queries[q.Key()] = p
		}
	}
}

// isTimed reports whether rows of the query can be late.
func (q *query) isTimed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.timed
}

// keepLastReports makes sure that this runner's failures outlast it.
func (r *Runner) keepLastReports(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, catalog.ReportInterval)
	defer cancel()
	if err := catalog.KeepLastReports(limited, r.client); err != nil && ctx.Err() == nil {
		r.cfg.Log.Warn("cannot set retention.ms=-1 and retention.bytes on the runners' reports, so the failure of a "+
			"view may be forgotten while no runner runs", "topic", catalog.ReportTopic, "error", err)
	}
}
