package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// This file fixes the order of the elements in list aggregates, such as array_agg and string_agg. A list is sorted by
// its ORDER BY and then by its values, so that a materialized view and its SELECT agree although their rows arrive in
// different orders.
//
// PostgreSQL appends rows as they arrive, and queries rely on two effects of that. array_agg(a) over a subquery with
// ORDER BY b has the order of b. And in SELECT array_agg(a), array_agg(b), the nth elements of both arrays come from
// the same row. Sorting each list by its own values would break both, so the binder adds sort keys that restore them.

// orderLists adds the implicit sort keys to the list aggregates of g, whose rows come from input.
func orderLists(g *aggregate, input node) {
	// Only the list aggregates take NULL as an element. With DISTINCT, their order comes from orderOfDistinct.
	isList := func(call *expr) bool { return call.aggregate[0].TakesNull && !call.distinct }
	lists, _ := split(g.calls, isList)
	for i, call := range g.calls {
		if !isList(call) {
			continue
		}
		keys, directions := orderOfRows(input)
		// Lists with the same ORDER BY all get the same further keys, the arguments of all these lists, and so stay
		// aligned.
		peers, _ := split(lists, call.hasSameOrder)
		for _, peer := range peers {
			if len(peers) > 1 {
				keys = append(keys, peer.args[0])
				directions = append(directions, direction{})
			}
		}
		g.calls[i] = call.with(slices.Concat(call.args, keys))
		g.calls[i].directions = slices.Concat(call.directions, directions)
	}
}

// orderOfDistinct returns the keys by which PostgreSQL sorts the arguments of a list to remove duplicates, or nil if
// their values alone give that order.
func orderOfDistinct(args []*expr) (keys []*expr) {
	for _, arg := range args {
		if isRow(arg) {
			keys = append(keys, orderOfRow(arg)...)
		} else if !arg.typ.Element().IsEnum() { // it cannot be ordered
			keys = append(keys, arg)
		}
	}
	// These types do not sort like the elements that the list stores: an enum goes by the positions of its labels,
	// jsonb has its own rules, and a JSON list has a timestamp as text.
	hasOwnOrder := func(e *expr) bool { return isDocument(e) || e.typ.IsEnum() || e.typ.Kind == value.Timestamp }
	if !slices.ContainsFunc(args, hasOwnOrder) {
		return nil
	}
	return keys
}

// orderOfRow returns the fields of an expression for which isRow is true.
func orderOfRow(row *expr) (fields []*expr) {
	if row.op == "case" { // the row of an outer join
		row = row.args[1]
	}
	for pair := range slices.Chunk(row.args, 2) {
		if !pair[1].typ.Element().IsEnum() {
			fields = append(fields, pair[1])
		}
	}
	return fields
}

// hasSameOrder reports whether two calls of aggregates have the same ORDER BY, or none.
func (e *expr) hasSameOrder(other *expr) bool {
	keys := func(call *expr) []*expr { return call.args[len(call.args)-len(call.directions):] }
	return slices.Equal(e.directions, other.directions) && slices.EqualFunc(keys(e), keys(other), (*expr).equal)
}

// orderOfRows returns the order that the text of a query gives to the rows of n, if any. It comes from an ORDER BY,
// from the positions of an array's elements, or from the order in which constant rows are written.
func orderOfRows(n node) (keys []*expr, directions []direction) {
	switch n := n.(type) {
	case *filter, *project, *limit:
		return orderOfRows(*inputsOf(n)[0])
	case *sort:
		// A sort with a rank is a window function or DISTINCT ON, which promises no order of the result.
		if n.rank == nil {
			return slices.Clone(n.order), slices.Clone(n.directions)
		}
	case *unnest:
		keys, directions = orderOfRows(n.input)
		if n.ordinal != nil {
			keys = slices.Concat(keys, naturalOrder(n.input), []*expr{ref(n.ordinal, n.span)})
		}
		return keys, append(directions, make([]direction, len(keys)-len(directions))...)
	case *valuesList:
		return []*expr{ref(n.position, n.span)}, []direction{{}}
	case *union:
		// SELECT 2 UNION ALL SELECT 1 is a list of constant rows. A union of tables has no order.
		if !slices.ContainsFunc(n.inputs, readsTable) {
			position := n.columnOf(func(input int) *expr { return constant(value.Int(int64(input)), n.span) })
			return []*expr{ref(position, n.span)}, []direction{{}}
		}
	}
	return nil, nil
}

// readsTable reports whether n is anything but a SELECT without FROM.
func readsTable(n node) bool {
	if p, ok := n.(*project); ok {
		n = p.input
	}
	_, isSingle := n.(*single)
	return !isSingle
}
