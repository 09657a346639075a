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

// isolate writes the changes in order, halving them until the bad rows, or the topic of another error, are found.
func (s *sink) isolate(ctx context.Context, changes []change) error {
	cause, err := s.try(ctx, func() error { return s.write(ctx, changes, false) })
	first := changes[0].record
	isOfOtherTopic := func(c change) bool { return c.record.Origin.Topic != first.Origin.Topic }
	switch {
	case err != nil || cause == nil:
		return err
	case !concernsARow(cause) && !slices.ContainsFunc(changes, isOfOtherTopic):
		return topicError(first, cause)
	case len(changes) == 1 && errors.Is(cause, errMissingRow):
		s.skipMissing(changes[0])
		return nil
	case len(changes) == 1:
		return s.reject(ctx, first, cause)
	}
	if err := s.isolate(ctx, changes[:len(changes)/2]); err != nil {
		return err
	}
	return s.isolate(ctx, changes[len(changes)/2:])
}

// topicError marks an error of a record's table, so that the worker can go on with the other topics. An outage
// concerns all topics.
func topicError(r *connect.SinkRecord, err error) error {
	if database.IsTransient(err) {
		return err
	}
	return connect.TopicError{Topic: r.Origin.Topic, Err: err}
}
