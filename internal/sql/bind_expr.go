package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// This file is the entry point for binding expressions. binder.expr turns syntax such as price * (1 + 2) into an expr,
// in which price is a resolved column and 1 + 2 has been folded to 3. Operations are built with binder.apply, which
// infers the type, adds implicit casts, applies the session's time zone and folds constants.

// scalar binds an expression of a clause such as WHERE, which allows neither aggregates nor window functions. clause is
// the name for error messages, and also decides whether subqueries are allowed.
func (b *binder) scalar(s scope, e *syntax.Expr, clause string) *expr {
	// OVER allows an aggregate only directly in its call's arguments, so sum(max(count(*))) OVER () stays invalid.
	inWindow := b.inWindow
	b.inWindow = false
	bound := b.expr(s, e)
	b.inWindow = inWindow
	return b.checkScalar(bound, clause)
}

// checkScalar is scalar for an expression that is already bound.
func (b *binder) checkScalar(bound *expr, clause string) *expr {
	bound = b.withoutSets(bound, clause)
	if !b.inWindow { // sum(count(*)) OVER () is valid
		bound = b.without(bound, (*expr).needsGroups, clause)
	}
	if found := bound.find((*expr).isSubquery); found != nil && !allowsSubqueries(clause) {
		return b.failUnsupported(found.span,
			"a subquery is not supported in %s; move it to WHERE or the select list", clause)
	}
	return b.without(bound, (*expr).isWindowCall, clause)
}

// without fails if e contains an aggregate or a window function for which f is true, and otherwise returns e.
func (b *binder) without(e *expr, f func(*expr) bool, clause string) *expr {
	switch found := e.find(f); {
	case found == nil:
		return e
	case found.isWindowCall():
		return b.failAs(sqlstate.WindowingError, found.span,
			"%s is not allowed in %s; compute it in a subquery", found.op, clause)
	case clause == "WHERE":
		return b.failAs(sqlstate.GroupingError, found.span,
			"the aggregate %s is not allowed in WHERE; use HAVING", found.op)
	default:
		return b.failAs(sqlstate.GroupingError, found.span, "the aggregate %s is not allowed in %s", found.op, clause)
	}
}

func (b *binder) exprs(s scope, all []*syntax.Expr) []*expr {
	out := make([]*expr, len(all))
	for i, e := range all {
		out[i] = b.expr(s, e)
	}
	return out
}

// expr binds an expression whose names refer to s. After an error it returns a NULL constant, and never nil.
func (b *binder) expr(s scope, e *syntax.Expr) *expr {
	b.countTerms(e.Span, 1)
	if b.err != nil {
		return constant(value.Value{}, e.Span)
	}
	if e.Bytewise {
		plain := *e
		plain.Bytewise = false
		return asBytewise(b.expr(s, &plain))
	}
	e = withRowArguments(s, e)
	// The next three methods recognize forms that the switch would mistake for an ordinary call or column, such as a
	// column of the outer query.
	if bound := b.systemExpr(s, e); bound != nil {
		return bound
	}
	if bound := b.timeShorthand(s, e); bound != nil {
		return bound
	}
	if bound := b.analytic(s, e); bound != nil {
		return bound
	}
	switch e.Kind {
	case syntax.Number:
		return b.number(e)
	case syntax.String:
		// As in PostgreSQL, a string or NULL has no type until it meets another operand.
		return literal(value.String(e.Text), e.Span)
	case syntax.Param:
		return b.param(e)
	case syntax.Constant:
		if e.Text == "null" {
			return literal(value.Value{}, e.Span)
		}
		return constant(value.Bool(e.Text == "true"), e.Span)
	case syntax.Column:
		return b.resolve(s, e.Name, e.Span)
	case syntax.Member:
		// In a.b, a is a table if there is one of that name, and otherwise a column with the member b.
		if first := e.Args[0]; first.Kind == syntax.Column {
			if table := s.table(first.Name); len(table) > 0 {
				b.checkOneSchema(table, first.Name)
				return b.resolve(table, e.Name, e.Span)
			}
			// In FROM orders o JOIN …, orders.id would otherwise be reported as an ambiguous field named orders.
			if alias := s.aliasOf(first.Name); alias != "" {
				return b.failAs(sqlstate.UndefinedTable, first.Span,
					"unknown table %q: use its alias, %s", first.Name.Text, syntax.Quote(alias))
			}
		}
		return b.member(b.expr(s, e.Args[0]), e.Name, e.Span)
	case syntax.Cast, syntax.Literal:
		return b.cast(s, e)
	case syntax.Call:
		if strings.EqualFold(e.Name.Text, "timezone") {
			return b.atTimeZone(s, e)
		}
		return b.call(s, e)
	case syntax.Quantified:
		return b.quantified(s, e)
	case syntax.Operator:
		if isSubscript(e) {
			return b.subscripts(s, e)
		}
		if e.Text == function.JSONRow {
			return b.rowDocument(s, e.Args[1])
		}
		if isWholeRow(e) {
			return b.failUnsupported(e.Span,
				"table.* is not supported here; only the select list and the JSON builders take it")
		}
		return b.operator(e, b.exprs(s, e.Args))
	}
	return b.fail(e.Span, "* is allowed only in the select list and in count(*)")
}

// apply returns the call of a function or operator, or its value if that is constant.
func (b *binder) apply(op string, at syntax.Span, args ...*expr) *expr {
	op, args = b.collatedCall(op, at, args)
	args, result := b.infer(op, at, b.withInstants(op, args))
	op, args = b.inZone(op, at, args)
	if op == function.ZonedPrefix+"+" || op == function.ZonedPrefix+"-" {
		args = each(args, func(e *expr) *expr { return b.as(opAsTime, e) })
	}
	return b.applyTyped(op, result, at, args...)
}

// applyTyped is apply for arguments that are ready, and a result whose type is known.
func (b *binder) applyTyped(op string, result value.Type, at syntax.Span, args ...*expr) *expr {
	e := apply(op, at, args...)
	e.typ = result
	e.untyped = b.readingOf(op, args)
	if e.size > maxExprSize {
		return b.failAs(sqlstate.StatementTooComplex, at, "expression too large: the limit is %d terms", maxExprSize)
	}
	if b.err != nil { // the arguments may not suit the operation
		return constant(value.Value{}, at)
	}
	if slices.ContainsFunc(args, func(a *expr) bool { return a.op != opConst }) {
		return e
	}

	// Fold the constants. An error must not reject the statement, because a CASE may keep every row from it.
	p := &problems{source: b.source, byKey: map[problemKey]*problem{}}
	p.callLimits = b.foldingLimits()
	v := compiler{functions: b.functions, problems: p}.compile(e)(nil)
	if p.hasAny() {
		return e
	}
	b.folded += p.builtBytes
	folded := constant(v, at)
	if result.Known() { // the value alone does not show the type of a NULL, or the width of an integer
		folded.typ = result
	}
	return folded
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
	case "<<", ">>":
		// isNarrow means integer or smallint. A bigint takes the ordinary 64-bit shift.
		if isNarrow(args[0].typ) {
			return b.narrowShift(e.Text, e.Span, args[0], args[1])
		}
	}
	if !isOperation(b.functions, e.Text) {
		return b.failUnsupported(e.Span, "the operator %s is not supported", e.Text)
	}
	// One symbol can mean several functions: || joins text, jsonb or arrays, and - also deletes from jsonb.
	op := documentOperator(e.Text, args)
	if op == "||" {
		op = concatenationOf(args[0], args[1])
	}
	return b.applyWritten(op, e.Span, args...)
}

// narrowShift shifts an integer or a smallint. PostgreSQL takes the count modulo 32, and drops the bits that leave the
// type, so 1 << 40 is 256. The result is built from 64-bit shifts, which the runners of every release compute alike.
func (b *binder) narrowShift(op string, at syntax.Span, x, count *expr) *expr {
	const countMask = 31
	unused := integer(64-32, at)
	if x.typ == value.TypeSmallint() {
		unused = integer(64-16, at)
	}
	wide := b.apply(op, at, x, b.apply("&", at, count, integer(countMask, at)))
	// Shifting up and back drops the unused bits, and extends the sign.
	return b.applyTyped(">>", x.typ, at, b.applyTyped("<<", value.TypeBigint(), at, wide, unused), unused)
}

// suggest returns a hint with the candidate that is closest to a misspelled name, or "".
func suggest(name string, candidates []string) string {
	best := ""
	least := min(3, len(name)/2+1) // the distance must be below it
	for _, c := range candidates {
		if d := human.EditDistance(strings.ToLower(name), strings.ToLower(c), least); d < least {
			best = c
			least = d
		}
	}
	if best == "" {
		return ""
	}
	return fmt.Sprintf("; did you mean %s?", syntax.Quote(best))
}
