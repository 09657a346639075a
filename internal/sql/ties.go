package sql

import (
	"slices"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A plan is a tree, so a part of a query is planned and run once for each use. That applies to a query in WITH, the
// outer FROM of a correlated subquery, and the subquery of IN. Take
//
//	WITH x AS (SELECT * FROM t ORDER BY score LIMIT 3) SELECT … FROM x p JOIN x q ON …
//
// If five rows have the same score, SQL allows any three, but p and q must have the same three. This file finds the
// steps that occur more than once, and extends their order until no distinct rows tie. A step that occurs once is
// spared that cost.

// choice is embedded in the steps whose result can depend on the order in which rows arrive: sort, limit and over. Only
// the planner uses it.
type choice struct {
	// visible are the columns of the input that the rest of the query can see. Rows that are identical in all of
	// them are interchangeable.
	visible []*column
}

// choiceAmong returns the choice for a step, given the expressions that are computed above it.
func choiceAmong(exprs ...*expr) choice {
	// A column without an owner is an outer query's value or now(), and does not distinguish the input's rows.
	return choice{slices.DeleteFunc(withColumns(nil, exprs...), func(c *column) bool { return c.owner == noOwner })}
}

// tieBreakers returns expressions that order all rows of the input that differ. The natural order, such as partition
// and offset or a primary key, comes first, because the rows of one partition arrive in it. An exact encoding of the
// visible values decides the rest.
func (c choice) tieBreakers(input node, at syntax.Span) []*expr {
	values := each(c.visible, func(col *column) *expr { return ref(col, at) })
	return append(slices.Clone(naturalOrder(input)), apply(opExactKey, at, values...))
}

// breakTiesOfCopies makes all copies of each step choose the same rows. It must precede push.
func (b *binder) breakTiesOfCopies(root *node) {
	copies := map[syntax.Span][]*node{}
	var inOrder []syntax.Span // of the steps with several copies
	var visit func(place *node)
	visit = func(place *node) {
		for _, input := range inputsOf(*place) {
			visit(input)
		}
		if at, chooses := choiceSpan(*place); chooses {
			copies[at] = append(copies[at], place)
			if len(copies[at]) == 2 {
				inOrder = append(inOrder, at)
			}
		}
	}
	visit(root)

	// Lower steps come first. Replacing a limit with a sort would invalidate the collected pointer to the limit's
	// input.
	for _, at := range inOrder {
		for _, place := range copies[at] {
			b.breakTiesAt(place)
		}
	}
}

// choiceSpan reports whether a step chooses among tied rows, and returns its position in the query's text, which
// identifies its copies.
func choiceSpan(n node) (at syntax.Span, chooses bool) {
	switch n := n.(type) {
	case *sort:
		return n.span, n.ranking == engine.RowNumber // the others give the same rank to rows that tie
	case *over:
		return n.span, true
	case *limit:
		return n.span, true
	}
	return at, false
}

func (b *binder) breakTiesAt(place *node) {
	switch n := (*place).(type) {
	case *sort:
		n.breakAllTies()
	case *over:
		n.tiesOfCopies = n.tieBreakers(n.input, n.span)
	case *limit:
		// A persistent query rejects such a limit later. Above a sort, it is enough that the sort breaks its ties.
		if b.persistent || isSorted(n.input) {
			return
		}
		// The sort that replaces the limit would have to order all rows of an input that never ends.
		if b.live && n.count == engine.End {
			b.failLive(n.span, "OFFSET needs a LIMIT in a part of the query that is read twice")
		}
		// Without ORDER BY all rows tie, so the limit becomes a top-N in the tie-breaking order.
		s := &sort{base: n.base, choice: n.choice, input: n.input}
		s.offset = n.offset
		s.limit = engine.Add(n.count, n.offset)
		s.breakAllTies()
		*place = s
	}
}

func (s *sort) breakAllTies() {
	more := s.tieBreakers(s.input, s.span)
	s.breakTies(more, make([]direction, len(more)))
}

// breakTies adds keys to the order that the query has not written there.
func (s *sort) breakTies(keys []*expr, directions []direction) {
	s.order = slices.Concat(s.order, keys)
	s.directions = slices.Concat(s.directions, directions)
	s.tieKeys += len(keys)
}

// orderOfSubquery returns the ORDER BY in which the rows of n arrive, if any. A step above takes rows that tie in that
// order, as PostgreSQL does. It must compare the keys itself, because in a view the rows do not arrive sorted.
func orderOfSubquery(n node) ([]*expr, []direction) {
	if !isSorted(n) {
		return nil, nil
	}
	return orderOfRows(n)
}

// isSorted reports whether the rows of n arrive in the order of an ORDER BY.
func isSorted(n node) bool {
	switch n := n.(type) {
	case *sort:
		return n.rank == nil
	case *filter, *project, *limit:
		return isSorted(*inputsOf(n)[0])
	}
	return false
}
