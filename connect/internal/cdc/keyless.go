package cdc

import (
	"context"
	"fmt"
	"sync/atomic"

	"ottla.dev/ottla/connect"
)

// emitRow emits a record of a row. One without a key is a fault of its table if the topic is compacted,
// unless the table cannot be expected to have keys: for such a table, compaction is an error in the set-up.
func (e *Emitter) emitRow(ctx context.Context, c *Change, r connect.Record, step Step) error {
	id := c.Table.ID
	position := func() connect.Position { return c.Position(step) }
	// A table that has lost its key has a warning about its earlier records.
	lacksKey := r.Key == nil && (c.Table.HasUniqueIndex || e.Warnings.hasStaleRows(id))
	e.record = connect.SourceRecord{Record: r, NeedsHistory: c.NeedsHistory}
	if !lacksKey || e.settings.FailsAt(MissingRows) {
		return e.emitRecord(ctx, id, position)
	}
	rejected := false
	e.record.NeedsKey = func(error) {
		rejected = true
		e.record.Position = connect.Position{} // it must not be stored without the warning
	}
	if err := e.emitRecord(ctx, id, position); err != nil || !rejected {
		return err
	}

	e.Repairs.SkipRow()
	message := fmt.Sprintf("the topic of %s lacks rows that no unique index identifies, because they have no key and "+
		"it has cleanup.policy=compact; add a primary key, set message.key.columns, or change the policy", id)
	if err := e.Diverge(Warning{Fault: MissingRows, Table: id, Message: message}); err != nil {
		return err
	}
	e.task.Advance(position())
	return nil
}

// EmitTruncate is EmitRow for a truncate event. Such an event has no key and no row, so a compacted topic
// rejects it, and so can a transform or converter that works for all other events.
func (e *Emitter) EmitTruncate(
	ctx context.Context, id TableID, r connect.Record, position func() connect.Position,
) error {
	if err := e.claimTopic(id); err != nil {
		return err
	}
	if e.Repairs.Suspended(id) || e.Repairs.Skipped(id) {
		e.task.Advance(position())
		return nil
	}
	r.Topic = e.topicOf(id, r.Topic)
	e.Repairs.IsOutbox(id) // a warning needs the result, and Rejected cannot call the worker for it
	rejected := false
	var lost atomic.Bool // Done also runs on a goroutine of the worker
	record := &connect.SourceRecord{
		Record:        r,
		Position:      position(),
		AllPartitions: true, // records are in order only within a partition
		Done: func(at connect.Origin, _ error) {
			if at.Offset < 0 { // a transform has dropped it, which Emit reports before it returns
				lost.Store(true)
			}
		},
	}
	if !e.settings.FailsAt(StaleRows) || e.Repairs.truncating {
		record.Rejected = func(cause error) {
			rejected = true
			e.Warnings.log.Warn("skipped a truncate event", "table", id.String(), "error", cause)
			e.loseTruncate(id, "rejected, as by a topic with cleanup.policy=compact (the worker's log has the cause)")
			record.Position = position() // now with the warning
		}
		record.NeedsKey = record.Rejected
	}
	if err := e.task.Emit(ctx, record); err != nil {
		return err
	}

	switch {
	case rejected:
	case !lost.Load():
		e.Repairs.noteTruncate(id)
		if e.Warnings.truncated(id) {
			e.task.Advance(position())
		}
	case e.Repairs.automatic && e.Repairs.writesDeletes(id):
		e.loseTruncate(id, "dropped by a transform")
		e.task.Advance(position())
	}
	return nil
}

// loseTruncate warns of a truncate event that was not written, unless it was only a repair's attempt.
func (e *Emitter) loseTruncate(id TableID, how string) {
	if e.Repairs.truncating {
		return
	}
	e.Warnings.Add(Warning{
		Fault: StaleRows,
		Table: id,
		Message: fmt.Sprintf("the topic of %s keeps rows that the table has lost, because its truncate event was %s; "+
			"to accept that, set %s", id, how, e.WithoutTruncate),
	})
}
