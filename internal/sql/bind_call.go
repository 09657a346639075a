package sql

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/human"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
)

func (b *binder) call(s scope, e *syntax.Expr) *expr {
	name := strings.ToLower(e.Name.Text)
	result := &expr{op: name, span: e.Span}
	switch {
	case name == "current_date" && len(e.Args) == 0:
		return b.apply("date_trunc", e.Span, constant(value.String("day"), e.Span), constant(value.Time(b.now), e.Span))
	case !slices.Contains(Functions(), name):
		return b.fail(
			e.Name.Span, "unknown function %q%s", e.Name.Text, cmp.Or(alternative(name), suggest(name, Functions())),
		)
	case e.Over != nil && !result.isRanking():
		return b.fail(e.Name.Span, "%s with OVER is not supported; only row_number, rank and dense_rank take OVER",
			e.Name.Text)
	case !result.isAggregate() && (e.Distinct || e.Filter != nil):
		return b.fail(e.Name.Span, "%s is not an aggregate, so it takes neither DISTINCT nor FILTER", e.Name.Text)
	}

	least, most := arity(result)
	if n := len(e.Args); n < least || n > most {
		expected := human.Count(least, "argument", "arguments")
		if most > least+1 {
			expected = "at least " + expected
		} else if most > least {
			expected = fmt.Sprintf("%d or %d arguments", least, most)
		}
		return b.fail(e.Name.Span, "%s takes %s, not %d", e.Name.Text, expected, n)
	}
	switch {
	case result.isAggregate():
		return b.aggregate(s, e, result)
	case result.isRanking():
		return b.ranking(s, e, result)
	case name == "now":
		return constant(value.Time(b.now), e.Span)
	}
	return b.apply(name, e.Span, b.exprs(s, e.Args)...)
}

// alternative returns a hint for a function of PostgreSQL that can be written in another way, or "".
func alternative(name string) string {
	switch name {
	case "array_length", "json_array_length", "jsonb_array_length":
		return "; use cardinality"
	case "concat", "concat_ws":
		return "; use ||"
	case "any", "json_array_elements", "jsonb_array_elements", "unnest":
		return "; use unnest in FROM, as in FROM t, unnest(t.tags) AS tag"
	}
	return ""
}

// arity returns the least and the most arguments of a function. Rankings and now take none.
func arity(e *expr) (least, most int) {
	switch f, ok := lookup(e.op); {
	case ok:
		return len(f.params) - f.optional, len(f.params)
	case e.isAggregate():
		return 1, 1
	case e.op == "coalesce":
		return 1, maxExprSize
	case e.op == "nullif":
		return 2, 2
	}
	return 0, 0
}

// aggregate binds the argument and the filter of an aggregate. count(*) counts a constant that is never NULL.
func (b *binder) aggregate(s scope, e *syntax.Expr, result *expr) *expr {
	arg := constant(value.Bool(true), e.Span)
	filter := constant(value.Bool(true), e.Span)
	if e.Args[0].Kind != syntax.Star || result.op != "count" {
		arg = b.scalar(s, e.Args[0], "an aggregate")
	}
	if e.Filter != nil {
		filter = b.scalar(s, e.Filter, "FILTER")
	}
	result.distinct = e.Distinct && result.op != "min" && result.op != "max" // DISTINCT cannot change an extreme
	return result.with([]*expr{arg, filter})
}
