package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file adds the plan nodes for window functions. A ranking, such as row_number() OVER (PARTITION BY k ORDER BY t),
// becomes a sort node with a rank column. A condition such as rank <= 3 can later become the sort's limit, so that it
// computes only a top 3 for each key. DISTINCT ON and FETCH … WITH TIES are rankings with such a limit. Functions over
// a frame of rows become over nodes; see bind_frame.go.

// ranking binds the PARTITION BY and ORDER BY of a call as the arguments of result.
func (b *binder) ranking(s scope, e *syntax.Expr, result *expr) *expr {
	if e.Over == nil {
		return b.fail(e.Name.Span, "%s needs OVER (PARTITION BY … ORDER BY …)", e.Name.Text)
	}
	if result.op != opOver {
		b.frame(e.Over) // a ranking ignores its frame, which must still be valid
		result.typ = value.TypeBigint()
	}
	args := each(b.exprs(s, e.Over.PartitionBy), b.groupable)
	for _, o := range e.Over.OrderBy {
		args = append(args, b.sortable(b.expr(s, o.Expr)))
		result.directions = append(result.directions, direction{o.Descending, o.NullsFirst})
	}
	for i, a := range args {
		args[i] = b.without(a, (*expr).isWindowCall, "OVER")
	}
	return result.with(args)
}

// addWindowSteps adds a node for each ranking and window in the expressions, and rewrites them to use its column.
func (b *binder) addWindowSteps(n node, exprs []*expr) (node, []*expr) {
	var calls, results []*expr
	var overs []*over
	above := exprs
	// The columns that are used above a step break its ties if the step is planned twice; see ties.go.
	among := func() choice { return choiceAmong(slices.Concat(above, results)...) }
	// Rows that tie keep the ORDER BY of a subquery in FROM, so remember the input from before any step is added.
	sorted := n
	var add func(e *expr) *expr
	add = func(e *expr) *expr {
		if !e.isWindowCall() {
			return nil
		}
		// A call that occurs twice, as in the select list and in ORDER BY, is computed once.
		if i := slices.IndexFunc(calls, e.equal); i >= 0 {
			return results[i]
		}
		if e.op == opOver {
			o, result := b.addFramed(&n, overs, e, add)
			if !slices.Contains(overs, o) {
				o.choice = among()
				o.inputOrder, o.tieDirections = orderOfSubquery(sorted)
				overs = append(overs, o)
				n = o
			}
			calls = append(calls, e)
			results = append(results, result)
			return result
		}

		keys := len(e.args) - len(e.directions)
		s := &sort{
			base:       b.base(e.span),
			choice:     among(),
			input:      n,
			partition:  e.args[:keys],
			order:      e.args[keys:],
			directions: e.directions,
			limit:      engine.End,
		}
		s.ranking = map[string]engine.Ranking{
			"row_number": engine.RowNumber,
			"rank":       engine.Rank,
			"dense_rank": engine.DenseRank,
		}[e.op]
		if s.ranking == engine.RowNumber { // the other rankings must give rows that tie the same rank
			s.breakTies(orderOfSubquery(sorted))
		}
		s.rank = s.newColumn()
		s.rank.typ = value.TypeBigint()
		n = s
		calls = append(calls, e)
		results = append(results, ref(s.rank, e.span))
		return results[len(results)-1]
	}
	exprs = replaceAll(exprs, add)
	return n, exprs
}

// firstRanks implements WITH TIES. It keeps the first count rows in the query's order, and the rows that tie with the
// last of them.
func (b *binder) firstRanks(n node, q *syntax.Query, order []*expr, count int64, among choice) node {
	at := q.Limit.Span
	s := &sort{base: b.base(at), choice: among, input: n, order: each(order, b.sortable), limit: engine.End}
	for _, o := range q.OrderBy {
		s.directions = append(s.directions, direction{o.Descending, o.NullsFirst})
	}
	s.ranking = engine.Rank
	s.rank = s.newColumn()
	s.rank.typ = value.TypeBigint()
	return b.where(s, b.apply("<=", at, ref(s.rank, at), integer(count, at)))
}

// distinctOn keeps the first row of each key of DISTINCT ON. The keys must come first in the order, if there is one.
func (b *binder) distinctOn(n node, q *syntax.Query, keys, order []*expr, among choice) node {
	s := &sort{base: b.base(q.Select.DistinctOn[0].Span), choice: among, input: n, limit: 1}
	s.partition = each(keys, b.groupable)
	// No expression reads this rank. A sort without one would count as the ORDER BY of the whole result.
	s.rank = s.newColumn()
	for i, e := range order {
		// A key is the same in all rows of a partition, so it orders nothing.
		if slices.ContainsFunc(keys, e.similar) {
			continue
		}
		if slices.ContainsFunc(keys, func(key *expr) bool { return !slices.ContainsFunc(order[:i], key.similar) }) {
			b.fail(e.span, "ORDER BY must start with the expressions of DISTINCT ON")
		}
		s.order = append(s.order, b.sortable(e))
		s.directions = append(s.directions, direction{q.OrderBy[i].Descending, q.OrderBy[i].NullsFirst})
	}
	s.breakTies(orderOfSubquery(n))
	return s
}
