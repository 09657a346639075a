package connectstatus

import (
	"fmt"

	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/text/errcode"
)

// The states of a Table.
const (
	TableWaiting   = "waiting"   // for its turn
	TableReading   = "reading"   // its rows are being written again
	TableRemoving  = "removing"  // the keys that it has lost are being deleted from its topic
	TableBlocked   = "blocked"   // its repair cannot start, and is tried again
	TableFailed    = "failed"    // its repair has ended without success
	TableSuspended = "suspended" // its changes are not captured
	TableSkipped   = "skipped"   // the filters select it, but it cannot be captured until the remedy is applied
	TableHeld      = "held"      // a sink cannot write a record of its topic, and goes on with the other topics
	TableMissing   = "missing"   // a sink's target has lost the table, and the other topics go on
	// TableAlias is the former name of a renamed table, whose topic still gets the table's changes. It is in order.
	TableAlias = "alias"
	// TableUnreachable means that an idle sink cannot check its target. The name of the table is AllTables.
	TableUnreachable = "unreachable"
)

// AllTables is the name of a Table whose state applies to each table of its connector.
const AllTables = "*"

// Table is a table of a connector that is not in order: its topic is being repaired, or it is not being copied. For a
// sink, the name is that of the topic. A table whose topic has ended has the cause of its stale.Mark as its state.
type Table struct {
	Table  string `json:"table"`
	State  string `json:"state"`
	Detail string `json:"detail,omitempty"` // why it is stuck or skipped
	Rows   int64  `json:"rows,omitempty"`   // that were read
	Total  int64  `json:"total,omitempty"`  // an estimate
	// Topic is set by a source if the topic is known to differ from the table.
	Topic string `json:"topic,omitempty"`
	// Requested is set until the reading that a user has requested has ended.
	Requested bool `json:"requested,omitempty"`
	// Record is where a held topic waits. It is zero if skipping a record would not help.
	Record Record `json:"record,omitzero"`
}

// Record is the position of a record.
type Record struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func (r Record) String() string {
	return fmt.Sprintf("%s-%d at offset %d", r.Topic, r.Partition, r.Offset)
}

// Skip is the response to a request to skip records, and what the request passes to the tasks.
type Skip struct {
	Records []Record `json:"records"`
	// All includes the later records that cannot be written, up to the current ends of the same topics.
	All bool `json:"all"`
}

// Held returns the topics that the tasks of a sink hold.
func (s Status) Held() (held []Table) {
	for _, task := range s.Tasks {
		held = append(held, HeldOf(task.Details.Tables)...)
	}
	return held
}

// HeldOf returns the tables that have the state TableHeld.
func HeldOf(tables []Table) (held []Table) {
	for _, t := range tables {
		if t.State == TableHeld {
			held = append(held, t)
		}
	}
	return held
}

// FormerTables returns the names for which a source still has topics, but no longer has captured tables. The
// topics have ended, or belong to aliases.
func (s Status) FormerTables() (former []Table) {
	for _, task := range s.Tasks {
		for _, t := range task.Details.Tables {
			if t.Ended() || t.State == TableAlias {
				former = append(former, t)
			}
		}
	}
	return former
}

// Listed returns the entry of a table that is not in order. For a sink, the name is that of the topic.
func (s Status) Listed(name string) (_ Table, isListed bool) {
	for _, task := range s.Tasks {
		for _, t := range task.Details.Tables {
			if t.Table == name && t.State != TableAlias || t.Table == AllTables {
				return t, true
			}
		}
	}
	return Table{}, false
}

// Stuck reports whether the table has a copy that stays out of date until an operator acts.
func (t Table) Stuck() bool {
	return t.State == TableBlocked || t.State == TableFailed || t.State == TableSuspended || t.State == TableHeld
}

// Ended reports whether a source no longer has the table, or no longer gets its changes.
func (t Table) Ended() bool { return stale.Mark{Cause: t.State}.Ended() }

// BeingRead reports whether a source is repairing the table's topic, and needs no operator for that.
func (t Table) BeingRead() bool {
	return t.State == TableWaiting || t.State == TableReading || t.State == TableRemoving
}

// String describes the table's state for people.
func (t Table) String() string {
	switch {
	case t.State == TableWaiting:
		return t.Table + " is waiting to be read again"
	case t.State == TableReading && t.Total > t.Rows:
		return fmt.Sprintf("reading %s again: %d of about %d rows", t.Table, t.Rows, t.Total)
	case t.State == TableReading:
		return fmt.Sprintf("reading %s again: %d rows", t.Table, t.Rows)
	case t.State == TableRemoving:
		return "removing the keys that " + t.Table + " no longer has"
	case t.State == TableSuspended:
		return t.Table + " is suspended: " + t.Detail
	case t.State == TableSkipped:
		return t.Table + " is not captured: " + t.Detail
	case t.Ended():
		return "topic " + t.Topic + " is not updated, because " + t.Detail
	case t.State == TableMissing, t.State == TableUnreachable:
		return t.Detail
	case t.State == TableAlias:
		return t.Table + ": " + t.Detail
	case t.State == TableHeld:
		return "the records of " + t.Table + " wait: " + t.Detail
	}
	return "cannot repair the topic of " + t.Table + ": " + t.Detail
}

// Request is a task's response to a request, such as that for a snapshot.
type Request struct {
	ID     string       `json:"id"`
	Tables []string     `json:"tables,omitempty"` // in full, if the request named any
	Error  string       `json:"error,omitempty"`  // why the task has rejected it
	Code   errcode.Code `json:"code,omitempty"`   // of Error
	Starts []Start      `json:"starts,omitempty"`
}

// Reject records why the task has rejected the request. It does nothing if err is nil.
func (r *Request) Reject(err error) {
	if err != nil {
		r.Error = err.Error()
		r.Code = errcode.Of(err)
	}
}

// Start is where a new sink can start in the topic of a table: the source writes all rows again after these offsets.
type Start struct {
	Table   string  `json:"table"`
	TopicID string  `json:"topic_id,omitempty"` // in hexadecimal
	Offsets []int64 `json:"offsets,omitempty"`  // by partition; none if the topic does not exist
	// Obstacle is why the table is not read again, so that a sink needs the whole topic.
	Obstacle string `json:"obstacle,omitempty"`
}
