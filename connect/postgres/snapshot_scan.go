package postgres

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// This file emits the rows of one table during a snapshot. Each record's offset has a bookmark with the row's sort key,
// so a task that stops after a million rows continues with the next row.
//
// Debezium's format marks the last row of each table and of the whole snapshot in source.snapshot. A row is known to be
// the last only after the next read, so a scan always holds one row back.

// A tableScan emits the rows of one reading of a snapshot.
type tableScan struct {
	snapshot *snapshot
	reading  reading
	table    *table
	query    rowQuery
	summed   bool // the scan computes the table's checksum

	sum uint64 // the checksum; owned by the goroutine of read until read returns

	rows   int
	held   scannedRow // the last row that was read; its marker depends on whether another follows
	begun  bool       // the table has a record, from this run or an earlier one
	source *connect.Struct
}

// rowQuery is the query of a reading.
type rowQuery struct {
	text   string
	args   [][]byte // nil if it starts at the first row
	key    []string // the sort key, whose columns follow the table's
	order  string   // identifies the sort key
	custom bool     // the user wrote it
}

type scannedRow struct {
	values []any
	key    []string
	// text replaces values if decoding failed. The task's goroutine decodes the row again, because only it may add
	// warnings.
	text [][]byte
}

func (s *snapshot) newScan(ctx context.Context, r reading) (*tableScan, error) {
	s.progress("snapshot of " + r.id.String())
	t, file, err := s.open(ctx, r)
	if err != nil {
		return nil, err
	}
	q, err := s.queryOf(ctx, r, t, file)
	if err != nil {
		return nil, err
	}
	c := &tableScan{snapshot: s, reading: r, table: t, query: q, begun: q.args != nil}
	if c.readsAllRows() && !c.begun {
		if err := s.discardFirstReading(ctx, r, t); err != nil {
			return nil, err
		}
		s.emitter.Warnings.BeginRead(r.id)
	}
	c.summed = !c.begun && s.keepsChecksum(r)
	return c, nil
}

func (c *tableScan) readsAllRows() bool { return !c.query.custom && c.reading.part == 0 }

// queryOf returns the query for the rows of a reading that no earlier run has emitted.
func (s *snapshot) queryOf(ctx context.Context, r reading, t *table, file uint32) (q rowQuery, err error) {
	if text := s.SelectOverride(r.id); text != "" {
		return rowQuery{text: text, custom: true}, nil
	}
	var rows rowRange
	if rows.filter, err = s.partFilter(ctx, r); err != nil {
		return q, err
	}
	var movesStreamed bool
	if !t.relation.primary {
		if movesStreamed, err = s.movesStreamed(ctx, r.tableInfo); err != nil {
			return q, err
		}
	}
	q.key, q.order = sortKey(r.tableInfo, t.relation, file, movesStreamed)
	// Invalidate a bookmark from before the table was renamed or published again. The rows up to that bookmark went to
	// another topic, or may have missed changes.
	if r.required {
		q.order += fmt.Sprint(r.id, ":", r.member)
	}
	if b, found := s.position.bookmark(r.source()); found && b.Order == q.order && len(b.After) == len(q.key) {
		rows.after = b.After
	}
	q.text, q.args = selectRows(t, q.key, rows)
	return q, nil
}

// discardFirstReading emits a truncate event if an interrupted table without a key starts again from its first row.
// Consumers would otherwise have the earlier rows twice.
func (s *snapshot) discardFirstReading(ctx context.Context, r reading, t *table) error {
	// Never truncate under row-level security. The topic has streamed rows that the snapshot could not restore.
	if _, interrupted := s.position.bookmark(r.oid); !interrupted || t.Key != nil || r.truncate || r.rowSecurity {
		return nil
	}
	s.position.dropBookmark(r.oid)
	return s.emitTruncate(ctx, t, &s.source)
}

// on returns the scan for a connection that has the snapshot's transaction.
func (c *tableScan) on(ctx context.Context, conn *pgx.Conn) *cdc.Scan[scannedRow] {
	return &cdc.Scan[scannedRow]{
		Read: func(ctx context.Context, yield func(scannedRow, int) error) error { return c.read(ctx, conn, yield) },
		Add:  func(row scannedRow) error { return c.add(ctx, row) },
		End: func(err error) error {
			if err != nil {
				return c.snapshot.abandon(c.reading, err)
			}
			return c.end(ctx)
		},
	}
}

// read runs the query and decodes the rows. It may run on its own goroutine, so it must not touch c.snapshot.
func (c *tableScan) read(ctx context.Context, conn *pgx.Conn, yield func(scannedRow, int) error) error {
	t := c.table
	// The server sends rows only as fast as they are read. After an error from yield, do not close the result, because
	// that would read all remaining rows. The snapshot closes the connection instead.
	rows := conn.PgConn().ExecParams(ctx, c.query.text, c.query.args, nil, nil, nil)
	for rows.NextRow() {
		text := rows.Values()
		if c.query.custom {
			text = byName(t.relation, rows)
		}
		if c.summed {
			c.sum += t.hash(&tuple{values: text})
		}
		row := scannedRow{values: t.decodeExactly(text), key: texts(text[len(t.columns):])}
		if row.values == nil {
			row.text = cloneValues(text)
		}
		if err := yield(row, memoryOf(text)); err != nil {
			return err
		}
	}
	_, err := rows.Close()
	return err
}

// decodeExactly is like decode, but never replaces a value or adds a warning. It returns nil if any value fails.
func (t *table) decodeExactly(text [][]byte) []any {
	row := make([]any, len(t.columns))
	for i := range t.columns {
		var err error
		if c := &t.columns[i]; text[i] == nil || c.decode == nil {
			row[i] = c.missing
		} else if row[i], err = c.decode(text[i]); err != nil {
			return nil
		}
	}
	return row
}

// byName arranges a row of a user's query like the table's columns.
func byName(rel relation, rows *pgconn.ResultReader) [][]byte {
	values := make([][]byte, len(rel.columns))
	for i, field := range rows.FieldDescriptions() {
		if j := rel.column(field.Name); j >= 0 {
			values[j] = rows.Values()[i]
		}
	}
	return values
}

// add emits the rows that were held back, which are evidently not the snapshot's last, and holds the new row.
func (c *tableScan) add(ctx context.Context, row scannedRow) (err error) {
	s := c.snapshot
	c.rows++
	if c.rows%progressRows == 0 {
		s.progress("snapshot of " + c.table.qualified)
	}
	if row.values == nil {
		if row.values, err = c.table.decode(&tuple{values: row.text}); err != nil {
			return s.reject(c.reading.id, fmt.Sprintf("row %d of the snapshot of %s", c.rows, c.reading.id), err)
		}
	}
	err = s.releaseEnded(ctx, false)
	if err == nil && c.held.values != nil {
		err = c.release(ctx, false, false)
	}
	c.held = row
	return err
}

// end is called after the table's last row. That row stays held until it is known whether it is also the snapshot's
// last.
func (c *tableScan) end(ctx context.Context) error {
	s := c.snapshot
	if c.held.values == nil {
		s.position.finishTable(c.reading.source())
	} else if err := s.releaseEnded(ctx, false); err != nil {
		return err
	} else {
		s.ended = c
	}
	if c.summed && s.keepsChecksum(c.reading) { // other tables may have reached the limit meanwhile
		s.setChecksum(c.table.qualified, c.sum)
	}
	if c.readsAllRows() {
		s.emitter.Warnings.EndRead(c.reading.id)
	}
	return nil
}

// abandon ends a reading that has failed. It returns nil if the snapshot can go on without the table.
func (s *snapshot) abandon(r reading, cause error) error {
	if err := s.suspendAt(r.id, cause); err != nil {
		return fmt.Errorf("snapshot of %s: %w", r.id, err)
	}
	s.position.finishTable(r.source())
	return nil
}

// releaseEnded emits the last row of a table that has been read, if there is one.
func (s *snapshot) releaseEnded(ctx context.Context, last bool) error {
	c := s.ended
	if c == nil {
		return nil
	}
	s.ended = nil
	return c.release(ctx, true, last)
}

// release emits the held row.
func (c *tableScan) release(ctx context.Context, lastInTable, last bool) error {
	s := c.snapshot
	o := &s.position
	mark := cdc.SnapshotMark(o.rows == 0, !c.begun, lastInTable, last)
	// Consecutive rows with the same marker share one source block.
	if c.source == nil || c.source.Values[sourceSnapshot] != mark {
		s.source.values[sourceSnapshot] = mark
		c.source = s.source.at(c.table.namespace, c.table.name, 0, o.lsn)
	}

	// Update the position first, because the record's offset must already include this row.
	c.begun = true
	o.rows++
	o.setBookmark(bookmark{c.reading.source(), c.query.order, c.held.key})
	if lastInTable {
		o.topicMap = o.topicMap.read(c.reading)
		o.finishTable(c.reading.source())
	}
	if last {
		*o = o.completed()
	}
	s.change.Table = c.table.Table
	s.change.After = c.held.values
	s.change.Source = c.source
	return s.emitter.Change(ctx, &s.change)
}

// A bookmark is the last emitted row of a table that a snapshot has begun and not finished.
type bookmark struct {
	Table uint32   `json:"table"`
	Order string   `json:"order"` // identifies the sort key
	After []string `json:"after"`
}

// bookmarks returns a new slice with the bookmarks of an offset in a snapshot.
func (o *offset) bookmarks() []bookmark {
	all := slices.Clone(o.snapshot.others)
	if o.snapshot.table != 0 {
		all = append(all, bookmark{o.snapshot.table, o.snapshot.order, o.after})
	}
	return all
}

func (o *offset) bookmark(table uint32) (_ bookmark, found bool) {
	for _, b := range o.bookmarks() {
		if b.Table == table {
			return b, true
		}
	}
	return bookmark{}, false
}

// dropBookmark removes a table's bookmark. It replaces o.snapshot with a copy, because earlier offsets share the old
// value.
func (o *offset) dropBookmark(table uint32) {
	others := slices.DeleteFunc(o.bookmarks(), func(b bookmark) bool { return b.Table == table })
	o.snapshot = &snapshotProgress{done: o.snapshot.done, added: o.snapshot.added, others: others}
	o.after = nil
}

func (o *offset) setBookmark(b bookmark) {
	if o.snapshot.table != b.Table || o.snapshot.order != b.Order {
		o.dropBookmark(b.Table)
		o.snapshot.table = b.Table
		o.snapshot.order = b.Order
	}
	o.after = b.After
}

func (o *offset) finishTable(table uint32) {
	o.dropBookmark(table)
	o.snapshot.done = withTable(o.snapshot.done, table)
}
