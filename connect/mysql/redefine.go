package mysql

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file gets the definition of a captured table from the server, if the catalog lacks it or has a wrong one.
//
// The server has only the current definition, which need not fit the rows at the stream's position. So the stream
// skips the table's rows up to where the log ended when the definition was read, and then adopts it. A repair
// reads the rows again.

const (
	inconsistencyProperty = "inconsistent.schema.handling.mode"
	unparseableProperty   = historyPrefix + "skip.unparseable.ddl"
	notInHistory          = "the schema history lacked it"
	redefineRemedy        = "To read its definition and rows from the server, remove " + inconsistencyProperty +
		", and set " + divergenceProperty + "=correct"
)

// errOutdated is the failure of a chunk whose table has other columns than its definition.
var errOutdated = errors.New("the table has other columns than its known definition")

// awaitedDefinition is a definition that the stream has not reached.
type awaitedDefinition struct {
	create   ddl.Statement
	failure  error  // in place of create
	until    offset // the end of the log after it was read
	cause    string // why it was needed
	skipped  bool   // the topic lacks changes
	previous *ddl.Table
}

func (a *awaitedDefinition) warning(id cdc.TableID) cdc.Warning {
	w := cdc.Warning{Fault: cdc.MissingRows, Table: id}
	w.Message = fmt.Sprintf("the topic of %s lacks rows from before its definition was read from the server, "+
		"because %s", id, a.cause)
	if a.skipped {
		w.Fault = cdc.StaleRows
		w.Message = fmt.Sprintf("the topic of %s lacks changes from before its definition was read from the server, "+
			"because %s", id, a.cause)
	}
	return w
}

// setsFail reports whether the configuration gives a property the value at which the task fails. That is also the
// default, which Debezium has, but without an explicit value one table does not stop the others.
func (s *settings) setsFail(property string) bool {
	former := strings.Replace(property, historyPrefix, oldHistoryPrefix, 1)
	value := s.cfg.String(property)
	return (s.cfg.IsSet(property) || s.cfg.IsSet(former)) && (value == "fail" || value == "false")
}

// failsAtUnknownRows reports whether the configuration asks the task to fail at rows that fit no known definition.
func (s *settings) failsAtUnknownRows() bool {
	lenient := s.cfg.String(inconsistencyProperty) != "fail"
	return s.setsFail(inconsistencyProperty) || s.FailsAt(cdc.StaleRows) && !lenient
}

// requestMissingDefinitions requests those of tables that were added to the filters. For a table that has been
// created since the offset, the stream's statement comes first.
func (s *stream) requestMissingDefinitions(ctx context.Context) error {
	ids, err := s.capturedTables(ctx)
	for _, id := range ids {
		// The first call follows the start, at which the cause of a suspension may have ended.
		isStopped := s.emitter.Repairs.Skipped(id) || !s.nextReview.IsZero() && s.emitter.Repairs.Suspended(id)
		if s.catalog.Table(id) == nil && !isStopped && err == nil {
			_, err = s.requestDefinition(ctx, id, notInHistory)
		}
	}
	return err
}

// requestDefinition forgets the definition of a table, and reads the current one, unless that has been done.
func (s *stream) requestDefinition(ctx context.Context, id cdc.TableID, cause string) (*awaitedDefinition, error) {
	if a := s.awaited[id]; a != nil {
		return a, nil
	}
	a := &awaitedDefinition{cause: cause, previous: s.catalog.Table(id)}
	s.catalog.Remove(id)
	delete(s.mappings, id)
	s.chunks.invalidateTable(id)
	c, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	a.create, a.failure = c.showCreate(id)
	if a.failure != nil && !isMissing(a.failure) && !isTableError(a.failure) {
		return nil, fmt.Errorf("cannot read the definition of %s: %w", id, a.failure)
	}
	if a.until, err = c.logWritten(); err != nil {
		return nil, err
	}
	s.awaited[id] = a
	return a, nil
}

// skipUntilDefined is requestDefinition for a table whose topic misses a change.
func (s *stream) skipUntilDefined(ctx context.Context, id cdc.TableID, cause string) error {
	a, err := s.requestDefinition(ctx, id, cause)
	if err == nil && !a.skipped {
		a.skipped = true
		s.emitter.Warnings.Add(a.warning(id))
	}
	return err
}

// reviewDefinitions follows the effect of a statement on the captured tables without a definition.
func (s *stream) reviewDefinitions(ctx context.Context, changes []ddl.Change) error {
	var present []cdc.TableID // the tables that the statement leaves
	for _, c := range changes {
		present = append(present, c.Altered)
		if c.Kind == ddl.Create || c.Kind == ddl.Alter || c.Like.Name != "" {
			present = append(present, c.ID)
		}
		for _, u := range c.Unlogged {
			present = append(present, u.Table)
		}
		present = slices.DeleteFunc(present, func(id cdc.TableID) bool {
			return id.Name == "" || id == c.Previous || !s.captures(id)
		})
	}
	for _, id := range present {
		earlier := s.awaited[id]
		delete(s.awaited, id) // it may have been read before the statement
		s.emitter.Repairs.Resume(id)
		if s.catalog.Table(id) != nil {
			continue
		}
		a, err := s.requestDefinition(ctx, id, notInHistory)
		if err != nil {
			return err
		}
		if earlier != nil {
			a.cause = earlier.cause
			a.skipped = earlier.skipped
		}
	}
	for _, c := range changes {
		if !slices.Contains(present, c.Previous) {
			delete(s.awaited, c.Previous)
		}
		maps.DeleteFunc(s.awaited, func(id cdc.TableID, _ *awaitedDefinition) bool { return c.Drops(id) })
	}
	return nil
}

// adoptDefinitions takes over those that the stream has reached. It is called between transactions.
func (s *stream) adoptDefinitions(ctx context.Context) error {
	for id, a := range s.awaited {
		if !s.reached(a.until) {
			continue
		}
		delete(s.awaited, id)
		if err := s.adopt(ctx, id, a); err != nil {
			if err := s.suspend(id, err); err != nil {
				return err
			}
			s.advance(s.position)
		}
	}
	return nil
}

func (s *stream) adopt(ctx context.Context, id cdc.TableID, a *awaitedDefinition) error {
	if isMissing(a.failure) || s.catalog.Table(id) != nil {
		return nil
	} else if a.failure != nil {
		return a.failure
	}
	a.create.Printed = true
	changes, failure := s.catalog.Apply(a.create)
	if failure != nil {
		return cdc.TableError{Err: fmt.Errorf("cannot read the definition of %s: %w", id, failure)}
	}
	if changes[0].Table == nil {
		return cdc.TableError{Err: fmt.Errorf("the server's definition of %s describes no table", id)}
	}
	definition := changes[0].Table
	s.resolveLabels(definition)
	if a.previous != nil && a.previous == s.adopted[id] && reflect.DeepEqual(a.previous.Columns, definition.Columns) {
		return cdc.TableError{Err: fmt.Errorf("the server's definition of %s does not fit its rows: %s", id, a.cause)}
	}
	s.adopted[id] = definition
	s.skipIfUnfit(id, false)
	s.refreshForeignKeys(id)
	if a.skipped || s.snapshots(id) {
		s.emitter.Warnings.Add(a.warning(id))
	}
	// A restart that finds the definition in the history must find the warning too.
	s.advance(s.position)
	if err := s.worker.Commit(ctx); err != nil {
		return err
	}
	at := s.position
	at.snapshot = true
	at.progress = progress{}
	return s.record(ctx, at, changes, annotation{})
}
