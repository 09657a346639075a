package sql

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/sql/syntax"
)

// union binds a query that is not a plain SELECT: a set operation, VALUES, or a query in parentheses.
//
// Every set operation starts as a UNION ALL of its parts. SELECT a FROM t UNION SELECT b FROM u then removes duplicates
// by grouping on all columns, and INTERSECT and EXCEPT count each row's occurrences in the two parts.
func (b *binder) union(q *syntax.Query, visible *with) plan {
	if q.Values != nil {
		return b.values(q)
	}
	// A single part is a query in parentheses.
	if len(q.Parts) == 1 {
		return b.query(q.Parts[0], visible)
	}
	u := &union{base: b.base(q.Span)}
	var outputs []output
	for i, part := range q.Parts {
		p := b.query(part, visible)
		var exprs []*expr
		for _, o := range p.outputs {
			exprs = append(exprs, ref(o.col, part.Span))
			// The first part names the columns of the result.
			if i == 0 {
				o.col = u.newColumn()
				outputs = append(outputs, o)
				u.columns = append(u.columns, o.col)
			}
		}
		for j, e := range exprs[:min(len(exprs), len(u.columns))] {
			u.columns[j].rule = cmp.Or(u.columns[j].rule, e.rule())
		}
		// The * of a topic is a single column that holds the whole record, so it can only be paired with another *.
		if !slices.EqualFunc(outputs, p.outputs, func(a, b output) bool { return a.star == b.star }) {
			b.fail(part.Span, "each part of a %s must have the same number of columns, and * in the same places",
				q.Operation)
		}
		u.inputs = append(u.inputs, p.node)
		u.exprs = append(u.exprs, exprs)
	}
	b.unifyColumns(u.columns, u.exprs)
	// Let an enclosing query read payload.id from a * whose records have Kafka Connect's envelope.
	b.passEnvelopes(u, outputs)
	if q.Operation != syntax.Union && b.err == nil {
		return b.intersect(q, u, outputs)
	}
	if !q.Distinct {
		return plan{u, outputs}
	}
	return plan{b.distinctColumns(u, outputs, q.Span), outputs}
}
