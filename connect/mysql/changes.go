package mysql

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// This file turns the row events of the binary log into change events.
//
// A statement such as UPDATE is logged as a table map event, which assigns a number to the table and lists its column
// types, followed by row events that carry only that number and the values. mapTable pairs the number with the table's
// definition from the catalog, and checks that the types agree: with an outdated definition, values would end up under
// the wrong column names. stream.rows then decodes and emits each row.

// mapping pairs the definition of a captured table with the encoding of its columns in row events.
type mapping struct {
	table   *table
	raw     []byte // the part of the table map event that columns was read from
	columns []storage
	signals bool // the table is in signal.data.collection
	hidden  int  // the number of MariaDB's hidden hash columns at the end of a row
}

// read reads a row image with table.readRow, and removes the hidden columns.
func (m *mapping) read(b *buffer, present []byte, failed func(*field, error) error) ([]any, error) {
	row, err := m.table.readRow(b, m.columns, present, failed)
	return row[:len(row)-m.hidden], err
}

// omitsValues reports whether a row image with these columns lacks one that the records have.
func (m *mapping) omitsValues(present []byte) bool {
	for i := range m.columns {
		if m.table.fields[i].used && !isSet(present, i) {
			return true
		}
	}
	return false
}

// mapTable handles a table map event. It records in s.numbers how to decode the row events that follow, or nil if they
// are to be skipped.
func (s *stream) mapTable(ctx context.Context, e event) error {
	// The body starts with the table's number, two bytes of flags, and two names that each end with a NUL byte.
	b := buffer{data: e.body}
	number := b.uint(6)
	b.bytes(2)
	var id cdc.TableID
	id.Namespace = string(b.sized(1))
	_ = b.bytes(1)
	id.Name = string(b.sized(1))
	_ = b.bytes(1)

	// Even a table that is not captured can change captured tables through foreign keys.
	if err := s.loadCascades(ctx); err != nil {
		return err
	}
	if p := s.mapParent(id, b.data); p != nil && !s.excluded {
		s.parents[number] = p
	}

	// Every statement repeats the table map event, so the mapping is reused while the column types stay the same.
	m, known := s.mappings[id]
	if s.excluded || s.emitter.Repairs.Suspended(id) || s.emitter.Repairs.Skipped(id) {
		s.catalog.MarkWritten(id)
		m = nil
	} else if !known || m != nil && !bytes.Equal(m.raw, b.data) {
		var err error
		if m, err = s.newMapping(ctx, id, &b); err != nil {
			if err := s.suspend(id, err); err != nil {
				return err
			}
		}
		// Do not cache nil for a captured table, which may become readable before its next event.
		if m != nil || !s.captures(id) {
			s.mappings[id] = m
		}
	}
	s.numbers[number] = m
	if m != nil && !m.signals {
		s.chunks.noteChange(id)
	}
	return b.err
}

// newMapping builds the mapping for the column types in b. It returns nil for a table whose rows are skipped.
func (s *stream) newMapping(ctx context.Context, id cdc.TableID, b *buffer) (m *mapping, err error) {
	s.catalog.MarkWritten(id)
	if !s.captures(id) || s.skipIfUnfit(id, false) {
		return nil, nil
	}
	definition := s.catalog.Table(id)
	if definition == nil {
		return nil, s.mapUnknown(ctx, id, *b)
	}
	m = &mapping{raw: bytes.Clone(b.data), signals: s.isSignalTable(id)}
	if m.table, err = s.newTable(definition, s.sourceSchema); err != nil {
		return nil, err
	}
	if m.columns, err = parseStorage(b); err != nil {
		return nil, cdc.TableError{Err: fmt.Errorf("table %s: %w", id, err)}
	}
	if s.mariaDB {
		if err := s.adaptMariaDB(ctx, m); err != nil {
			return nil, err
		}
	}
	if err := m.table.matches(m.columns[:len(m.columns)-m.hidden]); err != nil {
		cause := fmt.Sprintf("%v; the table was changed with sql_log_bin=0 or by a skipped statement", err)
		if s.failsAtUnknownRows() {
			return nil, fmt.Errorf("schema mismatch in table %s: %s. %s", id, cause, redefineRemedy)
		}
		return nil, s.skipUntilDefined(ctx, id, cause)
	}
	// readRow needs a field for every column. These fields are not marked as used, so their values are not converted.
	for range m.hidden {
		m.table.fields = append(m.table.fields, &field{typeMapper: &s.types})
	}
	return m, nil
}

// mapUnknown handles the rows of a captured table that has no definition.
func (s *stream) mapUnknown(ctx context.Context, id cdc.TableID, b buffer) error {
	if sequence, err := s.isSequence(ctx, id, b); sequence || err != nil {
		s.mappings[id] = nil
		return err
	}
	if s.failsAtUnknownRows() {
		return fmt.Errorf("unknown table %s: it is captured, but the schema history %s has no definition of it. %s",
			id, s.history.topic, redefineRemedy)
	}
	return s.skipUntilDefined(ctx, id, notInHistory)
}

// rows handles a write, update or delete event, each of which can contain many rows.
func (s *stream) rows(ctx context.Context, e event) error {
	const (
		statementEnd       = 1 << 0
		noForeignKeyChecks = 1 << 1 // foreign_key_checks=0 also disables cascading actions
	)
	b := buffer{data: e.body}
	number := b.uint(6)
	m, mapped := s.numbers[number]
	p := s.parents[number]
	flags := b.uint(2)
	// Table numbers are valid for one statement only.
	if flags&statementEnd != 0 {
		clear(s.numbers)
		clear(s.parents)
	}
	// Version 2 of the row events has extra data, whose length includes the two bytes of the length itself.
	if e.kind >= eventWrite {
		b.bytes(int(b.uint(2)) - 2)
	}
	op := cdc.Update
	switch e.kind {
	case eventWrite, eventWriteV1:
		op = cdc.Create
	case eventDelete, eventDeleteV1:
		op = cdc.Delete
	}
	if p != nil && flags&noForeignKeyChecks == 0 {
		s.noteCascades(p, e, op, b)
	}
	switch {
	case !mapped && b.err == nil && len(b.data) <= 2: // an empty event that only marks the end of a statement
		return nil
	case !mapped || !s.inTransaction:
		return errors.New("row event outside of a transaction: the offset's position must be the start of one")
	case m == nil, s.Skips(op) && !m.signals && !s.chunks.watches(m.table.ID):
		// An operation in skipped.operations is decoded only if it may be a signal, or must be applied to the chunk of
		// an incremental snapshot.
		return nil
	case e.kind == eventPartialUpdate:
		s.chunks.invalidate()
		return s.reject(m.table.ID, fmt.Sprintf("update of %s at %s:%d", m.table.ID, s.read.file, e.start), errors.New(
			"partial JSON updates are not supported; "+s.variables.howToSet("binlog_row_value_options", "")))
	}
	s.locate(e, s.micros)
	return s.changes(ctx, &b, m, op)
}

// changes emits the rows of an event.
func (s *stream) changes(ctx context.Context, b *buffer, m *mapping, op cdc.Op) error {
	// A bitmap lists the columns that the row images contain. An update has a second bitmap for its after images.
	bitmapBytes := (int(b.packed()) + 7) / 8
	first := b.bytes(bitmapBytes)
	second := first
	if op == cdc.Update {
		second = b.bytes(bitmapBytes)
	}
	at := progress{event: s.start.event}
	c := cdc.Change{
		Table:         m.table.Table,
		Op:            op,
		TransactionID: s.transactionID,
		// One row can yield several records, such as a delete and its tombstone. Only the offset of the last record
		// counts the row as complete.
		Position: func(step cdc.Step) connect.Position {
			if step == cdc.StepLast {
				return s.within(progress{at.event, at.row + 1, 0})
			}
			return s.within(progress{at.event, at.row, int64(step)})
		},
	}
	// With binlog_row_image=NOBLOB, an update omits unchanged values. No query can tell the version of a row, so only the
	// topic's earlier records have them.
	c.NeedsHistory = s.KeepsLargeValues && op == cdc.Update && b.err == nil && m.omitsValues(second)
	for failed := s.unconvertible; len(b.data) > 0; at.row++ {
		var errBefore, errAfter error
		left := len(b.data)
		if op != cdc.Create {
			c.Before, errBefore = m.read(b, first, failed)
		}
		if op != cdc.Delete {
			c.After, errAfter = m.read(b, second, failed)
		}
		// A row that consumed no bytes would repeat for ever.
		if b.err != nil || len(b.data) == left {
			return fmt.Errorf("invalid row of %s: %w", m.table.ID, errTruncated)
		}
		s.source.values[sourceRow] = int32(at.row)
		if s.xaRow != nil {
			s.source.values[sourceRow] = *s.xaRow
			*s.xaRow++
		}
		// After a restart in the middle of a transaction, Done makes the emitter omit the records that it has written.
		c.Done = s.skip.stepOf(at)
		c.Source = s.source.of(m.table.database, m.table.name)
		var err error
		if rejected := cmp.Or(errBefore, errAfter); rejected == nil {
			err = s.change(ctx, m, &c, at, second)
		} else {
			if errors.Is(rejected, errRowImage) {
				rejected = fmt.Errorf("%w; %s", rejected, s.variables.howToSet("binlog_row_image", "FULL"))
			}
			err = s.rejectChange(&c, at, rejected)
		}
		if err != nil {
			return err
		}
	}
	return b.err
}

// change emits a row change, and passes it to the incremental snapshots. present is the bitmap of the columns in the
// after image.
func (s *stream) change(ctx context.Context, m *mapping, c *cdc.Change, at progress, present []byte) error {
	// A signal that an earlier run has processed already has its effect in the offset.
	if m.signals && c.Op == cdc.Create && c.Done != cdc.StepLast {
		if err := s.signal(ctx, m.table, c.After, at); err != nil {
			return err
		}
	}
	if s.chunks.watches(m.table.ID) {
		s.chunks.held.apply(c.Before, c.After, present)
	}
	if s.Skips(c.Op) {
		return nil
	}
	return s.emitter.Change(ctx, c)
}

// rejectChange handles a row that cannot be converted.
func (s *stream) rejectChange(c *cdc.Change, at progress, cause error) error {
	// The change cannot be applied to the held chunk, which would then have an outdated row.
	if s.chunks.watches(c.Table.ID) {
		s.chunks.invalidate()
	}
	if c.Done == cdc.StepLast || s.Skips(c.Op) {
		return nil
	}
	where := fmt.Sprintf("row %d of %s at %s:%d", at.row, c.Table.ID, s.read.file, s.source.values[sourcePos])
	return s.reject(c.Table.ID, where, cause)
}

// stepOf returns how far the records of a row had been emitted at p: cdc.StepLast if all of them, and 0 if none.
func (p progress) stepOf(row progress) cdc.Step {
	switch {
	case row.event < p.event, row.event == p.event && row.row < p.row:
		return cdc.StepLast
	case row.event == p.event && row.row == p.row:
		return cdc.Step(p.step)
	}
	return 0
}
