package cdc

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// This file handles tables whose topics collide. Two names can give the same topic, which only the task
// can see. Or they give topics that differ only in dots and underscores, of which Kafka accepts one.
// The worker reports that, because it depends on the transforms and on which topic came first.

// topicUse is what a task has seen of its topics.
type topicUse struct {
	owners map[string]TableID // the first table of each topic
	// shared has an entry for each table that was seen: the warning if its topic has another owner, or nil.
	shared map[TableID]*Warning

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
	e.topics = topicUse{owners: map[string]TableID{}, shared: map[TableID]*Warning{}}
	if !e.settings.FailsAt(MissingRows) {
		e.topics.needsTopic = func(cause error) {
			e.topics.rejection = cause
			e.record.Position = connect.Position{} // it must not be stored without the warning
		}
	}
	// Without a stream, nothing would resume a suspended table.
	streams := !strings.EqualFold(strings.TrimSpace(e.settings.cfg.Original()["snapshot.mode"]), "initial_only")
	if streams && !e.settings.FailsAt(StaleRows) && !e.settings.cfg.IsSet("errors.tolerance") {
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

// ClaimTopic notes that a table writes to its topic, and applies the policy if another one does too.
// Each record does that. A source can call it earlier, so that a table without changes counts as well.
func (e *Emitter) ClaimTopic(id TableID) error {
	warning, seen := e.topics.shared[id]
	if !seen {
		topic := e.settings.Topic(id.Namespace, id.Name)
		if owner, taken := e.topics.owners[topic]; taken {
			warning = sharedTopic(topic, owner, id)
		} else {
			e.topics.owners[topic] = id
		}
		e.topics.shared[id] = warning
	}
	if warning != nil && !e.Warnings.Tolerate(*warning) {
		return warning.Fault.Stop(errors.New(warning.Message))
	}
	return nil
}

// sharedTopic returns the warning about two tables, which does not depend on their order.
func sharedTopic(topic string, a, b TableID) *Warning {
	if b.String() < a.String() {
		a, b = b, a
	}
	return &Warning{
		Fault:     StaleRows,
		Table:     b,
		Incurable: true,
		Message: fmt.Sprintf("%s and %s both have the topic %s, so a record of one replaces or deletes that of "+
			"the other with the same key: a topic's name has '_' for each character other than ASCII letters, "+
			"digits, '.' and '-', and ends after %d characters; rename or exclude one of them",
			a, b, topic, maxTopicLength),
	}
}

// EmitRow emits a record of a table. If Kafka cannot create the table's topic, the record is skipped
// with a warning, so that the other tables continue. position may be called again after a new warning.
func (e *Emitter) EmitRow(ctx context.Context, id TableID, r connect.Record, position func() connect.Position) error {
	e.record = connect.SourceRecord{Record: r}
	return e.emitRecord(ctx, id, position)
}

// emitRecord is EmitRow for e.record.
func (e *Emitter) emitRecord(ctx context.Context, id TableID, position func() connect.Position) error {
	if e.Repairs.Suspended(id) {
		e.Repairs.SkipRow()
		e.task.Advance(position())
		return nil
	}
	if err := e.ClaimTopic(id); err != nil {
		return err
	}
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
		e.Warnings.Add(Warning{
			Fault: MissingRows,
			Table: id,
			Message: fmt.Sprintf("the records of %s are skipped: %v; rename it, exclude it, "+
				"or give it another topic with a transform", id, e.topics.rejection),
			Incurable: true,
		})
	default:
		return nil
	}
	e.task.Advance(position())
	return nil
}
