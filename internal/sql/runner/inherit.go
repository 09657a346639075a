package runner

import (
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sql/catalog"
)

// inheritedReports is how many of the last reports a runner reads when it starts.
const inheritedReports = 16

// lastFailures returns the errors of the queries that had failed before this runner started, by their keys. A view
// would otherwise count as right until its state is restored. Without reports, that is all that can be done.
func (r *Runner) lastFailures(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, catalog.ReportInterval)
	defer cancel()
	admin := kadm.NewClient(r.client)
	starts, _ := admin.ListStartOffsets(ctx, catalog.ReportTopic)
	ends, _ := admin.ListEndOffsets(ctx, catalog.ReportTopic)
	start, _ := starts.Lookup(catalog.ReportTopic, 0)
	end, _ := ends.Lookup(catalog.ReportTopic, 0)
	tail := fetch.Range{From: fetch.At(max(0, start.Offset, end.Offset-inheritedReports)), To: end.Offset}

	failures := map[string]string{}
	topic := fetch.NewTopic(fetch.Via(r.client), catalog.ReportTopic)
	_ = fetch.ReadRange(ctx, topic, 0, tail, fetch.Config{Timeout: requestTimeout}, func(record *kgo.Record) error {
		var report catalog.Report
		_ = json.Unmarshal(record.Value, &report) // a runner that has stopped has no value
		for key, p := range report.Queries {
			switch p.State {
			case catalog.Failed:
				failures[key] = p.LastError
			case catalog.Running:
				delete(failures, key)
			}
		}
		return nil
	})
	return failures
}
