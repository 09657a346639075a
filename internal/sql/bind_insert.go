package sql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file decides where the values of an INSERT go. After CREATE TABLE orders (id int, total numeric), the name
// orders means the table, and no longer its topic. INSERT INTO orders VALUES (1, '9.50') fills the table's columns by
// position, and converts the literal to numeric. An INSERT into a plain topic instead writes each column as a field
// under the name that the query gives it. table_insert.go converts the rows when the statement runs.

// OnlyPlainJSON is the reason why a persistent INSERT cannot write with a schema, and the remedy.
const OnlyPlainJSON = "a persistent INSERT writes only JSON without a schema; " +
	"run it without --follow, or write to another topic"

// destination describes the columns that an INSERT or an UPDATE writes.
type destination struct {
	values *syntax.Query // the statement's VALUES, or nil
	names  []syntax.Name // of the columns of the statement's query
	types  []value.Type  // for each name; unknown for a field without a type
	// table is the declared table that gets the rows. It is nil for a plain topic, whose types come from a sample of
	// its records, and only serve to type the statement's parameters.
	table *Table
	// byName means that the query's own names choose the table's columns; see resolveDestination.
	byName bool
	// assigned has the type of the column of each expression in SET.
	assigned map[*syntax.Expr]value.Type
}

// destinationOf returns nil if the rows are written to a topic under the names that the statement gives them.
func (b *binder) destinationOf(ctx context.Context, s syntax.Statement, o Options) *destination {
	if !s.Kind.ChangesRows() {
		return nil
	}
	topics, err := b.topics()
	if err != nil {
		return nil // binding reports it
	}
	tables, err := b.tables()
	if err != nil {
		b.err = err
		return nil
	}
	hasValues := s.Query.Values != nil && !b.persistent
	asTopic := named(topics, s.Name, func(topic string) string { return topic })
	asTable := named(tables, s.Name, func(t Table) string { return t.Name })
	isDeclared := len(asTable) == 1 && asTable[0].isDeclared() && slices.Contains(topics, asTable[0].Topic)
	if isDeclared && asTable[0].HasSchema {
		b.topicWithSchema = asTable[0].Topic
	}
	switch {
	case len(asTable) == 1 && (asTable[0].Statement != "" || asTable[0].View && s.Kind != syntax.Insert):
		b.failAs(sqlstate.WrongObjectType, s.Name.Span, "cannot %s %q: it is a view", verbOf(s.Kind), asTable[0].Name)
	case s.Kind != syntax.Insert && isDeclared:
		return b.changedTable(s, asTable[0])
	case s.Kind != syntax.Insert:
		b.topicNamed(s.Name, topics)
		b.failUnsupported(s.Name.Span, "cannot %s %q: it is a topic, and only a declared table with a primary key "+
			"has rows that can change", verbOf(s.Kind), s.Name.Text)
	case b.persistent && b.topicWithSchema != "":
		b.failAs(sqlstate.FeatureNotSupported, s.Name.Span, "table %q has a format with a schema, but %s",
			asTable[0].Name, OnlyPlainJSON)
	case b.persistent && isDeclared && asTable[0].hasNotNull(): // one NULL would stop the query for good
		b.failLive(s.Name.Span, "INSERT into a table with NOT NULL is not supported")
	case isDeclared:
		return b.tableDestination(s, asTable[0], o.Warn)
	case hasValues && len(asTopic) == 1 && o.Session.Typed && o.Catalog != nil:
		// A client of the PostgreSQL protocol needs types for the parameters in VALUES ($1, $2).
		return b.sampledDestination(ctx, s, asTopic[0], o.Catalog)
	}
	return nil
}

// isDeclared reports whether t is a declared table, and not a view.
func (t Table) isDeclared() bool {
	return t.InferredColumns || slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return c.Type != "" })
}

// tableDestination matches the statement's list of columns with a declared table. Without a list, it takes all columns.
func (b *binder) tableDestination(s syntax.Statement, t Table, warn func(string)) *destination {
	t, err := b.current(t)
	if err != nil {
		b.fail(s.Name.Span, "%v", err)
		return nil
	}
	d := &destination{values: s.Query, table: &t}
	names := s.Columns
	if names == nil {
		names = each(t.Columns, func(c TableColumn) syntax.Name {
			return syntax.Name{Span: s.Name.Span, Text: c.Name, Quoted: true}
		})
	}
	var undeclared []string
	for _, name := range names {
		var typ value.Type
		if found := named(t.Columns, name, func(c TableColumn) string { return c.Name }); len(found) > 0 {
			name.Text = found[0].Name
			typ, _ = value.ParseType(found[0].Type) // checkSupported has accepted it
		} else if !isWritablePseudo(name.Text) {
			undeclared = append(undeclared, name.Text)
		}
		d.names = append(d.names, name)
		d.types = append(d.types, typ)
	}

	switch {
	case t.Format == FormatDebezium && len(undeclared) > 0:
		return nil // the statement writes whole change events, whose fields are not the table's columns
	case t.Format == FormatDebezium:
		b.failAs(sqlstate.FeatureNotSupported, s.Name.Span, "cannot insert into %q: its records are change events",
			t.Name)
	case len(undeclared) > 0 && warn != nil:
		warn(fmt.Sprintf("table %s has no column %s; the records get that field, but the table does not show it",
			t.Name, syntax.Printable(syntax.Quote(undeclared[0]))))
	}
	return d
}

// sampledDestination uses the columns that the system catalogs show for a topic.
func (b *binder) sampledDestination(
	ctx context.Context, s syntax.Statement, topic string, catalog Catalog,
) *destination {
	sampled, err := catalog.Sample(ctx, topic)
	if s.Columns == nil && (err != nil || len(sampled) == 0) {
		b.failAs(sqlstate.UndefinedColumn, s.Name.Span,
			"topic %q has no columns that you can read; name them, as in INSERT INTO name (id, total) VALUES (…)",
			topic)
	}
	d := &destination{values: s.Query, names: s.Columns}
	typeOf := map[string]value.Type{}
	for _, c := range sampled {
		typeOf[c.Name] = c.Type
		if s.Columns == nil {
			d.names = append(d.names, syntax.Name{Span: s.Name.Span, Text: c.Name})
		}
	}
	d.types = each(d.names, func(name syntax.Name) value.Type { return typeOf[name.Text] })
	return d
}

// resolveDestination decides whether a table takes the columns of INSERT … SELECT without a list of columns by their
// positions, as in PostgreSQL, or by their names, as a topic does.
func (b *binder) resolveDestination(s syntax.Statement, outputs []output) {
	d := b.destination
	if d == nil || d.table == nil || s.Kind != syntax.Insert || s.Columns != nil || s.Query.Values != nil {
		return
	}
	// A * and columns such as _key describe a record, whose fields have no positions.
	isField := func(o output) bool { return o.star || isWritablePseudo(o.name) }
	if len(outputs) > len(d.names) || slices.ContainsFunc(outputs, isField) {
		d.byName = true
		return
	}

	inPlace := true  // names and positions agree
	allNamed := true // the names alone say where each value belongs
	allFit := true   // PostgreSQL would accept the types by position
	for i, o := range outputs {
		names := func(n syntax.Name) bool { return strings.EqualFold(n.Text, o.name) }
		inPlace = inPlace && names(d.names[i])
		allNamed = allNamed && slices.ContainsFunc(d.names, names) &&
			!slices.ContainsFunc(outputs[:i], func(other output) bool { return other.name == o.name })
		allFit = allFit && o.col.typ.Known() && o.col.typ.Kind.Class() == d.types[i].Kind.Class()
	}
	// The two readings conflict only if the query has the table's names in another order, as in SELECT b, a. If the
	// types also fit by position, either choice could silently swap the values. If they do not, the names decide.
	switch {
	case inPlace || !allNamed:
	case allFit:
		b.failAs(sqlstate.AmbiguousColumn, s.Name.Span, "ambiguous INSERT: the query has the names of the table's "+
			"columns at other positions; list the columns, as in INSERT INTO name (a, b) SELECT …")
	default:
		d.byName = true
	}
}

// columnNames returns the names of the first columns of an INSERT's query. As in PostgreSQL, a statement without a
// list of columns may have fewer values than its table has columns.
func (b *binder) columnNames(s syntax.Statement, outputs []output) []syntax.Name {
	d := b.destination
	switch {
	case d == nil:
		return s.Columns
	case d.byName:
		for i, o := range outputs {
			found := named(d.names, syntax.Name{Text: o.name}, func(n syntax.Name) string { return n.Text })
			if len(found) > 0 && !o.star {
				outputs[i].name = found[0].Text
				clear(b.outputIndexes)
			}
		}
		return nil
	case len(outputs) > len(d.names) && (d.table != nil || s.Columns == nil):
		b.fail(s.Name.Span, "INSERT has more values than columns: %d and %d", len(outputs), len(d.names))
	case s.Columns == nil:
		return d.names[:len(outputs)]
	}
	return d.names
}

// assigned gives a literal or a parameter in a column of VALUES the type of its destination.
func (b *binder) assigned(e *expr, values *syntax.Query, column int) *expr {
	d := b.destination
	// A VALUES list inside a subquery does not fill the destination's columns.
	if d == nil || d.values != values || column >= len(d.types) {
		return e
	}
	return b.assignedAs(e, d.types[column])
}

// assignedItem is assigned for an item of a select list, which may come from SET.
func (b *binder) assignedItem(e *expr, written *syntax.Expr) *expr {
	if d := b.destination; d != nil && d.assigned[written].Known() {
		return b.assignedAs(e, d.assigned[written])
	}
	return e
}

func (b *binder) assignedAs(e *expr, to value.Type) *expr {
	b.noteParamType(e, to)
	isJSON := to.Known() && to.Kind == value.Null
	switch {
	case b.destination.table == nil:
		return e
	case !isJSON || !e.isLiteral() || e.val.IsNull():
		return b.coerce(e, to)
	}
	// For a JSON column, coerce would take invalid JSON as a string. An INSERT must reject it.
	parsed, ok := value.ParseDocument(e.val.S, to)
	if !ok {
		return b.failAs(sqlstate.InvalidTextRepresentation, e.span, "invalid %s %.60q", to, e.val.S)
	}
	json := constant(parsed, e.span)
	json.typ = to
	return json
}
