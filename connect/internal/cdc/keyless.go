package cdc

import (
	"context"
	"fmt"
	"sync/atomic"

	"ottla.dev/ottla/connect"
)

// A compacted topic rejects records without a key. Change capture produces two kinds: truncate events, and rows that no
// unique index identifies, such as a row with NULL in its unique column. One TRUNCATE must not stop all tables of the
// connector, so this file catches the rejection and records that the topic differs from its table.

// emitRow emits a record of a row. If a compacted topic rejects it for lacking a key, only its table is affected. But
// if the table cannot be expected to have keys at all, compaction is an error in the set-up, and the worker's usual
// error handling applies.
func (e *Emitter) emitRow(ctx context.Context, c *Change, r connect.Record, step Step) error {
	id := c.Table.ID
	position := func() connect.Position { return c.Position(step) }
	// Keys are expected if the table has a unique index. A table that has lost its key has a StaleRows warning instead.
	lacksKey := r.Key == nil && (c.Table.HasUniqueIndex || e.Warnings.hasStaleRows(id))
	e.record = connect.SourceRecord{Record: r, NeedsHistory: c.NeedsHistory}
	if !lacksKey || e.settings.FailsAt(MissingRows) {
		return e.emitRecord(ctx, id, position)
	}
	rejected := false
	e.record.NeedsKey = func(error) {
		rejected = true
		e.record.Position = connect.Position{} // a position past this row must include the warning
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
	// Fill the cache of routes. Adding a warning needs the route, and the Rejected callback cannot call the worker.
	e.Repairs.IsOutbox(id)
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
		// The event was written, so consumers discard the table's earlier records, and its warnings end.
		e.Repairs.noteTruncate(id)
		if e.Warnings.truncated(id) {
			e.task.Advance(position())
		}
	case e.Repairs.automatic && e.Repairs.writesDeletes(id):
		// A transform drops truncate events but passes deletes, so a repair can delete the rows one by one.
		e.loseTruncate(id, "dropped by a transform")
		e.task.Advance(position())
	}
	return nil
}

// loseTruncate warns about a truncate event that was not written. If a repair issued the event, the repair reports the
// outcome itself.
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
