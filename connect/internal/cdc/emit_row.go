package cdc

import (
	"context"
	"errors"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// One task captures many tables. If a single 2 MB row that exceeds its topic's size limit failed the task, all tables
// would stop, and every restart would fail at the same row. So this file passes callbacks with each record, through
// which the worker reports that it cannot write the record. The emitter then suspends only that table: its changes are
// dropped until it is read again.

// topicUse holds the assignment of tables to topics (see collision.go), and the callbacks for rejected records.
type topicUse struct {
	owners     map[string]TableID   // by topic
	claimed    map[TableID]TableID  // for each table that was seen, the result of assignTopic
	candidates map[string][]TableID // by topic: the tables at the start that map to it with a changed name
	suffixed   map[TableID]string   // the topics of the tables that were given a suffix

	// needsTopic is the SourceRecord.NeedsTopic callback, shared by all rows to avoid allocating a closure for each. It
	// stores its argument in rejection. It is nil if the task must fail instead.
	needsTopic func(error)
	rejection  error

	// unwritable is the shared SourceRecord.Rejected callback. It stores its argument in failure. It is nil if the task
	// must fail instead, or if errors.tolerance decides.
	unwritable func(error)
	failure    error
}

func (e *Emitter) trackTopics() {
	e.topics = topicUse{
		owners:     map[string]TableID{},
		claimed:    map[TableID]TableID{},
		candidates: map[string][]TableID{},
		suffixed:   map[TableID]string{},
	}
	if !e.settings.FailsAt(MissingRows) {
		e.topics.needsTopic = func(cause error) {
			e.topics.rejection = cause
			// This position lacks the warning. If it were stored, a restart could skip the record without a trace.
			e.record.Position = connect.Position{}
		}
	}
	// Without a stream, nothing would resume a suspended table.
	if e.settings.streams() && !e.settings.FailsAt(StaleRows) && !e.settings.cfg.IsSet("errors.tolerance") {
		e.topics.unwritable = func(cause error) {
			e.topics.failure = cause
			e.record.Position = connect.Position{} // likewise, this position lacks the suspension
		}
	}
}

// withoutPosition unwraps the worker's error about a record. The outer error quotes the record's offset, and a
// suspension's reason is itself stored in offsets.
func withoutPosition(rejection error) error {
	if cause := errors.Unwrap(rejection); cause != nil {
		return cause
	}
	return rejection
}

// EmitRow emits a record of a table. If the table can have no topic of its own, the policy decides, and
// the other tables continue. position may be called again after a new warning.
func (e *Emitter) EmitRow(ctx context.Context, id TableID, r connect.Record, position func() connect.Position) error {
	e.record = connect.SourceRecord{Record: r}
	return e.emitRecord(ctx, id, position)
}

// emitRecord is EmitRow for e.record.
func (e *Emitter) emitRecord(ctx context.Context, id TableID, position func() connect.Position) error {
	if err := e.claimTopic(id); err != nil {
		return err
	}
	if e.Repairs.Suspended(id) {
		// Drop the record, but advance the position so that the database can discard its log.
		e.Repairs.SkipRow()
		e.task.Advance(position())
		return nil
	}
	e.record.Topic = e.topicOf(id, e.record.Topic)
	e.record.Position = position()
	e.record.NeedsTopic = e.topics.needsTopic
	// Allow a suspension only if an automatic repair can recover the dropped changes, which requires a key.
	if e.Repairs.automatic && e.record.Key != nil && !e.Repairs.IsOutbox(id) {
		e.record.Rejected = e.topics.unwritable
	}
	e.topics.rejection = nil
	e.topics.failure = nil
	err := e.Repairs.emit(ctx, id, &e.record)
	switch {
	case err != nil:
		return err
	case e.topics.failure != nil:
		// During the initial snapshot, a failure other than an oversized row points to a wrong set-up, so fail the
		// task.
		if !e.Repairs.streaming && !errors.Is(e.topics.failure, repair.ErrTooLarge) {
			return e.topics.failure
		}
		if err := e.Repairs.Suspend(id, withoutPosition(e.topics.failure)); err != nil {
			return err
		}
	case e.topics.rejection != nil:
		if err := e.loseTopic(id, e.topics.rejection); err != nil {
			return err
		}
	default:
		return nil
	}
	// Take the position again, so that it includes the new warning or suspension.
	e.task.Advance(position())
	return nil
}
