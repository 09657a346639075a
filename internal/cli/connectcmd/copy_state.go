package connectcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/spec"
)

// This file derives the state of each table of a copy from the statuses and offsets of its connectors.

// The states of a table that is in order. A table that is not has the state of its connectstatus.Table, or of its
// connector in lower case.
const (
	stateCopying = "copying" // the source is reading rows of tables, for the first copy or a repair
	stateBehind  = "behind"  // the sink has yet to commit records of the table's topic
	stateCurrent = "current" // the source follows the database's log, and the sink has committed all records
	statePending = "pending" // the table has no topic, so the sink has not heard of it
)

// pendingDetail is the cause and the remedy of statePending.
const pendingDetail = "it has no topic; the target gets a new table with its first row, " +
	"or when you repeat `ottla connect capture` with --to"

// A copyState is what is known about a source and its sinks at one moment.
type copyState struct {
	tables []worker.CapturedTable
	source *worker.Status   // nil for a view
	ends   map[string]int64 // the sum of the end offsets of each topic
	sinks  []sinkState
}

type sinkState struct {
	status    worker.Status
	reads     func(topic string) bool
	committed map[string]int64 // like copyState.ends
	unstarted []string         // the topics that it excludes until `capture --to` is repeated
}

// checkNoRowsWait fails if a JDBC sink has set rows aside, because they conflict with others in a unique index. The
// sink has committed their offsets, so their tables look current.
func (s sinkState) checkNoRowsWait() error {
	for _, task := range s.status.Tasks {
		if n := int(task.Details.Gauges["tables_with_waiting_rows"]); n > 0 {
			return fmt.Errorf("connector %s has not written some rows of %s; its warnings have the cause",
				s.status.Name, human.Count(n, "table", "tables"))
		}
	}
	return nil
}

// A progressRow is one table on its way to one target, or to its topic if no sink reads that.
type progressRow struct {
	Table   string `json:"table"`
	Topic   string `json:"topic" show:"wide"`
	Sink    string `json:"sink"`
	State   string `json:"state"`
	Rows    int64  `json:"estimated_rows" show:"wide"`
	Records int64  `json:"records"`
	Lag     int64  `json:"lag"`
	Detail  string `json:"detail" show:"if-set"`

	ofConnector bool // State is that of a whole connector
	reading     tableReading
}

func (r progressRow) isInOrder() bool {
	return slices.Contains([]string{stateCopying, stateBehind, stateCurrent, statePending}, r.State)
}

// withFormerTables adds the names that the database no longer has, because their topics and their copies in the targets
// remain. A command that waits for the database's tables does without them.
func (s copyState) withFormerTables() copyState {
	if s.source == nil {
		return s
	}
	s.tables = slices.Clone(s.tables)
	for _, former := range s.source.FormerTables() {
		if !slices.ContainsFunc(s.tables, func(t worker.CapturedTable) bool { return t.Topic == former.Topic }) {
			s.tables = append(s.tables, worker.CapturedTable{Name: former.Table, Topic: former.Topic})
		}
	}
	return s
}

func (s copyState) rows() (rows []progressRow) {
	for _, t := range s.tables {
		inTopic := s.sourceRow(t)
		inTopic.reading = s.readingOf(t.Name)
		before := len(rows)
		for _, sink := range s.sinks {
			if sink.reads(t.Topic) || slices.Contains(sink.unstarted, t.Topic) {
				rows = append(rows, s.notePending(sink.extend(inTopic)))
			}
		}
		if len(rows) == before {
			rows = append(rows, inTopic)
		}
	}
	return rows
}

// notePending handles an empty table that was created after the command capture had run. That command creates both the
// topic and the target's table. Otherwise the first row creates them, and until then the lag of 0 proves nothing.
func (s copyState) notePending(row progressRow) progressRow {
	if _, hasTopic := s.ends[row.Topic]; !hasTopic && row.State == stateCurrent {
		row.State = statePending
		row.Detail = pendingDetail
	}
	return row
}

// sourceRow returns the state of a table as far as its topic.
func (s copyState) sourceRow(t worker.CapturedTable) progressRow {
	row := progressRow{Table: t.Name, Topic: t.Topic, Rows: t.Rows, Records: s.ends[t.Topic], State: stateCurrent}
	switch {
	case t.Skipped != "":
		row.State = connectstatus.TableSkipped
		row.Detail = t.Skipped
	case s.source == nil || row.noteTrouble(*s.source, t.Name):
	case !follows(*s.source):
		row.State = stateCopying
	default:
		for _, former := range s.source.FormerTables() {
			if former.Table == t.Name { // an alias, because noteTrouble has found no ending
				row.Detail = former.Detail
			}
		}
	}
	return row
}

// extend returns the state of a table as far as the sink's target. A fault of the source comes first.
func (s sinkState) extend(row progressRow) progressRow {
	row.Sink = s.status.Name
	row.Lag = max(0, row.Records-s.committed[row.Topic])
	if row.isInOrder() && slices.Contains(s.unstarted, row.Topic) {
		row.State = connectstatus.TableBlocked
		row.Detail = spec.DescribePending(row.Topic)
	}
	if row.isInOrder() && !row.noteTrouble(s.status, row.Topic) && row.State == stateCurrent && row.Lag > 0 {
		row.State = stateBehind
	}
	return row
}

// noteTrouble takes the row's state from a connector's status, unless the connector runs and does not list the table.
func (r *progressRow) noteTrouble(status worker.Status, table string) bool {
	halt := status.Halt()
	// The status of a paused or failed task still lists the repair that it was running.
	if listed, isListed := status.Listed(table); isListed && (halt.State == "" || !listed.BeingRead()) {
		r.State = listed.State
		r.Detail = cmp.Or(listed.Detail, listed.String())
		if listed.BeingRead() {
			r.State = stateCopying
		}
		return true
	}
	total := status.Total()
	if total.State == "RUNNING" && total.Running > 0 && total.Running == len(status.Tasks) {
		return false
	}
	r.ofConnector = true
	r.State = strings.ToLower(total.State)
	if total.State == "RUNNING" {
		r.State = "starting"
	}
	r.Detail = strings.TrimSuffix("connector "+status.Name+": "+total.Detail, ": ")
	if halt.State != "" && total.State != connectstatus.Failed { // the detail of a failure has its error message
		r.State = halt.State
		r.Detail = halt.String()
	}
	return true
}

// follows reports whether the task of a source follows the database's log, or has finished.
func follows(status worker.Status) bool {
	if len(status.Tasks) == 0 || status.Tasks[0].State.State != "RUNNING" {
		return false
	}
	details := status.Tasks[0].Details
	return details.Finished || details.Streaming
}

// summarize returns a line such as "10 tables: 7 current, 3 behind; public.orders is about 85% written".
func summarize(rows []progressRow) string {
	var states []string
	counts := map[string]int{}
	tables := map[string]bool{}
	for _, row := range rows {
		if counts[row.State] == 0 {
			states = append(states, row.State)
		}
		counts[row.State]++
		tables[row.Table] = true
	}
	for i, state := range states {
		states[i] = fmt.Sprint(counts[state], " ", state)
	}
	text := human.Count(len(tables), "table", "tables")
	if len(rows) > len(tables) { // there are several targets
		text = fmt.Sprint(len(rows), " copies of ", text)
	}
	return strings.TrimSuffix(text+": "+strings.Join(states, ", "), ": ") + describeShare(rows)
}
