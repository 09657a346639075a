package sql

import (
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// In the join condition b.day BETWEEN a.day + 1 AND a.day + 3, the integers count days if day is a date. But the join
// operator compares times in milliseconds, so it would look for partners within 3 ms, and find none. If the types show
// that the operands are dates, the planner does not use the condition as a time bound. For the untyped fields of a
// topic only the values show it, so they are checked at run time.

// inDays wraps the time of a join with untyped bounds, so that a query over history counts dates and timestamps in
// days. A live query fails at a date instead, because its watermark counts milliseconds, and has usually passed that
// date's midnight.
func (j *join) inDays(r *run, side int, time eval) eval {
	return func(row value.Row) value.Value {
		v := time(row)
		switch {
		case v.Class() != value.Timestamp:
		case !r.Follow:
			return value.Int(v.Days())
		case v.Kind == value.Date:
			at := j.times[side].span
			r.problems.fail(syntax.CodedErrorf(sqlstate.DatatypeMismatch, r.query.source, at,
				"%s is a date, but the time bound of this join was planned for numbers; cast both with ::date in a "+
					"materialized view, or add an INTERVAL in place of the integer", excerpt(r.query.source, at)))
		}
		return v
	}
}

// countsDays reports whether the constants of two bounds are known to be days. The join then has no time bound.
func countsDays(lower, upper difference) bool {
	if !lower.numeric && !upper.numeric {
		return false
	}
	isTime := func(e *expr) bool { return e.typ.Kind.Class() == value.Timestamp }
	// One bound adds an integer. If the other adds an interval, as in BETWEEN a.day - 1 AND a.day + INTERVAL '1 hour',
	// the operands must be dates even without a type.
	return lower.interval || upper.interval || isTime(lower.terms[left]) || isTime(lower.terms[right])
}
