package engine

import "ottla.dev/ottla/internal/engine/store"

// Scan calls f for the members of a set that are not below from, in order, until it returns false.
func (s *Sets) Scan(set int, from []byte, f func(count int64, payload string) bool) error {
	prefix := string(s.prefix(set))
	return s.entries.Scan(prefix+string(from), store.PrefixEnd(prefix), func(_, data string) (bool, error) {
		count, payload := store.Uvarint(data)
		return f(int64(count), payload), nil
	})
}

// result returns the result of the group with a key, which includes the closing time.
func (a *aggregate[In, Acc, Out]) result(key string, acc Acc) (Out, error) {
	if a.ResultWithSets == nil {
		return a.Result(acc), nil
	}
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
	case a.closed != nil: // the sets stay for corrections
	case a.watermark == End:
		a.sets.entries.Clear()
	default:
		return a.sets.entries.Drain(a.watermark, func(string, string) error { return nil })
	}
	return nil
}
