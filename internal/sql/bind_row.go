package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds operations on row constructors. There is no row value at run time, so they are rewritten in terms of
// their fields: (a, b) < (1, 2) becomes a < 1 OR (a = 1 AND b < 2), which also gives NULL its standard meaning.

// fieldsOf returns the fields of a row, or else the expression alone.
func fieldsOf(e *syntax.Expr) []*syntax.Expr {
	if e.Kind == syntax.Row {
		return e.Args
	}
	return []*syntax.Expr{e}
}

// rowOperator binds a comparison of rows, or IN with a list of rows.
func (b *binder) rowOperator(s scope, e *syntax.Expr) *expr {
	op := e.Text
	if op == "overlaps" {
		return b.overlapOfPeriods(s, e)
	}
	if op == "in" {
		op = "="
	}
	if !slices.Contains([]string{"=", "<>", "<", "<=", ">", ">="}, op) {
		return b.failUnsupported(e.Span, "%s is not supported for rows; compare the columns one by one", e.Text)
	}
	first := b.exprs(s, fieldsOf(e.Args[0]))
	var results []*expr
	for _, other := range e.Args[1:] {
		if len(fieldsOf(other)) != len(first) {
			return b.fail(other.Span, "expected a row of %d values", len(first))
		}
		results = append(results, b.compareRows(op, e.Span, first, b.exprs(s, fieldsOf(other))))
	}
	return b.apply("or", e.Span, results...)
}

// compareRows compares two rows of equal length. The first fields that differ decide the order.
func (b *binder) compareRows(op string, at syntax.Span, x, y []*expr) *expr {
	last := len(x) - 1
	result := b.apply(op, at, x[last], y[last])
	for i := last - 1; i >= 0; i-- {
		b.countTerms(at, x[i].size+y[i].size)
		switch op {
		case "=":
			result = b.apply("and", at, b.apply(op, at, x[i], y[i]), result)
		case "<>":
			result = b.apply("or", at, b.apply(op, at, x[i], y[i]), result)
		default:
			// op[:1] turns <= and >= into < and >, because a field before the last decides only if it differs.
			tie := b.apply("and", at, b.apply("=", at, x[i], y[i]), result)
			result = b.apply("or", at, b.apply(op[:1], at, x[i], y[i]), tie)
		}
	}
	return result
}

// overlapOfPeriods binds (start, end) OVERLAPS (start, end). It is NULL only if the missing bounds could decide it.
func (b *binder) overlapOfPeriods(s scope, e *syntax.Expr) *expr {
	op := func(name string, args ...*expr) *expr { return b.apply(name, e.Span, args...) }
	x := b.period(s, e.Args[0])
	y := b.period(s, e.Args[1])
	beginsIn := func(later, earlier period) *expr {
		return op("or", op("<", later.start, earlier.end), op("<", later.end, earlier.end))
	}
	haveEnds := op("or", op("=", x.end, y.end), op("<>", x.end, y.end)) // true or NULL
	// Periods with equal starts always overlap, provided that both ends are known.
	result := op("case",
		op(">", x.start, y.start), beginsIn(x, y),
		op("<", x.start, y.start), beginsIn(y, x),
		haveEnds)
	b.countTerms(e.Span, result.size)
	return result
}

// period is an operand of OVERLAPS, with its bounds in ascending order. If one bound is NULL, the other bound is the
// start.
type period struct{ start, end *expr }

// period binds two times, or a time and an interval.
func (b *binder) period(s scope, row *syntax.Expr) period {
	op := func(name string, args ...*expr) *expr { return b.apply(name, row.Span, args...) }
	bounds := b.exprs(s, row.Args)
	if len(bounds) == 2 && bounds[1].typ.Kind == value.Interval {
		bounds[1] = op("+", bounds[0], bounds[1])
	}
	bounds, t := b.unify("OVERLAPS", row.Span, bounds)
	if len(bounds) != 2 || (t.Kind.Class() != value.Timestamp && t.Kind != value.TimeOfDay) {
		invalid := b.failAs(sqlstate.UndefinedFunction, row.Span,
			"each side of OVERLAPS must be two times, or a time and an interval; cast a field without a type")
		return period{invalid, invalid}
	}
	x := bounds[0]
	y := bounds[1]
	return period{start: op("least", x, y), end: op("case", op("<", x, y), y, op(">=", x, y), x, null(row.Span))}
}

// distinctRow packs the fields of count(DISTINCT (a, b)) into one value, which is equal for rows that are not distinct.
// It is never NULL, so a row of NULLs is counted.
func (b *binder) distinctRow(fields []*expr, at syntax.Span) *expr {
	return apply("array", at, each(fields, func(e *expr) *expr {
		// A JSON value is replaced with its sort key, by which = compares documents too.
		if isDocument(e) {
			return b.documentOrder(e)
		}
		return b.groupable(e)
	})...)
}
