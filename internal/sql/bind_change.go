package sql

import (
	"cmp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds UPDATE, DELETE and ON CONFLICT. None of them has a step in the plan. UPDATE t SET n = n + 1 is the
// query SELECT n + 1, id, _partition, _offset FROM t, whose rows tell package session which version of which row gets
// which values. DO UPDATE is a second query, over the rows that have turned out to conflict.

// verbOf returns what a statement does to a table, for an error message.
func verbOf(kind syntax.StatementKind) string {
	return map[syntax.StatementKind]string{
		syntax.Insert: "insert into", syntax.Update: "update", syntax.Delete: "delete from",
	}[kind]
}

// hasWritableKey reports whether a table has a primary key that a writer decides, unlike one with _offset.
func (t Table) hasWritableKey() bool {
	return len(t.PrimaryKey) > 0 && !slices.ContainsFunc(t.PrimaryKey, func(name string) bool {
		return name != "_key" && t.isPseudo(TableColumn{Name: name})
	})
}

// changedTable returns the destination of an UPDATE or a DELETE.
func (b *binder) changedTable(s syntax.Statement, t Table) *destination {
	t, err := b.current(t)
	verb := verbOf(s.Kind)
	switch {
	case err != nil:
		b.fail(s.Name.Span, "%v", err)
	case b.live:
		b.failLive(s.Name.Span, "UPDATE and DELETE are not supported")
	case t.Format == FormatDebezium:
		b.failUnsupported(s.Name.Span, "cannot %s %q: its records are change events", verb, t.Name)
	case !t.hasWritableKey():
		b.failUnsupported(s.Name.Span, "cannot %s %q: it has no primary key that identifies its rows; "+
			"TRUNCATE removes all rows", verb, t.Name)
	}
	d := &destination{table: &t}
	b.assignColumns(d, s.Columns, s.Query.Select.Items)
	return d
}

// assignColumns checks the columns of SET, and notes their types in d.
func (b *binder) assignColumns(d *destination, names []syntax.Name, items []syntax.Item) {
	d.assigned = map[*syntax.Expr]value.Type{}
	var seen []string
	for i, name := range names {
		switch c, found := d.table.column(name); {
		case !found:
			b.failAs(sqlstate.UndefinedColumn, name.Span, "table %q has no column %q", d.table.Name, name.Text)
		case !d.table.isWritable(c):
			b.failUnsupported(name.Span, "cannot set the column %s", c.Name)
		case slices.Contains(seen, c.Name):
			b.fail(name.Span, "multiple assignments to the column %q", c.Name)
		default:
			seen = append(seen, c.Name)
			d.assigned[items[i].Expr], _ = value.ParseType(c.Type) // checkSupported has accepted it
		}
	}
}

// column returns the column that a name refers to.
func (t Table) column(name syntax.Name) (TableColumn, bool) {
	if found := named(t.Columns, name, func(c TableColumn) string { return c.Name }); len(found) > 0 {
		return found[0], true
	}
	return TableColumn{}, false
}

// queryOf returns the query of a statement. For UPDATE and DELETE, it adds the key and the version of each row.
func (b *binder) queryOf(s syntax.Statement) *syntax.Query {
	if s.Kind != syntax.Update && s.Kind != syntax.Delete || b.destination == nil {
		return s.Query
	}
	rows := *s.Query.Select
	rows.Items = slices.Clone(rows.Items)
	for _, name := range slices.Concat(b.destination.table.PrimaryKey, []string{"_partition", "_offset"}) {
		rows.Items = append(rows.Items, columnItem(cmp.Or(s.Alias, s.Name), name))
	}
	return &syntax.Query{Span: s.Query.Span, Select: &rows}
}

func columnItem(table syntax.Name, column string) syntax.Item {
	return syntax.Item{Expr: &syntax.Expr{
		Span: table.Span,
		Kind: syntax.Member,
		Name: syntax.Name{Span: table.Span, Text: column, Quoted: true},
		Args: []*syntax.Expr{{Span: table.Span, Kind: syntax.Column, Name: table}},
	}}
}

// bindTarget checks the options and the columns of a statement that writes, and finds its topic.
func (q *Query) bindTarget(b *binder, s syntax.Statement, outputs []output) {
	q.Target = s.Name.Text
	q.Settings = b.settings(s.Options, q.options.Grace, q.options.Idle)
	b.resolveDestination(s, outputs)
	b.rejectWholeValues(s)
	if s.Kind != syntax.Update && s.Kind != syntax.Delete {
		b.checkWritable(s, b.rename(outputs, b.columnNames(s, outputs)))
	}
	if b.destination != nil && b.destination.table != nil {
		q.into = b.destination.table
		q.Target = q.into.Topic
	} else if s.Kind == syntax.Insert && b.err == nil {
		var all []string
		all, b.err = b.topics()
		q.Target = b.topicNamed(s.Name, all)
	}
	q.TargetHasSchema = q.Target != "" && q.Target == b.topicWithSchema
	if s.Kind == syntax.Insert {
		b.checkWholeValue(s, outputs)
	}
	if s.Conflict != nil && b.err == nil {
		b.checkConflict(s, q.into)
	}
}

// checkWholeValue rejects an INSERT that has fields beside _value.
func (b *binder) checkWholeValue(s syntax.Statement, outputs []output) {
	isValue := func(o output) bool { return !o.star && o.name == TextColumn }
	isField := func(o output) bool { return o.star || !isWritablePseudo(o.name) }
	if slices.ContainsFunc(outputs, isValue) && slices.ContainsFunc(outputs, isField) && b.destination == nil {
		b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
			"the column _value is the record's whole value, which leaves no room for other fields; give it an alias")
	}
}

// checkConflict checks ON CONFLICT. t is nil for a plain topic.
func (b *binder) checkConflict(s syntax.Statement, t *Table) {
	c := s.Conflict
	switch {
	case b.persistent:
		b.failLive(c.Span, "ON CONFLICT is not supported: each row replaces the row with its key")
	case c.Constraint.Text != "":
		if t == nil || !t.hasWritableKey() || !strings.EqualFold(c.Constraint.Text, t.Name+"_pkey") {
			b.failAs(sqlstate.UndefinedObject, c.Constraint.Span,
				"unknown constraint %q; write the columns of the primary key instead", c.Constraint.Text)
		}
	case c.Key != nil:
		if t == nil || !t.hasWritableKey() || !slices.Equal(
			slices.Sorted(slices.Values(b.keyColumns(*t, c.Key))), slices.Sorted(slices.Values(t.PrimaryKey))) {
			b.failAs(sqlstate.InvalidColumnReference, c.Span, "the columns of ON CONFLICT are not the primary key")
		}
	}
	// This binding is only for the errors and the types of the parameters. Query.Resolve binds the clause again.
	if c.Update != nil && b.err == nil {
		b.query(b.conflictQuery(s, t, nil), nil)
	}
}

// conflicts are the rows that DO UPDATE reads.
type conflicts struct {
	from  *syntax.Table // stands for them in the query
	name  syntax.Name   // of the existing rows
	table *Table
	rows  []value.Row // the columns of an existing row, followed by those of the proposed row
	node  *valuesList // once it is bound
}

// positionColumn is the index of a row among conflicts.rows. No unquoted name can refer to it.
const positionColumn = "conflict position"

// conflictQuery returns the query of DO UPDATE, which has the new values and then the position of each row to update.
func (b *binder) conflictQuery(s syntax.Statement, t *Table, rows []value.Row) *syntax.Query {
	c := s.Conflict
	b.conflicts = &conflicts{from: &syntax.Table{Span: c.Span}, name: cmp.Or(s.Alias, s.Name), table: t, rows: rows}
	b.assignColumns(b.destination, c.Columns, c.Update.Items)
	update := *c.Update
	update.From = b.conflicts.from
	update.Items = append(slices.Clone(update.Items), columnItem(b.conflicts.name, positionColumn))
	return &syntax.Query{Span: c.Span, Select: &update}
}

// conflictingRows binds the FROM of conflictQuery.
func (b *binder) conflictingRows() (node, scope) {
	c := b.conflicts
	n := &valuesList{base: b.base(c.from.Span), input: &single{}}
	s := scope{{name: c.name.Text}, {name: "excluded"}}
	for i := range s {
		for _, column := range c.table.Columns {
			typ, _ := value.ParseType(column.Type) // checkSupported has accepted it
			cells := each(c.rows, func(row value.Row) value.Value { return row[len(n.columns)] })
			s[i].outputs = append(s[i].outputs, output{name: column.Name, col: n.addColumn(typ, cells)})
		}
	}
	positions := make([]value.Value, len(c.rows))
	for i := range positions {
		positions[i] = value.Int(int64(i))
	}
	n.position = n.addColumn(value.TypeBigint(), positions)
	s[0].hidden = []output{{name: positionColumn, col: n.position}}
	c.node = n
	return n, s
}

// finishChange is the part of Query.finish for a statement that changes rows.
func (q *Query) finishChange(b *binder, s syntax.Statement) {
	q.change = s
	q.copiesValues = s.Kind == syntax.Insert && q.hasWholeValues()
	for _, scan := range q.scans {
		scan.copies = q.copiesValues
	}
	if q.into == nil || q.Persistent { // a runner converts the rows of a persistent query; see storedInto
		return
	}
	q.options.Strict = true // a value that cannot be computed must not be stored as NULL
	if s.Kind == syntax.Insert {
		q.assignment = newAssignment(q.into, q.Columns, b.zone)
		q.Columns = q.assignment.columns
	}
}

// hasWholeValues reports whether the value of a record can be something else than an object with the query's columns.
// Beside other fields and other tables, a * that is NULL may come from an outer join, and not from a tombstone.
func (q *Query) hasWholeValues() bool {
	values := slices.DeleteFunc(slices.Clone(q.Columns), func(c Column) bool { return isRecordColumn(c.Name) })
	if len(values) == 1 && values[0].Name == TextColumn {
		return true
	}
	hasStar := slices.ContainsFunc(values, func(c Column) bool { return c.Star })
	return hasStar && (len(values) == 1 || len(q.scans) == 1)
}

// storedInto returns project.into for the last step of the plan.
func (q *Query) storedInto() *Table {
	if t := q.into; t != nil && q.Persistent {
		return &Table{Topic: t.Topic, Columns: t.Columns, PrimaryKey: t.PrimaryKey, InferredColumns: t.InferredColumns}
	}
	return nil
}

// Encoder returns the encoder for the rows of an INSERT.
func (q *Query) Encoder() *Encoder { return insertEncoder(q.Columns, q.assignment, q.copiesValues) }

// insertEncoder returns the encoder for rows with these columns or, if a is not nil, for the rows that a converts.
func insertEncoder(columns []Column, a *assignment, copiesValues bool) *Encoder {
	if a != nil {
		a.copiesTombstones = copiesValues
		columns = a.columns
	}
	e := NewEncoder(columns)
	e.copiesKeys = a == nil // a table's key has the text of its columns
	if a != nil || copiesValues {
		e.keepValues()
	}
	return e
}
