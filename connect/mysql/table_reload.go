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

// This file reads the definition of a captured table from the server when the catalog, the task's own copy of the
// definitions, lacks it or has it wrong. Say a column is added with sql_log_bin=0. The log has no ALTER TABLE, and the
// next row event has five columns where the catalog has four.
//
// The server has only the current definition, which need not fit the rows at the stream's position: the table may have
// been altered again since. So the stream notes where the log ended when it read the definition, skips the table's rows
// up to there, and only then adopts the definition. A repair (repair.go) reads the table again to make up for the
// skipped rows.

const (
	inconsistencyProperty = "inconsistent.schema.handling.mode"
	unparseableProperty   = historyPrefix + "skip.unparseable.ddl"
	notInHistory          = "the schema history lacked it"
	redefineRemedy        = "To read its definition and rows from the server, remove " + inconsistencyProperty +
		", and set " + divergenceProperty + "=correct"
)

// errOutdated is the failure of a chunk whose table has other columns than its definition.
var errOutdated = errors.New("the table has other columns than its known definition")

// awaitedDefinition is a definition that has been read from the server, and takes effect when the stream reaches until.
type awaitedDefinition struct {
	create   ddl.Statement
	failure  error      // the error of SHOW CREATE TABLE, in place of create
	until    offset     // the end of the log just after the definition was read
	cause    string     // why the definition was needed, for the warning
	skipped  bool       // the stream has skipped changes to the table
	previous *ddl.Table // the definition that proved wrong, or nil
}

func (a *awaitedDefinition) warning(id cdc.TableID) cdc.Warning {
	w := cdc.Warning{Fault: cdc.MissingRows, Table: id, LacksRows: true}
	w.Message = fmt.Sprintf("the topic of %s lacks rows from before its definition was read from the server, "+
		"because %s", id, a.cause)
	// Skipped changes can include deletes, so the topic may also have rows that the table no longer has.
	if a.skipped {
		w.Fault = cdc.StaleRows
		w.Message = fmt.Sprintf("the topic of %s lacks changes from before its definition was read from the server, "+
			"because %s", id, a.cause)
	}
	return w
}

// setsFail reports whether the configuration explicitly gives a property the value that makes the task fail. That value
// is also the default, as in Debezium, but the default does not count: one table should stop the other tables only if
// the user has asked for that.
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

// requestMissingDefinitions requests the definitions of all captured tables that the catalog lacks, such as tables that
// were added to the filters. If a table was created after the offset, the stream reaches its CREATE TABLE first, which
// cancels the request.
func (s *stream) requestMissingDefinitions(ctx context.Context) error {
	ids, err := s.capturedTables(ctx)
	for _, id := range ids {
		// A suspended table is tried only in the first call after a start, when nextReview is still zero, because the
		// restart may have removed the cause.
		isStopped := s.emitter.Repairs.Skipped(id) || !s.nextReview.IsZero() && s.emitter.Repairs.Suspended(id)
		if s.catalog.Table(id) == nil && !isStopped && err == nil {
			_, err = s.requestDefinition(ctx, id, notInHistory)
		}
	}
	return err
}

// requestDefinition removes a table from the catalog, so that its rows are skipped, and reads its current definition.
// If the table already awaits a definition, it returns that request.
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
	// An error that concerns only this table is kept for adopt.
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

// reviewDefinitions updates the awaited definitions after a DDL statement. It also resumes the statement's tables if
// they are suspended, because the statement may have removed the cause.
func (s *stream) reviewDefinitions(ctx context.Context, changes []ddl.Change) error {
	// Collect the captured tables that the statement affects, by the names that they have afterwards.
	var present []cdc.TableID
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

	// A pending definition may have been read before the statement. Read it again, unless the statement itself has
	// defined the table.
	for _, id := range present {
		earlier := s.awaited[id]
		delete(s.awaited, id)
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

	// Cancel the requests for tables that were dropped or renamed.
	for _, c := range changes {
		if !slices.Contains(present, c.Previous) {
			delete(s.awaited, c.Previous)
		}
		maps.DeleteFunc(s.awaited, func(id cdc.TableID, _ *awaitedDefinition) bool { return c.Drops(id) })
	}
	return nil
}

// adoptDefinitions adopts the awaited definitions whose positions the stream has reached. It is called between
// transactions.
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

// adopt puts an awaited definition into the catalog and the schema history.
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
	// If the wrong definition came from the server too and has not changed, adopting it again would loop for ever.
	if a.previous != nil && a.previous == s.adopted[id] && reflect.DeepEqual(a.previous.Columns, definition.Columns) {
		return cdc.TableError{Err: fmt.Errorf("the server's definition of %s does not fit its rows: %s", id, a.cause)}
	}
	s.adopted[id] = definition
	s.skipIfUnfit(id, false)
	s.refreshForeignKeys(id)
	if a.skipped || s.snapshots(id) {
		s.emitter.Warnings.Add(a.warning(id))
	}
	// Commit the offset with the warning first. A restarted task that finds the definition in the history has no other
	// reason to repair the topic.
	s.advance(s.position)
	if err := s.worker.Commit(ctx); err != nil {
		return err
	}

	// Record the definition as a snapshot does, so that it already applies to a task that resumes at this position.
	at := s.position
	at.snapshot = true
	at.progress = progress{}
	return s.record(ctx, at, changes, annotation{})
}
