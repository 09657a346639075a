package mysql

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file reads and emits the rows of the initial snapshot, from the consistent view that snapshot.go has opened.
//
// Each table is read by one streaming query in primary key order, and each record's offset has the key of its row
// (snapshot_cursor.go). If the task stops after the row with id 5000, the next run continues with WHERE id > 5000. A
// table without a suitable key is read again from its start. Several tables can be queried at once, on goroutines of
// cdc.RunScans, but only the task's goroutine emits records and adds warnings.

// reportRows is how many rows a snapshot reads between two reports.
const reportRows = 1000

// maxTablesAhead is the number of tables that are read as one group. It bounds the size of the offset: while one large
// table is being read, every later table that is finished adds a cursor.
const maxTablesAhead = 256

// reader emits the records of a snapshot. It holds each record back until it has the next, because source.snapshot
// marks the last record of each table and of the whole snapshot, and the very last offset must end the snapshot.
type reader struct {
	*task
	view        *view
	source      sourceBlock
	filters     string // see settings.filterHash
	done, total int64  // the rows read so far, and the estimate of all rows

	from    *cursor // where this run starts; nil at the start of the snapshot
	cursors cursors
	emitted bool // this run has emitted a row

	definition *ddl.Change // the schema change event that is held back
	ended      *scan       // a finished scan whose last row is held back
}

// scannedRow is a row that has been read but not emitted.
type scannedRow struct {
	values []any // a *mysql.FieldValue is a raw value that scan.convert has left to addRow
	cursor *cursor
}

func (t *task) newReader(v *view) *reader {
	r := &reader{task: t, view: v, source: t.newSourceBlock(v.at, cdc.SnapshotTrue), filters: t.filterHash()}
	r.source.setTime(v.at.seconds * 1e6)
	return r
}

// addDefinition emits the record that is held back, and holds the schema change event of c in its place.
func (r *reader) addDefinition(ctx context.Context, c ddl.Change) error {
	err := r.flush(ctx, false)
	r.definition = &c
	return err
}

// positionAfter returns the position for a record. The position of the last record marks the snapshot as complete. For
// any other row, the caller sets the cursor.
func (r *reader) positionAfter(last bool) offset {
	after := r.position
	if last {
		after.snapshot = false
		after.cursor = nil
	}
	return after
}

// flush emits the schema change event, or the last row of a table, that is held back. last is set at the end of the
// snapshot.
func (r *reader) flush(ctx context.Context, last bool) error {
	if c := r.definition; c != nil {
		after := r.positionAfter(last)
		r.definition = nil
		r.source.values[sourceSnapshot] = cdc.SnapshotMark(false, false, false, last)
		return r.emitChange(ctx, *c, r.source.of(c.ID.Namespace, tableNames(*c, []ddl.Change{*c})), r.moveTo(after))
	}
	if s := r.ended; s != nil {
		r.ended = nil
		return r.release(ctx, s, last)
	}
	// No record is left to carry the final offset.
	if last {
		r.advance(r.positionAfter(last))
	}
	return nil
}

// release emits the row that a scan holds.
func (r *reader) release(ctx context.Context, s *scan, last bool) error {
	if err := r.commitStart(ctx); err != nil {
		return err
	}
	after := r.positionAfter(last)
	if !last {
		after.cursor = r.cursors.set(s.held.cursor)
	}
	mark := cdc.SnapshotMark(s.mayBeFirst && !r.emitted, !s.begun, s.held.cursor.done, last)
	// The rows of a table share one source block for as long as the mark stays the same.
	if s.source == nil || s.source.Values[sourceSnapshot] != mark {
		r.source.values[sourceSnapshot] = mark
		s.source = r.source.of(s.table.database, s.table.name)
	}
	s.begun = true
	r.emitted = true
	return r.emitter.Change(ctx, &cdc.Change{
		Table:    s.table.Table,
		Op:       cdc.Read,
		After:    s.held.values,
		Source:   s.source,
		Position: func(cdc.Step) connect.Position { return r.moveTo(after) },
	})
}

// unfinished returns the tables that have rows after the position's cursor, in order, and sets up their cursors.
func (r *reader) unfinished() (tables []listedTable) {
	r.from = r.position.cursor
	r.cursors = cursors{passed: &cursor{filters: r.filters}, byTable: map[cdc.TableID]*cursor{}}
	byOrder := func(a, b listedTable) int { return r.compareTables(a.id, b.id) }
	for _, l := range slices.SortedFunc(slices.Values(r.view.tables), byOrder) {
		if !r.snapshots(l.id) {
			continue
		}
		// The tables before the first cursor of the offset were completed by an earlier run.
		if r.from != nil && r.from.table.Name != "" && r.compareTables(l.id, r.from.table) < 0 {
			r.cursors.passed = r.endOf(l.id)
			continue
		}
		r.cursors.pending = append(r.cursors.pending, l.id)
		c := r.from.of(l.id)
		if c != nil {
			r.cursors.byTable[l.id] = c
		}
		if c == nil || !c.done {
			tables = append(tables, l)
			r.total += l.rows
		}
	}
	return tables
}

func (r *reader) endOf(id cdc.TableID) *cursor {
	return &cursor{table: id, done: true, filters: r.filters}
}

// pass marks a table as done that has no last row to carry that mark, because it is empty, is left out, or has failed
// with cause. If cause concerns only this table, pass suspends the table and returns nil, so that the snapshot
// continues.
func (r *reader) pass(id cdc.TableID, cause error) error {
	r.cursors.set(r.endOf(id))
	if cause == nil {
		return nil
	}
	return r.suspend(id, fmt.Errorf("snapshot of %s: %w", id, cause))
}

// finish reads the rows after the position's cursor, and completes the snapshot.
func (r *reader) finish(ctx context.Context) error {
	tables := r.unfinished()
	start := func(c *conn, l listedTable) (*cdc.Scan[scannedRow], error) {
		// Leave a table without a definition to the stream, which requests the definition and has the rows read
		// (table_reload.go).
		if r.catalog.Table(l.id) == nil && r.mode != "initial_only" {
			return nil, r.pass(l.id, nil)
		}
		s, err := r.begin(ctx, c, l)
		if err != nil {
			return nil, r.pass(l.id, err)
		}
		s.mayBeFirst = r.from == nil && (l.id == tables[0].id || len(r.view.others) > 0)
		return &cdc.Scan[scannedRow]{
			Read: s.read,
			Add:  func(row scannedRow) error { return r.addRow(ctx, s, row) },
			End:  func(err error) error { return r.end(ctx, s, err) },
		}, nil
	}
	var ids []cdc.TableID
	for _, l := range tables {
		ids = append(ids, l.id)
	}
	r.emitter.Repairs.BeginSnapshot(ctx, ids, nil)
	for group := range slices.Chunk(tables, maxTablesAhead) {
		if err := cdc.RunScans(ctx, r.view.conns(), group, start); err != nil {
			return err
		}
	}
	r.view.close()
	if err := r.flush(ctx, true); err != nil {
		return err
	}
	// A restart before this commit would read rows again.
	if err := r.worker.Commit(ctx); err != nil {
		return err
	}
	if err := r.emitter.Repairs.EndSnapshot(ctx); err != nil {
		return err
	}
	return retry.Sleep(ctx, r.cfg.Millis("streaming.delay.ms"))
}

// hold takes the metadata lock that keeps a table from being altered, and checks that the name still belongs to the
// table that the view listed. MySQL would let the view read another table that has taken the name since, such as the
// copy of an online migration that was still incomplete when the view was opened.
func (r *reader) hold(ctx context.Context, reading *conn, l listedTable) error {
	// A missing privilege is left to scan.read, which reports it with the remedy.
	if err := reading.exec("SELECT 1 FROM " + ddl.QuoteTable(l.id) + " LIMIT 0"); err != nil && !isDenied(err) {
		return err
	}
	c, err := r.session(ctx) // outside of the view's transaction
	if err != nil {
		return err
	}
	if same, err := c.stillHas(l); same || err != nil {
		return err
	}
	return errors.New(
		"the table was replaced or altered after the snapshot started; the snapshot continues when the task restarts")
}

// scan is the state of the query that reads one table.
type scan struct {
	conn    *conn
	filters string // as in cursor
	table   *table
	query   string
	columns []int  // for each column of the result, its index in the table, or -1 if it is not used
	order   string // the primary key's columns; empty if the scan cannot resume
	key     []int  // their positions in the result

	// The remaining fields belong to the task's goroutine.
	held       scannedRow // the row that is held back; its cursor is nil if there is none
	begun      bool       // a record of the table has been emitted, by this or an earlier run
	mayBeFirst bool       // its first row can be marked as the snapshot's first
	source     *connect.Struct
}

func (r *reader) reportTable(id cdc.TableID) {
	p := connect.Progress{Activity: "snapshot of " + id.String(), Done: r.done, Unit: "rows"}
	if r.total >= r.done { // a total that has turned out too low would show a snapshot as complete
		p.Total = r.total
	}
	r.report(p)
}

// begin prepares the reading of a table on a connection of the view.
func (r *reader) begin(ctx context.Context, c *conn, l listedTable) (*scan, error) {
	if err := r.hold(ctx, c, l); err != nil {
		return nil, err
	}
	s, err := r.plan(c, l.id, r.from.of(l.id))
	if err != nil {
		return nil, err
	}
	r.reportTable(l.id)
	// Reading all rows of a table can clear its warnings, but a custom SELECT may leave rows out.
	switch {
	case r.SelectOverride(l.id) != "":
	case !s.begun:
		r.emitter.Warnings.BeginRead(l.id)
	case s.table.Key == nil:
		// An interrupted table without a key starts again from its first row. The new records cannot replace the
		// earlier records, so a truncate event must remove them.
		r.source.values[sourceSnapshot] = cdc.SnapshotTrue
		err = r.emitTruncate(ctx, l.id, r.source.of(s.table.database, s.table.name))
	}
	return s, err
}

// read runs the query, and passes each row and its approximate size to yield. It must not use the task, which belongs
// to another goroutine.
func (s *scan) read(ctx context.Context, yield func(scannedRow, int) error) error {
	// The library's query takes no context, so closing the socket is the way to cancel it.
	defer context.AfterFunc(ctx, func() { _ = s.conn.socket.Close() })()
	// Convert with copies of the fields that return an error where the originals would add a warning to the task.
	fields := make([]field, len(s.table.fields))
	for i, f := range s.table.fields {
		fields[i] = *f
		fields[i].exactOnly = true
	}
	var failure error // the callback's own error, which the library would wrap
	var result mysql.Result
	err := s.conn.client.ExecuteSelectStreaming(s.query, &result, func(values []mysql.FieldValue) error {
		if s.columns == nil {
			failure = s.bind(result.Fields)
		}
		if failure == nil {
			failure = yield(s.convert(fields, values))
		}
		return failure
	}, nil)
	switch {
	case failure != nil:
		return failure
	case isDenied(err):
		return fmt.Errorf("%w; run: GRANT SELECT ON %s TO %s;", err, ddl.QuoteTable(s.table.ID), s.conn.account())
	}
	return s.conn.explain(err)
}

func (s *scan) convert(fields []field, values []mysql.FieldValue) (row scannedRow, size int) {
	const valueOverhead = 32
	row.values = make([]any, len(fields))
	row.cursor = &cursor{table: s.table.ID, columns: s.order, filters: s.filters}
	for n, i := range s.columns {
		if i < 0 {
			continue
		}
		v := &values[n]
		size += len(v.AsString()) + valueOverhead
		var err error
		if row.values[i], err = fields[i].queried(v); err != nil {
			// Keep a copy of the raw value, which addRow converts again on the task's goroutine.
			row.values[i] = new(mysql.NewFieldValue(v.Type, v.AsUint64(), bytes.Clone(v.AsString())))
		}
	}
	for _, n := range s.key {
		row.cursor.key = append(row.cursor.key, textOf(&values[n]))
	}
	return row, size
}

// addRow emits the records that were held back, and holds a new row.
func (r *reader) addRow(ctx context.Context, s *scan, row scannedRow) (err error) {
	r.done++
	if r.done%reportRows == 0 {
		r.reportTable(s.table.ID)
	}
	// Convert the values that scan.convert has left, since warnings may be added here.
	for i, f := range s.table.fields {
		v, isLeft := row.values[i].(*mysql.FieldValue)
		if !isLeft {
			continue
		}
		if row.values[i], err = f.queried(v); err == nil {
			continue
		}
		row.values[i] = nil
		if err := r.unconvertible(f, err); err != nil {
			return r.reject(s.table.ID, fmt.Sprintf("row %d of the snapshot, in %s", r.done, s.table.ID), err)
		}
	}
	err = r.flush(ctx, false)
	if err == nil && s.held.cursor != nil {
		err = r.release(ctx, s, false)
	}
	s.held = row
	return err
}

// end is called when the query of a table has ended, with its error in cause. The table's last row stays held until it
// is known whether it is also the last row of the snapshot.
func (r *reader) end(ctx context.Context, s *scan, cause error) (err error) {
	id := s.table.ID
	if cause != nil {
		return r.pass(id, cause)
	}
	if s.held.cursor == nil {
		err = r.pass(id, nil)
	} else {
		err = r.flush(ctx, false)
		s.held.cursor.done = true
		r.ended = s
	}
	if err == nil && r.SelectOverride(id) == "" {
		r.emitter.Warnings.EndRead(id)
	}
	r.reportTable(id) // with the warnings of the last rows
	return err
}

// queried converts a value of a query's result to its Connect value.
func (f *field) queried(v *mysql.FieldValue) (any, error) {
	switch {
	case v.Type == mysql.FieldValueTypeNull:
		return nil, nil
	case v.Type == mysql.FieldValueTypeString:
		return f.text(v.AsString())
	case v.Type == mysql.FieldValueTypeFloat && f.kind == kindFloat:
		// The query selects a single-precision column as a double. Round it to the value that the binary log would
		// have.
		if f.column.JDBCType == ddl.Float && (f.column.Scale >= 0 || f.column.Length <= 24) {
			return f.float(float64(float32(v.AsFloat64()))), nil
		}
		return f.float(v.AsFloat64()), nil
	case v.Type != mysql.FieldValueTypeFloat && f.kind <= kindBits: // an integer, a year or bits
		return f.rowInteger(v.AsInt64())
	}
	return f.text([]byte(textOf(v))) // an expression in snapshot.select.statement.overrides has another type
}

// bind matches the result's columns to the table's columns by name, because a custom SELECT can have any order.
func (s *scan) bind(fields []*mysql.Field) error {
	for _, field := range fields {
		i := s.table.definition.Index(string(field.Name))
		if i >= 0 && !s.table.fields[i].used {
			i = -1
		}
		s.columns = append(s.columns, i)
	}
	for i, f := range s.table.fields {
		if f.used && !f.schema.Optional && f.schema.Default == nil && !slices.Contains(s.columns, i) {
			return fmt.Errorf("the statement in snapshot.select.statement.overrides does not select the column %s, "+
				"which is NOT NULL; select it or exclude it", f.column.Name)
		}
	}
	return nil
}

// plan returns the scan that reads a table, after its cursor if it has one.
func (r *reader) plan(c *conn, id cdc.TableID, from *cursor) (s *scan, err error) {
	definition := r.catalog.Table(id)
	if definition == nil {
		return nil, errors.New("the schema history has no definition of the table")
	}
	s = &scan{conn: c, filters: r.filters, query: r.SelectOverride(id), begun: from != nil}
	// A custom SELECT is used as it is, and cannot resume.
	if s.table, err = r.newTable(definition, r.sourceSchema); err != nil || s.query != "" {
		return s, err
	}
	key, err := c.orderedKey(s.table)
	if err != nil {
		return nil, err
	}

	// Select the key first. The cursor needs it even if the column filters exclude it from the records.
	var selected, order []string
	for _, f := range key {
		s.key = append(s.key, len(order))
		order = append(order, ddl.Quote(f.column.Name))
	}
	selected = slices.Clone(order)
	for _, f := range s.table.fields {
		if f.used && !slices.Contains(key, f) {
			selected = append(selected, f.selection())
		}
	}
	if len(selected) == 0 {
		selected = []string{"NULL"}
	}
	s.query = "SELECT " + strings.Join(selected, ", ") + " FROM " + ddl.QuoteTable(id)
	s.order = strings.Join(order, ", ")
	if len(key) == 0 {
		return s, nil
	}
	// A stored cursor is valid only if the table still has the same key columns.
	if from != nil && from.columns == s.order && len(from.key) == len(key) {
		condition, err := afterKey(key, from.key)
		if err != nil {
			return nil, fmt.Errorf("invalid ottla_snapshot in the offset: %w", err)
		}
		s.query += " WHERE " + condition
	}
	s.query += " ORDER BY " + s.order
	return s, nil
}

// orderedKey returns the columns of the primary key, if a scan can resume by them: the index must return the rows in
// ascending order, and comparing a column with the text of a value must reproduce that order. Otherwise it returns nil.
func (c *conn) orderedKey(t *table) (key []*field, err error) {
	// The columns in the result of SHOW INDEX.
	const (
		keyName      = 2
		columnName   = 4
		direction    = 5
		prefixLength = 7
	)
	parts, err := c.query("SHOW INDEX FROM " + ddl.QuoteTable(t.ID))
	for _, part := range parts {
		if part[keyName] != "PRIMARY" {
			continue
		}
		i := t.definition.Index(part[columnName])
		if i < 0 || part[direction] != "A" || part[prefixLength] != "" {
			return nil, nil
		}
		f := t.fields[i]
		charset := strings.ToLower(f.column.Charset)
		// The cursor holds text as UTF-8, which must convert back to exactly the stored value.
		lossless := f.kind == kindText &&
			(strings.HasPrefix(charset, "utf") || charset == "latin1" || charset == "ascii")
		if !lossless &&
			!slices.Contains(
				[]kind{
					kindInteger, kindYear, kindDecimal, kindDate, kindTime, kindDateTime, kindTimestamp, kindBinary,
					kindAddress,
				},
				f.kind,
			) {
			return nil, nil
		}
		key = append(key, f)
	}
	return key, err
}

// afterKey returns the condition for the rows after a key, in the form a > 1 OR a = 1 AND b > 2. MySQL would not use
// the index for (a, b) > (1, 2).
func afterKey(key []*field, values []string) (string, error) {
	var alternatives []string
	equal := ""
	for i, f := range key {
		// The values come from the offset, so they enter the SQL only in hexadecimal or as parsed numbers.
		literal := fmt.Sprintf("_utf8mb4 X'%x'", values[i])
		switch f.kind {
		case kindBinary:
			literal = fmt.Sprintf("X'%x'", values[i])
		case kindInteger, kindYear, kindDecimal:
			number, err := connect.ParseDecimal(values[i])
			if err != nil {
				return "", err
			}
			literal = number.String()
		default:
		}
		name := ddl.Quote(f.column.Name)
		alternatives = append(alternatives, equal+name+" > "+literal)
		equal += name + " = " + literal + " AND "
	}
	return strings.Join(alternatives, " OR "), nil
}
