package mysql

import (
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

// reportRows is how many rows a snapshot reads between two reports.
const reportRows = 1000

// reader emits the records of a snapshot. It holds each back until it has the next, because the last
// one of a table and of all are marked.
type reader struct {
	*task
	view        *view
	source      sourceBlock
	filters     string
	done, total int64 // rows

	definition *ddl.Change // held back
	row        heldRow
}

// heldRow is a row that has been read but not emitted.
type heldRow struct {
	table               *table // nil if there is none
	values              []any
	cursor              *cursor
	first, firstInTable bool
}

func (t *task) newReader(v *view) *reader {
	r := &reader{task: t, view: v, source: t.newSourceBlock(v.at, cdc.SnapshotTrue), filters: t.filterHash()}
	r.source.setTime(v.at.seconds * 1e6)
	return r
}

func (r *reader) addDefinition(ctx context.Context, c ddl.Change) error {
	err := r.flush(ctx, false)
	r.definition = &c
	return err
}

// flush emits the record that is held back.
func (r *reader) flush(ctx context.Context, last bool) error {
	after := r.position
	if last {
		after.snapshot = false
		after.cursor = nil
	}
	if c := r.definition; c != nil {
		r.definition = nil
		r.source.values[sourceSnapshot] = cdc.SnapshotMark(false, false, false, last)
		return r.emitChange(ctx, *c, r.source.of(c.ID.Namespace, tableNames(*c, []ddl.Change{*c})), r.moveTo(after))
	}
	row := r.row
	r.row = (heldRow{})
	if row.table == nil {
		if last {
			r.advance(after)
		}
		return nil
	}
	if err := r.anchor(ctx); err != nil {
		return err
	}
	if !last {
		after.cursor = row.cursor
	}
	r.source.values[sourceSnapshot] = cdc.SnapshotMark(row.first, row.firstInTable, row.cursor.done, last)
	return r.emitter.Change(ctx, &cdc.Change{
		Table:    row.table.Table,
		Op:       cdc.Read,
		After:    row.values,
		Source:   r.source.of(row.table.database, row.table.name),
		Position: func(cdc.Step) connect.Position { return r.moveTo(after) },
	})
}

// finish reads the rows after the position's cursor, and completes the snapshot.
func (r *reader) finish(ctx context.Context) error {
	from := r.position.cursor
	tables := slices.DeleteFunc(slices.Clone(r.view.tables), func(l listedTable) bool {
		if from != nil && from.table.Name != "" &&
			(r.compareTables(l.id, from.table) < 0 || l.id == from.table && from.done) {
			return true
		}
		return !r.snapshots(l.id)
	})
	slices.SortFunc(tables, func(a, b listedTable) int { return r.compareTables(a.id, b.id) })
	for _, l := range tables {
		r.total += l.rows
	}
	for i, l := range tables {
		if r.catalog.Table(l.id) == nil && r.mode != "initial_only" { // the stream gets its definition and its rows
			continue
		}
		err := r.hold(ctx, l)
		if err == nil {
			err = r.readTable(ctx, l.id, from, i == 0 && from == nil)
		}
		if err == nil {
			continue
		}
		if err := r.suspend(l.id, fmt.Errorf("snapshot of %s: %w", l.id, err)); err != nil {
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
	return retry.Sleep(ctx, r.cfg.Millis("streaming.delay.ms"))
}

// hold keeps a table from being altered, and checks that it is the one that the view listed. MySQL
// would let the view read a table that has taken its name, such as a copy that was incomplete then.
func (r *reader) hold(ctx context.Context, l listedTable) error {
	if err := r.view.conn.exec("SELECT 1 FROM " + ddl.QuoteTable(l.id) + " LIMIT 0"); err != nil && !isDenied(err) { // readTable reports a denial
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
		"the table was replaced or altered after the snapshot started; the snapshot continues when the task restarts",
	)
}

// scan is the reading of one table.
type scan struct {
	table   *table
	query   string
	columns []int  // of the table, for each of the result; -1 for one that is not used
	order   string // the primary key's columns; empty if the scan cannot resume
	key     []int  // their positions in the result
}

func (r *reader) readTable(ctx context.Context, id cdc.TableID, from *cursor, first bool) error {
	s, err := r.plan(id, from)
	if err != nil {
		return err
	}
	rows := 0
	report := func() {
		r.report(connect.Progress{
			Activity: "snapshot of " + id.String(),
			Done:     r.done,
			Total:    max(r.total, r.done),
			Unit:     "rows",
		})
	}
	report()
	readsAllRows := r.SelectOverride(id) == ""
	switch resumes := from != nil && from.table == id; {
	case !readsAllRows:
	case !resumes:
		r.emitter.Warnings.BeginRead(id)
	case s.table.Key == nil: // it starts again from its first row, and no key would replace the earlier records
		if err := r.emitTruncate(ctx, id, r.source.of(s.table.database, s.table.name)); err != nil {
			return err
		}
	}

	var failure error // of a callback, which the library would wrap
	var result mysql.Result
	err = r.view.conn.client.ExecuteSelectStreaming(s.query, &result, func(values []mysql.FieldValue) error {
		if rows == 0 {
			if failure = s.bind(result.Fields); failure != nil {
				return failure
			}
		}
		failure = r.addRow(ctx, s, values, heldRow{
			table:        s.table,
			first:        first && rows == 0,
			firstInTable: rows == 0 && (from == nil || from.table != id),
		})
		rows = rows + 1
		r.done = r.done + 1
		if rows%reportRows == 0 {
			report()
		}
		return failure
	}, nil)
	switch {
	case failure != nil:
		return failure
	case isDenied(err):
		return fmt.Errorf("%w; run: GRANT SELECT ON %s TO %s;", err, ddl.QuoteTable(id), r.view.conn.account())
	case err == nil && r.row.table == s.table:
		r.row.cursor.done = true
	}
	if err == nil && readsAllRows {
		r.emitter.Warnings.EndRead(id)
	}
	report() // with the warnings of the last rows
	return r.view.conn.explain(err)
}

func (r *reader) addRow(ctx context.Context, s *scan, values []mysql.FieldValue, row heldRow) error {
	row.values = make([]any, len(s.table.fields))
	row.cursor = &cursor{table: s.table.ID, columns: s.order, filters: r.filters}
	for n, i := range s.columns {
		if i < 0 {
			continue
		}
		f := s.table.fields[i]
		var err error
		if row.values[i], err = f.queried(&values[n]); err == nil {
			continue
		}
		row.values[i] = nil
		err = r.unconvertible(f, err)
		if err != nil {
			return r.reject(s.table.ID, fmt.Sprintf("row %d of the snapshot, in %s", r.done+1, s.table.ID), err)
		}
	}
	for _, n := range s.key {
		row.cursor.key = append(row.cursor.key, textOf(&values[n]))
	}
	err := r.flush(ctx, false)
	r.row = row
	return err
}

// queried converts a value of a result.
func (f *field) queried(v *mysql.FieldValue) (any, error) {
	switch {
	case v.Type == mysql.FieldValueTypeNull:
		return nil, nil
	case v.Type == mysql.FieldValueTypeString:
		return f.text(v.AsString())
	case v.Type == mysql.FieldValueTypeFloat && f.kind == kindFloat:
		if f.column.JDBCType == ddl.Float && (f.column.Scale >= 0 || f.column.Length <= 24) {
			return f.float(float64(float32(v.AsFloat64()))), nil
		}
		return f.float(v.AsFloat64()), nil
	case v.Type != mysql.FieldValueTypeFloat && f.kind <= kindBits:
		return f.rowInteger(v.AsInt64())
	}
	return f.text([]byte(textOf(v))) // an expression in snapshot.select.statement.overrides has another type
}

// bind matches the columns of the result to those of the table, by name.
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
			return fmt.Errorf(
				"the statement in snapshot.select.statement.overrides does not select the column %s, "+
					"which is NOT NULL; select it or exclude it",
				f.column.Name,
			)
		}
	}
	return nil
}

// plan returns the scan that reads a table, after the cursor if that is in it.
func (r *reader) plan(id cdc.TableID, from *cursor) (s *scan, err error) {
	definition := r.catalog.Table(id)
	if definition == nil {
		return nil, errors.New("the schema history has no definition of the table")
	}
	s = &scan{query: r.SelectOverride(id)}
	if s.table, err = r.newTable(definition, r.sourceSchema); err != nil || s.query != "" {
		return s, err
	}
	key, err := r.orderedKey(s.table)
	if err != nil {
		return nil, err
	}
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
	if from != nil && from.table == id && from.columns == s.order && len(from.key) == len(key) {
		condition, err := afterKey(key, from.key)
		if err != nil {
			return nil, fmt.Errorf("invalid ottla_snapshot in the offset: %w", err)
		}
		s.query += " WHERE " + condition
	}
	s.query += " ORDER BY " + s.order
	return s, nil
}

// orderedKey returns the columns of the primary key, if its index returns the rows in an order that a
// comparison with their text reproduces.
func (r *reader) orderedKey(t *table) (key []*field, err error) {
	const (
		keyName      = 2
		columnName   = 4
		direction    = 5
		prefixLength = 7
	)
	parts, err := r.view.conn.query("SHOW INDEX FROM " + ddl.QuoteTable(t.ID))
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

// afterKey returns the condition for the rows after a key. MySQL uses an index only for this form of it.
func afterKey(key []*field, values []string) (string, error) {
	var alternatives []string
	equal := ""
	for i, f := range key {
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
