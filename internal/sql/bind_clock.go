package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file binds now() in a persistent query, such as a materialized view. An ordinary query treats now() as a
// constant, but a view with WHERE at > now() - INTERVAL '1 hour' must drop its rows as they get older.
//
// So now() is first bound to a placeholder column, binder.clock. followClock then moves each comparison that uses it
// into an aging node, which updates a row when the result changes. That works only if the compared value moves in one
// direction. Any other use, such as SELECT now() - at, would change every row all the time, and is rejected.

// currentTime returns the value of now(). It is a constant unless the query is persistent.
func (b *binder) currentTime(at syntax.Span) *expr {
	if !b.persistent {
		return b.startTime(at)
	}
	if b.clock == nil {
		b.clock = &column{owner: noOwner, typ: value.TypeTimestamptz()}
	}
	return ref(b.clock, at)
}

func (b *binder) startTime(at syntax.Span) *expr {
	start := constant(value.Time(b.now), at)
	start.typ = value.TypeTimestamptz()
	return start
}

// movingTime binds now() and current_date in a persistent query. It returns nil for other calls.
func (b *binder) movingTime(e *syntax.Expr) *expr {
	if !b.persistent || len(e.Args) > 0 || e.Over != nil || e.Filter != nil {
		return nil
	}
	switch strings.ToLower(e.Name.Text) {
	case "now":
		return b.currentTime(e.Span)
	case "current_date":
		return b.castTo(b.currentTime(e.Span), value.TypeDate())
	}
	return nil
}

func (b *binder) readsClock(e *expr) bool {
	return !e.only(func(c *column) bool { return c != b.clock })
}

// followClock moves each comparison with now() into an aging node below the node that uses it.
func (b *binder) followClock(place *node) {
	// The placeholder exists only if a persistent query has used the current time.
	if b.clock == nil {
		return
	}
	// The conditions of an inner join mean the same in a filter above it, where they can use both sides.
	if j, ok := (*place).(*join); ok && j.preserved == [2]bool{} {
		var moving []*expr
		moving, j.conds = split(j.conds, b.readsClock)
		*place = filtered(j, moving)
	}
	n := *place
	for _, input := range inputsOf(n) {
		b.followClock(input)
	}
	for _, e := range exprsOf(n) {
		*e = b.withoutClock((*e).replace(func(part *expr) *expr { return b.clockTest(n, part) }))
	}
}

// withoutClock rejects the uses of now() whose results would change all the time.
func (b *binder) withoutClock(e *expr) *expr {
	found := e.find(func(e *expr) bool { return e.col == b.clock })
	if found == nil {
		return e
	}
	return b.failAs(sqlstate.FeatureNotSupported, found.span,
		"in a persistent query, this use of the current time is not supported, because every "+
			"row could change at any moment; compare with it, as in at > now() - INTERVAL '1 hour', "+
			"use _timestamp for the time of a record, or compute it in the query that reads the result")
}

// clockTest returns the replacement of a comparison with now() in node n, or nil for other expressions.
func (b *binder) clockTest(n node, e *expr) *expr {
	if !slices.Contains([]string{"=", "<>", "<", "<=", ">", ">="}, e.op) {
		return nil
	}
	// Exactly one operand may depend on the clock. Otherwise the comparison stays, and withoutClock rejects it.
	moving, _ := split(e.args, b.readsClock)
	var found unevenness
	if len(moving) != 1 || !b.isMonotonic(moving[0], &found) {
		return nil
	}
	input := inputWith(n, slices.DeleteFunc(withColumns(nil, e), func(c *column) bool { return c == b.clock }))
	if input == nil {
		return nil
	}
	// All comparisons on one input share an aging node.
	a, ok := (*input).(*aging)
	if !ok {
		a = &aging{base: b.base(e.span), input: *input, now: b.clock}
		*input = a
	}
	a.uneven.Months = a.uneven.Months || found.Months
	a.uneven.Zones = a.uneven.Zones || found.Zones
	test := func(op string) *expr { return a.add(b.applyTyped(op, e.typ, e.span, e.args...)) }
	// The aging node needs tests that change at most once. An equality becomes true and then false again, so it is
	// split into two inequalities.
	switch e.op {
	case "=":
		return b.apply("and", e.span, test("<="), test(">="))
	case "<>":
		return b.apply("or", e.span, test("<"), test(">"))
	}
	return test(e.op)
}

// inputWith returns the input of n that has all the columns, and above which an aging node can be inserted, or nil.
func inputWith(n node, columns []*column) *node {
	switch n := n.(type) {
	case *filter, *project, *aggregate, *sort, *over, *unnest, *valuesList:
		return inputsOf(n)[0]
	case *join:
		for side := range n.inputs {
			if !slices.ContainsFunc(columns, func(c *column) bool { return n.side(c) != side }) {
				return &n.inputs[side]
			}
		}
	}
	return nil
}

// isMonotonic reports whether e only rises or only falls as time passes. Arithmetic with months or time zones can move
// a time back briefly; it is accepted, and recorded in found.
func (b *binder) isMonotonic(e *expr, found *unevenness) bool {
	if e.col == b.clock {
		return true
	}
	moving, fixed := split(e.args, b.readsClock)
	if len(moving) != 1 || !b.isMonotonic(moving[0], found) {
		return false
	}
	arg := moving[0]
	op, isZoned := strings.CutPrefix(e.op, function.ZonedPrefix)
	found.Zones = found.Zones || isZoned
	switch op {
	case "+", "-":
		for _, other := range fixed {
			// An interval from a column, as in now() - ttl, may have months in some row.
			varies := other.op != opConst && other.typ.Kind == value.Interval
			found.Months = found.Months || varies || hasMonths(other.val)
		}
		return true
	case "*":
		return true
	case "/", "floor", "ceil", "round", "trim_scale":
		// The time must be the dividend or the rounded value. x / t, for example, jumps where t passes 0.
		return e.args[0] == arg
	case "date_trunc", "date_bin":
		return e.args[1] == arg
	case opToZone, opFromZone:
		found.Zones = true
		return true
	case opCast:
		return e.typ.Kind.Class() == value.Timestamp || e.typ.IsNumber()
	case "date_part", "extract":
		// Fields such as the hour or the month wrap around.
		field := strings.ToLower(e.args[0].val.S)
		isDifference := arg.op == "-" && arg.typ.Kind == value.Interval // it has days, and no months
		return field == "epoch" || field == "year" || isDifference && (field == "day" || field == "days")
	}
	return false
}
