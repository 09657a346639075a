package sql

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds LATERAL subqueries, which can use the columns of the tables before them:
//
//	FROM customers c, LATERAL (SELECT total FROM orders o WHERE o.customer = c.id ORDER BY total LIMIT 3) x
//
// Running the subquery for each customer would read the topic again each time. Instead, binder.correlated rewrites it
// to compute the rows of all customers at once, with o.customer as their key, and the result is joined on that key.

// lateral binds a join whose right side refers to its left side.
func (b *binder) lateral(t *syntax.Table, visible *with) (node, scope) {
	if t.KeepRight || t.Natural || len(t.Using) > 0 || t.Right.AsOf != nil {
		b.failUnsupported(t.Span,
			"this join with LATERAL is not supported; only a comma, CROSS JOIN, and JOIN or LEFT JOIN with ON are")
	}
	n, s := b.from(t.Left, visible)
	if isPlainValues(t) {
		return b.lateralValues(n, s, t.Right)
	}
	if local, extended := b.localLateral(n, s, t, visible); local != nil {
		return local, extended
	}
	c := &correlation{scope: s, block: block{from: t.Left, visible: visible}, parent: b.outer, lateral: t}
	rows := b.correlated(c, t.Right.Query, false)
	if b.err != nil {
		return n, s
	}

	r := relation{name: t.Right.Alias.Text, outputs: b.rename(rows.outputs, t.Right.Columns)}
	if rows.takesOuterRows {
		j := b.joinNearest(n, c, rows)
		if t.KeepLeft {
			r.marker = b.sideMarker(j, right)
		}
		return rows.node, b.extend(s, scope{r}, t.Right.Span)
	}

	// rows.present is set for an aggregate without GROUP BY. It has a row for every left row, such as a count of 0, so
	// the join must keep the unmatched rows.
	j := b.joinKeyed(n, rows, t.KeepLeft || rows.present != nil, t.Span)
	// The subquery has read c.id through a placeholder column, its parameter. The join can use the real column.
	j.conds = substituteAll(j.conds, c.parameters, c.values)
	on := func() []*expr {
		if t.On == nil {
			return nil
		}
		return conjuncts(b.predicate(b.scalar(slices.Concat(s, scope{r}), t.On, "ON")))
	}
	if rows.present == nil {
		j.conds = append(j.conds, on()...)
		if t.KeepLeft {
			r.marker = b.sideMarker(j, right)
		}
		return j, b.extend(s, scope{r}, t.Right.Span)
	}

	// The select list of an aggregate is computed after the join, because its row exists even without a match.
	computed := &project{base: b.base(t.Span), input: j}
	for i, v := range rows.values {
		r.outputs[i].col = computed.compute(v.substitute(c.parameters, c.values))
	}
	conds := append(on(), rows.present.substitute(c.parameters, c.values))
	if !t.KeepLeft {
		return filtered(computed, conds), b.extend(s, scope{r}, t.Right.Span)
	}

	// The join cannot test ON before the row is computed, so a left join makes the columns NULL afterwards.
	padded := &project{base: b.base(t.Span), input: computed}
	matches := b.apply("and", t.Span, conds...)
	for i, o := range r.outputs {
		v := b.applyTyped("case", o.col.typ, t.Span, matches, ref(o.col, t.Span), null(t.Span))
		r.outputs[i].col = padded.compute(v)
	}
	// The marker is NULL exactly in a padded row, so that to_json(x) is NULL there, and not an object of NULLs.
	r.marker = func() *expr {
		return ref(padded.compute(b.apply("nullif", t.Span, matches, boolean(false, t.Span))), t.Span)
	}
	return padded, b.extend(s, scope{r}, t.Right.Span)
}

// isPlainValues reports whether the right side of a lateral join is nothing but VALUES, all of whose rows match.
func isPlainValues(t *syntax.Table) bool {
	q := t.Right.Query
	hasClauses := q.With != nil || q.OrderBy != nil || q.Limit != nil || q.Offset != nil
	return q.Values != nil && !hasClauses && matchesAll(t) &&
		!slices.ContainsFunc(slices.Concat(q.Values...), hasSubquery)
}

// matchesAll reports whether a join has no ON, or ON true.
func matchesAll(t *syntax.Table) bool {
	return t.On == nil || (t.On.Kind == syntax.Constant && t.On.Text == "true")
}

// lateralValues binds LATERAL (VALUES (t.a), (t.b)), the usual way to turn columns into rows. It repeats each row of n
// once for each row of VALUES, and a CASE on the number of the copy selects the cell. So it needs neither a join nor
// state.
func (b *binder) lateralValues(n node, s scope, t *syntax.Table) (node, scope) {
	rows := t.Query.Values
	b.limitColumns(t.Span, len(rows[0]))
	numbers := make([]value.Value, len(rows))
	for i := range numbers {
		numbers[i] = value.Int(int64(i))
	}
	copies := b.forEachNumber(n, numbers, t.Span)
	p := &project{base: b.base(t.Span), input: copies}
	var outputs []output
	for i := range rows[0] {
		cells := each(rows, func(row []*syntax.Expr) *expr { return b.scalar(s, row[i], "VALUES") })
		cells, common := b.unify("VALUES", t.Span, cells)
		var choices []*expr
		for row, cell := range cells {
			isRow := b.apply("=", t.Span, ref(copies.element, t.Span), constant(numbers[row], t.Span))
			choices = append(choices, isRow, cell)
		}
		chosen := b.applyTyped("case", common, t.Span, append(choices, null(t.Span))...)
		outputs = append(outputs, output{name: fmt.Sprint("column", i+1), col: p.compute(chosen)})
	}
	return p, b.extend(s, scope{{name: t.Alias.Text, outputs: b.rename(outputs, t.Columns)}}, t.Span)
}
