package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file expands the name of a declared table or a materialized view into plan nodes. For CREATE TABLE orders (id
// int PRIMARY KEY, total numeric), FROM orders becomes a scan of the topic, a projection with the two typed columns,
// and a latest node that keeps the last version of each id. Hidden columns of the scan tell that node whether a record
// is an upsert or a delete. Without a key, every record is a row, and there is no latest node.

// The pseudo-columns of a table's scan. A query cannot name them.
const (
	// deletedColumn is true for a record that removes rows.
	deletedColumn = "_deleted"
	// eventColumn is the engine.TableEvent of a record, in its stored form.
	eventColumn = "_event"
	// faultColumn is NULL unless something is wrong with the record; see faultValue.
	faultColumn = "_fault"
)

// table binds a view or a declared table: a scan, a projection and, if rows have a key, a step that keeps the
// latest row of each.
func (b *binder) table(t Table, name syntax.Name) (node, relation) {
	t, err := b.current(t)
	if err != nil {
		b.fail(name.Span, "%v", err)
		return &single{}, relation{}
	}
	for _, text := range t.Doubts {
		b.doubt(text)
	}
	s := newScan(b.base(name.Span), t.Topic)
	s.view = t.View
	s.tableID = t.ID
	s.emptied = t.Start
	s.shown = t.Shown
	p := &project{base: b.base(name.Span), input: s}
	r := relation{name: name.Text, scan: s}
	if !t.Keyed && len(t.PrimaryKey) > 0 {
		s.table = t.rowFormat()
		if b.live { // any other query has the columns of the newest record that it reads
			s.table.fixColumns(t.columnsTime)
		}
		// If retention has deleted change events, rows are missing. That is an error unless the table is declared
		// partial.
		s.whole = t.Format == FormatDebezium && !t.Partial
	}

	var keys []*expr
	for _, c := range t.Columns {
		// Only the columns of a declared table have a Type, so this is a column of a view.
		if c.Type == "" {
			col := viewColumn(s, t, c)
			col.rule = t.ruleOf(c.Name)
			r.outputs = append(r.outputs, output{c.Name, col, c.Star})
			continue
		}
		col := p.compute(b.declaredColumn(s, t, c))
		col.extended = c.Name == DocumentColumn && s.table.isCollection()
		col.rule = t.ruleOf(c.Name)
		r.outputs = append(r.outputs, output{c.Name, col, false})
		if slices.Contains(t.PrimaryKey, c.Name) {
			keys = append(keys, ref(col, name.Span))
		}
	}
	if i := slices.IndexFunc(r.outputs, func(o output) bool { return o.star }); i >= 0 {
		r.outputs = r.outputs[i : i+1] // the named columns are among its fields
	}
	// Keyed marks a view whose rows change. Its Kafka key identifies a row, even if the view does not select the key.
	if t.Keyed {
		keys = []*expr{ref(s.pseudoColumn("_key"), name.Span)}
	}
	s.upserts = len(keys) > 0
	if !s.upserts {
		return p, r
	}

	l := &latest{
		base:       b.base(name.Span),
		input:      p,
		keys:       keys,
		deleted:    ref(s.pseudoColumn(deletedColumn), name.Span),
		ofView:     t.Keyed,
		singleTask: t.Format == FormatDebezium,
		tracksGaps: t.Format == FormatDebezium,
	}
	// The versions of a key can lie in several partitions after partitions were added, and must then be ordered. A view
	// that reads a view is exempt: it needs no repartition, and stops if its input gets more partitions.
	l.ordered = !t.Keyed || !b.persistent
	if l.ordered {
		l.event = ref(s.pseudoColumn(eventColumn), name.Span)
	}
	b.noteCacheable(t, l, p, s)
	return l, r
}

// viewColumn returns the column of a scan that has a column of a view.
func viewColumn(s *scan, t Table, c TableColumn) *column {
	switch {
	case c.Star:
		return s.field(nil)
	case !t.Keyed && isRecordColumn(c.Name):
		// An append-only view writes a column _key or _timestamp as that part of the record, and not as a field.
		return s.pseudoColumn(c.Name)
	}
	col := s.field([]syntax.Name{{Text: c.Name, Quoted: true}})
	col.typ, _ = value.ParseType(c.Result) // the type stays unknown if there is none
	col.spelled = spelledType(c.Result)
	return col
}

// declaredColumn returns the value of a column of a declared table, in terms of its scan.
func (b *binder) declaredColumn(s *scan, t Table, c TableColumn) *expr {
	typ, _ := value.ParseType(c.Type) // checkSupported has accepted it
	if c.widened {
		typ = value.TypeWidenedInteger()
	}
	// The casts use UTC, so that a table has the same rows for every session, with a key or without.
	defer func(zone value.SessionZone) { b.zone = zone }(b.zone)
	b.zone = value.SessionZone{}
	if t.isPseudo(c) {
		part := ref(s.pseudoColumn(c.Name), s.span)
		return asImplicit(b.castTo(part, typ), part)
	}
	col := s.field([]syntax.Name{{Text: c.Name, Quoted: c.Quoted}})
	if canBeSpelled(c, t.PrimaryKey) {
		col.spelled = typ
	}
	// With a key, the tableDecoder converts the values. Without a key, the plan needs a cast.
	if s.table == nil {
		return b.castTo(ref(col, s.span), typ)
	}
	col.typ = typ
	// Do not warn if no value has this field: an inferred name is no misspelling, and a key may be only in the Kafka
	// key.
	col.optional = t.InferredColumns || slices.Contains(t.PrimaryKey, c.Name)
	return ref(col, s.span)
}

// keyPart returns a member of a record's key if that is a JSON object, or else the whole key if the
// primary key has one column. Only plans of version 1 have it.
// Its arguments are the record's key, the name of the column, and whether that is the only one.
func keyPart(a []value.Value) (v value.Value, _ error) {
	if object, ok := value.ParseJSON(a[0].S); ok && object.Kind == value.Object {
		v, _ = object.Member(a[1].S, false)
	} else if a[2].IsTrue() {
		v = a[0]
	}
	return v, nil
}

// KeyedTables returns the topics that the query reads as declared tables with a key, in order.
func (q *Query) KeyedTables() []string {
	return q.inputsWhere(func(s *scan) bool { return s.table != nil })
}

// KeyedTables is Query.KeyedTables, but in any order.
func (p *Plan) KeyedTables() (topics []string) {
	for _, s := range nodesOf[*scan](p.root) {
		if s.table != nil {
			topics = append(topics, s.topic)
		}
	}
	return topics
}
