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

// mapping is a captured table with the form of its rows in the log.
type mapping struct {
	table   *table
	raw     []byte // the part of the table map event that columns was read from
	columns []storage
	signals bool // it is a signaling table
	hidden  int  // how many columns at the end are not in the definition
}

// read reads a row image, as table.readRow does.
func (m *mapping) read(b *buffer, present []byte, failed func(*field, error) error) ([]any, error) {
	row, err := m.table.readRow(b, m.columns, present, failed)
	return row[:len(row)-m.hidden], err
}

func (s *stream) mapTable(ctx context.Context, e event) error {
	b := buffer{data: e.body}
	number := b.uint(6)
	b.bytes(2)
	var id cdc.TableID
	id.Namespace = string(b.sized(1))
	_ = b.bytes(1)
	id.Name = string(b.sized(1))
	_ = b.bytes(1)
	if err := s.loadCascades(ctx); err != nil {
		return err
	}
	if p := s.mapParent(id, b.data); p != nil && !s.excluded {
		s.parents[number] = p
	}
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

// newMapping returns nil for a table whose rows are skipped.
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

func (s *stream) rows(ctx context.Context, e event) error {
	const (
		statementEnd       = 1 << 0
		noForeignKeyChecks = 1 << 1 // which turns their actions off too
	)
	b := buffer{data: e.body}
	number := b.uint(6)
	m, mapped := s.numbers[number]
	p := s.parents[number]
	flags := b.uint(2)
	if flags&statementEnd != 0 {
		clear(s.numbers)
		clear(s.parents)
	}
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
	case !mapped && b.err == nil && len(b.data) <= 2: // it only marks the end of a statement
		return nil
	case !mapped || !s.inTransaction:
		return errors.New("row event outside of a transaction: the offset's position must be the start of one")
	case m == nil, s.Skips(op) && !m.signals && !s.chunks.watches(m.table.ID):
		return nil
	case e.kind == eventPartialUpdate:
		s.chunks.invalidate()
		return s.reject(m.table.ID, fmt.Sprintf("update of %s at %s:%d", m.table.ID, s.read.file, e.start), errors.New(
			"partial JSON updates are not supported; run: SET PERSIST binlog_row_value_options = '';"))
	}
	s.locate(e, s.micros)
	return s.changes(ctx, &b, m, op)
}

// changes emits the rows of an event.
func (s *stream) changes(ctx context.Context, b *buffer, m *mapping, op cdc.Op) error {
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
		Position: func(step cdc.Step) connect.Position {
			if step == cdc.StepLast {
				return s.within(progress{at.event, at.row + 1, 0})
			}
			return s.within(progress{at.event, at.row, int64(step)})
		},
	}
	for failed := s.unconvertible; len(b.data) > 0; at.row++ {
		var errBefore, errAfter error
		left := len(b.data)
		if op != cdc.Create {
			c.Before, errBefore = m.read(b, first, failed)
		}
		if op != cdc.Delete {
			c.After, errAfter = m.read(b, second, failed)
		}
		if b.err != nil || len(b.data) == left {
			return fmt.Errorf("invalid row of %s: %w", m.table.ID, errTruncated)
		}
		s.source.values[sourceRow] = int32(at.row)
		if s.xaRow != nil {
			s.source.values[sourceRow] = *s.xaRow
			*s.xaRow++
		}
		c.Done = s.skip.stepOf(at)
		c.Source = s.source.of(m.table.database, m.table.name)
		var err error
		if rejected := cmp.Or(errBefore, errAfter); rejected == nil {
			err = s.change(ctx, m, &c, at, second)
		} else {
			err = s.rejectChange(&c, at, rejected)
		}
		if err != nil {
			return err
		}
	}
	return b.err
}

// change emits a row, and passes it to the incremental snapshots. present has the columns of the new row.
func (s *stream) change(ctx context.Context, m *mapping, c *cdc.Change, at progress, present []byte) error {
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
	if s.chunks.watches(c.Table.ID) {
		s.chunks.invalidate()
	}
	if c.Done == cdc.StepLast || s.Skips(c.Op) {
		return nil
	}
	where := fmt.Sprintf("row %d of %s at %s:%d", at.row, c.Table.ID, s.read.file, s.source.values[sourcePos])
	return s.reject(c.Table.ID, where, cause)
}

// stepOf returns the last step of a row that p includes.
func (p progress) stepOf(row progress) cdc.Step {
	switch {
	case row.event < p.event, row.event == p.event && row.row < p.row:
		return cdc.StepLast
	case row.event == p.event && row.row == p.row:
		return cdc.Step(p.step)
	}
	return 0
}
