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

// scalar binds an expression of a clause that allows neither aggregates nor rankings.
func (b *binder) scalar(s scope, e *syntax.Expr, clause string) *expr {
	bound := b.expr(s, e)
	bound = b.without(bound, (*expr).isAggregate, clause)
	return b.without(bound, (*expr).isRanking, clause)
}

// without rejects the parts of e for which f is true.
func (b *binder) without(e *expr, f func(*expr) bool, clause string) *expr {
	switch found := e.find(f); {
	case found == nil:
		return e
	case found.isRanking():
		return b.fail(found.span, "%s is not allowed in %s; compute it in a subquery", found.op, clause)
	case clause == "WHERE":
		return b.fail(found.span, "the aggregate %s is not allowed in WHERE; use HAVING", found.op)
	default:
		return b.fail(found.span, "the aggregate %s is not allowed in %s", found.op, clause)
	}
}

func (b *binder) exprs(s scope, all []*syntax.Expr) []*expr {
	out := make([]*expr, len(all))
	for i, e := range all {
		out[i] = b.expr(s, e)
	}
	return out
}

func (b *binder) expr(s scope, e *syntax.Expr) *expr {
	b.countTerms(e.Span, 1)
	if b.err != nil {
		return constant(value.Value{}, e.Span)
	}
	switch e.Kind {
	case syntax.Number:
		v, ok := value.ParseNumber(e.Text)
		if !ok {
			return b.fail(e.Span, "number out of range: %.30s", e.Text)
		}
		return constant(v, e.Span)
	case syntax.String:
		return constant(value.String(e.Text), e.Span)
	case syntax.Constant:
		if e.Text == "null" {
			return constant(value.Value{}, e.Span)
		}
		return constant(value.Bool(e.Text == "true"), e.Span)
	case syntax.Column:
		return b.resolve(s, e.Name, e.Span)
	case syntax.Member:
		// In a.b, a is a table if there is one of that name, and otherwise a column with the member b.
		if first := e.Args[0]; first.Kind == syntax.Column {
			if table := s.table(first.Name); len(table) > 0 {
				return b.resolve(table, e.Name, e.Span)
			}
			if alias := s.aliasOf(first.Name); alias != "" {
				return b.fail(first.Span, "unknown table %q: use its alias, %s", first.Name.Text, syntax.Quote(alias))
			}
		}
		return b.member(b.expr(s, e.Args[0]), e.Name, e.Span)
	case syntax.Cast, syntax.Literal:
		return b.cast(s, e)
	case syntax.Call:
		return b.call(s, e)
	case syntax.Operator:
		return b.operator(e, b.exprs(s, e.Args))
	}
	return b.fail(e.Span, "* is allowed only in the select list and in count(*)")
}

// apply returns the call of a function or operator, or its value if that is constant.
func (b *binder) apply(op string, at syntax.Span, args ...*expr) *expr {
	e := apply(op, at, args...)
	if e.size > maxExprSize {
		return b.fail(at, "expression too large: the limit is %d terms", maxExprSize)
	}
	if f, ok := lookup(op); ok {
		if err := f.checkSettings(args); err != nil {
			return b.fail(at, "%v", err)
		}
	}
	if slices.ContainsFunc(args, func(a *expr) bool { return a.op != opConst }) {
		return e
	}

	// Fold the constants.
	p := &problems{source: b.source, byKey: map[problemKey]*problem{}}
	v := compiler{problems: p}.compile(e)(nil)
	if len(p.all) > 0 { // it is reported if a row needs it
		return e
	}
	return constant(v, at)
}

// operator binds an operator. BETWEEN and CASE with an operand become comparisons, which repeat the operand.
func (b *binder) operator(e *syntax.Expr, args []*expr) *expr {
	switch e.Text {
	case "between":
		b.countTerms(e.Span, args[0].size)
		return b.apply("and", e.Span, b.apply(">=", e.Span, args[0], args[1]), b.apply("<=", e.Span, args[0], args[2]))
	case "case of":
		for i := 1; i+1 < len(args); i += 2 {
			b.countTerms(e.Span, args[0].size)
			args[i] = b.apply("=", e.Span, args[0], args[i])
		}
		return b.apply("case", e.Span, args[1:]...)
	case "->", "->>", "[]":
		args[0] = asJSON(args[0])
	}
	return b.apply(e.Text, e.Span, args...)
}

// canonicalType returns the name of the cast to a type, or "".
func canonicalType(name string) string {
	switch strings.ToLower(name) {
	case "bigint", "int", "integer", "smallint", "int2", "int4", "int8":
		return "bigint"
	case "double", "float", "float4", "float8", "real", "numeric", "decimal":
		return "double"
	case "text", "varchar":
		return "text"
	case "boolean", "bool":
		return "boolean"
	case "timestamp", "timestamptz":
		return "timestamp"
	case "json", "jsonb":
		return "json"
	case "interval":
		return "interval"
	}
	return ""
}

func (b *binder) typeNamed(name syntax.Name) string {
	to := canonicalType(name.Text)
	if strings.EqualFold(name.Text, "date") {
		b.fail(name.Span, "the type %s is not supported; use a timestamp, and date_trunc('day', …) for its day",
			name.Text)
	} else if to == "" {
		b.fail(name.Span,
			"unknown type %q: expected bigint, double precision, text, boolean, timestamp, interval or json", name.Text)
	}
	return to
}

func (b *binder) cast(s scope, e *syntax.Expr) *expr {
	// The parser takes any word before a string for a type. If it is none, an operator is probably missing.
	if e.Kind == syntax.Literal && canonicalType(e.Name.Text) == "" && !strings.EqualFold(e.Name.Text, "date") {
		return b.fail(e.Args[0].Span, "syntax error at %q, after %q: expected an operator", e.Args[0].Text, e.Name.Text)
	}
	to := b.typeNamed(e.Name)
	if to == "" {
		return constant(value.Value{}, e.Span)
	}
	result := b.apply("::"+to, e.Span, b.expr(s, e.Args[0]))
	if e.Kind == syntax.Literal && result.op != opConst { // apply could not fold the cast, so it failed
		hint := map[string]string{
			"timestamp": ": expected a time such as '2026-11-01 12:00:00'",
			"interval":  ": expected amounts of milliseconds, seconds, minutes, hours, days or weeks; months and years are not supported",
		}[to]
		return b.fail(e.Args[0].Span, "invalid %s %q%s", to, e.Args[0].Text, hint)
	}
	return result
}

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

// suggest returns a hint with the candidate that is closest to a misspelled name, or "".
func suggest(name string, candidates []string) string {
	best := ""
	least := min(3, len(name)/2+1) // the distance must be below it
	for _, c := range candidates {
		if len(name) >= len(c)+least {
			continue
		}
		if d := editDistance(strings.ToLower(name), strings.ToLower(c)); d < least {
			best = c
			least = d
		}
	}
	if best == "" {
		return ""
	}
	return fmt.Sprintf("; did you mean %s?", syntax.Quote(best))
}

// editDistance returns the Levenshtein distance in bytes, and keeps only one row of the table.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
