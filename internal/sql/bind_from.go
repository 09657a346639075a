package sql

import (
	"cmp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds the items of FROM, and decides what a table name means. FROM orders may name a query in WITH, a view,
// a table that CREATE TABLE has declared over a topic, or just a topic. A table usually has the name of its topic, and
// must come first: reading the plain topic would return old versions and tombstones as rows.

// from returns the node for an item of FROM, and the names that the item makes visible. A nil item gives one empty row.
func (b *binder) from(t *syntax.Table, visible *with) (node, scope) {
	if t == nil || b.err != nil {
		return &single{}, nil
	}
	if b.conflicts != nil && t == b.conflicts.from {
		return b.conflictingRows()
	}
	// binder.join removes AS OF from its right side before it calls this method, so any that arrives here is misplaced.
	if t.AsOf != nil {
		b.failAs(sqlstate.FeatureNotSupported, t.AsOf.Span,
			"FOR SYSTEM_TIME AS OF is supported only for a table on the right side of a join")
	}
	var n node
	var r relation
	var s scope
	switch t.Kind {
	case syntax.Join:
		if t.Right.Lateral && t.Right.Kind == syntax.Subquery {
			n, s = b.lateral(t, visible)
		} else {
			n, s = b.join(t, visible)
		}
		if t.Alias.Text == "" {
			return n, s
		}
		r.outputs = s.outputs() // the alias hides the tables in the join
	case syntax.Unnest:
		// syntax.Unnest stands for any function in FROM. A few, which list catalog data, are read like catalog tables.
		if !isFunctionRelation(t) {
			f, s := b.unnest(&single{}, nil, t)
			return f.node(), s
		}
		n, r = b.catalogTable(b.system.catalog().FunctionRelation(t.Name.Folded()), t.Name)
	case syntax.Subquery:
		p := b.query(t.Query, visible)
		n = p.node
		r.outputs = p.outputs
	case syntax.Window:
		n, r = b.window(t, visible)
	default:
		n, r = b.namedTable(t, visible)
	}
	if t.Alias.Text != "" {
		r.name = t.Alias.Text
		r.qualified = ""
	}
	r.outputs = b.rename(r.outputs, t.Columns)
	return n, scope{r}
}

// rename applies a list of column aliases, as in AS t(a, b), to outputs in place.
func (b *binder) rename(outputs []output, names []syntax.Name) []output {
	for i, name := range names {
		// The * of a topic is one output for an unknown number of fields, so an alias cannot be matched by position.
		if i >= len(outputs) || outputs[i].star {
			b.failAs(sqlstate.InvalidColumnReference, name.Span, "column name %q has no column to rename", name.Text)
			break
		}
		outputs[i].name = name.Text
		clear(b.outputIndexes)
	}
	return outputs
}

// topic binds a name in FROM: a query in WITH if there is one, or else a view or declared table, or else a
// topic.
func (b *binder) topic(qualifiers []syntax.Name, name syntax.Name, visible *with) (node, relation) {
	var queries []*with
	for w := visible; w != nil; w = w.outer {
		queries = append(queries, w)
	}
	if found := named(queries, name, func(w *with) string { return w.Name.Text }); len(found) > 0 {
		p := b.namedQuery(found[0], name.Span)
		return p.node, relation{name: name.Text, outputs: b.rename(p.outputs, found[0].Columns)}
	}

	all, err := b.topics()
	var tables []Table
	if err == nil {
		tables, err = b.tables()
	}
	if b.err = cmp.Or(b.err, err); b.err != nil {
		return &single{}, relation{}
	}
	// A table counts only if its topic is listed, which it is not for a user who may not describe it.
	for _, t := range tables {
		if !slices.Contains(all, t.Name) && t.IsVisible(all) {
			all = append(slices.Clip(all), t.Name) // Clip, because b.topics returns a shared slice
		}
	}

	var found string
	if current := b.currentName(qualifiers, name, tables); current != "" {
		found = b.topicNamed(syntax.Name{Span: name.Span, Text: current, Quoted: true}, all)
	} else {
		found = b.relationNamed(qualifiers, name, all, tables)
	}
	written := writtenName(qualifiers, name)
	if i := slices.IndexFunc(tables, func(t Table) bool { return t.Name == found }); i >= 0 {
		if strings.EqualFold(found, name.Text) {
			b.noteReference(found, written, tables[i])
		} else { // the statement has the name from before a rename
			b.noteReference(name.Text, written, tables[i])
		}
		// Only a plain view has a statement. It has no topic, so its query is planned in place.
		if tables[i].Statement != "" {
			return b.plainView(tables[i], name)
		}
		n, r := b.table(tables[i], name)
		if tables[i].Origin != nil {
			r.qualified = qualifiedName(qualifiers, name, tables[i].Origin)
		}
		noteViewKey(n, tables[i], r.outputs)
		b.noteKey(n, tables[i], r.scan)
		return n, r
	}
	b.noteReference(found, written, Table{})
	// A user who may not read the catalog gets no definitions, but the records still show whether the topic belongs to
	// a view.
	if b.hiddenView != nil && b.err == nil {
		t, isView, err := b.hiddenView(found)
		b.err = err
		if isView {
			return b.table(t, name)
		}
	}

	// A plain topic has no schema. Its only output is the whole record, and the scan gains a column for each field that
	// the query names.
	s := newScan(b.base(name.Span), found)
	return s, relation{name: name.Text, scan: s, outputs: []output{{col: s.field(nil), star: true}}}
}

// topicNamed returns the element of all that a name refers to, and fails unless there is exactly one.
func (b *binder) topicNamed(name syntax.Name, all []string) string {
	switch found := named(all, name, func(topic string) string { return topic }); len(found) {
	case 0:
		b.failAs(sqlstate.UndefinedTable, name.Span,
			"unknown topic %q: it does not exist, or you are not authorized to describe it%s",
			name.Text, suggest(name.Text, all))
	case 1:
		return found[0]
	default:
		b.failAs(sqlstate.AmbiguousAlias, name.Span,
			"ambiguous topic %q: write one of %s", name.Text, strings.Join(found, ", "))
	}
	return ""
}
