package sql

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds functions in FROM, such as unnest(o.items) or jsonb_each(o.tags). Each function is evaluated to an
// array, and an unnest node emits a row for each element. If the function has several columns, like the key and value
// of jsonb_each, a projection takes each element apart. So one kind of node serves all these functions.

// functionTable is a function in FROM: an unnest step, and a projection if its elements have several columns.
type functionTable struct {
	*unnest
	fields *project
}

// node returns the last step.
func (f functionTable) node() node {
	if len(f.fields.exprs) == 0 {
		return f.unnest
	}
	return f.fields
}

// keepUnmatched makes the function the right side of a LEFT JOIN. The unnest node must test ON itself, to know whether
// any element has matched, so the conditions are rewritten in terms of the element.
func (f functionTable) keepUnmatched(on []*expr) {
	f.outer = true
	f.conds = each(on, func(e *expr) *expr { return e.substitute(f.fields.columns, f.fields.exprs) })
}

// unnest binds a function in FROM. A single result column is named x by either AS x or AS t(x).
func (b *binder) unnest(input node, s scope, t *syntax.Table) (functionTable, scope) {
	u := &unnest{base: b.base(t.Span), input: input}
	f := functionTable{u, &project{base: u.base, input: u}}
	u.element = u.newColumn()
	u.ordinal = u.newColumn()
	u.ordinal.typ = value.TypeBigint()

	name := t.Name.Folded()
	var columns []string
	if signatures := b.functions[name]; len(signatures) > 0 {
		columns = signatures[0].Columns
	}
	if isRecord := slices.Contains(columns, function.RecordColumn); isRecord != (len(t.Types) > 0) {
		b.fail(t.Span, "only json_to_record and the like take types of columns, and they need them, as in AS r(id int)")
	}
	r := relation{name: cmp.Or(t.Alias.Text, name)}
	if len(t.Args) > 1 {
		r.outputs = b.zipped(f, s, t)
	} else {
		u.array, u.element.typ = b.functionRows(s, t)
		u.element.schemas = u.array.schemas.elements()
		u.element.extended = u.array.isExtended()
		r.outputs = b.functionColumns(f, columns, t)
	}
	// The name of a scalar relation also means its only column, as in SELECT e FROM jsonb_array_elements(j) e.
	r.scalar = len(f.fields.exprs) == 0 && !t.Ordinality
	if t.Ordinality {
		r.outputs = append(r.outputs, output{name: "ordinality", col: u.ordinal})
	}
	r.outputs = b.rename(r.outputs, t.Columns)

	if len(columns) == 0 && len(t.Args) == 1 {
		r.name = t.Alias.Text
		// In unnest(items) AS item, item.price must be a member of the element. The relation stays unnamed, because a
		// table named item would take precedence. The Kind value.Null means that the element is JSON or has no type, so
		// it may be an object.
		mayHaveMembers := u.element.typ.Kind == value.Null
		if len(t.Columns) == 0 && !t.Ordinality && (mayHaveMembers || name == "unnest") {
			r.name = ""
		}
	}
	return f, b.extend(s, scope{r}, t.Span)
}

// field adds a column for the item at an index, counted from 0, of elements that are themselves arrays.
func (f functionTable) field(index int, t value.Type) *column {
	at := f.span
	return f.fields.compute(typed(apply(subscriptOperator, at, ref(f.element, at), integer(int64(index)+1, at)), t))
}

// zipped binds unnest of several arrays, which advance together.
func (b *binder) zipped(f functionTable, s scope, t *syntax.Table) (outputs []output) {
	// As in PostgreSQL, unnest returns the elements of all dimensions.
	arrays := each(t.Args, func(arg *syntax.Expr) *expr { return b.flattened(asJSON(b.scalar(s, arg, "unnest"))) })
	f.array = b.apply(function.Zip, t.Span, arrays...)
	for i, array := range arrays {
		outputs = append(outputs, output{name: "unnest", col: f.field(i, array.typ.Element())})
	}
	return outputs
}

func (b *binder) functionColumns(f functionTable, names []string, t *syntax.Table) (outputs []output) {
	switch {
	case len(t.Types) > 0:
		for i, name := range t.Columns {
			member := b.recordMember(ref(f.element, name.Span), name, b.declaredType(t.Types[i]))
			outputs = append(outputs, output{name: name.Text, col: f.fields.compute(member)})
		}
		return outputs
	case len(names) == 0:
		return []output{{name: cmp.Or(t.Alias.Text, t.Name.Folded()), col: f.element}}
	case len(names) == 1:
		return []output{{name: names[0], col: f.element}}
	}
	// Each element is a pair of a key and a value. The function's result type describes only the value.
	valueType := f.element.typ
	f.element.typ = value.Type{}
	return []output{{name: names[0], col: f.field(0, value.TypeText())}, {name: names[1], col: f.field(1, valueType)}}
}

// recordMember converts a member of an object to a declared column.
func (b *binder) recordMember(object *expr, name syntax.Name, to value.Type) *expr {
	at := name.Span
	args := []*expr{object, constant(value.String(name.Folded()), at)}
	// A member that is JSON's null gives NULL in the column.
	member := b.asUntyped(b.apply("->", at, args...))
	switch {
	case to.IsJSON():
		return b.castToDocument(typed(member, object.typ), to, at)
	case to.Kind == value.Array:
		// JSON allows [[1],[2,3]], but an SQL array needs inner arrays of equal length. The 0 allows any number of
		// dimensions.
		return b.rectangular(b.castTo(member, to), 0)
	}
	text := b.apply(documentOperator("->>", args), at, args...)
	// As in PostgreSQL, a timestamp without a zone ignores an offset in the text.
	if to.Kind == value.Timestamp && !to.IsZoned() {
		text = b.applyTyped(opLocalTime, to.Unsized(), at, text)
	}
	return b.castTo(text, to)
}

// setReturningCall binds a call that returns several rows, such as jsonb_array_elements(j). The inner call computes
// them as an array, and opSet marks that array for expansion.
func (b *binder) setReturningCall(name string, at syntax.Span, args []*expr) *expr {
	args, row := b.inferCall(name, at, args)
	return typed(apply(opSet, at, b.applyTyped(name, value.Type{}, at, args...)), row)
}

// checkSelectable rejects a function with several columns outside FROM.
func (b *binder) checkSelectable(e *syntax.Expr, f function.Function) {
	hasFields := len(f[0].Columns) > 1 || slices.Contains(f[0].Columns, function.RecordColumn)
	if hasFields {
		b.failAs(sqlstate.FeatureNotSupported, e.Span, "%s is supported only in FROM", e.Name.Text)
	}
}
