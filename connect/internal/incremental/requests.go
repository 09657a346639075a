// Package incremental has the parts of signals and incremental snapshots that do not depend on the
// database.
//
// A signal is a row that a user inserts into a signaling table. It reaches a source through the change
// stream, and changes the source's Requests: the tables to read, and the progress in the first of them.
// The requests are stored in each offset, so a restart neither loses nor repeats a signal.
//
// A source reads a table in the order of its key, one Chunk at a time, between the transactions of its
// stream. It holds a chunk until the stream reaches the end that the log had when the chunk was read,
// and meanwhile applies the stream's changes to it. A row of a chunk is therefore never older than a
// record before it.
//
// The package does no I/O. Its values belong to one goroutine.
package incremental

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
)

// maxRequestBytes bounds the waiting requests, which are part of each offset.
const maxRequestBytes = 256 << 10

// Requests is the queue of unfinished incremental snapshots, with the progress in the first table. Offsets that are not
// committed yet share the value, so it is immutable: the methods return a copy. A nil pointer is an empty queue.
type Requests struct {
	Tables []Request `json:"tables"` // the first is being read
	Paused bool      `json:"paused,omitempty"`

	Order string   `json:"order,omitempty"` // identifies the sort key
	After []string `json:"after,omitempty"` // the sort key of the last row that was read
	Last  []string `json:"last,omitempty"`  // the highest sort key when the reading began
	Rows  int64    `json:"rows,omitempty"`
}

// Request is a table to read.
type Request struct {
	Schema string `json:"schema"` // in MySQL, the database
	Table  string `json:"table"`
	Filter string `json:"filter,omitempty"` // an SQL condition
	Key    string `json:"key,omitempty"`    // a column that stands in for a missing primary key
	// Required is set if the source itself made the request, because the topic lacks the table's rows.
	Required bool `json:"required,omitempty"`
	// Repair is the ID of the cdc.Reading that the request serves, or 0. Follow adds and removes such requests.
	Repair int64 `json:"repair,omitempty"`
}

// ID returns the name of the table.
func (r Request) ID() cdc.TableID { return cdc.TableID{Namespace: r.Schema, Name: r.Table} }

// ParseRequests reads the member ottla_incremental of an offset, which may be empty.
func ParseRequests(text string) (q *Requests, err error) {
	if text == "" {
		return nil, nil
	}
	if err := json.Unmarshal([]byte(text), &q); err != nil || q != nil && len(q.Tables) == 0 {
		return nil, errors.New("invalid member ottla_incremental; remove it to cancel the incremental snapshots")
	}
	return q, nil
}

// Active reports whether a table is due to be read.
func (q *Requests) Active() bool { return q != nil && !q.Paused }

// Add appends the requests that are not already waiting. A request for the table that is being read is not a duplicate,
// because some of that table's rows were read before the request.
func (q *Requests) Add(requests ...Request) (*Requests, error) {
	tables := slices.Clone(q.orEmpty().Tables)
	firstWaiting := min(1, len(tables))
	for _, r := range requests {
		if !slices.Contains(tables[firstWaiting:], r) {
			tables = append(tables, r)
		}
	}
	if text, _ := json.Marshal(tables); len(text) > maxRequestBytes { // strings always encode
		return nil, fmt.Errorf("the waiting snapshots would take more than %d bytes of the offset", maxRequestBytes)
	}
	return q.WithTables(tables), nil
}

// Follow updates the queue to match repairs.Reading: it adds a request for the current reading, and removes the request
// of any earlier reading. If changed is true, the source must drop the chunk that it holds.
func (q *Requests) Follow(repairs *cdc.Repairs) (_ *Requests, changed bool) {
	reading := repairs.Reading()
	tables := q.orEmpty().Tables
	isRepair := func(r Request) bool { return r.Repair != 0 }
	var followed int64
	if i := slices.IndexFunc(tables, isRepair); i >= 0 {
		followed = tables[i].Repair
	}
	if followed == reading.ID {
		return q, false
	}
	tables = slices.DeleteFunc(slices.Clone(tables), isRepair)
	if reading.ID != 0 {
		tables = append(tables, Request{Schema: reading.Table.Namespace, Table: reading.Table.Name, Repair: reading.ID})
	}
	return q.WithTables(tables), true
}

// WithTables replaces the tables. It keeps the progress if the first stays the same.
func (q *Requests) WithTables(tables []Request) *Requests {
	if len(tables) == 0 {
		return nil
	}
	next := q.orEmpty()
	if len(next.Tables) == 0 || next.Tables[0] != tables[0] {
		next = Requests{Paused: next.Paused}
	}
	next.Tables = tables
	return &next
}

// Next returns the requests that remain after the first.
func (q *Requests) Next() *Requests {
	fresh := Requests{Paused: q.Paused}
	return fresh.WithTables(q.Tables[1:])
}

func (q *Requests) orEmpty() Requests {
	if q == nil {
		return Requests{}
	}
	return *q
}

// BeginRead calls w.BeginRead before the first chunk of a table, so that the snapshot can end the table's warnings. A
// filtered snapshot does not read all rows, and a repair ends warnings by itself.
func (q *Requests) BeginRead(w *cdc.Warnings) {
	if r := q.Tables[0]; r.Filter == "" && r.Repair == 0 && q.After == nil {
		w.BeginRead(r.ID())
	}
}

// EndRead tells the warnings that the table's last chunk has been emitted.
func (q *Requests) EndRead(w *cdc.Warnings) {
	if r := q.Tables[0]; r.Filter == "" && r.Repair == 0 {
		w.EndRead(r.ID())
	}
}

// Describe returns the progress as a suffix for the task's activity in the status. waiting is appended unless the
// snapshots are paused.
func (q *Requests) Describe(waiting string) string {
	if q == nil {
		return ""
	}
	if q.Tables[0].Repair != 0 && !q.Paused {
		return waiting // the status lists the table
	}
	state := "an"
	if q.Paused {
		state = "a paused"
		waiting = ""
	}
	return fmt.Sprintf(", with %s incremental snapshot of %s (%d rows read, %d more tables waiting)%s",
		state, q.Tables[0].ID(), q.Rows, len(q.Tables)-1, waiting)
}

// Abandoned returns the warning for a table whose snapshot cannot continue.
func (r Request) Abandoned(cause error) string {
	return fmt.Sprintf("the incremental snapshot of %s ended early, and needs a new signal: %v", r.ID(), cause)
}
