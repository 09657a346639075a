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

// This file has what a source calls while it reads a table, and what repairs do to records.

// Reading is a table that the source must read whole, in chunks that agree with its stream. The first chunk's query
// must follow the poll that started it, and see all changes that were emitted before.
type Reading struct {
	ID    int64 // 0 if there is none
	Table TableID
}

// chunk describes the rows that are being emitted.
type chunk struct {
	pass  *pass // nil between chunks
	final bool
	row   repair.Row
}

// Reading returns the table to read now. Whenever its ID is new, the source must start at the first row.
func (r *Repairs) Reading() Reading {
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

// BeginChunk makes the records until EndChunk rows of a reading. final is set for the table's last chunk, which may
// be empty. Both do nothing for another ID than the current one, such as 0.
func (r *Repairs) BeginChunk(reading int64, final bool) {
	r.chunk = chunk{}
	if reading == 0 || reading != r.Reading().ID {
		return
	}
	r.chunk.final = final
	if v := r.visited(); v != nil {
		r.chunk.pass = &v.pass
		r.chunk.row.Visited = true
		return
	}
	r.chunk.pass = &r.reading.Pass
	if p := r.chunk.pass; final && !p.Skipped && len(p.Mark.Ends) > 0 {
		starts := map[int32]int64{}
		for partition, end := range p.Mark.Ends {
			starts[int32(partition)] = end
		}
		r.chunk.row.Complete = change.FormatStarts(starts)
		r.chunk.row.Topic = p.Mark.Topic
	}
}

// SkipRow notes that a row of the current chunk gets no record. A sweep would take it for one that is gone. It
// reports whether there is such a chunk.
func (r *Repairs) SkipRow() bool {
	if p := r.chunk.pass; p != nil && !p.Skipped {
		p.Skipped = true
		r.chunk.row.Complete = nil
		r.changed()
	}
	return r.chunk.pass != nil
}

// EndChunk follows the last row of a chunk, and precedes the position after that chunk.
func (r *Repairs) EndChunk() {
	c := r.chunk
	r.chunk = chunk{}
	switch {
	case c.pass == nil:
	case c.row.Visited && c.final:
		r.visits[0].ended = true
		r.polled = time.Time{}
	case c.row.Visited, r.reading == nil: // in the second case, the table was suspended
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
	if len(r.jobs) > 0 {
		if j := r.jobs[id]; j != nil && j.underWay() && j.need().Faulty {
			pending := connect.Header{Name: change.RepairHeader, Schema: r.emitter.text, Value: "pending"}
			record.Headers = append(slices.Clip(record.Headers), pending)
		}
	}
	p := r.chunk.pass
	if p == nil {
		return r.emitter.task.Emit(ctx, record)
	}
	p.Rows++
	if r.worker == nil {
		return r.emitter.task.Emit(ctx, record)
	}
	// A row that the stream never had to write must not stop the other tables.
	record.Rejected = func(cause error) {
		if !p.Skipped {
			r.log.Warn("skipped a row of a table that is read again",
				"table", id.String(), "error", withoutPosition(cause))
		}
		r.SkipRow()
		record.Position = connect.Position{} // it must not be stored without that
	}
	record.NeedsTopic = nil
	topic, err := r.worker.EmitRow(ctx, record, r.chunk.row)
	if topic != "" && topic != p.Mark.Topic && !p.Scattered {
		p.Scattered = true
		r.changed()
	}
	return err
}
