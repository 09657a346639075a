package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
)

// This file plans the usual way to find the latest earlier row, in a query that ends:
//
//	FROM payments p, LATERAL (SELECT rate FROM rates r WHERE r.at <= p.at ORDER BY r.at DESC LIMIT 1) x
//
// A domain would read payments twice, group them by p.at, and join the results with payments again. Here the payments
// are numbered and joined with rates directly, and the top-N takes each number as a partition. join_reduce.go then
// leaves only a few pairs for each payment.

// nearestFilter returns the place of the filter below a subquery's top-N and its projections, or nil.
func nearestFilter(rows *keyedRows) (s *sort, place *node) {
	s, ok := rows.node.(*sort)
	if !ok || s.rank != nil || s.limit > maxReducedLimit {
		return nil, nil
	}
	for place = &s.input; ; place = inputsOf(*place)[0] {
		switch (*place).(type) {
		case *project:
		case *filter:
			return s, place
		default:
			return nil, nil
		}
	}
}

// findsNearest reports whether joinNearest can plan a LATERAL subquery.
func (c *correlation) findsNearest(rows *keyedRows) bool {
	s, place := nearestFilter(rows)
	if place == nil || !matchesAll(c.lateral) {
		return false
	}
	spine, ok := c.spine(&rows.node)
	if !ok || len(spine) == 0 || spine[0] != place || needsGuardOn(spine) {
		return false
	}
	// With other conditions, the pairs cannot be reduced, and a domain at least treats equal outer values only once.
	f := (*place).(*filter) //nolint:forcetypeassert // nearestFilter has found it
	correlated, _ := split(f.conds, func(e *expr) bool { return c.usedIn(e) && !e.only(c.has) })
	_, inequalities := split(correlated, func(e *expr) bool { return c.innerSide(e) >= 0 })
	isBound := func(e *expr) bool { return isOrdering(e.op) && c.innerOperand(e) >= 0 }
	if _, others := split(inequalities, isBound); len(inequalities) == 0 || len(others) > 0 {
		return false
	}
	order := s.order
	computes := false
	for _, n := range slices.Backward(spine) {
		if p, ok := (*n).(*project); ok {
			order = substituteAll(order, p.columns, p.exprs)
			computes = computes ||
				slices.ContainsFunc(p.exprs, func(e *expr) bool { return e.col == nil || c.has(e.col) })
		}
	}
	// The padded row of a left join passes through the subquery's steps, which must keep it, and leave it NULL.
	return !slices.ContainsFunc(order, c.usedIn) && (!c.lateral.KeepLeft || !computes && s.offset == 0 && s.limit > 0)
}

// joinNearest puts the outer rows into a subquery for which findsNearest is true, and returns their join. rows.node then
// has the rows of the lateral join.
func (b *binder) joinNearest(outer node, c *correlation, rows *keyedRows) *join {
	s, place := nearestFilter(rows)
	walk(s, func(n node) {
		for _, e := range exprsOf(n) {
			*e = (*e).substitute(c.parameters, c.values)
		}
	})
	var count int64
	number := b.volatile(value.TypeBigint(), s.span, func([]value.Value) (value.Value, error) {
		count++
		return value.Int(count), nil
	})
	numbered := &project{base: b.base(s.span), input: outer}
	s.partition = []*expr{ref(numbered.compute(number), s.span)}
	s.rank = s.newColumn()
	s.outerOwners = ownersIn(outer)

	f := (*place).(*filter) //nolint:forcetypeassert // nearestFilter has found it
	j := &join{base: b.base(s.span), inputs: [2]node{numbered, f.input}, conds: f.conds}
	j.preserved[left] = c.lateral.KeepLeft
	*place = j
	return j
}
