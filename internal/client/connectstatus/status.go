// Package connectstatus defines the status of connectors and tasks, as the REST interface of an Ottla
// or Kafka Connect worker reports it, and summarizes it for people.
//
// The worker fills a Status; the commands and the web console show its Total and the Detail of each
// State, so both report the same. The package is pure, and its values are not synchronized.
//
// To run the main tests of this package:
//
//	go test ./internal/cli/connectcmd ./internal/host/workcheck ./internal/worker
package connectstatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/text/finding"
)

// Failed is the state of a connector or task that has stopped with an error.
const Failed = "FAILED"

// Unreachable is shown in place of the state of a connector whose Java cluster does not respond. The REST
// interface has UNASSIGNED and Details.Unreachable, because its clients know only Kafka Connect's states.
const Unreachable = "UNREACHABLE"

// The runtimes: Ottla's workers, and the Kafka Connect cluster to which they hand other plugins.
const (
	Ottla = "ottla"
	Java  = "java"
)

// JavaCluster is the member "java" of the response to GET /.
type JavaCluster struct {
	URLs  []string `json:"urls"`
	Error string   `json:"error,omitempty"` // why the last request failed
}

// Status is the response to GET /connectors/NAME/status.
type Status struct {
	Name      string       `json:"name"`
	Connector State        `json:"connector"`
	Tasks     []TaskStatus `json:"tasks"`
	Type      string       `json:"type"`
	Runtime   string       `json:"runtime,omitempty"` // empty unless the worker has a Java cluster
}

// TaskStatus is the status of a task.
type TaskStatus struct {
	ID int `json:"id"`
	State
}

// State is the status of a connector or task.
type State struct {
	State    string  `json:"state"`
	Trace    string  `json:"trace,omitempty"` // the cause of FAILED
	WorkerID string  `json:"worker_id"`
	Version  string  `json:"version"`
	Details  Details `json:"ottla,omitzero"`
}

// Details is what Ottla reports in addition to Kafka Connect's status. Times are in milliseconds
// since the epoch. Counts start when the task starts on its worker, and survive automatic restarts.
type Details struct {
	Records        int64  `json:"records,omitempty"` // acknowledged by Kafka, or accepted by the sink
	Bytes          int64  `json:"bytes,omitempty"`
	Filtered       int64  `json:"filtered,omitempty"` // dropped by a transform
	Skipped        int64  `json:"skipped,omitempty"`  // under errors.tolerance=all
	DeadLetters    int64  `json:"dead_letters,omitempty"`
	LastRecordTime int64  `json:"last_record_time,omitempty"`
	LastCommitTime int64  `json:"last_commit_time,omitempty"`
	Lag            *int64 `json:"lag,omitempty"`            // of a sink, in records
	BufferedBytes  int64  `json:"buffered_bytes,omitempty"` // of a source, not yet acknowledged
	WaitingFor     string `json:"waiting_for,omitempty"`    // what has blocked the task for more than a second
	WaitingSince   int64  `json:"waiting_since,omitempty"`
	Finished       bool   `json:"finished,omitempty"`    // the source has no more input
	Streaming      bool   `json:"streaming,omitempty"`   // the source follows its database's log
	Unreachable    bool   `json:"unreachable,omitempty"` // the state is unknown, and the trace has the cause

	Failures     int64  `json:"failures,omitempty"`
	LastError    string `json:"last_error,omitempty"`    // also of a skipped record; stays after recovery
	FailedRecord string `json:"failed_record,omitempty"` // the position of the record that caused FAILED
	RestartTime  int64  `json:"restart_time,omitempty"`  // of the next attempt

	Activity string             `json:"activity,omitempty"`
	Done     int64              `json:"done,omitempty"`
	Total    int64              `json:"total,omitempty"`
	Unit     string             `json:"unit,omitempty"`
	Gauges   map[string]float64 `json:"gauges,omitempty"`
	Warnings []string           `json:"warnings,omitempty"`
	// Findings has the Iceberg sink's warnings about its tables once more, as data.
	Findings []finding.Finding `json:"findings,omitempty"`

	// EarlierDefaults describes the properties that keep a former default. It is not stored.
	EarlierDefaults []string `json:"earlier_defaults,omitempty"`

	Tables   []Table   `json:"tables,omitempty"`   // of change capture, unless they are fine
	Requests []Request `json:"requests,omitempty"` // the last ones
}

// Shown returns the state for people.
func (s State) Shown() string {
	if s.Details.Unreachable {
		return Unreachable
	}
	return s.State
}

// Detail returns the cause of a failure, or else the current activity.
func (s State) Detail() string {
	switch d := s.Details; {
	case s.Trace != "":
		text := Cause(s.Trace)
		if !strings.Contains(text, d.FailedRecord) {
			text += " (at " + d.FailedRecord + ")"
		}
		return text
	case d.Finished:
		return "finished"
	case d.repair() != "":
		return d.repair()
	case d.Total > 0:
		return strings.TrimSpace(fmt.Sprintf("%s: %d of %d %s", d.Activity, d.Done, d.Total, d.Unit))
	case d.Done > 0:
		return strings.TrimSpace(fmt.Sprintf("%s: %d %s", d.Activity, d.Done, d.Unit))
	}
	return s.Details.Activity
}

// repair describes the first table that is being repaired, or returns "".
func (d Details) repair() string {
	for _, t := range d.Tables {
		if t.State == TableReading || t.State == TableRemoving {
			return d.Activity + "; " + t.String()
		}
	}
	return ""
}

// Cause returns a trace as one line. Of a Java stack trace it keeps the root cause.
func Cause(trace string) string {
	var lines []string
	for line := range strings.Lines(trace) {
		if root, ok := strings.CutPrefix(line, "Caused by: "); ok {
			lines = []string{strings.TrimSpace(root)}
		} else if !isFrame(line) && strings.TrimSpace(line) != "" {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return strings.ReplaceAll(strings.Join(lines, "; "), ":; ", ": ")
}

// isFrame reports whether a line belongs to a Java or Go stack trace. Other indented lines, such as
// the SQL of a fix, are part of the message.
func isFrame(line string) bool {
	rest, indented := strings.CutPrefix(line, "\t")
	return indented &&
		(strings.Contains(rest, ".go:") ||
			slices.ContainsFunc([]string{"at ", "... ", "\t", "Suppressed: ", "Caused by: "},
				func(start string) bool { return strings.HasPrefix(rest, start) }))
}

// Total sums up the tasks of a connector.
type Total struct {
	State, Detail           string // FAILED if any task has failed
	Running                 int
	Records, Bytes, Skipped int64
	Lag                     *int64
	Warnings                []string
}

// Total returns the sums of the connector's tasks.
func (s Status) Total() Total {
	t := Total{
		State:    s.Connector.Shown(),
		Detail:   s.Connector.Detail(),
		Warnings: slices.Clone(s.Connector.Details.Warnings),
	}
	for _, task := range s.Tasks {
		d := task.Details
		t.Records = t.Records + d.Records
		t.Bytes = t.Bytes + d.Bytes
		t.Skipped = t.Skipped + d.Skipped
		t.Warnings = append(t.Warnings, d.Warnings...)
		if d.Lag != nil {
			t.Lag = cmp.Or(t.Lag, new(int64))
			*t.Lag += *d.Lag
		}
		if task.State.State == "RUNNING" {
			t.Running++
		}
		if task.State.State == Failed && t.State != Failed {
			t.State = Failed
			t.Detail = task.Detail()
		} else if t.Detail == "" && !d.Finished {
			t.Detail = task.Detail()
		}
	}
	return t
}
