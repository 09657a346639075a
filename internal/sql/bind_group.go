package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds GROUP BY and HAVING. The select list is first bound against the columns of FROM, which no longer
// exist above a grouping. So in SELECT k + 1, sum(x) FROM t GROUP BY k, grouped replaces k and sum(x) with columns of
// the aggregate node. A column that remains, such as a bare x, has no single value in a group, and is an error.

// groupBy adds the steps of GROUP BY and HAVING above n, and rewrites the expressions in terms of them.
func (b *binder) groupBy(n node, s scope, q *syntax.Query, list items, exprs []*expr) (node, []*expr) {
	const rule = "must appear in GROUP BY or be used in an aggregate"
	var written []*expr
	keys, sets := b.groupingSets(q.Select, func(e *syntax.Expr) *expr {
		written = append(written, b.groupKey(s, e, list))
		return written[len(written)-1]
	})
	// Several sets come from ROLLUP, CUBE or GROUPING SETS.
	if len(sets) > 1 {
		b.rejectRepeatedKeys(written, list)
	}
	g := b.groupingBySets(n, q.Span, keys, sets)
	exprs = b.grouped(g, rule, exprs...)
	having := boolean(true, q.Span)
	if q.Select.Having != nil {
		having = b.without(b.expr(s, q.Select.Having), (*expr).isWindowCall, "HAVING")
		having = b.withoutSets(having, "HAVING")
		having = b.grouped(g, rule+"; HAVING cannot use the aliases of the select list", having)[0]
	}
	// HAVING may have added calls, so only now is the aggregate complete.
	b.rejectOuterAggregates(g)
	b.joinSubqueriesBelow(g)
	orderLists(g, n)

	n, exprs = b.separateSets(g, append(exprs, having))
	last := len(exprs) - 1
	return b.where(n, exprs[last]), exprs[:last]
}

// groupKey binds an expression of GROUP BY. Unlike in ORDER BY, a column of FROM comes before an alias.
func (b *binder) groupKey(s scope, e *syntax.Expr, list items) *expr {
	if e.Kind == syntax.Column && s.declares(e.Name) {
		list = nil
	}
	key := b.key(s, e, list, "GROUP BY")
	key = b.without(key, (*expr).needsGroups, "GROUP BY")
	key = b.without(key, (*expr).isWindowCall, "GROUP BY")
	return b.withoutSets(key, "GROUP BY")
}

// declares reports whether a name is a column of a table, view or subquery. A plain topic may have any field, so there
// an alias of the select list wins. The alias also wins over a field that was found by sampling the topic, because a
// view of the same query is planned without a sample, and must group alike.
func (s scope) declares(name syntax.Name) bool {
	// Of the fields that are marked optional, the sampled fields are the only kind without a declared table.
	isDeclared := func(o output) bool { return !o.col.isField() || !o.col.optional || o.col.scan.table != nil }
	return slices.ContainsFunc(s, func(r relation) bool {
		return r.unlisted == nil && slices.ContainsFunc(named(r.outputs, name, output.nameOf), isDeclared)
	})
}

// rejectOuterAggregates rejects an aggregate of only outer columns, which in SQL groups the rows of the outer query.
func (b *binder) rejectOuterAggregates(g *aggregate) {
	for _, call := range g.calls {
		onlyOuter := call.only(func(c *column) bool { return c.owner == noOwner && c != b.clock })
		if onlyOuter && len(withColumns(nil, call)) > 0 {
			b.failUnsupported(call.span, "an aggregate of the outer query is not supported inside a subquery")
		}
	}
}

// rejectRepeatedKeys rejects grouping sets that name equal entries of the select list. PostgreSQL makes each of them
// NULL in the sets that lack its own name, but here equal expressions are one key.
func (b *binder) rejectRepeatedKeys(written []*expr, list items) {
	listed, _ := split(written, func(key *expr) bool { return slices.Contains(list.exprs(), key) })
	for _, key := range listed {
		if slices.ContainsFunc(listed, func(other *expr) bool { return other != key && other.equal(key) }) {
			b.failUnsupported(key.span, "grouping sets over two equal entries of the select list are not supported")
		}
	}
}

// grouping returns an aggregate node with keys, but without calls. grouped adds the calls.
func (b *binder) grouping(input node, at syntax.Span, keys []*expr) *aggregate {
	g := &aggregate{base: b.base(at), input: input}
	for _, key := range keys {
		g.addKey(b.identical(key), g.columnFor(key))
	}
	return g
}

func (a *aggregate) addKey(key *expr, c *column) {
	a.columns = slices.Insert(a.columns, len(a.keys), c)
	a.keys = append(a.keys, key)
}

// keyIndex returns the index of the key of g that equals e, or -1. An exact match wins over a field that differs in
// case.
func (b *binder) keyIndex(g *aggregate, e *expr) int {
	asKey := b.identical(e)
	if i := slices.IndexFunc(g.keys, asKey.equal); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(g.keys, asBytewise(asKey).equal); i >= 0 {
		return i
	}
	return max(slices.IndexFunc(g.keys, asKey.similar), b.collatedKeyIndex(g, e))
}

// hasPrimaryKeyOf reports whether the keys of a plain GROUP BY include the primary key of a column's table.
func (b *binder) hasPrimaryKeyOf(g *aggregate, c *column) bool {
	// With ROLLUP, a subtotal lacks the key. DISTINCT has no sets, and this rule does not apply to it.
	if len(g.sets) != 1 {
		return false
	}
	isMissing := func(key *expr) bool { return b.keyIndex(g, key) < 0 }
	// A latest node has the current row of each primary key. With history it has all versions, so the key repeats.
	return slices.ContainsFunc(nodesOf[*latest](g.input), func(l *latest) bool {
		return !l.history && ownersIn(l)[c.owner] && !slices.ContainsFunc(l.keys, isMissing)
	})
}

// grouped rewrites expressions in terms of the columns of g, and adds the aggregate calls that it finds to g. rule ends
// the error message for a column that is neither grouped nor aggregated.
func (b *binder) grouped(g *aggregate, rule string, exprs ...*expr) []*expr {
	return replaceAll(exprs, func(e *expr) *expr {
		i := b.keyIndex(g, e)
		switch {
		case len(g.sets) > 1 && slices.Contains(g.keys, e): // even a constant is NULL in the sets that lack it
			return ref(g.columns[slices.Index(g.keys, e)], e.span)
		case e.op == opConst, e.col != nil && e.col.owner == noOwner, b.err != nil:
			// A column without an owner is an outer query's value or now(), which is the same for the whole group.
			return e
		case i >= 0 && g.keys[i].op == opCollationKey && e.op != opCollationKey:
			return b.textOfGroup(g, e)
		case i >= 0:
			return ref(g.columns[i], e.span)
		case e.bytewise && e.op != opCollationFold:
			plain := *e
			plain.bytewise = false
			return asBytewise(b.grouped(g, rule, &plain)[0])
		case e.op == opGrouping:
			return b.groupingMask(g, e)
		case e.isAggregate():
			if i = g.callIndex.find(g.calls, e); i < 0 {
				i = len(g.calls)
				g.calls = append(g.calls, e)
				g.columns = append(g.columns, g.columnFor(e))
				b.limitColumns(e.span, len(g.columns))
			}
			return ref(g.columns[len(g.keys)+i], e.span)
		case e.col == nil: // replaceAll goes on with the arguments
			return nil
		}

		// The column is no key, but it may be a member of one: a.b is allowed with GROUP BY a.
		for i, key := range g.keys {
			// _key.id is allowed with GROUP BY _key. It cannot be read from the text of _key, which lacks the types and
			// the envelope, so min carries the decoded key through the grouping.
			if e.col.isTypedKeyOf(key.col) {
				return b.grouped(g, rule, b.aggregateOf("min", e, e.span))[0]
			}
			if key.col != nil && key.col.contains(e.col) {
				result := ref(g.columns[i], e.span)
				for _, name := range e.col.path[len(key.col.path):] {
					result = b.member(result, name, e.span)
				}
				return result
			}
		}
		// The primary key determines the other columns of its table, so this further key splits no group.
		if b.hasPrimaryKeyOf(g, e.col) {
			g.addKey(e, g.columnFor(e))
			return ref(g.columns[len(g.keys)-1], e.span)
		}
		return b.failAs(sqlstate.GroupingError, e.span, "%s %s", excerpt(b.source, e.span), rule)
	})
}
