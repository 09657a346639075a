package engine

import "ottla.dev/ottla/internal/engine/store"

// Aggregates such as array_agg and percentiles need all values of their group, which may not fit into memory. They keep
// the values in Sets, which are ordered multisets in a store, and not in their accumulators. This file reads the sets
// to compute a group's result, and deletes them once the group has been emitted.

// Scan calls f for the members of a set that are not below from, in order, until f returns false. count is the number
// of occurrences of the member.
func (s *Sets) Scan(set int, from []byte, f func(count int64, payload string) bool) error {
	prefix := string(s.prefix(set))
	return s.entries.Scan(prefix+string(from), store.PrefixEnd(prefix), func(_, data string) (bool, error) {
		count, payload := store.Uvarint(data)
		return f(int64(count), payload), nil
	})
}

// result returns the result of a group. key is its key in the store, which starts with the closing time.
func (a *aggregate[In, Acc, Out]) result(key string, acc Acc) (Out, error) {
	if a.ResultWithSets == nil {
		return a.Result(acc), nil
	}
	// a.sets refers to the group that was updated last, which may be another group.
	return a.ResultWithSets(acc, &Sets{entries: a.sets.entries, group: []byte(key)})
}

// emitFinal emits the result of a group that has closed.
func (a *aggregate[In, Acc, Out]) emitFinal(key string, acc Acc, size int) error {
	result, err := a.result(key, acc)
	if err != nil {
		return err
	}
	return a.out.add(result, false, size)
}

// dropSets deletes the sets of the groups that have closed.
func (a *aggregate[In, Acc, Out]) dropSets() error {
	switch {
	case a.closed != nil: // late records may still need the sets; closedGroups.advanceTo deletes them
	case a.watermark == End:
		a.sets.entries.Clear()
	default:
		// The keys of members start with their group's closing time, so Drain removes exactly the closed groups' sets.
		return a.sets.entries.Drain(a.watermark, func(string, string) error { return nil })
	}
	return nil
}
