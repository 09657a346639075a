package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file applies the session's time zone. After SET TIME ZONE 'Asia/Tokyo', date_trunc('day', at) must return
// midnight in Tokyo. The binder replaces such a call with a zoned variant, which takes the zone as a constant argument.
// So the stored plan of a view keeps the zone of the session that created it.
//
// An instant is a timestamptz, and a local time is a date or a timestamp without a zone. In UTC both are the same
// numbers, so a plan needs no conversions.

func (b *binder) zoneName(at syntax.Span) *expr { return constant(value.String(b.zone.PlanName()), at) }

// castsInZone reports whether a cast depends on the zone.
func (b *binder) castsInZone(from, to value.Type) bool {
	return !b.zone.IsUTC() && value.CastNeedsZone(from, to)
}

// zonedCast returns a cast for which castsInZone is true.
func (b *binder) zonedCast(e *expr, to value.Type, at syntax.Span) *expr {
	name := func(t value.Type) *expr { return constant(value.String(t.String()), at) }
	return b.applyTyped(function.ZonedCast, to, at, e, name(e.typ), name(to), b.zoneName(at))
}

// isLocalTime reports whether a type is date or timestamp without time zone, or an array of either.
func isLocalTime(t value.Type) bool {
	if t.Kind == value.Array {
		t = t.Element()
	}
	return t.Kind.Class() == value.Timestamp && !t.IsZoned()
}

func isInstant(t value.Type) bool { return t.IsZoned() || t.Element().IsZoned() }

// asInstant casts a date or a timestamp to timestamptz, as PostgreSQL does where it needs one. It returns other
// expressions as they are.
func (b *binder) asInstant(e *expr) *expr {
	switch {
	case b.zone.IsUTC() || !isLocalTime(e.typ):
		return e
	case e.typ.Kind == value.Array:
		return b.castTo(e, value.ArrayOf(value.TypeTimestamptz()))
	}
	return b.castTo(e, value.TypeTimestamptz())
}

// withInstants casts the arguments that a call takes as timestamptz, where that depends on the zone.
func (b *binder) withInstants(op string, args []*expr) []*expr {
	if b.zone.IsUTC() {
		return args
	}
	// In at > day, with a timestamptz and a date, the date means midnight in the session's zone.
	if combinesTimes(op) && slices.ContainsFunc(args, func(e *expr) bool { return isInstant(e.typ) }) {
		args = each(args, b.asInstant)
	}
	// These functions have no form for a date or for text, and PostgreSQL then prefers timestamptz to timestamp.
	isTimestamp := func(e *expr) bool { return e.typ.Kind == value.Timestamp && !e.typ.IsZoned() }
	var moments []int
	switch {
	case op == "date_add", op == "date_subtract", op == "to_char" && args[0].typ.Kind == value.Date:
		moments = []int{0}
	case op == "date_trunc" && (len(args) == 3 || args[1].typ.Kind == value.Date):
		moments = []int{1}
	case op == "date_bin" && !slices.ContainsFunc(args, isTimestamp):
		moments = []int{1, 2}
	case op == "age" && !slices.ContainsFunc(args, isTimestamp):
		moments = []int{0, 1}
	}
	args = slices.Clone(args)
	for _, i := range moments {
		if e := args[i]; !e.typ.IsZoned() && (e.typ.Kind == value.Null || canCast(e.typ.Kind, value.Timestamp)) {
			args[i] = b.castTo(b.coerce(e, value.TypeTimestamptz()), value.TypeTimestamptz())
		}
	}
	return args
}

// inZone returns the zoned variant of an inferred call and its arguments, if the call needs that.
func (b *binder) inZone(op string, at syntax.Span, args []*expr) (string, []*expr) {
	switch {
	case b.err != nil:
	case b.zone.IsUTC() && asksForZone(op, args), !b.zone.IsUTC() && dependsOnZone(op, args):
		return function.ZonedPrefix + op, append(slices.Clone(args), b.zoneName(at))
	}
	return op, args
}

// asksForZone reports whether the result of a call may contain the zone itself, as with to_char(at, 'TZ'). Such a call
// needs its zoned variant even in UTC.
func asksForZone(op string, args []*expr) bool {
	setting, hasOne := map[string]int{"extract": 0, "date_part": 0, "to_char": 1}[op]
	if !hasOne {
		return false
	}
	time := args[1-setting]
	mayShowZone := args[setting].op != opConst || function.ShowsZone(args[setting].val.S)
	return mayShowZone && (time.typ.IsZoned() || (time.typ.Kind == value.Date && op == "to_char"))
}

// combinesTimes reports whether an operation compares or subtracts its arguments, or puts them into one array.
func combinesTimes(op string) bool {
	return slices.Contains([]string{
		"=", "<>", "<", "<=", ">", ">=", "in", "is distinct", "nullif", "-", "age", "date_bin", function.Quantified,
		"@>", "<@", "&&", "array_cat", "array_append", "array_prepend", "array_remove", "array_position",
	}, op)
}

// dependsOnZone reports whether a call needs its zoned variant.
func dependsOnZone(op string, args []*expr) bool {
	// Functions of times read text and epoch milliseconds as instants, and a field without a type may be either.
	mayBeInstant := func(e *expr) bool {
		return e.typ.IsZoned() || e.typ.Kind == value.Null || e.typ.Kind == value.Text || e.typ.IsNumber()
	}
	switch op {
	case "+", "-":
		return movesOnCalendar(args[1], args[0]) || movesOnCalendar(args[0], args[1])
	case "date_trunc", "extract", "date_part":
		// A third argument of date_trunc names its own zone.
		return len(args) == 2 && mayBeInstant(args[1])
	case "to_char":
		// to_char of a number formats that number, and no time.
		return mayBeInstant(args[0]) && !args[0].typ.IsNumber()
	case "age":
		return args[0].typ.IsZoned()
	case "to_timestamp":
		// Only the form with text and a format reads a local time. Epoch seconds are the same in every zone.
		return len(args) == 2
	case "make_timestamptz":
		const withoutZone = 6
		return len(args) == withoutZone
	}
	return false
}

// movesOnCalendar reports whether e may be an interval with days or months, and time an instant. The length of a day
// depends on the zone. Adding a fixed length, such as 5 minutes, stays a plain sum, which join.findInterval can
// recognize as a time bound.
func movesOnCalendar(e, time *expr) bool {
	if !time.typ.IsZoned() && time.typ.Kind != value.Null {
		return false
	}
	if e.op != opConst {
		return e.typ.Kind == value.Interval || (e.typ.Kind == value.Null && time.typ.IsZoned())
	}
	if e.val.Kind != value.Interval {
		return false
	}
	months, days, _ := e.val.Parts()
	return months != 0 || days != 0
}
