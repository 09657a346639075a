package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds GROUPING SETS, ROLLUP and CUBE. GROUP BY ROLLUP (a, b) groups by three sets: (a, b), (a) and (). One
// aggregate computes them all. Each input row is repeated for each set, with the keys (a, b, 0), (a, NULL, 1) and
// (NULL, NULL, 2). The last key is the number of the set, and keeps a subtotal apart from a group whose b really is
// NULL. So the input is read once, and stored plans need no special step.

const (
	// opGrouping is a call of GROUPING until grouped replaces it.
	opGrouping = "grouping"

	// PostgreSQL has the same limits.
	maxGroupingSets      = 4096
	maxGroupingArguments = 31
)

// needsGroups reports whether e has a value only for a group of rows.
func (e *expr) needsGroups() bool { return e.isAggregate() || e.op == opGrouping }

// groupingCall binds GROUPING(…). It returns nil for other calls.
func (b *binder) groupingCall(s scope, e *syntax.Expr) *expr {
	if e.Name.Folded() != opGrouping {
		return nil
	}
	hasClauses := e.Distinct || e.OrderBy != nil || e.Filter != nil || e.Over != nil
	if hasClauses || len(e.Args) == 0 || len(e.Args) > maxGroupingArguments {
		return b.fail(e.Span, "GROUPING takes 1 to %d expressions of GROUP BY, and nothing else", maxGroupingArguments)
	}
	return typed(apply(opGrouping, e.Span, b.exprs(s, e.Args)...), value.TypeInteger())
}

// setBinder expands the entries of GROUP BY. A set is a list of indexes of keys.
type setBinder struct {
	*binder
	bind func(*syntax.Expr) *expr
	keys []*expr
}

// groupingSets returns the distinct expressions of GROUP BY, and its sets. A plain GROUP BY has one set.
func (b *binder) groupingSets(sel *syntax.Select, bind func(*syntax.Expr) *expr) (keys []*expr, sets [][]int) {
	s := &setBinder{binder: b, bind: bind}
	sets = [][]int{nil}
	for _, e := range sel.GroupBy {
		sets = s.product(sets, s.expand(e), e.Span)
	}
	// A set that occurs twice gives its rows twice, unless the query has GROUP BY DISTINCT.
	if !sel.DistinctSets {
		return s.keys, sets
	}
	var distinct [][]int
	for _, set := range sets {
		if !slices.ContainsFunc(distinct, func(other []int) bool { return slices.Equal(set, other) }) {
			distinct = append(distinct, set)
		}
	}
	return s.keys, distinct
}

// product returns the union of each set of x with each of y, sorted.
func (s *setBinder) product(x, y [][]int, at syntax.Span) (sets [][]int) {
	if !s.allowsSets(len(x)*len(y), at) {
		return x
	}
	for _, first := range x {
		for _, second := range y {
			s.countTerms(at, len(second))
			sets = append(sets, slices.Compact(slices.Sorted(slices.Values(slices.Concat(first, second)))))
		}
	}
	return sets
}

func (s *setBinder) allowsSets(n int, at syntax.Span) bool {
	if n > maxGroupingSets {
		s.failAs(sqlstate.StatementTooComplex, at, "too many grouping sets: the limit is %d", maxGroupingSets)
	}
	return s.err == nil
}

func (s *setBinder) expand(e *syntax.Expr) (sets [][]int) {
	if e.Kind != syntax.Call {
		return [][]int{s.keysOf(e)}
	}
	switch e.Name.Folded() {
	case syntax.GroupingSets:
		for i := 0; i < len(e.Args) && s.allowsSets(len(sets), e.Span); i++ {
			sets = append(sets, s.expand(e.Args[i])...)
		}
	case "rollup":
		// ROLLUP has every prefix of its list.
		units := each(e.Args, s.keysOf)
		for n := len(units); n >= 0 && s.allowsSets(len(units), e.Span); n-- {
			sets = append(sets, slices.Concat(units[:n]...))
		}
	case "cube":
		// CUBE has every subset: each entry is either present or absent.
		sets = [][]int{nil}
		for _, unit := range each(e.Args, s.keysOf) {
			sets = s.product(sets, [][]int{unit, nil}, e.Span)
		}
	default:
		sets = [][]int{s.keysOf(e)}
	}
	return sets
}

// keysOf binds an expression, or a list of them in parentheses.
func (s *setBinder) keysOf(e *syntax.Expr) (set []int) {
	if e.Kind == syntax.Row {
		return slices.Concat(each(e.Args, s.keysOf)...)
	}
	key := s.bind(e)
	i := slices.IndexFunc(s.keys, key.equal)
	if i < 0 {
		i = len(s.keys)
		s.keys = append(s.keys, key)
		s.limitColumns(e.Span, len(s.keys))
	}
	return []int{i}
}

// groupingBySets returns the aggregate node for a GROUP BY clause. The caller must call separateSets once it has
// rewritten all expressions with grouped, which needs the keys as they were written.
func (b *binder) groupingBySets(input node, at syntax.Span, keys []*expr, sets [][]int) *aggregate {
	if len(sets) > 1 {
		copies := b.forEachNumber(input, setsWhere(sets, func([]int) bool { return true }), at)
		input = copies
		keys = append(keys, ref(copies.element, at))
	}
	g := b.groupingByCollation(input, at, keys)
	g.sets = sets
	return g
}

// setsWhere returns the numbers of the sets for which f is true.
func setsWhere(sets [][]int, f func(set []int) bool) (numbers []value.Value) {
	for i, set := range sets {
		if f(set) {
			numbers = append(numbers, value.Int(int64(i)))
		}
	}
	return numbers
}

// forEachNumber repeats each row of the input for each of the numbers.
func (b *binder) forEachNumber(input node, numbers []value.Value, at syntax.Span) *unnest {
	u := &unnest{base: b.base(at), input: input, array: constant(value.ArrayFrom(numbers), at)}
	u.element = u.newColumn()
	u.element.typ = value.TypeBigint()
	u.ordinal = u.newColumn()
	return u
}

// lacksKey returns a condition on the number of a set, which is true if that set lacks a key. It returns nil if all
// sets have the key.
func (b *binder) lacksKey(g *aggregate, key int, number *expr) *expr {
	lacking := setsWhere(g.sets, func(set []int) bool { return !slices.Contains(set, key) })
	if len(lacking) == 0 || len(g.sets) == 1 {
		return nil
	}
	b.countTerms(number.span, len(lacking))
	numbers := each(lacking, func(v value.Value) *expr { return constant(v, number.span) })
	return typed(apply("in", number.span, append([]*expr{number}, numbers...)...), value.TypeBoolean())
}

// groupingMask returns the value of GROUPING: a bit for each argument, which is 1 if the row's set lacks it.
func (b *binder) groupingMask(g *aggregate, e *expr) *expr {
	at := e.span
	mask := integer(0, at)
	for i, arg := range e.args {
		key := b.keyIndex(g, arg)
		if key < 0 {
			return b.failAs(sqlstate.GroupingError, arg.span, "an argument of GROUPING must appear in GROUP BY")
		}
		if lacks := b.lacksKey(g, key, ref(g.columns[len(g.keys)-1], at)); lacks != nil {
			bit := integer(1<<(len(e.args)-1-i), at)
			mask = apply("+", at, mask, apply("case", at, lacks, bit, integer(0, at)))
		}
	}
	return typed(mask, e.typ)
}

// separateSets makes each key NULL in the sets that lack it. It returns the node with the rows of all sets, and exprs
// in terms of that node.
func (b *binder) separateSets(g *aggregate, exprs []*expr) (node, []*expr) {
	if len(g.sets) <= 1 || b.err != nil {
		return g, exprs
	}
	at := g.span
	last := len(g.keys) - 1
	for i, key := range g.keys[:last] {
		if lacks := b.lacksKey(g, i, g.keys[last]); lacks != nil {
			g.keys[i] = typed(apply("case", key.span, lacks, null(at), key), key.typ)
			// A constant key can be NULL now, so a UNION above must not replace the column with its literal.
			g.columns[i].literal = nil
		}
	}

	// A set without keys, the grand total, has a row even if the input is empty. A full join with the numbers of such
	// sets adds that row.
	empty := setsWhere(g.sets, func(set []int) bool { return len(set) == 0 })
	if len(empty) == 0 {
		return g, exprs
	}
	totals := b.forEachNumber(b.oneRow(g), empty, at)
	numbers := []*expr{ref(g.columns[last], at), ref(totals.element, at)}
	j := &join{base: b.base(at), inputs: [2]node{g, totals}, preserved: [2]bool{true, true}}
	j.conds = []*expr{b.apply("=", at, numbers...)}
	// In the added row all results are NULL, but counts must be 0, and GROUPING needs the number of the set.
	columns, values := b.countsOrZero(g)
	columns = append(columns, g.columns[last])
	values = append(values, b.apply("coalesce", at, numbers...))
	return j, substituteAll(exprs, columns, values)
}

// oneRow returns a node with exactly one row. A persistent query has tasks only for the partitions of topics, so there
// the node is SELECT count(*) … WHERE false over a topic that the query reads anyway.
func (b *binder) oneRow(g *aggregate) node {
	var read *scan
	for _, s := range nodesOf[*scan](g) {
		read = s
	}
	if !b.persistent || read == nil {
		return &single{}
	}
	again := newScan(b.base(read.span), read.topic)
	again.upserts = read.upserts
	total := b.grouping(filtered(again, []*expr{boolean(false, g.span)}), g.span, nil)
	b.grouped(total, "", b.aggregateOf("count", boolean(true, g.span), g.span))
	return total
}
