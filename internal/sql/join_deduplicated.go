package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A temporal join (FOR SYSTEM_TIME AS OF) needs all versions of its right side's rows. That side may be a subquery that
// keeps the latest row of each key:
//
//	SELECT DISTINCT ON (currency) currency, rate FROM rates ORDER BY currency, at DESC
//
// Run as written, it would discard the older rates that older orders need. So this file removes the deduplication: each
// input row becomes a version, with currency as its key and at as its time.

// versioned is the right side of a temporal join.
type versioned struct {
	node    node // has all versions
	key     []*column
	time    *expr
	deleted *expr
}

// deduplicated rewrites a subquery with DISTINCT ON or row_number() = 1 so that it has all versions. It reports false
// for any other subquery.
func (b *binder) deduplicated(top node, at syntax.Span) (v versioned, ok bool) {
	var conds []*expr
	v.node = top
	for place := &v.node; ; {
		switch n := (*place).(type) {
		case *project:
			place = &n.input
		// A version that fails the filter must still hide the older versions, so it becomes a deletion.
		case *filter:
			conds = append(conds, n.conds...)
			*place = n.input
		case *sort:
			if n.rank == nil && n.offset == 0 && n.limit == engine.End { // the ORDER BY of DISTINCT ON
				*place = n.input
				continue
			}
			if v.key, ok = plainColumns(n.partition); !ok || !keepsLatest(n, conds) {
				return v, false
			}
			// Each version is the latest in its time, so the steps above see the rank 1 in all of them.
			*place = &project{base: n.base, input: n.input, columns: []*column{n.rank}, exprs: []*expr{integer(1, at)}}
			v.time = n.order[0]
			kept := b.apply("and", at, append(conds, boolean(true, at))...)
			v.deleted = b.apply("not", at, b.apply("is true", at, kept))
			return v, true
		default:
			return v, false
		}
	}
}

// keepsLatest reports whether a ranking and the conditions above it keep only the first row in the descending order of
// one expression.
func keepsLatest(s *sort, conds []*expr) bool {
	if s.rank == nil || s.ranking != engine.RowNumber || s.offset > 0 || len(s.order) != 1 {
		return false
	}
	onlyFirst := func(e *expr) bool {
		op, n, ok := e.comparedWith(s.rank)
		return ok && ((n == value.Int(1) && (op == "=" || op == "<=")) || (n == value.Int(2) && op == "<"))
	}
	// DISTINCT ON has set the limit. row_number() = 1 is still a condition, because push-down has not run yet.
	return s.directions[0].descending && (s.limit == 1 || slices.ContainsFunc(conds, onlyFirst))
}

// checkVersionTime fails the query if a version's time has a fraction of a millisecond. The join compares whole
// milliseconds, and could choose the wrong version.
func (j *temporalJoin) checkVersionTime(r *run, v value.Value) {
	// N has the whole milliseconds, so the two values are equal unless t has a fraction.
	if t, ok := value.Cast(v, value.Timestamp); !ok || t == value.Time(t.N) {
		return
	}
	r.problems.fail(sqlstate.Errorf(sqlstate.FeatureNotSupported,
		"a temporal join counts milliseconds, but a version has the time %s; order by date_trunc('milliseconds', %s)",
		v.Describe(), excerpt(r.query.source, j.times[right].span)))
}
