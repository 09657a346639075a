package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// A list, such as array_agg, is sorted by its ORDER BY and then by its values, so that a view and its SELECT agree
// although their rows arrive in different orders. PostgreSQL appends the rows as they come, and queries rely on two
// effects of that: a list keeps the order of a sorted input, and the lists of a group are aligned with each other.
// Further keys of ORDER BY give the same effects.

// orderLists adds those keys to the lists of an aggregate, whose rows come from input.
func orderLists(g *aggregate, input node) {
	isList := func(call *expr) bool { return call.aggregate[0].TakesNull && !call.distinct }
	lists, _ := split(g.calls, isList)
	for i, call := range g.calls {
		if !isList(call) {
			continue
		}
		keys, directions := orderOfRows(input)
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
	// A list of JSON has times as text.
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

// orderOfRows returns the order that the text of a query gives to the rows of n, if any: that of ORDER BY, of the
// elements of an array, or of VALUES.
func orderOfRows(n node) (keys []*expr, directions []direction) {
	switch n := n.(type) {
	case *filter, *project, *limit:
		return orderOfRows(*inputsOf(n)[0])
	case *sort:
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
