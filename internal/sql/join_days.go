package sql

import (
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// An integer in the bound of a join counts days if it is added to a date. If the times have no type, only their
// values show that.

// inDays returns the time of a row in the unit of join.untyped bounds. A live query fails at a date, because its
// watermark counts milliseconds, and has usually passed the midnight at which a date lies.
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
	return lower.interval || upper.interval || isTime(lower.terms[left]) || isTime(lower.terms[right])
}
