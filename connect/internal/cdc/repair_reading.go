package cdc

import (
	"context"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/data/change"
)

// Repairs does not query the database itself. Reading names the table that a repair or a verification needs, and the
// source reads it in chunks, calling BeginChunk and EndChunk around the rows of each.
//
// These calls let Repairs tell the rows from streamed changes, and notice a row that was not written. That matters
// because a repair ends with a sweep, which deletes every key that got no new record: a row that was merely too large
// to write would be deleted from the topic.

// Reading is a table that the source must read whole, in chunks that agree with its stream. The first chunk's query
// must follow the poll that started it, and see all changes that were emitted before.
type Reading struct {
	ID    int64 // 0 if there is none
	Table TableID
}

// chunk describes the rows that are being emitted.
type chunk struct {
	pass  *pass   // nil between chunks
	table TableID // whose topic gets the rows; see aliases.go
	final bool
	row   repair.Row
}

// Reading returns the table to read now. Whenever its ID is new, the source must start at the first row.
func (r *Repairs) Reading() Reading {
	reading := r.reader()
	reading.Table = r.aliasedTable(reading.Table)
	return reading
}

// reader returns the current reading with the name whose topic it is for, which may be an alias.
func (r *Repairs) reader() Reading {
	if v := r.visited(); v != nil {
		return Reading{ID: v.pass.Reading, Table: TableID(v.Table)}
	}
	if r.reading == nil {
		return Reading{}
	}
	return Reading{ID: r.reading.Pass.Reading, Table: r.reading.id()}
}

// IsVerifying reports whether the current reading is for a verification.
func (r *Repairs) IsVerifying() bool { return r.visited() != nil }

// BeginChunk declares that the records up to EndChunk are rows of the reading with the given ID. final is set for the
// table's last chunk, which may be empty. Both calls do nothing if the ID is 0 or no longer current.
func (r *Repairs) BeginChunk(reading int64, final bool) {
	r.chunk = chunk{}
	if reading == 0 || reading != r.Reading().ID {
		return
	}
	r.chunk.final = final
	r.chunk.table = r.reader().Table
	if v := r.visited(); v != nil {
		r.chunk.pass = &v.pass
		r.chunk.row.Visited = true
		return
	}
	r.chunk.pass = &r.reading.Pass
	// The rows of the last chunk get a header with the offsets at which the reading began. It tells readers that the
	// topic is complete from there on, even if earlier records expire.
	if p := r.chunk.pass; final && !p.Skipped && len(p.Mark.Ends) > 0 {
		starts := map[int32]int64{}
		for partition, end := range p.Mark.Ends {
			starts[int32(partition)] = end
		}
		r.chunk.row.Complete = change.FormatStarts(starts)
		r.chunk.row.Topic = p.Mark.Topic
	}
}

// SkipRow records that a row of the current chunk was not written, which rules out the sweep. It reports whether a
// chunk is being emitted.
func (r *Repairs) SkipRow() bool {
	if p := r.chunk.pass; p != nil && !p.Skipped {
		p.Skipped = true
		r.chunk.row.Complete = nil
		r.changed()
	}
	return r.chunk.pass != nil
}

// EndChunk must be called after a chunk's last row, and before the source takes its next position.
func (r *Repairs) EndChunk() {
	c := r.chunk
	r.chunk = chunk{}
	switch {
	case c.pass == nil:
	case c.row.Visited && c.final:
		r.visits[0].ended = true
		r.polled = time.Time{}
	case c.row.Visited, r.reading == nil: // reading is nil if the table was suspended during the chunk
	case c.final:
		r.endReading(r.reading)
	default:
		r.changed()
	}
}

// Abandon ends a reading that cannot continue. The repair is attempted a few more times.
func (r *Repairs) Abandon(reading int64, cause error) {
	if reading == 0 || reading != r.Reading().ID {
		return
	}
	if v := r.visited(); v != nil {
		v.ended = true
		v.err = cause
		return
	}
	r.retry(r.reading, connectstatus.TableWaiting, cause)
}

// emit emits a record of a table.
func (r *Repairs) emit(ctx context.Context, id TableID, record *connect.SourceRecord) error {
	// Tell sinks that the topic may differ from its table until a repair has ended.
	if len(r.jobs) > 0 {
		if j := r.jobs[id]; j != nil && j.underWay() && j.need().Faulty {
			pending := connect.Header{Name: change.RepairHeader, Schema: r.emitter.text, Value: "pending"}
			record.Headers = append(slices.Clip(record.Headers), pending)
		}
	}
	p := r.chunk.pass
	if p == nil {
		if len(r.marks.late) > 0 {
			r.markLate(ctx, id)
		}
		if j := r.jobs[id]; j != nil {
			r.markAwaited(j, record)
		}
		return r.emitter.task.Emit(ctx, record)
	}
	p.Rows++
	if r.worker == nil {
		return r.emitter.task.Emit(ctx, record)
	}
	// A row that cannot be written fails only this reading. The stream never had to write the row, so it must not stop
	// the task.
	record.Rejected = func(cause error) {
		if !p.Skipped {
			r.log.Warn("skipped a row of a table that is read again",
				"table", id.String(), "error", withoutPosition(cause))
		}
		r.SkipRow()
		record.Position = connect.Position{} // a position past this row must record the skip
	}
	record.NeedsTopic = nil
	topic, err := r.worker.EmitRow(ctx, record, r.chunk.row)
	// A transform has routed the row to another topic, so a sweep of the expected topic would be wrong.
	if topic != "" && topic != p.Mark.Topic && !p.Scattered {
		p.Scattered = true
		r.changed()
	}
	return err
}
