package sql

import (
	"slices"
	"time"
)

// n IN (SELECT k FROM t) is a join with the distinct values of k. If k has both 5 and "5", the check of that grouping
// would fail, although the user has asked for no groups, and a join matches the two. So the grouping merges them as the
// join does. The join's own check moves below the grouping, where it still sees the values as they were written.

// insertBelowLookup does that for the check c of the join's input n, and reports whether n is such a subquery. It must
// run before the grouping gets its own check. A view may have the grouping and the join in different tasks, which
// cannot share the counts of a check, so only a query that ends is changed.
func (q *Query) insertBelowLookup(n node, c check) bool {
	if q.options.Follow || q.Persistent || c.time != nil || len(c.keys) == 0 {
		return false
	}
	switch n := n.(type) {
	case *filter:
		return q.insertBelowLookup(n.input, c)
	case *project:
		c.keys = substituteAll(c.keys, n.columns, n.exprs)
		return q.insertBelowLookup(n.input, c)
	case *aggregate:
		indexes := each(c.keys, func(key *expr) int {
			return slices.IndexFunc(n.columns, func(col *column) bool { return col == key.col && col.ofLookup })
		})
		// A check above a join with an index would keep that join from leaving out pairs; see insertKeys.
		if j, _ := joinBelow(n.input, nil); slices.Contains(indexes, -1) || j != nil && j.hasIndex() {
			return false
		}
		c.layout = n.from
		c.keys = each(indexes, func(i int) *expr { return n.keys[i] })
		if !slices.ContainsFunc(c.keys, mayMixKinds) {
			return false
		}
		n.keys = slices.Clone(n.keys)
		for _, i := range indexes {
			if mayMixKinds(n.keys[i]) {
				n.keys[i] = converted(opAsKey, n.keys[i], &reading{zone: time.UTC})
			}
		}
		q.insert(&n.input, c)
		return true
	}
	return false
}

// withoutDomain drops the values of a domain from the keys of a step that also has the domain's exact key. That step
// works for one outer row at a time, so it is right to keep the outer values 5 and "5" apart.
func withoutDomain(keys []*expr) []*expr {
	_, others := split(keys, func(key *expr) bool {
		return key.col != nil && key.col.exactKey != nil &&
			slices.ContainsFunc(keys, func(other *expr) bool { return other.col == key.col.exactKey })
	})
	return others
}
