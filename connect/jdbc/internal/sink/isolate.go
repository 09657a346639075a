package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// try runs write within a savepoint. If write fails, try undoes it and returns the cause. After an err, the transaction
// cannot go on.
func (s *sink) try(ctx context.Context, write func() error) (cause, err error) {
	s.savepoints++ // in MySQL, a savepoint replaces an outer savepoint of the same name
	defer func() { s.savepoints-- }()
	savepoint := "SAVEPOINT part" + strconv.Itoa(s.savepoints)
	if err := s.conn.Exec(ctx, savepoint); err != nil {
		return nil, err
	}
	if cause = write(); database.IsTransient(cause) {
		return nil, cause
	}
	if cause != nil {
		if err := s.conn.Exec(ctx, "ROLLBACK TO "+savepoint); err != nil {
			return nil, fmt.Errorf("%w, after: %s", err, cause.Error())
		}
	}
	return cause, s.conn.Exec(ctx, "RELEASE "+savepoint)
}

// errNeedsOrder ends a batched attempt that has a change which must be written by itself.
var errNeedsOrder = errors.New("the changes must be written in order")

// isolate writes the changes in order. It halves them until it has found the changes that need stateTable, the bad
// rows, or the topic of another error.
func (s *sink) isolate(ctx context.Context, changes []change) error {
	if len(changes) == 1 {
		return s.writeOne(ctx, &changes[0])
	}
	if !s.needsState(changes) {
		cause, err := s.try(ctx, func() error { return s.write(ctx, changes, false) })
		if err != nil || cause == nil {
			return err
		}
		first := changes[0].record
		isOfOtherTopic := func(c change) bool { return c.record.Origin.Topic != first.Origin.Topic }
		if !concernsARow(cause) && !slices.ContainsFunc(changes, isOfOtherTopic) {
			return topicError(first, cause)
		}
	}
	if err := s.isolate(ctx, changes[:len(changes)/2]); err != nil {
		return err
	}
	return s.isolate(ctx, changes[len(changes)/2:])
}

func (s *sink) writeOne(ctx context.Context, c *change) error {
	cause, err := s.try(ctx, func() error {
		if err := s.complete(ctx, c); err != nil {
			return err
		}
		return s.write(ctx, []change{*c}, false)
	})
	switch {
	case err != nil:
		return err
	case cause == nil:
		delete(s.waiting.keys[c.shape.target], digest(c.key))
		return nil
	case s.isImpossibleDelete(c, cause):
		return nil
	case !concernsARow(cause):
		return topicError(c.record, cause)
	case errors.Is(cause, errMissingRow):
		s.skipMissing(*c)
		return nil
	case database.IsConflict(cause) && s.mayWait(c):
		return s.storeWaiting(ctx, c, cause)
	}
	return s.reject(ctx, c.record, s.withAlterations(c, cause))
}

// topicError marks an error of a record's table, so that the worker can go on with the other topics. An outage
// concerns all topics.
func topicError(r *connect.SinkRecord, err error) error {
	if database.IsTransient(err) {
		return err
	}
	return connect.TopicError{Topic: r.Origin.Topic, Err: err}
}
