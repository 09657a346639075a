package connectcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
)

const failed = connectstatus.Failed

// statusRow is the status of a connector or of one task. Kafka Connect reports no counts.
type statusRow struct {
	Connector    string           `json:"connector"`
	Task         *int             `json:"task"` // nil for the connector itself
	State        string           `json:"state"`
	Worker       string           `json:"worker"`
	Records      *int64           `json:"records"`
	Skipped      *int64           `json:"skipped" show:"wide"`
	Lag          *int64           `json:"lag"`
	LastRecord   *human.Timestamp `json:"last_record"`
	Failures     int64            `json:"failures" show:"wide"`
	Detail       string           `json:"detail"` // the cause of a failure, or else the activity
	FailedRecord string           `json:"failed_record,omitempty" show:"-"`
	LastError    string           `json:"last_error,omitempty" show:"wide"`
	Warnings     []string         `json:"warnings,omitempty" show:"-"`
	Trace        string           `json:"trace,omitempty" show:"-"`
	Runtime      string           `json:"runtime,omitempty" show:"if-set"`
}

func (r statusRow) unit() string {
	if r.Task == nil {
		return "connector " + r.Connector
	}
	return fmt.Sprintf("task %d of connector %s", *r.Task, r.Connector)
}

func statusRows(s worker.Status) []statusRow {
	row := func(task *int, state worker.State) statusRow {
		d := state.Details
		r := statusRow{
			Connector:    s.Name,
			Task:         task,
			State:        state.Shown(),
			Worker:       state.WorkerID,
			Lag:          d.Lag,
			Failures:     d.Failures,
			Detail:       state.Detail(),
			FailedRecord: d.FailedRecord,
			LastError:    d.LastError,
			Warnings:     slices.Concat(d.Warnings, uncapturedTables(d)),
			Trace:        state.Trace,
			Runtime:      s.Runtime,
		}
		if d.Records > 0 || d.Skipped > 0 {
			r.Records = &d.Records
			r.Skipped = &d.Skipped
		}
		if d.LastRecordTime > 0 {
			r.LastRecord = new(human.Timestamp(d.LastRecordTime))
		}
		return r
	}
	rows := []statusRow{row(nil, s.Connector)}
	for _, t := range s.Tasks {
		rows = append(rows, row(&t.ID, t.State))
	}
	return rows
}

// uncapturedTables describes the tables whose changes a running task leaves out, each with its cause.
func uncapturedTables(d connectstatus.Details) (descriptions []string) {
	for _, t := range d.Tables {
		if t.State == connectstatus.TableSkipped || t.State == connectstatus.TableSuspended {
			descriptions = append(descriptions, "table "+t.String())
		}
	}
	return descriptions
}

func counts(t connectstatus.Total) string {
	text := fmt.Sprintf("%s (%v)", human.Count(t.Records, "record", "records"), output.Bytes(t.Bytes))
	if t.Skipped > 0 {
		text += fmt.Sprintf(", %d skipped", t.Skipped)
	}
	if t.Lag != nil {
		text += fmt.Sprintf(", lag %d", *t.Lag)
	}
	return text
}

// Statuses returns the status of the named connectors, or of all. In the latter case, outage is the
// worker's message if its Java cluster is unreachable.
func Statuses(ctx context.Context, c *rest.Client, names []string) (all []worker.Status, outage string, err error) {
	if len(names) == 0 {
		return c.Connect().Statuses(ctx)
	}
	for _, name := range names {
		s, err := c.Connect().Status(ctx, name)
		if err != nil {
			return all, "", err
		}
		all = append(all, s)
	}
	return all, "", nil
}

type listRow struct {
	Connector string `json:"connector"`
	Type      string `json:"type"`
	State     string `json:"state"`
	Tasks     int    `json:"tasks"`
	Running   int    `json:"running"`
	Runtime   string `json:"runtime,omitempty" show:"if-set"`
}

const listLong = `Lists the connectors. The state is FAILED if the connector or any of its tasks has failed.

If the worker has a Java cluster, the last column is the runtime, ottla or java. While that cluster
is down, the state of its connectors is UNREACHABLE.`

func newList(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List connectors", Args: command.Arguments(0, 0),
		Long:    listLong,
		Example: "  ottla connect list\n  ottla connect list --url https://connect1:8443 -o json",
	}
	c := rest.WorkerFlags(cmd)
	format := command.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		all, outage, err := Statuses(cmd.Context(), c, nil)
		if outage != "" {
			h.Warn("%s", rest.EscapeLines(outage))
		}
		var rows []listRow
		for _, s := range all {
			t := s.Total()
			rows = append(rows, listRow{s.Name, s.Type, t.State, len(s.Tasks), t.Running, s.Runtime})
		}
		return format.PrintPartial(h.Out, rows, err)
	}
	return cmd
}

const statusLong = `Shows the state of connectors and their tasks, with the cause of a failure. An Ottla worker also
reports each task's records, lag, time of the last record, and current activity. Without NAME, all
connectors are shown. -o json includes the whole trace of a failure.

The exit code is 3 if a connector or task has failed, cannot write one of its topics, or is on a
Java cluster that is unreachable.`

func newStatus(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "status [NAME…]",
		Short:   "Show the status of connectors and their tasks",
		Long:    statusLong,
		Args:    command.Arguments(0, -1),
		Example: "  ottla connect status\n  ottla connect status orders -o json",
	}
	c := rest.WorkerFlags(cmd)
	format := command.OutputFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		all, outage, err := Statuses(cmd.Context(), c, names)
		if outage != "" {
			h.Warn("%s", rest.EscapeLines(outage))
		}
		var rows []statusRow
		for _, s := range all {
			rows = append(rows, statusRows(s)...)
		}
		if err := format.PrintPartial(h.Out, rows, err); err != nil {
			return err
		}
		for _, r := range rows {
			for _, w := range r.Warnings {
				h.Warn("%s", rest.EscapeLines(r.unit()+": "+w))
			}
			if r.State == failed && err == nil {
				err = command.ExitError(3, fmt.Errorf("%s has failed", output.Escape(r.unit())))
			} else if r.State == connectstatus.Unreachable && err == nil {
				err = command.ExitError(3, fmt.Errorf("%s is unreachable", output.Escape(r.unit())))
			}
		}
		for _, s := range all {
			if held := s.Held(); len(held) > 0 && err == nil {
				err = command.ExitError(exitNotInOrder, fmt.Errorf("connector %s cannot write topic %s",
					output.Escape(s.Name), output.Escape(held[0].Table)))
			}
		}
		return err
	}
	return cmd
}

// WorkerTimeout limits a request to the worker. Validating a config can take long.
const WorkerTimeout = 100 * time.Second

const (
	// BackfillPoll is the interval at which a command checks a connector that it waits for.
	BackfillPoll = 250 * time.Millisecond
	// StatusDelay is how long the status of a connector may still show its state before a change.
	StatusDelay = 10 * time.Second
)
