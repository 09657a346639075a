package catalog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/text/errcode"
)

const (
	// ReportTopic has the reports of the runners, keyed by a random ID of each.
	ReportTopic = Topic + "_status"
	// ReportInterval is the longest time between two reports of a runner.
	ReportInterval = 2 * time.Second
	// ReportLife is how long a runner counts as running after its last report.
	ReportLife = 15 * time.Second
)

// A Report is the state of a runner. A record without a value means that the runner has stopped.
type Report struct {
	// Applied is the offset of the catalog up to which the runner has started and stopped queries.
	Applied int64 `json:"applied"`
	// Queries has the queries that the runner has not finished stopping, by Entry.Key.
	Queries map[string]Progress `json:"queries,omitempty"`
	// Place is the host and the state directory of the runner. Unlike its ID, they outlast a restart.
	Place string `json:"place,omitempty"`
	// Purging means that the files of the local state may still have rows of a query that has been dropped.
	Purging bool `json:"purging,omitempty"`

	// Overdue means that the runner has missed reports while another has written its own. ReadReports sets it.
	Overdue bool `json:"-"`
}

// Progress is a runner's share of a query.
type Progress struct {
	State      string `json:"state"`
	Tasks      int    `json:"tasks"`
	Lag        int64  `json:"lag"`
	Watermark  *int64 `json:"watermark,omitempty"` // nil if the tasks have none
	Holder     string `json:"holder,omitempty"`    // a partition, such as orders-2
	Late       int64  `json:"late"`
	Bad        int64  `json:"bad"`
	Corrected  int64  `json:"corrected,omitempty"` // late rows that were applied to closed windows
	StateBytes int64  `json:"state_bytes"`
	LastBad    string `json:"last_bad,omitempty"`
	LastError  string `json:"last_error,omitempty"`
	// ErrorCode is the code of LastError. SetError sets both.
	ErrorCode errcode.Code `json:"error_code,omitempty"`
	// Filled means that a view has the results of the records that its inputs had when it was created. It is nil for an
	// entry without AwaitsFill.
	Filled *bool `json:"filled,omitempty"`
	// DataLoss describes the last truncation that has removed records which the query had read.
	DataLoss string `json:"data_loss,omitempty"`
	// Overdue says where and why deleted rows stay beyond the deadline of the query's inputs.
	Overdue string `json:"overdue,omitempty"`
	// Drops describes late rows and broken records, in all tasks that the runner has had or found in earlier reports.
	Drops sql.Drops `json:"drops,omitempty"`
	// RunsAs is the verified owner and its address, if the query has their rights instead of the runner's.
	RunsAs string `json:"runs_as,omitempty"`
	// Counts has the shares of Late, Bad and Corrected by task. The last report of a runner that has crashed lists
	// the same tasks as that of its successor.
	Counts map[string]Counts `json:"counts,omitempty"`
}

// IsFilled reports whether the view is filled. For an entry without AwaitsFill, only the lag can show that.
func (p *Progress) IsFilled() bool {
	if p.Filled == nil {
		return p.State == Running && p.Lag == 0
	}
	return *p.Filled
}

// Err returns LastError with its code, or nil if there is none.
func (p *Progress) Err() error {
	if p.LastError == "" {
		return nil
	}
	return errcode.With(cmp.Or(p.ErrorCode, errcode.Unrecorded), errors.New(p.LastError))
}

// SetError sets LastError and its code. err may be nil.
func (p *Progress) SetError(err error) {
	p.LastError = ""
	p.ErrorCode = errcode.Of(err)
	if err != nil {
		p.LastError = err.Error()
	}
}

// FailForLoss marks a view as failed if it has DataLoss. It keeps the rows of the lost records for good.
func (p *Progress) FailForLoss(e *Entry) {
	if p.DataLoss != "" && e.Kind == View && p.State != Failed {
		p.State = Failed
		p.SetError(fmt.Errorf("an input has lost records that the view had read; drop the view %s, and create it "+
			"again (%s)", e.Name, p.DataLoss))
	}
}

// Counts are the late and bad records of a task, over its life on all runners.
type Counts struct {
	Late      int64 `json:"late"`
	Bad       int64 `json:"bad"`
	Corrected int64 `json:"corrected,omitempty"`
}

// The values of Progress.State. Of those of several runners, the one that is listed first describes the query.
const (
	Failed      = "failed"
	Waiting     = "waiting" // for the schema registry
	Restoring   = "restoring"
	Rebalancing = "rebalancing"
	Starting    = "starting"
	Running     = "running"
)

// ReadReports returns the latest report of each runner that is running, the oldest first.
func ReadReports(ctx context.Context, source sql.Source, now time.Time) ([]Report, error) {
	var reports Reports
	recent := sql.Request{Since: now.Add(-ReportLife).UnixMilli()}
	if err := readReports(ctx, source, recent, reports.Apply); err != nil {
		return nil, err
	}
	return reports.Latest(), nil
}

// readReports passes the records of ReportTopic to apply, from where a request starts.
func readReports(ctx context.Context, source sql.Source, req sql.Request, apply func(*kgo.Record)) error {
	req.Topic = ReportTopic
	req.Partition = func(p int32) bool { return p == 0 }
	req.LastOffset = math.MaxInt64
	reader, err := source.Open(ctx, req)
	if err != nil {
		return err
	}
	defer reader.Close()
	for _, _, remaining := reader.Extent(); remaining > 0; {
		fetch, err := reader.Poll(ctx)
		if err != nil {
			return err
		}
		for _, record := range fetch.Records {
			apply(record)
		}
		remaining = fetch.Remaining
	}
	return nil
}

// Reports collects the records of ReportTopic.
type Reports struct{ latest []lastReport }

type lastReport struct {
	Report
	runner string
	// followed has the time of the first later report of each other runner. Only times of one runner are
	// compared, because their clocks may differ.
	followed map[string]time.Time
}

// Apply adds the next record.
func (all *Reports) Apply(r *kgo.Record) {
	runner := string(r.Key)
	all.latest = slices.DeleteFunc(all.latest, func(last lastReport) bool { return last.runner == runner })
	for i := range all.latest {
		last := &all.latest[i]
		if first, found := last.followed[runner]; !found {
			last.followed[runner] = r.Timestamp
		} else if r.Timestamp.Sub(first) >= 2*ReportInterval {
			last.Overdue = true
		}
	}
	var report Report
	if json.Unmarshal(r.Value, &report) == nil {
		all.latest = append(all.latest, lastReport{Report: report, runner: runner, followed: map[string]time.Time{}})
	}
}

// Latest returns the last report of each runner that has not stopped, the oldest first.
func (all *Reports) Latest() (reports []Report) {
	for _, last := range all.latest {
		reports = append(reports, last.Report)
	}
	return reports
}
