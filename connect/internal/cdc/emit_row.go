package cdc

import (
	"context"
	"errors"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// This file emits the records of a table, and stops the table if the worker cannot write one.

// topicUse is what a task has seen of its topics.
type topicUse struct {
	owners     map[string]TableID   // by topic
	claimed    map[TableID]TableID  // for each table that was seen, the result of assignTopic
	candidates map[string][]TableID // by topic, the tables at the start whose names it does not spell out
	suffixed   map[TableID]string   // the topics of the tables whose names give that of another

	// needsTopic is the SourceRecord.NeedsTopic of all rows, so that a row allocates no closure. It
	// sets rejection. It is nil if the task must fail instead.
	needsTopic func(error)
	rejection  error

	// unwritable is the SourceRecord.Rejected of the rows whose table is suspended if one cannot be written. It
	// sets failure. It is nil if the task must fail instead, or errors.tolerance decides.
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
			e.record.Position = connect.Position{} // it must not be stored without the warning
		}
	}
	// Without a stream, nothing would resume a suspended table.
	if e.settings.streams() && !e.settings.FailsAt(StaleRows) && !e.settings.cfg.IsSet("errors.tolerance") {
		e.topics.unwritable = func(cause error) {
			e.topics.failure = cause
			e.record.Position = connect.Position{} // it must not be stored without the suspension
		}
	}
}

// withoutPosition returns the cause of the worker's error about a record. That error quotes the record's offset, so
// it must not become part of one.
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
		e.Repairs.SkipRow()
		e.task.Advance(position())
		return nil
	}
	e.record.Topic = e.topicOf(id, e.record.Topic)
	e.record.Position = position()
	e.record.NeedsTopic = e.topics.needsTopic
	// Only a table with a key can be read again.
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
		// Before the stream starts, any other failure than that of a row's size shows a wrong set-up.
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
	e.task.Advance(position())
	return nil
}
