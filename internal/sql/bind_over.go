package sql

import (
	"slices"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
)

func (b *binder) ranking(s scope, e *syntax.Expr, result *expr) *expr {
	if e.Over == nil {
		return b.fail(e.Name.Span, "%s needs OVER (PARTITION BY … ORDER BY …)", e.Name.Text)
	}
	args := b.exprs(s, e.Over.PartitionBy)
	for _, o := range e.Over.OrderBy {
		args = append(args, b.expr(s, o.Expr))
		result.directions = append(result.directions, direction{o.Descending, o.NullsFirst})
	}
	for i, a := range args {
		args[i] = b.without(a, (*expr).isRanking, "OVER")
	}
	return result.with(args)
}

// rankings adds a node for each ranking in the expressions, and rewrites them to use its column.
func (b *binder) rankings(n node, exprs []*expr) (node, []*expr) {
	var calls, results []*expr
	exprs = replaceAll(exprs, func(e *expr) *expr {
		if !e.isRanking() {
			return nil
		}
		if i := slices.IndexFunc(calls, e.equal); i >= 0 {
			return results[i]
		}
		keys := len(e.args) - len(e.directions)
		s := &sort{
			base:       b.base(e.span),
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
		s.rank = s.newColumn()
		s.rank.typ = value.TypeBigint()
		n = s
		calls = append(calls, e)
		results = append(results, ref(s.rank, e.span))
		return results[len(results)-1]
	})
	return n, exprs
}
